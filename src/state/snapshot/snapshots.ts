/** Appliers for snapshots, clones and templates. The copying is in ../volume/copy.ts. */
import { alreadyExists, exhausted, invalid, precondition, type RoostError } from "../../base/errors.ts";
import { formatCount } from "../../base/text/words.ts";
import { isNvram, isTpmState } from "../../model/volume/nvram.ts";
import { checkRollback, isTrashName, nameSnapshot, type Snapshot, SNAPSHOT_LIMITS } from "../../model/snapshot/snapshot.ts";
import { isTemplateInUse, templateImageName } from "../../model/snapshot/template.ts";
import { newVolumeFileName } from "../../model/volume/names.ts";
import { findOwnerId, listNodesWithPool, type Volume, volumeName } from "../../model/volume/volume.ts";
import { formatVmState } from "../../model/vm/lifecycle.ts";
import { isValidName, NAME_RULE } from "../../model/vm/validator.ts";
import { type Vm, VM_LIMITS } from "../../model/vm/vm.ts";
import { type Message, msg } from "../../model/messages/message.ts";
import { discardInstanceSnapshot, rollBackInstance, snapshotInstance } from "../cloud/snapshots.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Change } from "../settle.ts";
import { updateTask } from "../task/queue.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { copyIntoVm } from "../volume/copy-into-vm.ts";
import { copyIntoVolume } from "../volume/copy-into-volume.ts";
import { getSnapshotSource, getVmSource, getVolumeSource, requireSnapshot, requireUsableVolume } from "../volume/copy-sources.ts";
import { bindSources } from "../volume/sources.ts";
import { UseIndex } from "../volume/uses.ts";
import { toReplacement } from "../../model/volume/uses.ts";
import { planVolume, startCopy } from "../volume/copy.ts";
import { getVolumePool, requireVolumeNameFree, startVolumeTask } from "../volume/volumes.ts";
import { findCopyTask } from "../task/volumes.ts";
import { discardVolume } from "../volume/copy-rows.ts";
import { mayDelete } from "../../model/retention/deletions.ts";
import { listRetainedSnapshots, type Schedule } from "../../model/schedule/schedule.ts";

type NewSnapshot = Pick<Snapshot, "id" | "name" | "kind" | "description"> & {
  /** The VM or volume, according to `kind`. */
  sourceId: string;
};

export function create(tx: Transaction, { id, name, kind, description, sourceId }: NewSnapshot): CommandResult {
  requireCreatable(tx, { name, kind, description }, sourceId);
  const vm = kind === "template" ? tx.requireVm(sourceId) : undefined;
  if (vm !== undefined && vm.state !== "stopped")
    throw precondition(
      "vm-not-stopped",
      `VM ${vm.definition.name} is ${formatVmState(vm.state)}; a template can only be created from a stopped VM`,
      `stop it first with \`roost vm stop ${vm.definition.name} --wait\``,
    );
  return startSnapshot(tx, { id, name, kind, description, sourceId });
}

function startSnapshot(tx: Transaction, { sourceId, ...named }: NewSnapshot): CommandResult {
  const { id, kind } = named;
  if (tx.get("snapshots", id) !== undefined) throw alreadyExists("snapshot", id);
  const vm = kind === "vm" ? tx.requireVm(sourceId) : undefined;
  if (vm?.instance !== undefined) return { ids: [id], taskIds: [snapshotInstance(tx, vm, named).id] };
  const source = kind === "volume" ? getVolumeSource(tx, sourceId) : getVmSource(tx, sourceId);
  // Each VM from a template gets a TPM with keys of its own.
  const included = source.disks.filter((disk) => kind !== "template" || !isTpmState(disk));
  const role = { kind: "snapshot", ownerId: id } as const;
  const disks = included.map((disk) => ({ disk, volume: planVolume(tx, source, disk, `${id}/${disk.target}`, { role }) }));
  const snapshot: Snapshot = {
    ...named,
    source: {
      id: sourceId,
      name: kind === "volume" ? volumeName(requireUsableVolume(tx, sourceId)) : tx.requireVm(sourceId).definition.name,
    },
    vdc: source.vdc,
    config: kind === "template" && tx.requireVm(sourceId).member !== undefined ? withoutServiceLabels(source.config) : source.config,
    disks: disks.map(({ disk, volume }) => ({
      target: kind === "volume" ? "" : disk.target,
      volumeId: volume.id,
      sourceVolumeId: disk.volumeId,
      ...(disk.standaloneName !== undefined && { standaloneName: disk.standaloneName }),
    })),
    state: "making",
    consistency: null,
    createdAtMs: tx.atMs,
    createdBy: tx.envelope.actor,
    revision: tx.index,
  };
  tx.put("snapshots", id, snapshot);
  const copies = disks.map(({ disk, volume }) => ({
    volumeId: volume.id,
    from: disk.from,
    ...(kind !== "volume" && { target: disk.target }),
  }));
  const subject = source.origin.kind === "vm" ? null : { volume: requireUsableVolume(tx, sourceId) };
  const task = startCopy(tx, "snapshot", source, { kind: "snapshot", snapshotId: id }, copies, {
    subject,
    cause: nameSnapshot(snapshot),
  });
  return { ids: [id], taskIds: [task] };
}

/** With them, every VM from a member's template would get the traffic of that service. */
function withoutServiceLabels(config: Snapshot["config"]): Snapshot["config"] {
  if (config === null) return null;
  const { service: _service, role: _role, ...labels } = config.definition.labels;
  return { ...config, definition: { ...config.definition, labels } };
}

/** @param sourceId ignored for a template, whose name is unique in the cluster */
export function requireCreatable(
  tx: Pick<Transaction, "state">,
  { name, kind, description }: Pick<Snapshot, "name" | "kind" | "description">,
  sourceId: string,
): void {
  if (!isValidName(name)) throw invalid("name", `expected ${NAME_RULE}`);
  if (isTrashName(name)) throw invalid("name", `names like ${name} are reserved for the trash`, "choose another name");
  if (typeof description === "string" && description.length > VM_LIMITS.descriptionLength)
    throw invalid("description", `expected at most ${VM_LIMITS.descriptionLength} characters, not ${description.length}`);
  const { snapshots, schedules } = tx.state;
  const related = kind === "template" ? snapshots.find("byTemplateName", name) : snapshots.find("byVmOrVolume", sourceId);
  const what = kind === "template" ? "template" : "snapshot";
  const siblings = related.filter((row) => row.kind === kind && row.inTrash !== true && row.expiredAtMs === undefined);
  if (siblings.some((row) => row.name === name)) throw alreadyExists(what, name, "choose another name");
  const hint = `delete one with \`roost ${what} delete\``;
  if (kind !== "template" && siblings.length - listOverdueSnapshots(schedules, related).length >= SNAPSHOT_LIMITS.perSource)
    throw limitError(`this ${kind === "vm" ? "VM" : "volume"} already has ${formatCount(siblings.length, "snapshot")}`, hint);
  const total = snapshots.countUnexpired();
  if (total >= SNAPSHOT_LIMITS.total) throw limitError(`the cluster already has ${total} snapshots and templates`, hint);
}

/** Those that only a hold on deletions has kept from expiring. If they counted, the hold would in the end stop their schedule. */
function listOverdueSnapshots(schedules: ReadonlyMap<string, Schedule>, ofSource: readonly Snapshot[]): Snapshot[] {
  return [...schedules.values()].flatMap((schedule) => listRetainedSnapshots(schedule, ofSource).slice(schedule.keep));
}

function limitError(what: string, hint: string): RoostError {
  return exhausted("too-many-snapshots", `${what}, which is the limit`, hint);
}

export function rollBack(tx: Transaction, command: Command<"snapshot.rollback">): CommandResult {
  const { snapshotId, start, force } = command;
  const snapshot = requireSnapshot(tx, snapshotId);
  const refusal = checkRollback(tx.state, snapshot);
  if (refusal !== null) throw refusal;
  if (snapshot.inCloud !== undefined) return { ids: [snapshot.source.id], taskIds: [rollBackInstance(tx, snapshot, command).id] };
  const request = { action: "rollback", source: getSnapshotSource(tx, snapshotId), start, force } as const;
  const { id } = snapshot.source;
  return snapshot.kind === "vm" ? copyIntoVm(tx, { ...request, vmId: id }) : copyIntoVolume(tx, { ...request, into: { volumeId: id } });
}

export function copyToVolume(tx: Transaction, { snapshotId, target, name }: Command<"snapshot.copy">): CommandResult {
  const source = getSnapshotSource(tx, snapshotId);
  requireVolumeNameFree(tx, source.vdc, name);
  const disks = source.disks.filter((disk) => !isNvram(disk));
  return copyIntoVolume(tx, { action: "clone", source: { ...source, disks }, target, into: { create: { name } } });
}

export function clone(tx: Transaction, { from, vms, nodeId, start }: Command<"vm.clone">): CommandResult {
  if (from.kind === "snapshot" && requireSnapshot(tx, from.id).kind !== "vm")
    throw precondition("not-a-vm-snapshot", "expected the snapshot of a VM");
  const source = from.kind === "vm" ? getVmSource(tx, from.id) : getSnapshotSource(tx, from.id);
  const taskIds = vms.flatMap(({ id, definition }) => {
    return copyIntoVm(tx, { action: "clone", source, vmId: id, create: definition, nodeId: nodeId ?? undefined, start }).taskIds ?? [];
  });
  return { ids: vms.map(({ id }) => id), taskIds };
}

/** Each disk is imported like an image, which verifies it. `settleImport` completes the template. Without uploads, it is only a definition. */
export function importTemplate(tx: Transaction, command: Command<"template.import">): CommandResult {
  const { id, name, description, vdc, definition, uploads, pool, nodeId } = command;
  requireCreatable(tx, { name, kind: "template", description }, "");
  if (tx.get("snapshots", id) !== undefined) throw alreadyExists("template", id);
  const disks = uploads.map(({ target, ...upload }) => {
    const row = getVolumePool(tx, { pool });
    const node = tx.requireNode(nodeId);
    if (!listNodesWithPool([node], row).includes(nodeId))
      throw precondition("pool-unreachable", `node ${node.name} cannot reach pool ${pool}`);
    const volumeId = newVolumeId(tx, `${id}/${target}`);
    const file = newVolumeFileName(volumeId, definition.disks.find((disk) => disk.target === target)?.format ?? "raw");
    const volume = { ...upload, id: volumeId, pool, file, vdc, nodeId: row.shared ? null : nodeId, sizeBytes: null };
    const owner = { role: { kind: "snapshot", ownerId: id }, image: templateImageName(id, target) } as const;
    const { taskIds = [] } = startVolumeTask(
      tx,
      "import-volume",
      { ...volume, ...owner },
      nodeId,
      msg("template-disk", { target, template: name }),
    );
    return { disk: { target, volumeId, sourceVolumeId: "" }, taskIds };
  });
  tx.put("snapshots", id, {
    id,
    name,
    kind: "template",
    source: { id: "", name: "" },
    vdc,
    description,
    config: { definition: bindSources(tx, definition, []) },
    disks: disks.map(({ disk }) => disk),
    state: disks.length === 0 ? "ready" : "making",
    consistency: null,
    createdAtMs: tx.atMs,
    createdBy: tx.envelope.actor,
    revision: tx.index,
    ...(disks.length === 0 && { isDefinition: true }),
  });
  if (disks.length === 0) tx.emit("template.created", id, name, msg("template-defined"));
  return { ids: [id], taskIds: disks.flatMap(({ taskIds }) => taskIds) };
}

export function remove(tx: Transaction, { snapshotId }: Command<"snapshot.delete">): CommandResult {
  const snapshot = requireSnapshot(tx, snapshotId);
  // A template's files wait for the VMs that have yet to copy them, but a service would need them forever.
  for (const volume of snapshot.kind === "template" ? snapshot.disks.flatMap(({ volumeId }) => tx.get("volumes", volumeId) ?? []) : [])
    new UseIndex(tx).requireCompatible(toReplacement(volume), ({ holder }) => holder.kind === "service");
  return { ids: [snapshotId], taskIds: deleteSnapshot(tx, snapshot, msg("deleted")) };
}

/** Cancels a snapshot that is being created. Otherwise its row goes at once, and its files when no earlier task is reading them. */
export function deleteSnapshot(tx: Transaction, snapshot: Snapshot, why: Message): string[] {
  const { id, kind, name, state, disks } = snapshot;
  const cancel = { kind: "cancel", by: tx.envelope.actor } as const;
  const copy = state === "making" ? findCopyTask(tx, disks[0]?.volumeId ?? "") : undefined;
  if (copy !== undefined) return [updateTask(tx, copy, cancel).id];
  tx.emit(kind === "template" ? "template.deleted" : "snapshot.deleted", id, name, why);
  tx.put("snapshots", id, null);
  if (snapshot.inCloud !== undefined) return discardInstanceSnapshot(tx, snapshot);
  const imports = state === "making" ? disks.flatMap(({ volumeId }) => tx.listOpenTasks(volumeId)) : [];
  for (const task of imports) if (task.cancel === null) updateTask(tx, task, cancel);
  return discardSnapshotVolumes(tx, id, msg("part-of", { snapshot: nameSnapshot(snapshot) }));
}

export function collectTemplate(tx: Transaction, { templateId }: Command<"template.collect">): CommandResult {
  const isDeleted = tx.get("snapshots", templateId) === undefined;
  if (!mayDelete(tx.cluster(), "disks of deleted templates")) return {};
  return { taskIds: isDeleted ? discardSnapshotVolumes(tx, templateId, msg("part-of-deleted-template")) : [] };
}

function discardSnapshotVolumes(tx: Transaction, id: string, cause: Message): string[] {
  // An import that was cancelled before it began has no file, and its end drops the row.
  const volumes = listLiveVolumes(tx, id).filter((volume) => volume.state !== "making" || tx.listOpenTasks(volume.id).length > 0);
  if (volumes.some(({ image }) => image !== undefined) && isTemplateInUse(tx.state, volumes)) return [];
  return volumes.flatMap((volume) => discardVolume(tx, volume, cause)?.id ?? []);
}

function listLiveVolumes(tx: Transaction, id: string): Volume[] {
  return tx.find("volumes", "byOwner", id).filter((volume) => findOwnerId(volume, "snapshot") === id && volume.state !== "deleting");
}

/** No snapshot may refer to a volume that is gone, whatever removed it. */
export function followSnapshotVolume(tx: Transaction, { before }: Change<Volume>): void {
  const snapshot = tx.get("snapshots", findOwnerId(before, "snapshot") ?? "");
  if (snapshot?.state === "ready") dropLostDisks(tx, snapshot);
  else if (snapshot?.source.id === "") settleImport(tx, snapshot);
}

export function followVmRename(tx: Transaction, { key, before = tx.state.trash.get(key)?.vm, after }: Change<Vm>): void {
  if (after?.desired.deleted === false) renameSource(tx, key, before?.definition.name, after.definition.name);
}

export function followVolumeRename(tx: Transaction, { key, before, after }: Change<Volume>): void {
  renameSource(tx, key, before?.name, after?.name);
}

/** Users look for the snapshots of a deleted VM or volume under its last name. */
function renameSource(tx: Transaction, id: string, before: string | undefined, name: string | undefined): void {
  if (before === undefined || name === undefined || name === before) return;
  for (const row of tx.find("snapshots", "byVmOrVolume", id))
    tx.put("snapshots", row.id, { ...row, source: { ...row.source, name }, revision: tx.index });
}

function settleImport(tx: Transaction, template: Snapshot): void {
  const volumes = template.disks.map(({ volumeId }) => tx.get("volumes", volumeId));
  if (volumes.includes(undefined)) return void deleteSnapshot(tx, template, msg("template-import-failed"));
  if (volumes.some((volume) => volume?.state !== "ready")) return;
  tx.put("snapshots", template.id, { ...template, state: "ready", consistency: "stopped", revision: tx.index });
  tx.emit("template.created", template.id, template.name, msg("template-imported"));
}

/** A template continues with the copies on other nodes. The remaining disks of a snapshot stay, because they may be the only copy of their data. */
function dropLostDisks(tx: Transaction, snapshot: Snapshot): void {
  const { id, name } = snapshot;
  if (snapshot.disks.every(({ volumeId }) => tx.get("volumes", volumeId) !== undefined)) return;
  const copies = listLiveVolumes(tx, id).filter(({ state }) => state === "ready");
  const disks = snapshot.disks.flatMap((disk) => {
    if (tx.get("volumes", disk.volumeId) !== undefined) return disk;
    const successor = copies
      .filter(({ image }) => image === templateImageName(id, disk.target))
      .toSorted((a, b) => (a.id < b.id ? -1 : 1))[0];
    if (successor === undefined) return [];
    // It now counts toward the quota in place of the original.
    const { copy: _, ...original } = successor;
    tx.put("volumes", original.id, { ...original, revision: tx.index });
    return { ...disk, volumeId: original.id };
  });
  if (disks.every(isNvram)) return void deleteSnapshot(tx, snapshot, msg("snapshot-lost"));
  tx.put("snapshots", id, { ...snapshot, disks, revision: tx.index });
  const lost = snapshot.disks.filter(({ target }) => !disks.some((disk) => disk.target === target)).map(({ target }) => target);
  if (lost.length > 0) tx.emit("snapshot.damaged", id, name, msg("snapshot-disks-lost", { disks: lost }));
}
