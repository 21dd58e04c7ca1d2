/** Checks a request to move a VM's disks to another pool, and chooses the node that copies them. disk-transfer.ts carries it out. */
import { exhausted, invalid, precondition, type RoostError } from "../../base/errors.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import { listNodes } from "../../model/node/choose.ts";
import { canRescue, canTakeOver, formatDiskMoveCommand, listDisksToMove } from "../../model/volume/disk-move.ts";
import { isNvram } from "../../model/volume/nvram.ts";
import { formatPoolSpace, getSpaceLevel, type Pool, type PoolSpace } from "../../model/pool/pool.ts";
import { diskVolumeId, listAttachedVolumes, locateDisk } from "../../model/volume/volume.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import type { Claim, DiskDefinition, Vm } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { getVolumePool } from "./volumes.ts";
import { formatVmState } from "../../model/vm/lifecycle.ts";
import { findLocalPool } from "../../model/placement/constraints.ts";
import { reassignDisks, startLiveMove, startStoppedMove } from "./disk-transfer.ts";
import { msg } from "../../model/messages/message.ts";
import { requireTask } from "../task/queue.ts";
import { requireReportedVm } from "../vm/guest-agent.ts";
import { getDiskVolume } from "./copy-rows.ts";
import { checkHypervisor, getHypervisor, requireHypervisorSupport } from "../../model/placement/hypervisor.ts";
import { getPoolDriver } from "../../model/pool/drivers.ts";
import { getGuest } from "../../model/vm/guest.ts";
import { diskMoveInProgressError } from "../vm/overlaps.ts";
import { backgroundQueue } from "../../model/task/conflicts.ts";
import type { Task } from "../../model/task/task.ts";

export function moveDisks(tx: Transaction, command: Command<"vm.move-disks">): CommandResult {
  const vm = tx.requireVm(command.vmId);
  const pool = getVolumePool(tx, command);
  const { definition } = vm;
  const { name } = definition;
  if (command.disks === undefined && !definition.disks.some(isOwnDisk)) {
    const hint = "to give it its own copy of a file, name that disk";
    throw precondition("no-disks", `VM ${name} has no disks of its own; it uses existing files in place`, hint);
  }
  // If the move is under way or done, this is no error, because scripts repeat requests.
  const same = tx.get("tasks", vm.diskMove?.taskId ?? "");
  const moving = vm.diskMove?.copies.map(({ target }) => target);
  const wanted = listDisksToMove(definition, pool.name, command.disks).filter((disk) => !isNvram(disk));
  const isCovered = wanted.every(({ target }) => moving?.includes(target) !== false);
  if (same?.targetPool === pool.name && same.state !== "rolling-back" && isCovered) return { ids: [vm.id], taskIds: [same.id] };
  const targets = command.disks;
  if (targets !== undefined) requireMovable(tx, vm, targets);
  requireHypervisorSupport(tx.state, vm, "capture");
  requirePoolSupport(tx, vm, pool);
  if (vm.claim !== null) return moveLive(tx, vm, vm.claim, pool, command);
  const disks = listStoredDisksToMove(tx, vm, pool, targets);
  if (disks.length === 0) return { ids: [vm.id] };
  if (vm.desired.power === "on") throw unsettledError(vm);
  // No node has had the VM, so it has no files yet.
  if (vm.homeNodeId === null) {
    if (listAttachedVolumes(tx.state, vm).some(({ role }) => role.kind === "standalone")) {
      const hint = `choose a node with \`roost vm migrate ${name} --node NODE\``;
      throw precondition("vm-not-placed", `VM ${name} has not been placed yet, so no node can copy its volumes`, hint);
    }
    tx.putVm(reassignDisks(tx, vm, disks, pool));
    tx.emit("vm.disk", vm.id, name, msg("disks-moved", { pool: pool.name, copied: 0 }));
    return { ids: [vm.id] };
  }
  return { ids: [vm.id], taskIds: [startStoppedMove(tx, vm, chooseCopyNode(tx, vm, pool, disks), pool, disks).id] };
}

function listStoredDisksToMove(tx: Transaction, vm: Vm, pool: Pool, targets: readonly string[] | undefined): DiskDefinition[] {
  return listDisksToMove(vm.definition, pool.name, targets).filter(
    (disk) => !isNvram(disk) || tx.state.volumes.has(diskVolumeId(vm.id, disk)),
  );
}

/** The VM could not start again from a pool that none of its hypervisor's nodes can use. */
function requirePoolSupport(tx: Transaction, { definition }: Vm, pool: Pool): void {
  const moved = { definition: { ...definition, disks: definition.disks.map((disk) => ({ ...disk, pool: pool.name })) } };
  const canRun = (vm: Pick<Vm, "definition">): boolean =>
    tx.rows("nodes", ({ info, witness }) => info !== null && witness !== true && checkHypervisor(tx.state, vm, info) === null).length > 0;
  if (canRun(moved) || !canRun({ definition })) return;
  const plugin = `the ${getHypervisor(definition)} plugin`;
  if (getPoolDriver(pool).hasNetworkDisks !== true)
    throw precondition(
      "hypervisor-unsupported",
      `${plugin} gets only raw disks from shared pools, such as ${pool.name}`,
      "choose a local pool",
    );
  const reason = `${plugin} does not support network-disks, such as those in pool ${pool.name}`;
  throw precondition("hypervisor-unsupported", reason, "choose a pool of files or block devices");
}

function requireMovable(
  tx: Transaction,
  { definition: { name, disks }, nextDefinition, homeNodeId }: Vm,
  targets: readonly string[],
): void {
  const movable = disks.filter((disk) => isOwnDisk(disk) || canTakeOver(tx.state, disk)).map(({ target }) => target);
  const unknown = targets.find((target) => !movable.includes(target));
  const hint =
    movable.length === 0 ? "read-only and shared files, host devices and SAN LUNs stay in place" : `choose from ${movable.join(", ")}`;
  if (unknown !== undefined) throw invalid("disks", `VM ${name} has no disk named ${unknown} that can be moved`, hint);
  if (disks.every((disk) => isOwnDisk(disk) || !targets.includes(disk.target))) return;
  if (homeNodeId === null) throw precondition("vm-not-placed", `VM ${name} has not been placed yet`, "start it first");
  if (nextDefinition !== undefined) throw precondition("vm-state", `VM ${name} has pending changes`, "shut it down first");
}

function moveLive(tx: Transaction, vm: Vm, claim: Claim, pool: Pool, command: Command<"vm.move-disks">): CommandResult {
  const { name, disks: all } = vm.definition;
  const chosen = all.filter((disk) => command.disks?.includes(disk.target) ?? isOwnDisk(disk));
  const disks = chosen.filter((disk) => !isOwnDisk(disk) || disk.pool !== pool.name || command.detached?.includes(disk.target) === true);
  if (disks.length === 0) {
    if (listStoredDisksToMove(tx, vm, pool, command.disks).length === 0) return { ids: [vm.id] };
    const migrate = findLocalPool(tx.state, vm.definition) === null ? "" : `migrate the VM with \`roost vm migrate ${name}\`, or `;
    throw precondition(
      "firmware-state-open",
      `only the UEFI or TPM state of VM ${name} is left to move, and it stays open while the VM is running`,
      `${migrate}run \`${formatDiskMoveCommand(name, pool.name, true)}\``,
    );
  }
  const rescued = disks.map(({ target }) => target).filter((target) => command.detached?.includes(target) === true);
  requireMirrorable(tx, vm, claim, pool);
  requireSettledDevices(tx, vm, pool, disks, rescued.length > 0);
  return { ids: [vm.id], taskIds: [startLiveMove(tx, vm, claim, pool, disks, rescued).id] };
}

/** Copies a disk that only QEMU holds to a new file in its pool (agent/vm/disks/rescue.ts). */
export function rescueDisk(tx: Transaction, command: Command<"vm.rescue-disk">): CommandResult {
  const vm = requireReportedVm(tx, command);
  const { name, disks } = vm.definition;
  const disk = disks.find(({ target }) => target === command.target);
  if (disk === undefined || !canRescue(tx.state, disk) || locateDisk(tx.state, vm.id, disk).file !== command.file)
    throw precondition("disk-moved", `the disk of VM ${name} no longer has the file that was reported as lost`);
  requireMovable(tx, vm, [disk.target]);
  requireHypervisorSupport(tx.state, vm, "capture");
  const pool = getVolumePool(tx, locateDisk(tx.state, vm.id, disk));
  requireMirrorable(tx, vm, vm.claim!, pool);
  requireSettledDevices(tx, vm, pool, [disk], true);
  requireNoOtherRescue(tx, vm.claim!, pool);
  if (command.isRetry === true) requireNoBackup(tx, vm);
  return { ids: [vm.id], taskIds: [startLiveMove(tx, vm, vm.claim!, pool, [disk], [disk.target]).id] };
}

/** A rescue cancels the VM's backups. If it keeps failing, a backup is the only other way to save the disk, so that must be able to finish. */
function requireNoBackup(tx: Transaction, { id, definition }: Vm): void {
  const isMoving = (task: Task): boolean => task.action === "backup" && task.isStalled !== true && task.jobs[0]?.error === null;
  const backup = tx.listOpenTasks(backgroundQueue(id)).find(isMoving);
  if (backup !== undefined) throw precondition("vm-busy", `VM ${definition.name} is being backed up (${backup.id})`);
}

/** Copies that each fit would fill the pool together, and all fail. */
function requireNoOtherRescue(tx: Transaction, { nodeId }: Claim, pool: Pool): void {
  for (const other of tx.rows("vms", ({ diskMove }) => diskMove?.rescued !== undefined)) {
    const { targetPool, targetNodeId } = requireTask(tx, other.diskMove!.taskId);
    if (targetPool === pool.name && (pool.shared || targetNodeId === nodeId)) throw diskMoveInProgressError(tx, other, other.diskMove!);
  }
}

/** Only a restart may end an unfinished hot plug, and that would lose a rescued disk. So a rescue waits only for what concerns its disks. */
function requireSettledDevices(tx: Transaction, vm: Vm, pool: Pool, disks: readonly DiskDefinition[], isRescue: boolean): void {
  const { plugging } = vm;
  const { detachedDevices = [] } = getGuest(vm);
  const { name } = vm.definition;
  // The end of a hot plug would put the earlier definition of a disk back.
  const isAffected = (disk: DiskDefinition): boolean =>
    detachedDevices.includes(disk.target) || (plugging !== undefined && (!isOwnDisk(disk) || disk.pool !== pool.name));
  const isUnsettled = isRescue ? disks.some(isAffected) : plugging !== undefined || detachedDevices.length > 0;
  if (!isUnsettled && !tx.listOpenTasks(vm.id).some(({ action }) => action === "reconfigure")) return;
  const otherwise = isRescue ? "; do not restart the VM, because only QEMU holds its disk" : ", or restart the VM";
  const hint = `wait for the tasks in \`roost vm tasks ${name}\`${otherwise}`;
  throw precondition("hotplug-in-progress", `the devices of VM ${name} are being changed`, hint);
}

function requireMirrorable(tx: Transaction, vm: Vm, claim: Claim, pool: Pool): void {
  if ((vm.state !== "running" && vm.state !== "paused") || vm.desired.power === "off") throw unsettledError(vm);
  const node = tx.requireNode(claim.nodeId);
  const space = node.info?.pools.find(({ poolId, available }) => poolId === pool.id && available);
  if (space === undefined) {
    const hint = "check which nodes can reach each pool with `roost pool list`";
    throw precondition("pool-unreachable", `node ${node.name} cannot reach pool ${pool.name}`, hint);
  }
  requireSpace(pool, space);
}

function unsettledError({ definition: { name }, state }: Vm): RoostError {
  return precondition(
    "vm-state",
    `VM ${name} is ${formatVmState(state)}; disks can only be moved while it is running, paused or stopped`,
    `try again later, or first run \`roost vm stop ${name} --wait\``,
  );
}

function requireSpace(pool: Pool, space: PoolSpace): void {
  if (getSpaceLevel(space) !== "full") return;
  throw exhausted("pool-full", `pool ${pool.name} is ${formatPoolSpace(space)}`, "free up space in the pool, or use another one");
}

/** The node that makes the copies. If one of the pools is local to a node, only the VM's home can. */
function chooseCopyNode(tx: Transaction, vm: Vm, target: Pool, disks: readonly DiskDefinition[]): Node {
  const sources = disks.map((disk) => getVolumePool(tx, getDiskVolume(tx, vm, disk)));
  const pools = [...sources, target];
  const statusOf = (node: Node, { id }: Pool) => node.info?.pools.find(({ poolId, available }) => poolId === id && available);
  const whyNot = (node: Node): string | null => {
    if (!isResponsive(node)) return `node ${node.name} is ${node.state}`;
    if (node.removing !== undefined) return `node ${node.name} is being removed`;
    const missing = pools.find((pool) => statusOf(node, pool) === undefined);
    return missing === undefined ? null : `node ${node.name} cannot reach pool ${missing.name}`;
  };
  const home = tx.requireNode(vm.homeNodeId ?? "");
  const others = pools.every(({ shared }) => shared) ? listNodes(tx.rows("nodes"), { state: "responsive" }) : [];
  const node = [home, ...others].find((one) => whyNot(one) === null);
  const { name } = vm.definition;
  if (node === undefined) {
    const elsewhere =
      !target.shared && sources.every(({ shared }) => shared)
        ? `, or choose another node with \`roost vm migrate ${name} --node NODE\``
        : "";
    const hint = `check which nodes can reach each pool with \`roost pool list\`${elsewhere}`;
    throw precondition("no-node-for-copy", `no node can copy the disks of VM ${name}: ${whyNot(home) ?? ""}`, hint);
  }
  const space = statusOf(node, target);
  if (space !== undefined) requireSpace(target, space);
  return node;
}
