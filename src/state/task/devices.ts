/** Adds the jobs of network devices to a VM's tasks. A VM that uses no device gets none. */
import { listCloudDevices } from "../../model/cloud/devices.ts";
import { listDeviceResources, listPresentDevices, usesDevice } from "../../model/network/devices.ts";
import { chainJobs, JOBS, newJob } from "../../model/task/definitions.ts";
import type { DeviceKind, DeviceOperation } from "../../model/task/device-jobs.ts";
import type { Job, Task, TaskAction } from "../../model/task/task.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Transaction } from "../transaction.ts";

const OPERATIONS: Partial<Record<TaskAction, DeviceOperation>> = {
  deploy: "register",
  reconfigure: "update",
  "update-devices": "update",
  shutdown: "unregister",
  delete: "unregister",
};

/** The devices that the VM uses and that its node has drivers for. None while it has no node. */
function listUsedDevices(tx: Transaction, vm: Vm): DeviceKind[] {
  if (vm.instance !== undefined) return vm.claim === null ? [] : listCloudDevices(tx.state, vm);
  const connections = tx.get("nodes", vm.claim?.nodeId ?? "")?.info?.connections ?? [];
  return listPresentDevices(tx.state).filter(
    (device) => connections.some(({ name }) => name === device) && usesDevice(tx.state, vm, device),
  );
}

/** The devices that an action involves. */
export function listTaskDevices(tx: Transaction, action: TaskAction, vm: Vm): DeviceKind[] {
  // A failover must not wait for a slot. The reconcilers install the VM's rules regardless.
  if (OPERATIONS[action] === undefined || (action === "deploy" && vm.state === "recovering")) return [];
  if (action === "reconfigure" && isDeepEqual(vm.definition.nics, (vm.nextDefinition ?? vm.definition).nics)) return [];
  // A guest keeps its rules while it shuts down.
  return listUsedDevices(tx, vm).filter((device) => action !== "shutdown" || device === "load-balancer");
}

/** The devices on which other resources apply to the VM after a change, for example of its labels. */
export function listChangedDevices(tx: Transaction, before: Vm, after: Vm): DeviceKind[] {
  const list = (vm: Vm, device: DeviceKind): string[] => listDeviceResources(tx.state, vm, device);
  const used = new Set([...listUsedDevices(tx, before), ...listUsedDevices(tx, after)]);
  return [...used].filter((device) => !isDeepEqual(list(before, device), list(after, device)));
}

/**
 * Returns the jobs with one for each device, in sequence, between the placement and the task's other jobs. In a cloud they also follow
 * `configure`, which creates the instance that they apply to. It replaces earlier device jobs, none of which may be dispatched. Their attempts are
 * kept, so that a late result is still refused.
 */
export function withDeviceJobs({ action, jobs }: Pick<Task, "action" | "jobs">, devices: readonly DeviceKind[], isInCloud = false): Job[] {
  const operation = OPERATIONS[action];
  const own = jobs.filter(({ name }) => JOBS[name].device === undefined);
  if (operation === undefined || (devices.length === 0 && own.length === jobs.length)) return jobs;
  const first = own.filter(({ name }) => name === "place" || (isInCloud && name === "configure"));
  // Connections are drained before the rules that carry them are closed.
  const added = (operation === "unregister" ? devices.toReversed() : devices).map((device): Job => ({
    ...newJob(device, `${operation}-${device}`, []),
    attempt: jobs.find(({ path }) => path === device)?.attempt ?? 0,
  }));
  return chainJobs([...first, ...added, ...own.slice(first.length)]);
}
