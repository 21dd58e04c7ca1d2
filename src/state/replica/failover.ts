/** Starts a VM from its disk replica: the decision, and the switch to the replica's files (docs/design/never-twice.md, "Disk replicas"). */
import { denied, precondition } from "../../base/errors.ts";
import { isResponsive, listExcludedNodes } from "../../model/node/node.ts";
import { checkLossAllowed, checkReplicaAvailable, computeLossMs, type RecoveryPoint } from "../../model/replica/replica.ts";
import { withMovedDisks } from "../../model/volume/disk-transfer.ts";
import { isNvram } from "../../model/volume/nvram.ts";
import { newVolumeFileName } from "../../model/volume/names.ts";
import type { Volume } from "../../model/volume/volume.ts";
import type { DiskDefinition, Vm } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { getDiskVolume, swapFile } from "../volume/copy-rows.ts";
import { listReplicatedDisks, MAX_NAME_PREFIX, requireReplica, trashCopiesOfDeletedDisks } from "./replicas.ts";
import { isCutOffFromDisks } from "./lost-source.ts";
import { formatVmState } from "../../model/vm/lifecycle.ts";
import { joinMessages, listNames, msg } from "../../model/messages/message.ts";
import { renewDiskSource } from "../volume/sources.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { UseIndex } from "../volume/uses.ts";
import { toCopyUse } from "../../model/volume/uses.ts";
import { isWritten } from "../../model/volume/volume.ts";
import { listDataDisks } from "../../model/volume/data-disks.ts";
import { GIVEN_UP, HAS_DATA } from "../volume/content.ts";
import { withdrawLocalChanges } from "../vm/local-changes.ts";
import { findVmHold, requestHoldEnd } from "../ha/holds.ts";
import { hasOnlySharedStorage } from "../vm/transitions.ts";

/** Nothing is lost yet. If the VM's node returns before the promotion, the request is dropped. */
export function requestFailover(tx: Transaction, { vmId, acceptLoss }: Command<"vm.fail-over">): CommandResult {
  const vm = tx.requireVm(vmId);
  const isHeld = findVmHold(tx, vm) !== undefined;
  if (isHeld && hasOnlySharedStorage(tx, vm)) return requestHoldEnd(tx, vm, { usesReplica: false });
  const replica = requireReplica(tx, vmId);
  const { name } = vm.definition;
  if (!isHeld) requireStranded(tx, vm);
  if (replica.failover !== undefined) return { ids: [vmId] };
  const unavailable = checkReplicaAvailable(tx.state, replica);
  if (unavailable !== null) {
    const hint = "bring its node or pool back, or restore a backup";
    throw precondition("failover-blocked", `cannot fail over VM ${name}: ${unavailable}`, hint);
  }
  const excess = acceptLoss ? null : checkLossAllowed(tx.state, vm, replica, tx.atMs);
  if (excess !== null)
    throw precondition("failover-blocked", `cannot fail over VM ${name}: ${excess}`, "wait for its node or pool, or pass `--accept-loss`");
  if (isHeld) requestHoldEnd(tx, vm, { usesReplica: true });
  else tx.put("diskReplicas", vmId, { ...replica, failover: { by: tx.envelope.actor }, revision: tx.index });
  tx.emit("vm.replica", vmId, name, msg("replica-failover-requested", { lossMs: computeLossMs(replica, tx.atMs) ?? 0 }));
  return { ids: [vmId] };
}

/** Only a proof ends a claim, so a VM without one is not running. */
function requireStranded(tx: Transaction, vm: Vm): void {
  const { name } = vm.definition;
  const home = tx.requireNode(vm.homeNodeId ?? "").name;
  if (!isCutOffFromDisks(tx, vm, requireReplica(tx, vm.id)))
    throw precondition(
      "source-healthy",
      `the disks of VM ${name} are on ${home}, which is responding and reports no problem with them`,
      `migrate it without loss with \`roost vm migrate ${name}\``,
    );
  if (vm.claim !== null && isResponsive(tx.requireNode(vm.claim.nodeId))) {
    const hint = `stop it first with \`roost vm stop ${name} --force --wait\``;
    throw precondition("vm-running", `VM ${name} is still ${formatVmState(vm.state)} on ${home}`, hint);
  }
  if (vm.claim !== null || vm.migration !== undefined || listExcludedNodes(tx.state).length > 0) {
    const hint = `make sure that ${home} is powered off, then run \`roost node fence ${home}\``;
    throw precondition("vm-may-be-running", `VM ${name} may still be running`, hint);
  }
}

/** The replica's node has merged the last sync into its files. */
export function promote(tx: Transaction, { vmId, revision }: Command<"replica.promote">): CommandResult {
  const vm = tx.requireVm(vmId);
  const { point, failover } = requireReplica(tx, vmId, revision);
  if (failover === undefined || point?.nodeId !== tx.envelope.origin)
    throw denied("not-failing-over", `VM ${vm.definition.name} is not failing over to node ${tx.envelope.origin}`);
  requireStranded(tx, vm);
  switchToReplica(tx, vm, point);
  return { ids: [vmId] };
}

/** The volumes keep their ids and get the replica's files. The scheduler then starts the VM on its new home node. */
export function switchToReplica(tx: Transaction, stranded: Vm, point: RecoveryPoint): void {
  const vm = withdrawLocalChanges(tx, stranded);
  const lossMs = computeLossMs(requireReplica(tx, vm.id), tx.atMs) ?? 0;
  const copies = new Map<string, Volume>();
  const missing: string[] = [];
  for (const disk of listReplicatedDisks(tx, vm)) {
    const old = getDiskVolume(tx, vm, disk);
    const synced = point.disks.find(({ sourceId }) => sourceId === old.id);
    const copy = tx.get("volumes", synced?.volumeId ?? "");
    if (copy?.state === "ready") {
      // A file that is smaller than its disk grows at the next start.
      copies.set(disk.target, { ...copy, sizeBytes: old.sizeBytes && Math.max(old.sizeBytes, synced!.sizeBytes) });
      tx.put("volumes", copy.id, null);
    } else missing.push(disk.target);
    // A file that no sync has committed may be from another instant.
    const { pool, file, format, sizeBytes } = copies.get(disk.target) ?? {
      ...old,
      file: newVolumeFileName(newVolumeId(tx, old.id), disk.format),
    };
    const { backing: _, ...unbacked } = old;
    const next = { ...unbacked, pool, file, format, sizeBytes, nodeId: null };
    swapFile(
      tx,
      { ...old, nodeId: vm.homeNodeId },
      next,
      planKeptDisk(tx, vm, disk.target, old),
      copies.has(disk.target) ? HAS_DATA : GIVEN_UP,
    );
  }
  const moved = withMovedDisks(vm.definition, new Map([...copies].map(([target, { pool }]) => [target, pool])));
  const disks = moved.disks.map((disk) => {
    if (missing.includes(disk.target)) return withRenewedSource(tx, vm, disk);
    const copy = copies.get(disk.target);
    return { ...disk, format: copy?.format ?? disk.format, sizeBytes: disk.sizeBytes && Math.max(disk.sizeBytes, copy?.sizeBytes ?? 0) };
  });
  tx.putVm({
    ...vm,
    definition: { ...moved, disks },
    rewoundAtMs: tx.atMs,
    homeNodeId: point.nodeId,
    desired: { ...vm.desired, nodeId: null },
    pendingReasons: [],
    failover: vm.state === "recovering" && vm.failover !== null ? { ...vm.failover, lossMs } : vm.failover,
  });
  trashCopiesOfDeletedDisks(tx, vm, point);
  tx.put("diskReplicas", vm.id, null);
  const from = tx.requireNode(vm.homeNodeId ?? "");
  const to = tx.requireNode(point.nodeId);
  const recreated = listDataDisks(vm.definition)
    .filter((disk) => missing.includes(disk.target) && (!isNvram(disk) || isWritten(tx.state, vm, disk)))
    .map(({ target }) => target);
  const parts = [
    msg("switched-to-replica", { node: to.name, lossMs }),
    ...(recreated.length === 0 ? [] : [msg("disks-without-replica", { disks: listNames(recreated) })]),
    ...(from.state === "removed" ? [] : [msg("old-disks-trashed", { node: from.name })]),
  ];
  tx.emit("failover.replica", vm.id, vm.definition.name, joinMessages(parts, "; "), to.id);
}

/** A disk without a replica is created again. A failover cannot be refused, so if the VM may not copy its source now, it starts blank. */
function withRenewedSource(tx: Transaction, vm: Vm, { sourceId, ...disk }: DiskDefinition): DiskDefinition {
  if (disk.source === null) return disk;
  const renewed = renewDiskSource(tx, { ...disk, ...(sourceId && { sourceId }) }, getVdcName(vm.definition));
  if (renewed !== null && new UseIndex(tx).listConflicts(toCopyUse(vm, renewed.sourceId!)).length === 0) return renewed;
  return { ...disk, source: null, sizeBytes: disk.sizeBytes ?? getDiskVolume(tx, vm, disk).sizeBytes };
}

/** The row for the old file, which has the only copy of the lost writes. Replication back to its node uses new files. */
function planKeptDisk(tx: Transaction, vm: Vm, target: string, { generation: _, ...old }: Volume): Volume | null {
  if (tx.get("nodes", vm.homeNodeId ?? "")?.state === "removed") return null;
  const { name } = vm.definition;
  return {
    ...old,
    id: newVolumeId(tx, `${old.id}/before-failover`),
    name: `${name.slice(0, MAX_NAME_PREFIX)}-${target}-before-failover`,
    vmId: null,
    lastVmId: vm.id,
    role: { kind: "standalone" },
    removed: { vm: name, atMs: tx.atMs, byFailover: true },
    state: "ready",
    source: "",
    createdAtMs: tx.atMs,
  };
}
