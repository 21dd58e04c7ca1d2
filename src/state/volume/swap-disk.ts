/** Gives a disk of a stopped VM the file of an unused volume, and that volume the disk's file. Nothing is deleted, so it can be undone. */
import { invalid, precondition } from "../../base/errors.ts";
import { listLocalDisks, withMovedDisks } from "../../model/volume/disk-transfer.ts";
import { isTpmState } from "../../model/volume/nvram.ts";
import { findAttachedVolume, toDiskSize, type Volume, volumeName, volumeNodeId } from "../../model/volume/volume.ts";
import { listDataDisks } from "../../model/volume/data-disks.ts";
import { formatVmState } from "../../model/vm/lifecycle.ts";
import { requireValidityKept } from "../../model/vm/validate.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { msg } from "../../model/messages/message.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { redefineVm } from "../vm/transitions.ts";
import { swapFile } from "./copy-rows.ts";
import { findObstacle } from "./attachments.ts";
import { chooseKeptName } from "../task/vm-volumes.ts";
import { findLocalPool } from "../../model/placement/constraints.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import { HAS_DATA } from "./content.ts";
import { pick } from "../../base/pick.ts";
import { recordReplacedDisks } from "../backup/replacement.ts";
import { findPlacementHold } from "../../model/recovery/holds.ts";
import { applyDesire } from "../vm/vm.ts";

export function swapDisk(tx: Transaction, found: Vm, target: string, volume: Volume): CommandResult {
  // It may be waiting for just this.
  if (findPlacementHold(tx.state, found) !== null)
    applyDesire(tx, { type: "vm.desire", vmId: found.id, action: "force-shutdown", nodeId: null });
  const vm = tx.requireVm(found.id);
  const { name } = vm.definition;
  const disk = listDataDisks(vm.definition).find((one) => one.target === target);
  const old = disk && findAttachedVolume(tx.state, vm.id, disk);
  if (old?.state !== "ready" || old.backing !== undefined)
    throw invalid(
      "instead_of",
      `VM ${name} has no complete disk of its own named ${target}`,
      `see its disks with \`roost vm show ${name}\``,
    );
  requireIdle(tx, vm);
  // A VM follows its only local disk to another node, unless it would find other files there in place of those that it uses.
  const inPlace = { ...vm.definition, boot: null, disks: vm.definition.disks.filter((one) => !isOwnDisk(one)) };
  const isFree = findLocalPool(tx.state, inPlace) === null && listLocalDisks(tx.state, vm).every((local) => local.target === target);
  const obstacle = findObstacle(tx, isFree ? { ...vm, homeNodeId: volume.nodeId } : vm, volume);
  if (obstacle !== null)
    throw precondition("volume-not-attachable", `cannot attach volume ${volumeName(volume)}: ${obstacle.why}`, obstacle.hint);
  if (volume.removed !== undefined || volume.backing !== undefined) {
    const hint = "see `roost volume list`";
    throw precondition("volume-not-ready", `volume ${volumeName(volume)} is in the trash, or has not been restored completely`, hint);
  }

  const previous = chooseKeptName(tx, vm, `${target}-replaced`);
  const sizeBytes = isTpmState({ target }) ? volume.sizeBytes : toDiskSize(volume.sizeBytes);
  const file = { ...volume, sizeBytes, nodeId: old.role.kind === "standalone" ? volume.nodeId : null };
  swapFile(
    tx,
    { ...old, nodeId: volumeNodeId(tx.state, old) },
    file,
    { ...volume, name: previous, vdc: old.vdc, lastVmId: vm.id },
    HAS_DATA,
  );
  const moved = withMovedDisks(vm.definition, new Map([[target, file.pool]]));
  const changed = moved.disks.map((one) => {
    const { policy: _, ...rest } = one;
    return one.target === target
      ? { ...rest, format: file.format ?? one.format, sizeBytes: file.sizeBytes, ...(file.policy && { policy: file.policy }) }
      : one;
  });
  requireValidityKept(vm.definition, { ...moved, disks: changed });
  recordReplacedDisks(tx, vm.id);
  const place = { homeNodeId: volume.nodeId ?? vm.homeNodeId, definitionRevision: tx.index, retryAtMs: 0, rewoundAtMs: tx.atMs };
  const result = redefineVm(tx, { ...vm, ...place }, { ...pick(vm, ["nextDefinition"]), definition: { ...moved, disks: changed } });
  tx.putVm(result.state === "failed" ? tx.transitionVm(result, "stopped", msg("disk-replaced", { target })) : result);
  tx.emit("vm.disk", vm.id, name, msg("disk-swapped", { target, volume: volumeName(volume), previous }));
  return { ids: [volume.id] };
}

function requireIdle(tx: Transaction, vm: Vm): void {
  const { name } = vm.definition;
  if (vm.claim !== null || vm.desired.power === "on")
    throw precondition("vm-not-stopped", `VM ${name} is ${formatVmState(vm.state)}`, `stop it first with \`roost vm stop ${name} --wait\``);
  const [task] = tx.rows("tasks", ({ object, endedAtMs }) => object.id === vm.id && endedAtMs === null);
  if (task !== undefined)
    throw precondition("task-unfinished", `task ${task.id} is working on VM ${name}`, `wait with \`roost task watch ${task.id}\``);
}
