/** Moving a VM's disks to another pool: the rules shared by the state machine, the agents and messages. Pure. */
import type { View } from "../view.ts";
import type { DiskDefinition, VmDefinition } from "../vm/vm.ts";
import { findNvramHost, listNvramDisks, listPossibleNvramDisks } from "./nvram.ts";
import { isOmittedDisk, isOwnDisk } from "./own-disk.ts";
import { countHosts, suggestSharedStorage } from "../ceph/capacity.ts";
import { chooseFormat, findPoolByName, isForeignSource } from "../pool/pool.ts";
import { isHostDisk } from "./host-disk.ts";

/**
 * What a stopped VM's move must copy: its own disks in other pools, and any firmware or TPM state, which goes with the first disk.
 * @param targets the disks to move; by default all its own. A file that it uses in place is copied only if it is named.
 */
export function listDisksToMove({ disks }: Pick<VmDefinition, "disks">, pool: string, targets?: readonly string[]): DiskDefinition[] {
  const chosen = disks.filter(({ target }) => targets?.includes(target) !== false);
  const first = findNvramHost(disks);
  const nvram = first !== undefined && chosen.includes(first) ? listPossibleNvramDisks(disks) : [];
  return [...chosen, ...nvram].filter((disk) => (isOwnDisk(disk) ? disk.pool !== pool : targets !== undefined));
}

/** True for a file that the VM writes in place, and that a move can replace with a copy of its own. */
export function canTakeOver(view: Pick<View, "pools" | "poolIdByName">, disk: DiskDefinition): boolean {
  return isOmittedDisk(disk) && disk.shareable !== true && !isHostDisk(disk) && !isForeignSource(view, disk.source);
}

/** True if a live move can save the disk once only QEMU holds it. UEFI and TPM state cannot be mirrored. */
export function canRescue(view: Pick<View, "pools" | "poolIdByName">, disk: DiskDefinition): boolean {
  return isOwnDisk(disk) ? !disk.readonly : canTakeOver(view, disk);
}

/** A disk that has moved to a network pool is raw from then on. */
export function withPoolFormats(view: Pick<View, "pools" | "poolIdByName">, definition: VmDefinition): VmDefinition {
  const convert = (disk: DiskDefinition): DiskDefinition => ({
    ...disk,
    format: chooseFormat(findPoolByName(view, disk.pool), disk.format),
  });
  return { ...definition, disks: definition.disks.map((disk) => (isOwnDisk(disk) ? convert(disk) : disk)) };
}

/** The command to suggest. With `stops`, the VM is shut down first and started again afterwards. */
export function formatDiskMoveCommand(name: string, pool: string, stops = false): string {
  const move = `roost vm move-disks ${name} --pool ${pool} --wait`;
  return stops ? `roost vm stop ${name} --wait && ${move} && roost vm start ${name}` : move;
}

/** Explains how to stop a VM from depending on a local pool. */
export function localPoolHint(view: Pick<View, "pools" | "cluster" | "nodes">, definition: VmDefinition, runs: boolean): string {
  const { name, disks } = definition;
  const device = disks.find(isHostDisk);
  if (device !== undefined)
    return `remove the device from the VM with \`roost vm set ${name} --remove-disk ${device.target}\`, which keeps its data`;
  const shared = [...view.pools.values()].filter((pool) => pool.shared).map((pool) => pool.name);
  const hasLocalNvram = listNvramDisks(definition).some(({ pool }) => !shared.includes(pool));
  const stops = runs && hasLocalNvram;
  if (!hasLocalNvram && disks.every((disk) => !isOwnDisk(disk) || shared.includes(disk.pool)))
    return `${name} uses a file directly from that pool, such as an ISO or a kernel; run \`roost vm edit ${name}\` to detach the file or switch to a copy in a shared pool`;
  const [only = "POOL"] = shared.length === 1 ? shared : [];
  const first = shared.length === 0 ? `${suggestSharedStorage(countHosts(view))}, then ` : "";
  return `${first}move its disks ${shared.length === 0 ? "there" : "to a shared pool"} with \`${formatDiskMoveCommand(name, only, stops)}\``;
}
