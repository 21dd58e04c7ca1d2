/** Moving a stopped VM's disks to another pool: the rules shared by the state machine, the agents and messages. Pure. */
import type { Task } from "../task/task.ts";
import type { View } from "../view.ts";
import type { DiskDefinition, VmDefinition } from "../vm/vm.ts";
import { listPossibleNvramDisks } from "./nvram.ts";
import { isOwnDisk } from "./written-disks.ts";

/** What must be copied: the VM's own disks in other pools, and any firmware or TPM state. */
export function listDisksToMove({ disks }: Pick<VmDefinition, "disks">, pool: string): DiskDefinition[] {
  return [...disks, ...listPossibleNvramDisks(disks)].filter((disk) => isOwnDisk(disk) && disk.pool !== pool);
}

/** The definition after the move. Files that the VM uses in place stay where they are. */
export function withDisksInPool(definition: VmDefinition, pool: string): VmDefinition {
  return { ...definition, disks: definition.disks.map((disk) => (isOwnDisk(disk) ? { ...disk, pool } : disk)) };
}

/** The move among the unfinished tasks of a VM. */
export function findDiskMoveTask(tasks: readonly (Task | undefined)[]): Task | undefined {
  return tasks.find((task) => task?.action === "move-disks");
}

/** The command to suggest. A running VM must be shut down first and started again afterwards. */
export function formatDiskMoveCommand(name: string, pool: string, runs: boolean): string {
  const move = `roost vm move-disks ${name} --pool ${pool} --wait`;
  return runs ? `roost vm stop ${name} --wait && ${move} && roost vm start ${name}` : move;
}

/** Explains how to stop a VM from depending on a local pool. */
export function localPoolHint({ pools }: Pick<View, "pools">, { name, disks }: VmDefinition, runs: boolean): string {
  const shared = [...pools.values()].filter((pool) => pool.shared).map((pool) => pool.name);
  if (disks.every((disk) => !isOwnDisk(disk) || shared.includes(disk.pool)))
    return `${name} uses a file directly from that pool, such as an ISO or a kernel; run \`roost vm edit ${name}\` to detach the file or switch to a copy in a shared pool`;
  const [only = "POOL"] = shared.length === 1 ? shared : [];
  const first = shared.length === 0 ? "create a shared pool with `roost pool create --shared`, then " : "";
  return `${first}move its disks ${shared.length === 0 ? "there" : "to a shared pool"} with \`${formatDiskMoveCommand(name, only, runs)}\``;
}
