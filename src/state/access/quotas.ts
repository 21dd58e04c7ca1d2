/**
 * Enforces vdc quotas in the applier, so that concurrent requests cannot exceed them together. It inspects the changed rows instead of the
 * command type, so it covers every way to grow a VM or disk.
 */
import { exhausted, invalid, type RoostError } from "../../base/errors.ts";
import { formatBytes } from "../../base/units.ts";
import { listExceededQuotas, UsageByVdc, type Vdc, getVdcName, type VdcUsage, ZERO_USAGE } from "../../model/access/vdc.ts";
import { DEFAULT_VDC, listDefinitions, type Vm, VM_LIMITS } from "../../model/vm/vm.ts";
import { isNvram } from "../../model/volume/nvram.ts";
import { findOwnerId, needsSource, parseCaptureSource, type Volume, isInternalVolume } from "../../model/volume/volume.ts";
import { findSourceSize } from "../task/vm-volumes.ts";
import { getReplacedId, isReplacing } from "../task/rows.ts";
import { Table } from "../table.ts";
import { isBackedUp } from "../../model/backup/contents.ts";
import { findDiskVolume } from "../../model/volume/expected-file.ts";
import type { Transaction } from "../transaction.ts";
import type { Task } from "../../model/task/task.ts";
import { getFairShare, hasFairShare, requireFairShares } from "./fair-share.ts";
import { hasDiskCaps } from "../../model/access/io-caps.ts";
import { formatText } from "../../model/messages/format.ts";
import { mayDelete } from "../../model/retention/deletions.ts";
import { isUndoSnapshot } from "../../model/snapshot/snapshot.ts";
import { isCanary } from "../../model/self-test/canaries.ts";
import { requireSameVdc } from "./vdcs.ts";

/** @throws RoostError `exhausted` with the amounts; `invalid` for an unknown vdc or a disk of unknown size */
export function requireQuotas(tx: Transaction): void {
  const { state } = tx;
  const more = new UsageByVdc();
  const changes = tx.changes();
  for (const change of changes) {
    if (change.table === "vms" && change.row !== null) requireVmAllowed(tx, change.row);
    if (change.table === "volumes" && change.row !== null) requireKnownSize(tx, change.row);
    const rows = state.table(change.table);
    if (rows instanceof Table && change.table !== "userData") rows.count(more, change.key, change.row);
  }
  const moreDefinitionBytes = more.all().reduce((sum, [, { definitionBytes }]) => sum + definitionBytes, 0);
  // Large user data counts toward the same quota, but has its own cluster-wide limit.
  for (const change of changes) if (change.table === "userData") state.userData.count(more, change.key, change.row);
  for (const [name, usage] of more.all()) {
    const diskBytes = isPlainReturn(tx, name) ? 0 : usage.diskBytes;
    // The allowances concern only disks, and take a scan to find.
    requireQuota(tx.get("vdcs", name), { ...usage, diskBytes }, diskBytes > 0 ? getUsage(tx, name) : state.vdcUsage(name));
  }
  requireDefinitionSpace(moreDefinitionBytes, state.definitionsBytes());
  requireFairShares(tx, changes);
}

function requireVmAllowed(tx: Transaction, vm: Vm): void {
  const before = tx.state.vms.get(vm.id) ?? null;
  const vdc = getVdcName(vm.definition);
  if (before?.definition !== vm.definition) requireVdc(tx, vdc);
  if (before !== null && tx.get("vdcs", vdc)?.quota.diskBytes !== undefined) requireSizesStayKnown(tx, before, vm);
  if (hasDiskCaps(tx.get("vdcs", vdc)?.ioCaps) && countNvmeDisks(vm) > countNvmeDisks(before))
    throw invalid("disks", `vdc ${vdc} limits disk I/O, which QEMU cannot do for an NVMe disk`, "use the virtio or scsi bus");
}

function requireKnownSize(tx: Transaction, volume: Volume): void {
  const { id, vmId, sizeBytes, vdc, source } = volume;
  if (isCanary(volume) || (vmId !== null && isInternalVolume(volume))) return;
  if (tx.state.volumes.has(id) || sizeBytes !== null || tx.get("vdcs", vdc)?.quota.diskBytes === undefined) return;
  if (vmId !== null) throw unknownSizeError(formatText(source), vdc);
  const captured = volume.role.kind === "imported" && volume.copy !== true ? parseCaptureSource(source) : null;
  if (captured !== null) throw unknownSizeError(captured.reference, vdc, "copy it to a disk with a `size`, and create the image from that");
}

/** A disk that has yet to be copied keeps its row when it gets another source or loses its `size`. */
function requireSizesStayKnown(tx: Transaction, before: Vm, vm: Vm): void {
  const had = listDefinitions(before).flatMap(({ disks }) => disks);
  for (const disk of (vm.nextDefinition ?? vm.definition).disks) {
    const { source, sizeBytes, volumeId } = disk;
    if (source === null || sizeBytes !== null || !disk.clone || !needsSource(tx.state, vm, disk)) continue;
    if (had.some((old) => old.volumeId === volumeId && old.source === source && old.sizeBytes === null)) continue;
    if (findSourceSize(tx, disk) === null) throw unknownSizeError(source, getVdcName(vm.definition));
  }
}

function unknownSizeError(source: string, vdc: string, hint = "specify the disk's size"): RoostError {
  return invalid("disks", `the size of ${source} is unknown, and vdc ${vdc} has a disk quota`, hint);
}

/**
 * True for a rollback or restore that makes no disk larger, of a VM or volume that has at most one earlier version in the trash. No disk quota
 * refuses that, even if the vdc is over it already. Otherwise a vdc could have snapshots and backups that it cannot return to.
 */
function isPlainReturn(tx: Transaction, vdc: string): boolean {
  const [task, ...others] = listNewReplacements(tx, vdc);
  if (task === undefined || others.length > 0) return false;
  const getSize = (volumeId = ""): number => tx.get("volumes", volumeId)?.sizeBytes ?? 0;
  // UEFI and TPM state is small, and has no size until it has been copied.
  const disks = task.copy!.disks.filter(({ target = "" }) => !isNvram({ target }));
  if (disks.some(({ volumeId, replaces }) => getSize(volumeId) > getSize(replaces))) return false;
  const sourceId = getReplacedId(task);
  const trashed = tx.find("snapshots", "byVmOrVolume", sourceId).filter(isUndoSnapshot);
  const earlier = tx.find("tasks", "byReplaced", sourceId).filter((other) => other.id !== task.id && other.vdc === vdc);
  return trashed.length + earlier.length <= 1;
}

function listNewReplacements(tx: Transaction, vdc: string): Task[] {
  return tx.writtenRows("tasks").filter((task) => task.vdc === vdc && isReplacing(task) && !tx.state.tasks.has(task.id));
}

/** Everything in the trash counts, except against the request that takes a change back. */
function getUsage(tx: Transaction, vdc: string): VdcUsage {
  const used = getUsageAfterPurges(tx, vdc);
  const ids = [...listReplacedVolumes(tx, vdc), ...listFilesMovedFrom(tx, vdc)];
  return { ...used, diskBytes: ids.reduce((bytes, id) => bytes - (tx.get("volumes", id)?.sizeBytes ?? 0), used.diskBytes) };
}

/**
 * A rollback or restore keeps what it replaces in the trash. So it may exceed the quota by the disks that are being replaced, and by the latest
 * that each VM or volume has in the trash, which leaves space to undo it.
 */
function listReplacedVolumes(tx: Transaction, vdc: string): string[] {
  if (listNewReplacements(tx, vdc).length === 0) return [];
  const open = tx.rows("tasks", (task) => task.vdc === vdc && isReplacing(task));
  const replaced = open.flatMap(({ copy }) => copy!.disks.flatMap(({ replaces }) => replaces ?? []));
  const trashed = tx.rows("snapshots", (row) => row.vdc === vdc && isUndoSnapshot(row)).toSorted((a, b) => a.createdAtMs - b.createdAtMs);
  const latest = [...new Map(trashed.map((row) => [row.source.id, row])).values()];
  return [...replaced, ...latest.flatMap(({ disks }) => disks.map(({ volumeId }) => volumeId))];
}

/** A disk that moves back may exceed the quota by one file that it has left in that pool's trash. */
function listFilesMovedFrom(tx: Transaction, vdc: string): string[] {
  const copies = tx
    .writtenRows("volumes")
    .filter(({ id, vdc: owner, sizeBytes }) => owner === vdc && sizeBytes !== null && !tx.state.volumes.has(id));
  return copies.flatMap((copy) => {
    const diskId = findOwnerId(copy, "copy");
    if (diskId === undefined) return [];
    const left = tx
      .find("volumes", "byOwner", diskId)
      .filter((old) => findOwnerId(old, "copy") === diskId && old.removed !== undefined && old.pool === copy.pool && old.vdc === vdc);
    return left.toSorted((a, b) => (b.sizeBytes ?? 0) - (a.sizeBytes ?? 0))[0]?.id ?? [];
  });
}

/** A schedule purges expired snapshots to make space for its next one, and cannot wait until their files are gone. */
function getUsageAfterPurges(tx: Transaction, vdc: string): VdcUsage {
  const used = tx.state.vdcUsage(vdc);
  if (!tx.envelope.actor.startsWith("schedule:")) return used;
  const purged = tx.writtenRows("volumes").filter((volume) => volume.vdc === vdc && volume.state === "deleting");
  return { ...used, diskBytes: purged.reduce((bytes, { sizeBytes }) => bytes - (sizeBytes ?? 0), used.diskBytes) };
}

function countNvmeDisks(vm: Vm | null): number {
  const disks = vm === null ? [] : listDefinitions(vm).flatMap((definition) => definition.disks);
  return new Set(disks.flatMap(({ bus, target }) => (bus === "nvme" ? target : []))).size;
}

/** A backup gets its row from a node's report, when it is too late to refuse it. Call this before one is queued. */
export function requireBackupQuota(tx: Transaction, vm: Vm, isScheduled: boolean): void {
  const vdc = tx.get("vdcs", getVdcName(vm.definition));
  if (vdc?.quota.backupBytes === undefined || isCanary(vm)) return;
  // Retention deletes a backup only once there is a newer one, so a schedule that has reached the quota must get one more run. What it has given
  // up, or would give up but for a hold, must not stop it either.
  const isWithinQuota = tx.state.vmBackups.used.get(vdc.name).backupBytes <= vdc.quota.backupBytes;
  if (isScheduled && (isWithinQuota || !mayDelete(tx.cluster(), "expired backups"))) return;
  const open = tx.rows("tasks", (task) => task.action === "backup" && task.vdc === vdc.name && task.endedAtMs === null && !isCanary(task));
  const vms = [vm.id, ...open.map(({ object }) => object.id)].flatMap((id) => tx.get("vms", id) ?? []);
  const sizes = vms.flatMap((one) =>
    one.definition.disks.filter(isBackedUp).map((disk) => findDiskVolume(tx.state, one, disk)?.sizeBytes ?? 0),
  );
  requireQuota(vdc, { ...ZERO_USAGE, backupBytes: sizes.reduce((sum, size) => sum + size, 0) }, tx.state.vdcUsage(vdc.name));
}

export function requireVdc(tx: Transaction, name: string): void {
  requireSameVdc(tx, name);
  if (name !== DEFAULT_VDC && tx.get("vdcs", name) === undefined)
    throw invalid("vdc", `vdc ${JSON.stringify(name)} not found`, `create it with \`roost vdc create ${name}\``);
}

function requireQuota(vdc: Vdc | undefined, more: VdcUsage, used: VdcUsage): void {
  if (vdc === undefined) return;
  const share = hasFairShare(vdc.name) && { definitionBytes: getFairShare(VM_LIMITS.definitionsBytes) };
  const over = listExceededQuotas({ ...share, ...vdc.quota }, more, used);
  if (over.length === 0) return;
  throw exhausted(
    "quota-exceeded",
    `quota exceeded in vdc ${vdc.name} (${over.join("; ")})`,
    `delete what you no longer need (snapshots count, and so do disks and backups in the trash until you run \`roost trash empty\`), or ask an admin to raise the quota with \`roost vdc set ${vdc.name}\``,
  );
}

/** A cluster-wide limit, because every node holds all definitions in memory. */
function requireDefinitionSpace(more: number, used: number): void {
  const limit = VM_LIMITS.definitionsBytes;
  if (more <= 0 || used + more <= limit) return;
  throw exhausted(
    "definitions-too-large",
    `VM definitions would exceed the cluster's limit of ${formatBytes(limit)} (${formatBytes(more)} requested, ${formatBytes(used)} used)`,
    "delete VMs that you no longer need, or use fewer and shorter labels",
  );
}
