/** The trash: deleted VMs that can be restored. */
import { invalid, notFound } from "../../base/errors.ts";
import { MIN_DESTRUCTIVE_PREFIX } from "../../base/ids.ts";
import type { EmptyTrashRequest__Output, TrashedVm as TrashedVmMessage } from "../../gen/roost/v1/vm.ts";
import { isValidName, NAME_RULE } from "../../model/vm/validator.ts";
import { estimateExpiryMs, findTrashItem } from "../../model/retention/trash.ts";
import type { TrashedVm } from "../../model/vm/trash.ts";
import { type Volume, volumeReference } from "../../model/volume/volume.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import type { View } from "../../model/view.ts";
import { type ApiHandlers, type CallContext, findCachedResult, propose, readState, serveRead } from "../context.ts";
import { toVm, resolveNodeNames } from "../messages/convert.ts";
import { findSnapshot } from "../snapshot/snapshot.ts";
import { getSystemUuid, type Vm } from "../../model/vm/vm.ts";
import { mapSliced } from "../../base/async/time-slicing.ts";
import type { Command } from "../../state/commands.ts";
import { ignoring } from "../../base/failures.ts";
import { proposeInBatches } from "../batches.ts";
import { findUsedDisk } from "../../model/snapshot/snapshot.ts";
import { unfiltered, visibleVdcs } from "../auth/vdc-scope.ts";
import { describeWithheld } from "../../model/vm/inheritance.ts";
import { type Kept, type StoragePurge, planBackupPurge, planVolumePurge } from "./trash-storage.ts";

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
    const before = view.trash.get(id)?.vm ?? row;
    const warnings = [...listIdentityChanges(before, row), ...describeWithheld(after, before.definition, row.definition)];
    return { vm: toVm(after, row, context.identity), warnings };
  },

  ListTrash: serveRead(async (view, _request, context) => {
    const rows = [...view.trash.values()].toSorted((a, b) => a.atMs - b.atMs);
    const volumes = Map.groupBy(view.volumes.values(), ({ vmId }) => vmId);
    return { vms: await mapSliced(context, rows, (row) => toTrashed(view, row, volumes.get(row.vm.id) ?? [])) };
  }),

  async EmptyTrash(request, context) {
    const planPurges = async (view: View): Promise<StoragePurge[]> => [
      await planVolumePurge(context, view, request.volumes),
      await planBackupPurge(context, view, request.backups),
    ];
    let purges: StoragePurge[] | undefined;
    const results = await proposeInBatches(context, request.requestId, async (view, isResumed) => {
      purges = await planPurges(view);
      return [...splitPurge(await findPurged(context, view, request, isResumed)), ...purges.flatMap(({ commands }) => commands)];
    });
    // The retry of a request that has ended plans nothing, but must name what it has kept.
    const after = context.store.view();
    const kept = [...listRestored(after, request), ...(purges ?? (await planPurges(after))).flatMap((purge) => purge.kept)];
    const taskIds = new Set(results.flatMap((result) => result.taskIds ?? []));
    // The garbage collection of a backup store belongs to no tenant.
    const visible = visibleVdcs(context.identity) === null ? null : after.tasks;
    const tasks = [...taskIds].filter((id) => visible?.has(id) !== false);
    return { tasks, kept: kept.map(({ id }) => id), warnings: kept.map(({ warning }) => warning) };
  },
};

/** What someone has taken out of the trash while it was being emptied. */
function listRestored(view: View, { vms, snapshots }: EmptyTrashRequest__Output): Kept[] {
  const toKept = (id: string, what: string): Kept => ({ id, warning: `${what} is kept: it has been restored` });
  const restoredVms = vms.flatMap((id) => view.vms.get(id) ?? []).filter(({ desired }) => !desired.deleted);
  const restoredSnapshots = snapshots.flatMap((id) => view.snapshots.get(id) ?? []).filter(({ inTrash }) => inTrash !== true);
  return [
    ...restoredVms.map(({ id, definition }) => toKept(id, `VM ${definition.name}`)),
    ...restoredSnapshots.map(({ id, name }) => toKept(id, `snapshot ${name}`)),
  ];
}

interface Purged {
  vmIds: string[];
  snapshotIds: string[];
}

/** Without names, the VMs and snapshots that may expire. @param isResumed what is not found has been purged by the earlier attempt */
async function findPurged(
  context: CallContext,
  view: View,
  { vms, snapshots, volumes, backups }: EmptyTrashRequest__Output,
  isResumed: boolean,
): Promise<Purged> {
  if (vms.length + snapshots.length + volumes.length + backups.length === 0)
    return {
      vmIds: [...view.trash.values()]
        .filter(({ vm }) => findTrashItem(view, { kind: "vm", id: vm.id }) !== undefined)
        .map(({ vm }) => vm.id),
      snapshotIds: [...view.snapshots.values()]
        .filter(({ id }) => findTrashItem(view, { kind: "snapshot", id }) !== undefined)
        .filter((snapshot) => findUsedDisk(unfiltered(view), snapshot) === undefined)
        .map(({ id }) => id),
    };
  const findIds = async (texts: string[], findId: (text: string) => string): Promise<string[]> => {
    const ids = await mapSliced(context, texts, (text) => (isResumed ? ignoring("not-found", () => findId(text)) : findId(text)));
    return [...new Set(ids)].filter((id) => id !== undefined);
  };
  const snapshotIds = await findIds(snapshots, (text) => findSnapshot(view, text).id);
  return {
    snapshotIds: snapshotIds.filter((id) => !isResumed || view.snapshots.get(id)?.inTrash === true),
    vmIds: await findIds(vms, (text) => findTrashed(view, text).vm.id),
  };
}

function splitPurge(purged: Purged): Command<"trash.purge">[] {
  const left = structuredClone(purged);
  const commands: Command<"trash.purge">[] = [];
  while (left.vmIds.length + left.snapshotIds.length > 0) {
    const vmIds = left.vmIds.splice(0, PURGE_BATCH);
    const snapshotIds = left.snapshotIds.splice(0, PURGE_BATCH - vmIds.length);
    commands.push({ type: "trash.purge", vmIds, ...(snapshotIds.length > 0 && { snapshotIds }) });
  }
  return commands;
}
