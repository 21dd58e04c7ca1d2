/** Builds the row of a new VM, for the applier and for simulations. */
import { type Cluster, GENERATIONS_PER_CLUSTER_GENERATION } from "../cluster/cluster.ts";
import { isOwnDisk } from "../volume/own-disk.ts";
import type { Vm, VmDefinition } from "./vm.ts";
import { listHostDisks } from "../volume/host-disk.ts";
import { type Message, msg } from "../messages/message.ts";

export interface NewVm {
  id: string;
  number: number;
  definition: VmDefinition;
  hold: boolean;
  /** The requested node; null for any. */
  nodeId: string | null;
  power: "on" | "off";
  /** The hypervisor's definition of an imported domain on `nodeId`. */
  hardware?: string;
}

/** @param localPools names of the VM's node-local pools. A VM with one is not HA-protected unless its definition says so. */
export function newVm(
  wish: NewVm,
  localPools: readonly string[],
  by: { cluster: Cluster; overheadMib: number; atMs: number; index: number; actor: string },
): Vm {
  const { id, number, definition, hold, nodeId, power, hardware } = wish;
  const state = power === "on" ? "pending" : "stopped";
  return {
    id,
    number,
    definition,
    ...(by.overheadMib > 0 && { overheadMib: by.overheadMib }),
    ...(hardware !== undefined && nodeId !== null && { hardware, definedOn: nodeId, adoptedFrom: nodeId }),
    createdAtMs: by.atMs,
    revision: by.index,
    desired: { power, how: "graceful", deleted: false, hold, nodeId },
    state,
    stateSinceMs: by.atMs,
    reason: hold && power === "on" ? msg("on-hold") : null,
    pendingReasons: [],
    claim: null,
    generation: by.cluster.generation * GENERATIONS_PER_CLUSTER_GENERATION,
    // An adopted one has its disks already.
    homeNodeId: hardware === undefined ? null : nodeId,
    ...computeHaStatus(definition, localPools),
    failures: 0,
    retryAtMs: 0,
    history: [{ state, atMs: by.atMs, nodeId: null, generation: 0, why: msg("created-by", { actor: by.actor }) }],
    failover: null,
  };
}

/**
 * Whether HA recovers a VM with this definition.
 * @param localPools as for a new VM
 */
export function computeHaStatus(definition: VmDefinition, localPools: readonly string[]): Pick<Vm, "underHa" | "warnings"> {
  const { ha } = definition;
  const canFailOver = localPools.length === 0 || (ha.maxLoss !== undefined && listHostDisks(definition).length === 0);
  return {
    underHa: ha.enabled ?? canFailOver,
    warnings: !canFailOver && ha.enabled !== false ? [describeUnprotected(definition, localPools)] : [],
  };
}

function describeUnprotected({ name, disks }: VmDefinition, localPools: readonly string[]): Message {
  const [device] = listHostDisks({ disks });
  if (device !== undefined) return msg("unprotected-host-device", { device });
  const pools = localPools;
  const leftBehind = disks.find(({ nvramPool = "" }) => localPools.includes(nvramPool));
  const help = disks.some((disk) => isOwnDisk(disk) && localPools.includes(disk.pool))
    ? msg("move-to-shared-pool", { vm: name })
    : leftBehind !== undefined
      ? msg("move-firmware-state", { vm: name, pool: leftBehind.pool })
      : msg("use-shared-copy");
  return msg("unprotected-local-pool", { pools, help });
}
