/** Decides which VMs are frozen and which are killed when their node loses quorum and its claims expire. */
import { splitReference } from "../vm/validator.ts";
import { getSettings } from "../placement/constraints.ts";
import { findCeph } from "../ceph/ceph.ts";
import { resolveTransfers } from "../volume/disk-transfer.ts";
import { getBackingPool } from "../pool/backing.ts";
import { listNvramDisks } from "../volume/nvram.ts";
import { findPoolByName, getCacheMode, type Pool } from "../pool/pool.ts";
import { getPoolDriver } from "../pool/drivers.ts";
import type { View } from "../view.ts";
import type { DiskDefinition, Vm } from "../vm/vm.ts";
import { describeDeviceUse } from "../placement/host-devices.ts";

/** What a node's keeper does with VMs that approach their deadline. */
export interface DeadlineRules {
  /** How long before the deadline it starts killing. */
  killLeadMs: number;
  /** Ids of the VMs to freeze; the others are killed. */
  freezable: readonly string[];
  /** A VM that stays frozen this long is killed. */
  freezeMs: number;
}

/** Null until the state has been loaded. */
export function deadlineRules(view: View, nodeId: string): DeadlineRules | null {
  if (view.cluster === null) return null;
  const settings = getSettings(view);
  const freezable = [...(view.claimsByNode.get(nodeId) ?? [])].filter((vmId) => {
    const vm = view.vms.get(vmId);
    // Thawing may run a paused guest for a moment, which an incoming claim does not allow.
    return vm?.claim?.nodeId === nodeId && checkFreezable(view, vm, nodeId) === null;
  });
  return { killLeadMs: settings["ha.killLeadMs"], freezable: freezable.toSorted(), freezeMs: settings["ha.freezeMs"] };
}

/** Why the VM would be killed at its deadline instead of frozen, or null if it would be frozen. */
export function checkFreezable(view: View, vm: Vm, nodeId: string): string | null {
  const { onQuorumLoss } = vm.definition.ha;
  if (onQuorumLoss === "kill") return "its on-quorum-loss setting is kill";
  if (onQuorumLoss !== "freeze" && getSettings(view)["ha.onQuorumLoss"] !== "freeze") return "ha.onQuorumLoss is set to kill";
  const node = view.nodes.get(nodeId);
  const name = node?.name ?? nodeId;
  if (node?.info?.actions?.includes("freeze") !== true) return `${name} cannot freeze VMs`;
  const deviceUse = describeDeviceUse(vm);
  if (deviceUse !== null) return `${deviceUse}, which would keep working while the VM is frozen`;
  if (checkSignalFreeze(view, vm) === null) return null;
  // The host would have to flush its cache before the VM is frozen, which may not finish by the deadline.
  const cached = vm.definition.disks.find((disk) => !disk.readonly && isCached(view, disk));
  return cached === undefined ? null : `its disk ${cached.target} uses the host's cache; set \`cache: none\` to allow freezing`;
}

/**
 * Why SIGSTOP alone cannot freeze the VM, or null if it can. That needs no response from the storage, but leaves writes in flight, which only
 * Ceph's blocklist keeps from the next generation (docs/design/never-twice.md, rule 29).
 */
export function checkSignalFreeze(view: View, vm: Vm): string | null {
  const { definition, plugging, diskMove } = vm;
  const disks = listWritableDisks(vm).concat(plugging?.disks.filter(({ readonly }) => !readonly) ?? []);
  const copies = resolveTransfers(view, vm, diskMove?.copies ?? []).map(({ copy }) => findPoolByName(view, copy.pool));
  const pools = [...disks.map((disk) => findDiskPool(view, disk)), ...copies];
  if (pools.length === 0) return "it has no writable disks";
  const unfenced = pools.findIndex((pool) => pool === undefined || !getPoolDriver(getBackingPool(view, pool)).fencesWrites);
  if (unfenced !== -1) return `writes to pool ${pools[unfenced]?.name ?? "unknown"} must complete before a VM is frozen`;
  // Such a disk has no lock that names its writers.
  if (disks.some(({ shareable }) => shareable === true)) return "writes to a shareable disk must complete before a VM is frozen";
  // The guest's clock keeps running, so its watchdog would fire when it is thawed.
  return definition.watchdog === true ? "a VM with a watchdog must complete its writes before it is frozen" : null;
}

/** What an outage of the cluster network that is shorter than `ha.freezeMs` does to the VM. */
export function forecastOutage(view: View, vm: Vm, nodeId: string): { outcome: "resumes" | "depends" | "restarts"; reason: string } {
  const unfreezable = checkFreezable(view, vm, nodeId);
  if (unfreezable !== null) return { outcome: "restarts", reason: unfreezable };
  const reason = checkSignalFreeze(view, vm);
  const pools = listWritableDisks(vm).flatMap((disk) => findDiskPool(view, disk) ?? []);
  const isManaged = (pool: Pool): boolean => getBackingPool(view, pool).managed === true;
  const isSeparate = findCeph(view)?.network !== null;
  if (reason === null || pools.every((pool) => isManaged(pool) && isSeparate)) return { outcome: "resumes", reason: "" };
  if (pools.some(isManaged) && !isSeparate)
    return { outcome: "restarts", reason: `${reason}, and the cluster storage has no network of its own` };
  return { outcome: "depends", reason };
}

function listWritableDisks({ definition }: Vm): DiskDefinition[] {
  return [...definition.disks, ...listNvramDisks(definition)].filter(({ readonly }) => !readonly);
}

function findDiskPool(view: View, disk: DiskDefinition): Pool | undefined {
  const inPlace = disk.source !== null && !disk.clone ? splitReference(disk.source) : null;
  return findPoolByName(view, inPlace?.pool ?? disk.pool);
}

function isCached(view: View, disk: DiskDefinition): boolean {
  return getCacheMode(disk, findDiskPool(view, disk)) !== "none";
}
