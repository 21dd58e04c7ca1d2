/** The jobs that register a VM with a network device, update it there and unregister it (docs/design/networks.md). Pure. */
import type { NodeConnection } from "../node/node.ts";
import type { JobRule } from "./task.ts";

/** Each is also the prefix of its own limits, as in `firewall.device.openSession`. */
export const DEVICE_KINDS = ["firewall", "nat", "load-balancer"] as const;

export type DeviceKind = (typeof DEVICE_KINDS)[number];
export type DeviceOperation = "register" | "update" | "unregister";
export type DeviceJob = `${DeviceOperation}-${DeviceKind}`;

/** What an agent reports about its device drivers. */
export const DEVICE_CONNECTIONS: readonly NodeConnection[] = DEVICE_KINDS.map((kind) => ({
  pool: "device",
  name: kind,
  driver: kind,
  maxSessions: null,
  vdcs: true,
}));

const UNDOS: Record<DeviceOperation, string> = {
  register: "unregister the VM",
  update: "apply the VM's remaining configuration",
  unregister: "register the VM again",
};

export function mapDeviceJobs<T>(map: (device: DeviceKind, operation: DeviceOperation) => T): Record<DeviceJob, T> {
  const operations = Object.keys(UNDOS) as DeviceOperation[];
  const entries = DEVICE_KINDS.flatMap((device) => operations.map((operation) => [`${operation}-${device}`, map(device, operation)]));
  return Object.fromEntries(entries) as Record<DeviceJob, T>;
}

export function declareDeviceJob(device: DeviceKind, operation: DeviceOperation) {
  return {
    device,
    limit: device === "load-balancer" ? "vm.shutdownTimeoutMs" : "vm.operationTimeoutMs",
    undo: UNDOS[operation],
    undone: `${device} entries ${operation === "register" ? "removed" : "reapplied"}`,
    pool: "device",
    takes: "configure",
    // Only missing rules are a reason not to run a VM, and nothing is a reason not to stop one.
    onFailure: device === "load-balancer" || operation === "unregister" ? "continue" : "rollback",
    repeatable: true,
  } satisfies JobRule;
}
