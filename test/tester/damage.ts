/** What the faults have left behind, and whom that concerns. */
import { getSpaceLevel } from "../../src/model/pool/pool.ts";
import type { Task } from "../../src/model/task/task.ts";
import type { View } from "../../src/model/view.ts";
import { listDefinitions } from "../../src/model/vm/vm.ts";
import type { Watcher } from "./state.ts";

/** By name, as the nodes have last reported. They notice the end of a fault only at their next check. */
export function listBrokenPools({ nodes, pools }: View): string[] {
  const reports = [...nodes.values()].flatMap(({ state, info }) => (state === "removed" ? [] : (info?.pools ?? [])));
  return reports.flatMap((report) => (report.available && getSpaceLevel(report) !== "full" ? [] : (pools.get(report.poolId)?.name ?? "")));
}

/** The IDs of the volumes whose files a fault has destroyed, and of the VMs, snapshots and services that have them. */
export function listLostFileUsers({ volumes, vms, trash }: View, lostFiles: ReadonlySet<string>): string[] {
  const isLost = (name: string): boolean => [...lostFiles].some((path) => path.includes(name));
  const lost = [...volumes.values()].filter(({ file }) => isLost(file));
  const owners = lost.flatMap(({ id, vmId, role }) => [id, vmId ?? [], "ownerId" in role ? role.ownerId : []].flat());
  const references = lost.map(({ pool, file }) => `${pool}/${file}`);
  const users = [...vms.values(), ...[...trash.values()].map(({ vm }) => vm)].filter(
    // UEFI and TPM state may have no row, and is named after its VM.
    (vm) => isLost(vm.id) || listDefinitions(vm).some(({ disks }) => disks.some(({ source }) => references.includes(source ?? ""))),
  );
  const ids = [...owners, ...users.map(({ id }) => id)];
  return [...ids, ...ids.flatMap((id) => vms.get(id)?.member?.serviceId ?? [])];
}

/** The IDs of what the task changes or reads. */
function listNeededIds({ object, uses = [], copy }: Task): string[] {
  const origin = copy?.origin.kind === "vm" ? [copy.origin.vmId] : [];
  return [object.id, ...uses.map(({ id }) => id), ...origin, ...(copy?.disks.map(({ from }) => from) ?? [])];
}

/** Remembers what each task needed when it began, because one that is rolled back gives up its sources. */
export class TaskNeeds {
  readonly #byTask = new Map<string, string[]>();

  readonly watch: Watcher =
    () =>
    ({ changes }) => {
      for (const { table, key, row } of changes)
        if (table === "tasks" && row === null) this.#byTask.delete(key);
        else if (table === "tasks" && row !== null) this.#byTask.getOrInsertComputed(key, () => listNeededIds(row));
    };

  list(task: Task): string[] {
    return [...(this.#byTask.get(task.id) ?? []), ...listNeededIds(task)];
  }
}
