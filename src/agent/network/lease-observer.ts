/** Reports the leases that this node's guests get from a LAN's own DHCP server. */
import type { Clock } from "../../base/clock.ts";
import type { Controller } from "../../cluster/controller.ts";
import { nicPortName } from "../../model/network/network.ts";
import { findObservedAddress } from "../../model/network/vm-addresses.ts";
import type { View } from "../../model/view.ts";
import type { Fabric } from "../../network/fabric.ts";
import type { Propose } from "../vm/status-reporter.ts";

/** Each report is a Raft log entry, and a guest can ask for one new address after another. */
const MIN_REPORT_INTERVAL_MS = 30_000;

export interface LeaseObserverDeps {
  nodeId: string;
  view: () => View;
  fabric: Fabric;
  propose: Propose;
  clock: Clock;
}

export class LeaseObserver implements Controller {
  readonly name = "lease-observer";
  readonly duringReview = "runs";
  readonly resyncMs = 3_000;
  readonly #deps: LeaseObserverDeps;
  /** The ports that were reported recently, with the monotonic time. */
  readonly #reportedMs = new Map<string, number>();

  constructor(deps: LeaseObserverDeps) {
    this.#deps = deps;
  }

  /** The kernel keeps a lease until the state has it, so a failed report is repeated. */
  async reconcile(): Promise<void> {
    const { nodeId, view, fabric, propose, clock } = this.#deps;
    const byPort = Map.groupBy((await fabric.listObservedLeases?.()) ?? [], ({ port }) => port);
    if (byPort.size === 0) return;
    for (const [port, atMs] of this.#reportedMs) if (clock.monotonicMs() - atMs >= MIN_REPORT_INTERVAL_MS) this.#reportedMs.delete(port);
    for (const vmId of view().claimsByNode.get(nodeId) ?? []) {
      const vm = view().vms.get(vmId);
      if (vm?.claim?.nodeId !== nodeId) continue;
      for (const nic of vm.definition.nics) {
        const port = nicPortName(nic);
        const leases = byPort.get(port) ?? [];
        const ip = leases.at(-1)?.ip;
        if (ip === undefined || this.#reportedMs.has(port)) continue;
        if (ip !== findObservedAddress(vm, nic.mac)) {
          await propose({ type: "guest.lease", vmId, generation: vm.claim.generation, mac: nic.mac, ip });
          this.#reportedMs.set(port, clock.monotonicMs());
        }
        await fabric.forgetObservedLeases?.(leases);
      }
    }
  }
}
