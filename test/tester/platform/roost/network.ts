/** Virtual networks carry no packets. Only the ports of edges are simulated, because an address must never be up on two machines. */
import type { EdgeService } from "../../../../src/agent/edge/service.ts";
import type * as services from "../../../../src/agent/edge/services.ts";
import { unavailable } from "../../../../src/base/errors.ts";
import { EDGE_KINDS } from "../../../../src/model/edge/edge.ts";
import { tapName } from "../../../../src/model/network/network.ts";
import type { NamespacePort } from "../../../../src/network/edge/namespace.ts";
import type { Fabric } from "../../../../src/network/fabric.ts";
import { currentProcess, type Machine, Process, takeTime } from "../kernel.ts";
import { rm } from "../node/fs-promises.ts";

const TOOL_MS = 30;

/** Like a process, a network interface outlives the agent and ends with its machine. */
export class Port extends Process {
  /** Null while it is down. */
  address: string | null = null;
}

export function listPorts(machine: Machine): Port[] {
  return [...machine.processes].filter((process) => process instanceof Port);
}

/** The daemon uses this fabric with a simulated hypervisor. */
export const outboundOnlyFabric: Fabric = { mode: "bridged", apply: () => takeTime(TOOL_MS).then(() => new Map()) };

export class LanLinks {
  check(): null {
    return null;
  }
}

export async function checkHostPort(): Promise<null> {
  return null;
}

export async function deleteLinks(names: readonly string[]): Promise<void> {
  await takeTime(TOOL_MS);
  for (const name of names) currentProcess().machine.find(name)?.exit();
}

export class EdgeNamespace {
  readonly dir: string;
  readonly deletePorts = deleteLinks;

  constructor(dir: string) {
    this.dir = dir;
  }

  async isBroken(ports: readonly NamespacePort[]): Promise<boolean> {
    return ports.some(({ ip }) => !(currentProcess().machine.find(tapName(ip)) instanceof Port));
  }

  async prepare(ports: readonly NamespacePort[]): Promise<void> {
    await takeTime(TOOL_MS);
    const { machine } = currentProcess();
    for (const { ip } of ports) void (machine.find(tapName(ip)) ?? new Port(machine, tapName(ip)));
  }

  async activate(ports: readonly NamespacePort[]): Promise<void> {
    await takeTime(TOOL_MS);
    for (const { ip } of ports) {
      const port = currentProcess().machine.find(tapName(ip));
      if (!(port instanceof Port)) throw unavailable("unreachable", `cannot find device ${tapName(ip)}`);
      port.address = ip;
    }
  }

  async announce(): Promise<void> {}

  async remove(): Promise<void> {
    await rm(this.dir, { recursive: true, force: true });
  }
}

const IDLE_SERVICE: EdgeService = {
  configure: async () => {},
  readStatus: async () => ({ problem: "", members: {} }),
  stop: async () => {},
};

export const EDGE_SERVICES: typeof services.EDGE_SERVICES = Object.fromEntries(EDGE_KINDS.map((kind) => [kind, () => IDLE_SERVICE]));

export const listRunnableEdgeKinds: typeof services.listRunnableEdgeKinds = () => [...EDGE_KINDS];
