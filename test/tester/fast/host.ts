/** What outlives an agent: the domains of its host, and their guests. A guest checks each of its disks against the model, and then writes to it. */
import type { RegisteredVm } from "../../../src/agent/keeper/protocol.ts";
import type { DomainStatus } from "../../../src/hypervisor/driver.ts";
import { listGuestVolumes } from "../data-model.ts";
import type { Machine } from "../platform/kernel.ts";
import type { Judge } from "../testbed.ts";
import type { File } from "./storage.ts";

export interface Drive {
  file: File;
  /** Looked up at its first use. A drive keeps its volume, whatever happens to the VM's definition. */
  volumeId?: string | undefined;
  /** The target of a live disk move. */
  mirror?: File | undefined;
}

export interface Domain extends DomainStatus {
  bootId: string;
  /** By target. */
  drives: Map<string, Drive>;
}

export class Host {
  readonly machine: Machine;
  readonly nodeId: string;
  /** By VM. */
  readonly domains = new Map<string, Domain>();
  /** What its keeper would hold. */
  readonly registered = new Map<string, RegisteredVm>();
  /** The VMs for which its agent is running a plan. */
  readonly busy = new Set<string>();
  /** When its agent exited, in the simulation's time. Null while one is running. */
  silentSinceMs: number | null = null;
  /** Tells its agent that a domain has changed. */
  onDomainEvent = (): void => {};
  readonly #judge: Judge;
  #writes = 0;

  constructor(machine: Machine, nodeId: string, judge: Judge) {
    this.machine = machine;
    this.nodeId = nodeId;
    this.#judge = judge;
  }

  get name(): string {
    return this.machine.name;
  }

  powerOff(): void {
    this.domains.clear();
    this.registered.clear();
    this.machine.powerOff();
  }

  useDisks({ vmId, name, state, drives }: Domain): void {
    if (state !== "running") return;
    const { view, model } = this.#judge;
    for (const [target, drive] of drives) {
      drive.volumeId ??= listGuestVolumes(view, vmId).get(target);
      if (drive.volumeId === undefined || target === "nvram") continue;
      model.check(drive.volumeId, drive.file.content, `disk ${target} of VM ${name}`);
      drive.file.content = `0:${this.name}w${++this.#writes}`;
      delete drive.file.createdBy;
      model.recordWrite(drive.volumeId, drive.file.content);
    }
  }
}
