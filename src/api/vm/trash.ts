/** The trash: deleted VMs that can be restored. */
import { invalid, notFound } from "../../base/errors.ts";
import { MIN_DESTRUCTIVE_PREFIX } from "../../base/ids.ts";
import type { TrashedVm as TrashedVmMessage } from "../../gen/roost/v1/vm.ts";
import { isValidName, NAME_RULE } from "../../model/vm/validator.ts";
import { estimateExpiryMs, findTrashItem } from "../../model/retention/trash.ts";
import type { TrashedVm } from "../../model/vm/trash.ts";
import { type Volume, volumeReference } from "../../model/volume/volume.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import type { View } from "../../model/view.ts";
import { type ApiHandlers, findCachedResult, propose, readState, serveRead } from "../context.ts";
import { toVm, resolveNodeNames } from "../messages/convert.ts";
import { findSnapshot } from "../snapshot/snapshot.ts";
import { predatesRecovery } from "../../model/volume/newer-data.ts";
import { getSystemUuid, type Vm } from "../../model/vm/vm.ts";
import { mapSliced } from "../time-slicing.ts";
import type { Command } from "../../state/commands.ts";

/** Items in one command. Every node applies a command without a pause. */
const PURGE_BATCH = 25;

/** Finds the deleted VM. If several had the same name, the user must say which. */
function findTrashed(view: View, text: string): TrashedVm {
  const all = [...view.trash.values()];
  const named = all.filter(({ vm }) => vm.definition.name === text || vm.id === text);
  const found = named.length > 0 || text.length < MIN_DESTRUCTIVE_PREFIX ? named : all.filter(({ vm }) => vm.id.startsWith(text));
  const [first] = found;
  if (first === undefined) throw notFound("deleted VM", text, "list the VMs that can be restored with `roost trash list`");
  if (found.length === 1) return first;
  const which = found.toSorted((a, b) => b.atMs - a.atMs).map(({ vm, atMs }) => `${vm.id} (deleted ${new Date(atMs).toISOString()})`);
  throw invalid("vm", `${found.length} deleted VMs are named ${text}`, `specify one by ID: ${which.join(", ")}`);
}

export function toTrashed(view: View, { vm, atMs, by }: TrashedVm, among: Iterable<Volume> = view.volumes.values()): TrashedVmMessage {
  const volumes = [...among].filter(({ vmId }) => vmId === vm.id);
  return {
    id: vm.id,
    name: vm.definition.name,
    vdc: getVdcName(vm.definition),
    deletedAtMs: atMs,
    deletedBy: resolveNodeNames(view, by),
    expiresAtMs: estimateExpiryMs(view, { kind: "vm", id: vm.id }),
    volumes: volumes.map(volumeReference),
    sizeBytes: volumes.reduce((sum, { sizeBytes }) => sum + (sizeBytes ?? 0), 0),
  };
}

function listIdentityChanges(before: Vm, after: Vm): string[] {
  const listIdentity = (vm: Vm): [kind: string, value: string | undefined][] => [
    ["system UUID", getSystemUuid(vm)],
    ...vm.definition.nics.map(({ mac }): [string, string] => ["MAC address", mac]),
    ...vm.definition.nics.map(({ ip }): [string, string | undefined] => ["IP address", ip]),
  ];
  const now = listIdentity(after);
  return listIdentity(before).flatMap(([kind, old], i) =>
    old === undefined || old === now[i]?.[1] ? [] : `${kind} ${old} is no longer available, so the VM now has ${now[i]?.[1] ?? "none"}`,
  );
}

export const trashMethods: ApiHandlers<"VmService", "UndeleteVm" | "ListTrash" | "EmptyTrash"> = {
  async UndeleteVm({ vm, name, requestId }, context) {
    if (name !== "" && !isValidName(name)) throw invalid("name", `expected ${NAME_RULE}`);
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const first = findCachedResult(context, view, requestId);
    const id = first?.ids?.[0] ?? findTrashed(view, vm).vm.id;
    if (first === null) await propose(context, { type: "vm.undelete", vmId: id, name: name === "" ? null : name }, requestId);
    const after = context.store.view();
    const row = after.vms.get(id);
    if (row === undefined) return { vm: null, warnings: [] };
    return { vm: toVm(after, row, context.identity), warnings: listIdentityChanges(view.trash.get(id)?.vm ?? row, row) };
  },

  ListTrash: serveRead(async (view, _request, context) => {
    const rows = [...view.trash.values()].toSorted((a, b) => a.atMs - b.atMs);
    const volumes = Map.groupBy(view.volumes.values(), ({ vmId }) => vmId);
    return { vms: await mapSliced(context, rows, (row) => toTrashed(view, row, volumes.get(row.vm.id) ?? [])) };
  }),

  async EmptyTrash({ vms, snapshots, requestId }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const first = findCachedResult(context, view, requestId);
    if (first !== null) return { tasks: first.taskIds ?? [] };
    const isAll = vms.length + snapshots.length === 0;
    const replaced = isAll
      ? [...view.snapshots.values()].filter(({ id }) => findTrashItem(view, { kind: "snapshot", id }) !== undefined)
      : await mapSliced(context, snapshots, (text) => findSnapshot(view, text));
    const expiring = [...view.trash.values()].filter(({ atMs }) => !predatesRecovery(view.cluster, atMs));
    const vmIds = isAll ? expiring.map(({ vm }) => vm.id) : await mapSliced(context, vms, (text) => findTrashed(view, text).vm.id);
    const commands: Command<"trash.purge">[] = [];
    const left = { vmIds: [...new Set(vmIds)], snapshotIds: replaced.map(({ id }) => id) };
    while (left.vmIds.length + left.snapshotIds.length > 0) {
      const batch = left.vmIds.splice(0, PURGE_BATCH);
      const snapshotIds = left.snapshotIds.splice(0, PURGE_BATCH - batch.length);
      commands.push({ type: "trash.purge", vmIds: batch, ...(snapshotIds.length > 0 && { snapshotIds }) });
    }
    const tasks: string[] = [];
    // Only the last command carries the request's ID, so that a retry finishes what an interrupted call has left.
    for (const command of commands)
      tasks.push(...((await propose(context, command, command === commands.at(-1) ? requestId : "")).taskIds ?? []));
    return { tasks };
  },
};
