/**
 * A VM that is off gets its own disks in another pool (STO-9). The VM stays as it is while a node makes the copies. The command with that node's answer
 * switches it over, and puts the old files into the trash. Meanwhile each copy of a disk has a row, so it counts for quotas, and its name is taken.
 */
import { RoostError } from "../../base/errors.ts";
import { someOf } from "../../base/some-of.ts";
import { GENERATIONS_PER_CLUSTER_GENERATION } from "../../model/cluster.ts";
import { isAnswering, type Node } from "../../model/node.ts";
import { moveAmong, moveCommands, toMove, withDisksIn } from "../../model/storage/disk-move.ts";
import { nvramsOf } from "../../model/storage/nvram.ts";
import type { Pool } from "../../model/storage/pool.ts";
import { roomOf, roomText } from "../../model/storage/room.ts";
import { vmFileName } from "../../model/storage/volume-names.ts";
import { diskVolumeId, listAttachedVolumes, referenceTo, type Volume } from "../../model/storage/volume.ts";
import { isOwnDisk } from "../../model/storage/written.ts";
import type { Task } from "../../model/task/task.ts";
import { vdcOf } from "../../model/vdc.ts";
import type { DiskDefinition, Vm, VmDefinition } from "../../model/vm.ts";
import type { Command } from "../commands.ts";
import { HARDENED_LEVEL } from "../levels.ts";
import type { CommandResult } from "../outcome.ts";
import { enqueue } from "../tasks/queue.ts";
import { newVolumeId } from "../tasks/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { redefined } from "./vm-moves.ts";
import { poolOf, whyDisksStay } from "./volume.ts";

export function moveDisks(tx: Transaction, command: Command<"vm.move-disks">): CommandResult {
  const vm = tx.needVm(command.vmId);
  const pool = poolOf(tx, command);
  const { definition } = vm;
  const { name } = definition;
  if (vm.desired.deleted) throw new RoostError({ kind: "precondition", reason: `vm ${name} is being deleted` });
  if (!definition.disks.some(isOwnDisk))
    throw new RoostError(
      { kind: "precondition", reason: `vm ${name} has no disk of its own: it uses its files in place` },
      `copy them into pool ${pool.name}, and name the copies: roost vm edit ${name}`,
    );
  // If the move is under way or done, this is no error, because scripts repeat requests.
  const same = moveAmong(tx.tasksOf(vm.id));
  if (same?.targetPool === pool.name && same.state !== "rolling-back") return { ids: [vm.id], taskIds: [same.id] };
  refuseWhileMoving(tx, vm);
  const disks = toMove(definition, pool.name);
  if (disks.length === 0) return { ids: [vm.id] };
  if (vm.claim !== null || vm.migration !== undefined || vm.desired.power === "on")
    throw new RoostError(
      { kind: "precondition", reason: `vm ${name} is ${vm.state}: its disks move only while it is off` },
      moveCommands(name, pool.name, true),
    );
  // No node has had the VM, so it has no files yet.
  if (vm.homeNodeId === null) {
    if (listAttachedVolumes(tx.state, vm).some(({ standalone }) => standalone === true))
      throw new RoostError(
        { kind: "precondition", reason: `VM ${name} has no node yet that could copy its volumes` },
        `choose one: roost vm migrate ${name} --node NODE`,
      );
    switchOver(tx, vm, { pool, nodeId: null, copied: [] });
    return { ids: [vm.id] };
  }
  // Another VM would go on with the old file, and nobody would notice.
  const lent = whyDisksStay(tx, vm);
  if (lent !== null) throw lent;
  const node = nodeFor(tx, vm, pool, disks);
  requireNamesFree(tx, { ...vm, homeNodeId: node.id }, withDisksIn(definition, pool.name));
  // With a generation of its own the move has a mark of its own in the pool, and a node that is late with an earlier move is turned away.
  const generation = Math.max(vm.generation, tx.needCluster().generation * GENERATIONS_PER_CLUSTER_GENERATION) + 1;
  const copies = definition.disks
    .filter((disk) => disks.includes(disk))
    .map((disk): Volume => {
      const old = rowOf(tx, vm, disk);
      const place = { pool: pool.name, nodeId: pool.shared ? null : node.id };
      const source = `volume:${referenceTo(old)} disk ${disk.target} of vm ${name}`;
      const copy = secondCopy(tx, vm, old, `move-${generation}`);
      return { ...copy, ...place, source, state: "making", moveGeneration: generation, createdAtMs: tx.atMs };
    });
  for (const copy of copies) tx.put("volumes", copy.id, copy);
  tx.putVm({ ...vm, generation });
  const task = enqueue(tx, {
    action: "move-disks",
    vm,
    cause: `to pool ${pool.name}, copied by ${node.name}`,
    targetNodeId: node.id,
    targetPool: pool.name,
    uses: copies.map(({ id }) => ({ kind: "volume", id, access: "exclusive" })),
  });
  return { ids: [vm.id], taskIds: [task.id] };
}

/** The copies are made from the VM as it was when the move began. So it must not start, change or go until the move has ended. */
export function refuseWhileMoving(tx: Transaction, { id, definition }: Vm): void {
  const task = moveAmong(tx.tasksOf(id));
  if (task === undefined) return;
  const reason = `the disks of vm ${definition.name} are being moved to pool ${task.targetPool ?? ""} (${task.id})`;
  const ends = task.state === "rolling-back" ? "" : `; or keep the old disks: roost task cancel ${task.id} --wait`;
  throw new RoostError({ kind: "precondition", reason }, `wait for that: roost task watch ${task.id}${ends}`);
}

/**
 * A file of a VM has the same name in every pool. If a move has left one in the trash, no new file of the VM may have its name there: the VM would
 * use the old data, and the trash would delete them later.
 */
export function requireNamesFree(tx: Transaction, { id, definition, homeNodeId }: Vm, wanted: VmDefinition): void {
  const isLegacy = !tx.hasLevel(HARDENED_LEVEL);
  const files = (of: VmDefinition): { reference: string; volumeId: string }[] =>
    [...of.disks, ...nvramsOf(of)].filter(isOwnDisk).flatMap((disk) => {
      const file = disk.volumeId === undefined ? vmFileName(id, disk) : tx.get("volumes", disk.volumeId)?.file;
      return file === undefined ? [] : { reference: referenceTo({ pool: disk.pool, file }), volumeId: diskVolumeId(id, disk) };
    });
  const has = new Set(files(definition).map(({ reference }) => reference));
  const needed = files(wanted);
  const twice = needed.find(({ reference }, i) => needed.findIndex((other) => other.reference === reference) < i);
  if (twice !== undefined && !isLegacy)
    throw new RoostError(
      { kind: "precondition", reason: `two disks of VM ${definition.name} would be stored as ${twice.reference}` },
      `detach one of them first: roost vm set ${definition.name} --remove-disk DISK`,
    );
  const taken = needed
    .flatMap(({ reference, volumeId }) =>
      has.has(reference)
        ? []
        : tx.state.volumes.named(reference).filter((other) => (isLegacy ? other.vmId === null : other.id !== volumeId)),
    )
    .filter(({ nodeId }) => nodeId === null || nodeId === homeNodeId);
  if (taken.length === 0) return;
  const names = taken.map(referenceTo);
  throw new RoostError(
    { kind: "precondition", reason: `earlier files of vm ${definition.name} still have the names that it needs: ${someOf(names)}` },
    `if nobody needs their data: roost volume delete ${names.join(" ")} --wait`,
  );
}

/** The node that makes the copies. If one of the pools is local to a node, only the VM's home can. */
function nodeFor(tx: Transaction, vm: Vm, target: Pool, disks: readonly DiskDefinition[]): Node {
  const sources = disks.map((disk) => poolOf(tx, disk));
  const pools = [...sources, target];
  const statusOf = (node: Node, { id }: Pool) => node.info?.pools.find(({ poolId, available }) => poolId === id && available);
  const whyNot = (node: Node): string | null => {
    if (!isAnswering(node)) return `node ${node.name} is ${node.state}`;
    const missing = pools.find((pool) => statusOf(node, pool) === undefined);
    return missing === undefined ? null : `node ${node.name} cannot reach pool ${missing.name} now`;
  };
  const home = tx.needNode(vm.homeNodeId ?? "");
  const others = pools.every(({ shared }) => shared) ? tx.rows("nodes").toSorted((a, b) => a.peerId - b.peerId) : [];
  const node = [home, ...others].find((one) => whyNot(one) === null);
  const { name } = vm.definition;
  if (node === undefined) {
    const elsewhere =
      !target.shared && sources.every(({ shared }) => shared) ? `; roost vm migrate ${name} --node NODE chooses another node` : "";
    throw new RoostError(
      { kind: "precondition", reason: `no node can copy the disks of vm ${name}: ${whyNot(home) ?? ""}` },
      `roost pool list shows which nodes reach each pool${elsewhere}`,
    );
  }
  const room = statusOf(node, target);
  if (room !== undefined && roomOf(room) === "full")
    throw new RoostError(
      { kind: "exhausted", reason: `pool ${target.name} is ${roomText(room)}` },
      "free space there, or use another pool",
    );
  return node;
}

/** The row of one of the VM's files. Those of its firmware and TPM have none in the table, so one is made up. */
function rowOf(tx: Transaction, vm: Vm, disk: DiskDefinition): Volume {
  const id = diskVolumeId(vm.id, disk);
  const row = tx.get("volumes", id);
  if (row?.vmId === vm.id) return { ...row, revision: tx.index };
  const { pool, format, sizeBytes } = disk;
  const file = { id, pool, file: vmFileName(vm.id, disk), nodeId: null, format, sizeBytes, source: "" };
  return { ...file, vdc: vdcOf(vm.definition), vmId: vm.id, state: "ready", createdAtMs: tx.atMs, revision: tx.index };
}

/** The row for another copy of the volume. The volume keeps its id wherever its data is stored. */
function secondCopy(tx: Transaction, vm: Vm, volume: Volume, suffix: string): Volume {
  const { standalone: _standalone, generation: _generation, ...row } = volume;
  const key = `${volume.id}-${suffix}`;
  if (!tx.hasLevel(HARDENED_LEVEL)) return { ...row, id: key, vmId: null };
  return { ...row, id: newVolumeId(tx, key), vmId: null, lastVmId: vm.id, copyOf: volume.id };
}

/**
 * All copies are whole.
 * @param copied targets of the files that the node has found and copied
 */
export function disksCopied(tx: Transaction, { object, targetPool = "", targetNodeId }: Task, copied: readonly string[]): void {
  switchOver(tx, tx.needVm(object.id), { pool: poolOf(tx, { pool: targetPool }), nodeId: targetNodeId, copied });
}

function switchOver(
  tx: Transaction,
  vm: Vm,
  { pool, nodeId, copied }: { pool: Pool; nodeId: string | null; copied: readonly string[] },
): void {
  const { name } = vm.definition;
  for (const disk of toMove(vm.definition, pool.name)) {
    const old = rowOf(tx, vm, disk);
    if (vm.definition.disks.includes(disk)) tx.put("volumes", old.id, { ...old, pool: pool.name, nodeId: null });
    if (!copied.includes(disk.target)) continue;
    const copy = secondCopy(tx, vm, old, `old-${vm.generation}`);
    const place = poolOf(tx, old).shared ? null : nodeId;
    tx.put("volumes", copy.id, { ...copy, nodeId: place, state: "ready", removed: { vm: name, atMs: tx.atMs } });
  }
  const definition = withDisksIn(vm.definition, pool.name);
  // The rows of its volumes are right already. What is left to do is to say whether HA protects it now.
  tx.putVm(redefined(tx, { ...vm, definition, definitionRevision: tx.index }, { definition }));
  const trash = copied.length === 0 ? "" : "; the old files are in the trash";
  tx.emit("vm.disk", vm.id, name, `its disks are in pool ${pool.name} now${trash}`);
}
