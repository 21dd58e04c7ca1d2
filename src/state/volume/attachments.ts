/** Binds the disks of a VM to volumes. A volume's row names at most one VM, and only the functions here give it one (docs/design/volumes.md). */
import {
  formatStoragePolicy,
  getDataPool,
  hasPolicies,
  listDataPools,
  type StoragePolicy,
  validateStoragePolicy,
} from "../../model/pool/storage-policy.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { invalid, precondition, throwIfInvalid } from "../../base/errors.ts";
import { formatBytesExact } from "../../base/units.ts";
import {
  inheritVolumeIds,
  isInternalVolume,
  listAttachedVolumes,
  type Volume,
  volumeName,
  volumeReference,
} from "../../model/volume/volume.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { listDefinitions, type DiskDefinition, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { bindSources } from "./sources.ts";
import { UseIndex } from "./uses.ts";
import { toAttachment } from "../../model/volume/uses.ts";
import { findTaskUsing } from "../task/volumes.ts";
import { takeFromTrash } from "./volumes.ts";
import { checkSave } from "../../model/volume/save.ts";
import { HAS_DATA, withContent } from "./content.ts";
import { findVmNodeId, listSources } from "../../model/volume/sources.ts";

/**
 * Resolves the sources of `requested`, and gives each own disk a `volumeId`: the one that it names, the one that its target already has, or a new one, whose row `addVolumes`
 * creates. The caller stores both results.
 */
export function bindDisks(tx: Transaction, before: Vm, requested: VmDefinition, isNew = false): { vm: Vm; definition: VmDefinition } {
  const definitions = isNew ? [] : listDefinitions(before);
  const wanted = bindSources(tx, requested, definitions);
  requireSavable(tx, { ...before, definition: wanted }, definitions);
  let vm = before;
  const present = definitions.flatMap(({ disks }) => disks.filter(isOwnDisk));
  const disks = inheritVolumeIds(wanted, present).disks.map((disk, i): DiskDefinition => {
    const field = `disks[${i}].volume-id`;
    if (disk.volumeId === undefined) {
      if (hasPolicies(tx.state, disk.pool)) requireValidPolicy(tx, disk, `disks[${i}].policy.`);
      return isOwnDisk(disk) ? { ...disk, volumeId: newVolumeId(tx, `${vm.id}/${disk.target}`) } : disk;
    }
    const volume = tx.get("volumes", disk.volumeId);
    if (volume?.vdc !== getVdcName(wanted) || isInternalVolume(volume))
      throw invalid(field, `volume ${disk.volumeId} not found in vdc ${getVdcName(wanted)}`, "list volumes with `roost volume list`");
    const current = present.find(({ target }) => target === disk.target);
    if (current !== undefined && current.volumeId !== volume.id)
      throw invalid(field, `a different volume is already attached as ${disk.target}`, "choose another target, or remove that disk first");
    if (current === undefined) vm = attach(tx, vm, volume);
    if (volume.state !== "planned") requireMatch(disk, current, volume, `disks[${i}]`);
    return withVolumePolicy(disk, volume, `disks[${i}].policy`);
  });
  const nodeId = findVmNodeId(vm) === null ? findSourceNode(tx, wanted) : undefined;
  return { vm: nodeId === undefined ? vm : { ...vm, desired: { ...vm.desired, nodeId } }, definition: { ...wanted, disks } };
}

/** The node that has a volume which the definition names, if only one has. On any other, that name would be another file, or none. */
function findSourceNode(tx: Transaction, definition: VmDefinition): string | undefined {
  return listSources(definition)
    .map(({ kind, id = "" }) => (kind === "save" ? [] : tx.state.volumes.find("bySourceId", id)))
    .flatMap(
      ([row, ...others]) => (others.length === 0 && row?.image === undefined && row?.role.kind !== "in-place" && row?.nodeId) || [],
    )[0];
}

function requireSavable(tx: Transaction, vm: Vm, present: readonly VmDefinition[]): void {
  const saved = vm.definition.disks.filter(({ save }) => save !== undefined);
  for (const disk of saved) {
    if (present.some(({ disks }) => disks.some(({ target, save }) => target === disk.target && save === disk.save))) continue;
    if (vm.member !== undefined) throw invalid("disks", "cannot use `save`, because the VM's service replaces its members");
    // The state does not have the other VMs of this command yet.
    const others = [...saved, ...tx.writtenRows("vms").flatMap(({ id, definition }) => (id === vm.id ? [] : definition.disks))];
    if (others.some((other) => other !== disk && other.save === disk.save))
      throw invalid("disks", `only one disk can be saved to ${disk.save}`);
    const refusal = checkSave(tx.state, vm, disk, null);
    if (refusal !== null) throw refusal;
  }
}

/** A definition need not repeat the policy of an existing volume, and cannot change it. */
function withVolumePolicy(disk: DiskDefinition, volume: Volume, field: string): DiskDefinition {
  const { policy } = volume;
  if (disk.policy === undefined || isDeepEqual(disk.policy, policy)) return policy === undefined ? disk : { ...disk, policy };
  throw invalid(
    field,
    `cannot be changed for volume ${volumeName(volume)} (${formatStoragePolicy(policy)})`,
    "copy the volume with `roost volume clone`, which accepts another policy, and attach the copy",
  );
}

/** @param prefix comes before the policy's own fields in errors */
export function requireValidPolicy(tx: Transaction, { pool, policy }: { pool: string; policy?: StoragePolicy }, prefix = ""): void {
  if (policy === undefined) return;
  if (!hasPolicies(tx.state, pool))
    throw invalid("pool", `pool ${pool} has no storage policies; only the cluster storage does`, "see `roost docs cluster-storage`");
  throwIfInvalid(validateStoragePolicy(tx.state, policy).map(({ field, message }) => ({ field: prefix + field, message })));
}

/** Outside the cluster storage, a volume can have any policy. The coordinator creates a Ceph pool for each one that enters it. */
export function requireValidDataPools(tx: Transaction): void {
  const rows = tx.writtenRows("volumes").filter(({ pool, policy }) => policy !== undefined && hasPolicies(tx.state, pool));
  if (rows.length === 0) return;
  const existing = listDataPools(tx.state).map(({ name }) => name);
  const added = new Set<string>();
  for (const { policy = {} } of rows) {
    const { name } = getDataPool(policy);
    if (existing.includes(name) || added.has(name)) continue;
    const [violation] = validateStoragePolicy(tx.state, policy, added.size);
    if (violation !== undefined)
      throw precondition(
        "policy-unavailable",
        `the cluster storage cannot provide the policy "${formatStoragePolicy(policy)}": ${violation.message}`,
        "choose another policy; to change that of an existing volume, copy it with `roost volume clone`",
      );
    added.add(name);
  }
}

/** The scheduler and the agents read the pool and the format from the disk, so it must agree with the row. */
function requireMatch(disk: DiskDefinition, current: DiskDefinition | undefined, volume: Volume, field: string): void {
  const name = `volume ${volumeReference(volume)}`;
  if (disk.pool !== volume.pool) throw invalid(`${field}.pool`, `expected ${volume.pool}, the pool of ${name}`);
  if (disk.format !== volume.format) throw invalid(`${field}.format`, `expected ${volume.format ?? ""}, the format of ${name}`);
  if (!isOwnDisk(disk) || disk.source !== (current?.source ?? null)) throw invalid(`${field}.source`, `cannot be changed for ${name}`);
  if (disk.sizeBytes !== null && disk.sizeBytes !== current?.sizeBytes && disk.sizeBytes < (volume.sizeBytes ?? 0))
    throw invalid(`${field}.size`, `expected ${formatBytesExact(volume.sizeBytes ?? 0)} or more: a disk can only grow`);
}

/** The standalone volume that the VM once had as this disk, if it can get it back. */
export function findReattachable(tx: Transaction, vm: Vm, { volumeId = "" }: Pick<DiskDefinition, "volumeId">): Volume | undefined {
  const volume = tx.get("volumes", volumeId);
  if (volume?.vdc !== getVdcName(vm.definition) || volume.removed !== undefined) return undefined;
  return findObstacle(tx, vm, volume) === null ? volume : undefined;
}

export function attach(tx: Transaction, vm: Vm, volume: Volume): Vm {
  const obstacle = findObstacle(tx, vm, volume);
  if (obstacle !== null)
    throw precondition("volume-not-attachable", `cannot attach volume ${volumeName(volume)}: ${obstacle.why}`, obstacle.hint);
  const { isPublic: _isPublic, writerVdc: _writerVdc, ...row } = takeFromTrash(tx, volume);
  tx.put("volumes", row.id, {
    ...withContent(row, HAS_DATA),
    vmId: vm.id,
    role: { kind: "standalone" },
    generation: (row.generation ?? 1) + 1,
    revision: tx.index,
  });
  return { ...vm, homeNodeId: volume.nodeId ?? vm.homeNodeId };
}

export function findObstacle(tx: Transaction, vm: Vm, volume: Volume): { why: string; hint: string } | null {
  const trashed = tx.get("trash", volume.vmId ?? "")?.vm.definition.name;
  if (trashed !== undefined)
    return {
      why: `it is in the trash with VM ${trashed}`,
      hint: `run \`roost vm undelete ${trashed}\`, then \`roost vm delete ${trashed} --keep-volumes\``,
    };
  if (volume.vmId !== null) {
    const { name } = (tx.get("vms", volume.vmId) ?? vm).definition;
    return {
      why: `it is attached to VM ${name}`,
      hint: `detach it with \`roost volume detach ${volume.name ?? volume.id}\` and wait for the guest to release it`,
    };
  }
  if (volume.image !== undefined || volume.role.kind === "in-place")
    return { why: "it is an image, or a file that roost does not manage", hint: "use it as the disk's source instead" };
  const task = findTaskUsing(tx, volume);
  if (volume.state !== "ready" || task !== undefined)
    return {
      why: task === undefined ? `its state is ${volume.state}` : `task ${task.id} is using it`,
      hint: "list unfinished tasks with `roost task list --open`",
    };
  const [held] = new UseIndex(tx).listConflicts(toAttachment(vm, volume));
  if (held !== undefined) {
    const user = held.vdc === getVdcName(vm.definition) ? held.holder.name : "another vdc";
    return { why: `it is used as a disk source by ${user}`, hint: "remove that disk first" };
  }
  const vmNodeId = vm.claim?.nodeId ?? vm.homeNodeId ?? vm.desired.nodeId;
  if (volume.nodeId === null || ((vmNodeId ?? volume.nodeId) === volume.nodeId && vm.migration === undefined)) return null;
  const node = tx.requireNode(volume.nodeId).name;
  return {
    why: `it is local to node ${node}`,
    hint: `first migrate the VM there with \`roost vm migrate ${vm.definition.name} --node ${node}\``,
  };
}

/** Lets the VM's volumes outlive it. They stay attached until no node can run the VM any more. */
export function keepVolumes(tx: Transaction, vm: Vm): void {
  for (const volume of listAttachedVolumes(tx.state, vm)) {
    if (volume.role.kind === "standalone" || volume.state === "planned") continue;
    if (vm.desired.deleted) throw precondition("vm-being-deleted", `VM ${vm.definition.name} is already being deleted with its volumes`);
    tx.put("volumes", volume.id, { ...volume, role: { kind: "standalone" }, revision: tx.index });
  }
}
