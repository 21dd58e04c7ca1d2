/** What a node may do in a pool that a storage node serves. A compromised node must not reach the disks of VMs that run elsewhere. Pure. */
import { findClaim } from "../../model/ha/claim.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { findRecorderId } from "../../model/recovery/places.ts";
import { parseRecordName } from "../../model/recovery/records.ts";
import type { View } from "../../model/view.ts";
import { listDefinitions, type Vm } from "../../model/vm/vm.ts";
import { findLastVmId, type Volume } from "../../model/volume/volume.ts";
import { parseVmFileName } from "../../model/volume/names.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";

export type LunAccess = "write" | "read" | null;

/** Starts the names of a node's unfinished volumes. */
export function formatStagingPrefix(nodeId: string): string {
  return `staged+${nodeId}+`;
}

/** Returns the VM if the node holds a claim for this generation of it. */
export function findClaimedVm(view: View, nodeId: string, { owner, generation }: { owner: string; generation: number }): Vm | undefined {
  const vm = findOwnerVm(view, owner);
  return vm !== undefined && findClaim(vm, nodeId)?.generation === generation ? vm : undefined;
}

export function findOwnerVm({ vms }: Pick<View, "vms">, owner: string): Vm | undefined {
  return owner.startsWith("vm-") ? vms.get(owner.slice("vm-".length)) : undefined;
}

/** How a VM uses a file of the pool. */
export function getVmAccess(view: View, vm: Vm, pool: string, file: string): LunAccess {
  const reference = `${pool}/${file}`;
  if (parseVmFileName(file) === vm.id || findRows(view, reference).some((row) => getVmId(view, row) === vm.id)) return "write";
  const definitions = listDefinitions(vm);
  const disks = definitions.flatMap((definition) => definition.disks).filter(({ source }) => source === reference);
  if (disks.some((disk) => !isOwnDisk(disk) && !disk.readonly)) return "write";
  return disks.length > 0 || definitions.some(({ boot }) => boot?.kernel === reference || boot?.initrd === reference) ? "read" : null;
}

/** How a node may use a file of the pool, because of its VMs and jobs. */
export function getNodeAccess(view: View, nodeId: string, pool: string, file: string): LunAccess {
  if (file.startsWith(formatStagingPrefix(nodeId))) return "write";
  const rows = findRows(view, `${pool}/${file}`);
  const listUses = (work: ReadonlySet<string>): LunAccess[] =>
    rows.some((row) => isWorkedOn(row, work))
      ? ["write"]
      : [...work].flatMap((id) => view.vms.get(id) ?? []).map((vm) => getVmAccess(view, vm, pool, file));
  // A job only reads what it shares, such as the image or template that other tenants' VMs are also created from.
  if (listUses(listWork(view, nodeId, "exclusive")).includes("write")) return "write";
  // A voter serves downloads of templates, which have no job.
  const isVoter = view.nodes.get(nodeId)?.role === "voter";
  const isReadable = ({ image, role }: Volume): boolean => image !== undefined || (isVoter && role.kind === "snapshot");
  return listUses(listWork(view, nodeId)).some((use) => use !== null) || rows.some(isReadable) ? "read" : null;
}

/** True if the node may change the generation marks of `vm-ID` or `volume-ID`. */
export function mayMark(view: View, nodeId: string, owner: string, generation: number): boolean {
  const work = listWork(view, nodeId);
  const volume = view.volumes.get(owner.replace(/^volume-/, ""));
  if (volume !== undefined)
    return generation <= (volume.generation ?? 1) && (isWorkedOn(volume, work) || work.has(getVmId(view, volume) ?? ""));
  const vm = findOwnerVm(view, owner);
  // The marks of a deleted VM or volume protect nothing.
  if (vm === undefined) return work.size > 0;
  const hadVolume = [...work].flatMap((id) => view.volumes.get(id) ?? []).some((row) => findLastVmId(row) === vm.id);
  return generation <= vm.generation && (work.has(vm.id) || hadVolume);
}

/** True if the node maintains the pool's records, or is working on what this one describes. */
export function mayRecord(view: View, nodeId: string, pool: Pool, name: string): boolean {
  if (findRecorderId(view, pool) === nodeId) return true;
  const { id = "" } = parseRecordName(name) ?? {};
  const work = listWork(view, nodeId);
  return work.has(id) || work.has(view.volumes.get(id)?.vmId ?? "");
}

/** The IDs of the VMs that the node has a claim for, and of the objects that its jobs use. */
function listWork(view: View, nodeId: string, only?: "exclusive"): Set<string> {
  const claimed = [...view.vms.values()].filter((vm) => findClaim(vm, nodeId) !== null).map(({ id }) => id);
  const tasks = [...(view.tasksByNode.get(nodeId) ?? [])]
    .flatMap((id) => view.tasks.get(id) ?? [])
    .filter(({ jobs }) => jobs.some((job) => job.nodeId === nodeId && (job.state === "sent" || job.state === "undo-sent")));
  const used = tasks.flatMap(({ object, uses = [] }) => [object, ...uses.filter(({ access }) => access === (only ?? access))]);
  return new Set([...claimed, ...used.map(({ id }) => id)]);
}

function isWorkedOn({ id, role }: Volume, work: ReadonlySet<string>): boolean {
  return work.has(id) || ((role.kind === "snapshot" || role.kind === "memory") && work.has(role.ownerId));
}

/** The new copy during a disk move belongs to the VM of the original. */
function getVmId({ volumes }: View, { vmId, role, removed }: Volume): string | null {
  return vmId ?? (role.kind === "copy" && removed === undefined ? (volumes.get(role.ownerId)?.vmId ?? null) : null);
}

/** The row of a file that is used in place says nothing about whether its VM may write. */
function findRows({ volumes }: View, reference: string): Volume[] {
  return [...volumes.values()].filter(({ pool, file, role }) => role.kind !== "in-place" && `${pool}/${file}` === reference);
}
