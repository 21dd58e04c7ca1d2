/** Pure checks that compare what nodes have with what the state expects. Used by `roost doctor`. */
import { formatCount, formatList } from "../../base/text/words.ts";
import { formatBytes } from "../../base/units.ts";
import { findClaim } from "../ha/claim.ts";
import { formatText } from "../messages/format.ts";
import { groupNicsByMac } from "../network/mac.ts";
import { findNodeProblem, isResponsive, type Node, type PoolStatus } from "../node/node.ts";
import { describeResume } from "../volume/io-errors.ts";
import { poolMountFindings } from "../pool/mount.ts";
import { isNvram, listNvramDisks, listPossibleNvramDisks } from "../volume/nvram.ts";
import { formatPoolSpace, getSpaceLevel, hasFiles, type Pool } from "../pool/pool.ts";
import { isCopySinceRecovery, recoveredVolumeName } from "../volume/newer-data.ts";
import { formatIncrementName, isGeneratedFileName, vmFileName } from "../volume/names.ts";
import {
  findAttachedVolume,
  locateDisk,
  mustExist,
  volumeNodeId,
  type Volume,
  listVmsWithTrashed,
  diskVolumeId,
} from "../volume/volume.ts";
import { listOpenAlerts } from "./alert.ts";
import type { Network } from "../network/network.ts";
import { cachePerView } from "../frozen-view.ts";
import type { View } from "../view.ts";
import { isStoppedBySignal } from "../vm/lifecycle.ts";
import { describeDetached, describeRescue, describeUnreadable, type DetachedDisk, RESCUE_FIRST } from "../volume/detached-disks.ts";
import { type DiskDefinition, type Vm } from "../vm/vm.ts";
import { getBackingPool, getStorageNodeName, listStorageNodeFindings, hasInheritedVolumes } from "../pool/backing.ts";
import { missingPoolFindings } from "./pools.ts";
import { describeNewerFile, hasNewerRecord } from "./recovery.ts";
import { describeFailover } from "./replicas.ts";
import type { FindingCode } from "./titles.ts";
import { type Finding, findingKey, findingSubject, type Subject } from "./finding.ts";
import { type ListedFile } from "./volume-files.ts";
import { canAdoptExpectedFile, findReclaimer, isAdoptable } from "./orphans.ts";
import { describeHolder, mustHaveFile } from "./volume-holders.ts";

/** What was found on one node. */
export interface Inspection {
  nodeId: string;
  domains: { vmId: string; generation: number; name: string; state: string }[];
  /** Why the hypervisor could not be queried; empty on success. */
  hypervisorProblem: string;
  /** VMs that are registered with the keeper. */
  registrations: { vmId: string; generation: number; phase: string }[];
  keeperProblem: string;
  /** Only in these pools does a file that is not among `volumes` count as absent. */
  listedPoolIds?: string[];
  /** The files in the pools that could be listed. */
  volumes: ListedFile[];
  missingPools: PoolStatus[];
  detachedDisks?: (DetachedDisk & { vmId: string })[];
  leftovers?: Leftover[];
  /** The VMs that lack Secure Boot certificates. `canEnroll`: the node has them. */
  outdatedNvram?: { vmId: string; canEnroll: boolean }[];
  unchecked?: FailedCheck[];
  /** What `roost doctor --host` finds, if that was asked for. */
  hostFindings?: Record<"code" | "subject" | "severity" | "what" | "todo", string>[];
  /** The revision of the state that is in force, for each edge by its id, and for the firewalls. Absent if that was not asked for. */
  applied?: { id: string; revision: number }[];
  /** Open hypervisor sessions, excluding this inspection's own. */
  sessions: number;
}

/** A check whose result is unknown. */
export interface FailedCheck {
  /** Such as `the bitmaps of VM web1`. */
  what: string;
  problem: string;
  /** `clock`, `host`, `applied` or `certificates`. Absent or empty if it concerns VMs or their disks. */
  part?: string;
  /** It has only taken too long. */
  timedOut?: boolean;
}

/** Something that a node can clean up by itself (./repairs.ts). */
export interface Leftover {
  /** `scratch` or `checkpoints` (of a pool), `bitmaps` or `quiesced` (of a VM). */
  kind: string;
  /** The pool or VM. */
  id: string;
  bytes: number;
}

/** States in which a node may be creating or moving a VM's disk files. */
const STATES_IN_TRANSIT: ReadonlySet<Vm["state"]> = new Set<Vm["state"]>(["prolog", "boot", "migrating", "unknown"]);
const STATES_WITH_DOMAIN: ReadonlySet<Vm["state"]> = new Set<Vm["state"]>(["running", "paused"]);

/** QEMU processes that hold the only copy of a disk, or that a signal has stopped. */
export function qemuFindings(view: View, inspections: readonly Inspection[]): Finding[] {
  const detached = inspections.flatMap(({ detachedDisks = [] }) => detachedDisks);
  const found: Finding[] = [];
  for (const vm of view.vms.values()) {
    const { name } = vm.definition;
    const add = (code: FindingCode, what: string, todo: string): void => {
      const where = view.nodes.get(vm.claim?.nodeId ?? "")?.name ?? "cluster";
      found.push({ code, severity: "error", where, ...findingSubject("vm", name), what, do: todo });
    };
    const { held: disks = [], unreadable } = Object.groupBy(
      detached.filter(({ vmId }) => vmId === vm.id),
      ({ isUnreadable }) => (isUnreadable ? "unreadable" : "held"),
    );
    if (unreadable !== undefined) {
      // Stopping the VM would also close the disks that only QEMU holds.
      const giveUp = disks.length > 0 ? "" : `; if the data is lost, run \`roost vm stop ${name} --force\`, and restore a backup`;
      add("unreadable-disk", describeUnreadable(unreadable), `check the storage and the node's kernel log${giveUp}`);
    }
    const wait =
      vm.diskMove?.rescued !== undefined &&
      `roost is saving the data; do not stop the VM, and wait with \`roost task watch ${vm.diskMove.taskId}\``;
    if (disks.length > 0) add("detached-disk", describeDetached(disks), wait || describeRescue(name, disks));
    if (isStoppedBySignal(vm)) {
      const powerOff = disks.length > 0 ? "" : `; or force stop it with \`roost vm stop ${name} --force\``;
      add(
        "vm-sigstop",
        "its QEMU process was stopped by SIGSTOP",
        `resume it on its node with \`pkill -CONT -f 'uuid ${vm.id}'\`${powerOff}`,
      );
    }
  }
  return found;
}

/** Suggests emptying the trash if that would free space in the pool; otherwise returns "". */
function describeTrashUsage(view: View, { name, shared }: Pool, nodeId: string): string {
  const isHere = (volume: Volume): boolean => {
    const trashed = volume.pool === name ? view.trash.get(volume.vmId ?? "") : undefined;
    return trashed !== undefined && (shared || trashed.vm.homeNodeId === nodeId);
  };
  const sizeBytes = [...view.volumes.values()].filter(isHere).reduce((sum, volume) => sum + (volume.sizeBytes ?? 0), 0);
  return sizeBytes === 0 ? "" : `run \`roost trash empty\` to reclaim up to ${formatBytes(sizeBytes)}; or `;
}

/** Pools that are filling up, and VMs paused by an I/O error. */
export function poolSpaceFindings(view: View): Finding[] {
  const found: Finding[] = [];
  for (const pool of view.pools.values()) {
    // ./ceph.ts judges it by its fullest disk.
    if (getBackingPool(view, pool).managed === true) continue;
    for (const node of view.nodes.values()) {
      const status = isResponsive(node) ? node.info?.pools.find(({ poolId, available }) => poolId === pool.id && available) : undefined;
      const spaceLevel = status === undefined ? "enough" : getSpaceLevel(status);
      if (status === undefined || spaceLevel === "enough") continue;
      found.push({
        code: "pool-room",
        severity: spaceLevel === "full" ? "error" : "warning",
        where: pool.shared ? "cluster" : node.name,
        ...findingSubject("pool", pool.name),
        what: `it is ${formatPoolSpace(status)}${spaceLevel === "full" ? "; new volumes are rejected, and VMs will pause when a write fails" : ""}`,
        do: `${describeTrashUsage(view, pool, node.id)}delete unused VMs and images, or grow the pool's storage`,
      });
      // All nodes see the same shared pool, so report it once.
      if (pool.shared) break;
    }
  }
  for (const vm of view.vms.values()) {
    if (vm.diskTrouble === undefined) continue;
    const help = vm.diskTrouble.cause === "no-space" ? "free up space in the pool" : "check the storage and the node's kernel log";
    found.push({
      code: "disk-trouble",
      severity: "error",
      where: view.nodes.get(vm.claim?.nodeId ?? "")?.name ?? "cluster",
      ...findingSubject("vm", vm.definition.name),
      what: formatText(vm.reason) || "a disk failed",
      do: `${help}; ${describeResume(vm)}`,
    });
  }
  return found;
}

/** NICs with the same MAC address. On different bridges this is only a warning, because their frames may never meet. */
export function macFindings(view: View): Finding[] {
  const vms = [...view.vms.values()].filter((vm) => vm.state !== "deleted").map((vm) => vm.definition);
  return [...groupNicsByMac(vms)].flatMap(([mac, nicRefs]): Finding[] => {
    const [first, ...others] = nicRefs;
    if (first === undefined || others.length === 0) return [];
    const bridges = [...new Set(nicRefs.map(({ bridge }) => bridge))];
    return [
      {
        code: "same-mac",
        severity: bridges.length < nicRefs.length ? "error" : "warning",
        where: `bridge ${bridges.join(", ")}`,
        ...findingSubject("vm", first.vm),
        what: `${mac} is also used by ${others.map(({ vm }) => vm).join(", ")}; if these VMs are on the same network, they cannot be reached reliably`,
        do: "recreate all but one of them from the output of `roost vm export`, without the `mac` field",
      },
    ];
  });
}

export function nodeFindings(view: View, inspection: Inspection): Finding[] {
  const { nodeId } = inspection;
  const where = view.nodes.get(nodeId)?.name ?? nodeId;
  const found: Finding[] = [];
  const add = (code: FindingCode, severity: Finding["severity"], subject: string | Subject, what: string, todo: string): void => {
    const target = typeof subject === "string" ? { subject, about: { kind: "node" as const, name: where } } : subject;
    found.push({ code, severity, where, ...target, what, do: todo });
  };
  const { notReady, keeperCannotKill } = view.nodes.get(nodeId)?.info ?? {};
  if (notReady !== undefined) {
    const meanwhile = notReady.blind ? "; its VMs keep running in the meantime, and you can still force stop or delete them" : "";
    add(
      "hypervisor",
      "error",
      "hypervisor",
      `${notReady.why}; no VMs are placed on this node`,
      notReady.do ??
        (keeperCannotKill === true
          ? `check the driver plugin on ${where}; its VMs stay there, and cannot be stopped until it responds`
          : `check \`journalctl -u libvirtd\` on ${where}${meanwhile}`),
    );
  } else if (inspection.hypervisorProblem !== "")
    add(
      "hypervisor",
      "error",
      "hypervisor",
      inspection.hypervisorProblem,
      `check \`journalctl -u libvirtd\` on ${where}; until this is fixed, jobs on this node will wait or fail`,
    );
  if (inspection.keeperProblem !== "")
    add(
      "keeper",
      "error",
      "keeper",
      inspection.keeperProblem,
      `the agent restarts the keeper automatically; if this persists, check \`roost log\` on ${where}`,
    );
  for (const { what, problem } of inspection.unchecked ?? [])
    add(
      "unchecked",
      "warning",
      what,
      `could not be checked: ${problem}`,
      `run \`roost doctor\` again; if this persists, check \`roost log\` on ${where}`,
    );
  found.push(...missingPoolFindings(view, nodeId, inspection.missingPools));
  const here = new Set<string>();
  for (const { vmId, generation, name, state } of inspection.domains) {
    here.add(vmId);
    const vm = view.vms.get(vmId);
    if (vm !== undefined && findClaim(vm, nodeId)?.generation === generation) continue;
    const whose =
      vm === undefined
        ? "does not belong to any VM"
        : vm.claim === null
          ? "belongs to a VM that is not assigned to any node"
          : `belongs to a VM that is assigned to ${view.nodes.get(vm.claim.nodeId)?.name ?? vm.claim.nodeId}`;
    add(
      "orphan-domain",
      "error",
      { subject: `domain ${name}`, about: { kind: "node", name: where }, scope: { vmIds: [vmId] } },
      `it is ${state}, but ${whose}`,
      `the agent should destroy it within seconds; if this persists, check \`roost log\` on ${where}`,
    );
  }
  if (inspection.hypervisorProblem === "") {
    for (const vmId of view.claimsByNode.get(nodeId) ?? []) {
      const vm = view.vms.get(vmId);
      if (vm === undefined || here.has(vmId) || !STATES_WITH_DOMAIN.has(vm.state)) continue;
      add(
        "lost-domain",
        "error",
        findingSubject("vm", vm.definition.name),
        `it should be ${vm.state}, but the hypervisor has no domain for it`,
        `the agent should detect this within seconds; if it persists, check \`roost log\` on ${where}`,
      );
    }
  }
  for (const { vmId, generation, phase } of inspection.registrations) {
    const vm = view.vms.get(vmId);
    if (vm !== undefined && findClaim(vm, nodeId)?.generation === generation) continue;
    const name = vm?.definition.name ?? vmId;
    add(
      "orphan-registration",
      "error",
      { subject: `vm ${name}`, about: { kind: "node", name: where }, item: name },
      `the keeper lists it as ${phase}, but the node has no claim on it`,
      `the agent removes the registration automatically; if this persists, check \`roost log\` on ${where}`,
    );
  }
  const busy = (view.tasksByNode.get(nodeId)?.size ?? 0) > 0;
  if (inspection.sessions > 0 && !busy)
    add(
      "sessions",
      "warning",
      "sessions",
      `${formatCount(inspection.sessions, "session is", "sessions are")} open although no job is running`,
      `if this persists, restart the agent on ${where}; its VMs keep running`,
    );
  return found;
}

/** Shared pools whose file system, mount options or single server limit HA. */
export function sharedMountFindings(view: View): Finding[] {
  return [...view.pools.values()].flatMap((pool) =>
    [...poolMountFindings(view, pool), ...listStorageNodeFindings(pool)].map(({ nodes, ...finding }) => ({
      code: getStorageNodeName(pool) === undefined ? ("pool-mount" as const) : ("single-storage-node" as const),
      where: formatList(nodes),
      ...findingSubject("pool", pool.name),
      ...finding,
    })),
  );
}

/** Nodes that cannot bind the port of the web UI and REST API. */
export function webFindings(view: View): Finding[] {
  return [...view.nodes.values()].flatMap((node): Finding[] => {
    const problem = isResponsive(node) ? findNodeProblem(node, "web-down") : undefined;
    if (problem === undefined) return [];
    const todo = [problem.do ?? [], "the agent will start listening as soon as the port is free"].flat().join("; ");
    return [{ code: "web", severity: "warning", where: node.name, ...findingSubject("node", node.name), what: problem.what, do: todo }];
  });
}

/** Networks that a node failed to set up. */
export function networkFindings(view: View): Finding[] {
  const hasBridge = (info: Node["info"], bridge: string): boolean => info?.bridges.includes(bridge) === true;
  // A LAN need not reach all nodes.
  const isElsewhere = ({ lan }: Network, info: Node["info"]): boolean =>
    lan !== undefined && !hasBridge(info, lan.bridge) && [...view.nodes.values()].some((other) => hasBridge(other.info, lan.bridge));
  return [...view.nodes.values()].filter(isResponsive).flatMap(({ name: where, info }) =>
    (info?.networks ?? []).flatMap(({ networkId, problem }): Finding[] => {
      const network = view.networks.get(networkId);
      if (network === undefined || problem === "" || isElsewhere(network, info)) return [];
      return [
        {
          code: "network",
          severity: "warning",
          where,
          ...findingSubject("network", network.name),
          what: problem,
          do: `run \`roost doctor --host\` on ${where} to see what is missing`,
        },
      ];
    }),
  );
}

/** A file that roost created, but that no volume or VM refers to. */
export interface OrphanedFile {
  pool: string;
  /** The node that found it. */
  nodeId: string;
  name: string;
  sizeBytes: number;
  /** It was a file of a replica, and a sync is waiting beside it. */
  hasIncrement: boolean;
  finding: Finding;
}

export function mayHoldFiles({ detachedDisks = [], unchecked = [] }: Pick<Inspection, "detachedDisks" | "unchecked">): boolean {
  return detachedDisks.length > 0 || unchecked.some(({ part }) => !part);
}

export function findOrphanedFiles(view: View, inspections: readonly Inspection[]): OrphanedFile[] {
  // While QEMU holds a file that was deleted or renamed, advice to delete or restore a file could lose its data.
  if (inspections.some(mayHoldFiles)) return [];
  if (inspections.every(({ volumes }) => volumes.length === 0)) return [];
  const known = locateKnownFiles(view);
  const found = new Map<string, OrphanedFile>();
  for (const { nodeId, volumes } of inspections)
    for (const { poolId, name, sizeBytes = 0 } of volumes) {
      const { name: pool = poolId, shared = false } = view.pools.get(poolId) ?? {};
      if (!isGeneratedFileName(name) || known.get(`${pool}/${name}`)?.some((home) => shared || (home ?? nodeId) === nodeId) === true)
        continue;
      const { where, storedIn } = locateFile(view, poolId, nodeId);
      const mayBeNewer = view.cluster?.recoveredAtMs !== undefined && !isCopySinceRecovery(view.cluster, view.pools.get(poolId));
      const finding: Finding = {
        code: "orphan-volume",
        severity: "error",
        where,
        storedIn,
        subject: `volume ${name}`,
        about: { kind: "pool", name: pool },
        what: `the file is in ${where}, but does not belong to any VM`,
        do: "move it to the trash with `roost doctor --fix`; or make sure that its data is no longer needed, then delete the file",
        ...(hasInheritedVolumes(view.pools.get(poolId)) && describeInheritedFile(name, where)),
        ...((mayBeNewer || hasNewerRecord(view, name)) && describeNewerFile(view, name, where)),
        ...describeExpectedFile(view, pool, name, nodeId, where),
      };
      const increments = [0, 1].map((number) => formatIncrementName(name, number));
      const hasIncrement = volumes.some((other) => other.poolId === poolId && increments.includes(other.name));
      found.set(findingKey(finding), { pool, nodeId, name, sizeBytes, hasIncrement, finding });
    }
  return [...found.values()];
}

/** For a file whose name a VM or volume has, but on another node. */
function describeExpectedFile(
  view: View,
  pool: string,
  file: string,
  nodeId: string,
  where: string,
): Partial<Pick<Finding, "what" | "do">> {
  const stranded = findReclaimer(view, pool, file)?.definition.name;
  if (stranded !== undefined)
    return {
      what: `the file is in ${where}, and is a disk of VM ${stranded}, whose node was removed`,
      do: "give it back to the VM with `roost doctor --fix`",
    };
  if (canAdoptExpectedFile(view, { pool, name: file, nodeId }) || isAdoptable(view, pool, file)) return {};
  return {
    what: `the file is in ${where}, but its VM or volume expects it on another node`,
    do: "`roost doctor --fix` leaves it alone, because it may be part of a migration, or the only copy of its data; if its VM runs and has its data, delete the file",
  };
}

function describeInheritedFile(file: string, where: string): Pick<Finding, "what" | "do"> {
  return {
    what: `the file is in ${where}, and may be a disk of a previous owner of that storage`,
    do: `keep it as the volume ${recoveredVolumeName(file)} with \`roost doctor --fix\`, then attach or delete that`,
  };
}

function locateFile(view: View, poolId: string, nodeId: string | null): Required<Pick<Finding, "where" | "storedIn">> {
  const { name: pool = poolId, shared = false } = view.pools.get(poolId) ?? {};
  if (shared || nodeId === null) return { where: `pool ${pool}`, storedIn: { pool } };
  const node = view.nodes.get(nodeId)?.name ?? nodeId;
  return { where: `pool ${pool} on ${node}`, storedIn: { pool, node } };
}

/** Undefined if the disk has no file yet, or the next start recreates it. */
function findExpectedFile(view: View, vm: Vm, disk: DiskDefinition): string | undefined {
  if (isNvram(disk)) return mustExist(view, vm, disk) ? locateDisk(view, vm.id, disk).file : undefined;
  const volume = findAttachedVolume(view, vm.id, disk);
  const hasRun = vm.claim !== null || vm.history.some(({ state }) => state === "running");
  // A VM that was restored, cloned or imported has data before its first start.
  if (!hasRun && !(volume?.state === "ready" && mustExist(view, vm, disk))) return undefined;
  return volume?.state === "planned" || volume?.isGivenUp === true ? undefined : volume?.file;
}

/** What to do about a stopped VM's lost disk, from the newest data to none. */
function describeRecovery(view: View, vm: Vm, disk: DiskDefinition): string {
  const { name } = vm.definition;
  const { target } = disk;
  const command = isNvram(disk)
    ? `restore the whole VM with \`roost restore ${name}\``
    : `restore it with \`roost restore ${name} --disk ${target}\``;
  const restore = view.vmBackupsByVm.has(vm.id) ? command : "put the file back";
  return `${describeFailover(view, vm) ?? restore}; if the data is permanently lost, run \`roost vm replace-disk ${name} ${target}\``;
}

export function volumeFindings(view: View, inspections: readonly Inspection[]): Finding[] {
  const found = findOrphanedFiles(view, inspections).map(({ finding }) => finding);
  /** `POOL NAME`, prefixed with the node for local pools. */
  const there = new Map<string, Inspection["volumes"][number]>();
  const listed = new Set<string>();
  for (const { nodeId, volumes, listedPoolIds = [] } of inspections) {
    for (const poolId of listedPoolIds) listed.add(view.pools.get(poolId)?.shared === true ? poolId : `${nodeId} ${poolId}`);
    for (const file of volumes) {
      const { poolId, name } = file;
      there.set(view.pools.get(poolId)?.shared === true ? `${poolId} ${name}` : `${nodeId} ${poolId} ${name}`, file);
    }
  }
  const describeLoss = (poolId: string, nodeId: string | null, name: string): "no longer exists" | "is empty" | null => {
    const place = view.pools.get(poolId)?.shared === true ? poolId : `${nodeId ?? ""} ${poolId}`;
    const file = there.get(`${place} ${name}`);
    if (file === undefined) return listed.has(place) ? "no longer exists" : null;
    // An image with a damaged header has no size either, but still has data.
    const isEmpty = file.sizeBytes === 0 && (name.endsWith(".raw") || file.allocatedBytes === 0);
    return isEmpty && hasFiles(view.pools.get(poolId)) ? "is empty" : null;
  };
  const alerted = new Set(listOpenAlerts(view).flatMap(({ code, about }) => (code === "lost-volume" ? [about?.name] : [])));
  const detached = new Set(inspections.flatMap(({ detachedDisks = [] }) => detachedDisks.map(({ vmId }) => vmId)));
  for (const vm of view.vms.values()) {
    // These have findings of their own, which say how to keep the data.
    if (detached.has(vm.id) || view.diskReplicas.get(vm.id)?.sourceLost !== undefined) continue;
    // Skipping a disk that is known to be lost would resolve its alert.
    if (vm.desired.deleted || (STATES_IN_TRANSIT.has(vm.state) && !alerted.has(vm.definition.name))) continue;
    for (const disk of [...vm.definition.disks, ...listNvramDisks(vm.definition)]) {
      const poolId = view.poolIdByName.get(disk.pool);
      const name = findExpectedFile(view, vm, disk);
      if (name === undefined || poolId === undefined) continue;
      const nodeId = vm.claim?.nodeId ?? vm.homeNodeId;
      const loss = describeLoss(poolId, nodeId, name);
      if (loss === null) continue;
      const { where, storedIn } = locateFile(view, poolId, nodeId);
      found.push({
        code: "lost-volume",
        severity: "error",
        where,
        storedIn,
        ...findingSubject("vm", vm.definition.name),
        item: disk.target,
        what: `volume ${name} ${loss} in ${where}`,
        do: vm.claim === null || loss === "is empty" ? describeRecovery(view, vm, disk) : RESCUE_FIRST,
      });
    }
  }
  for (const volume of view.volumes.values()) {
    const poolId = view.poolIdByName.get(volume.pool) ?? "";
    const nodeId = volumeNodeId(view, volume);
    const loss = mustHaveFile(view, volume) ? describeLoss(poolId, nodeId, volume.file) : null;
    if (loss === null) continue;
    const { where, storedIn } = locateFile(view, poolId, nodeId);
    const { subject, giveUp } = describeHolder(view, volume);
    found.push({
      code: "lost-detached-volume",
      severity: volume.removed !== undefined || view.trash.has(volume.vmId ?? "") ? "warning" : "error",
      where,
      storedIn,
      subject,
      about: { kind: "pool", name: volume.pool },
      what: `its file ${volume.file} ${loss} in ${where}`,
      do: `put the file back; if the data is permanently lost, ${giveUp}`,
    });
  }
  return found;
}

/** Returns the nodes that should have each `POOL/FILE`; null: any node. */
export const locateKnownFiles = cachePerView((view): ReadonlyMap<string, readonly (string | null)[]> => {
  const known = new Map<string, (string | null)[]>();
  const add = (pool: string, file: string, nodeId: string | null): void => void known.getOrInsert(`${pool}/${file}`, []).push(nodeId);
  for (const volume of view.volumes.values()) add(volume.pool, volume.file, volumeNodeId(view, volume));
  // Release 0.1.0 left the state of an earlier firmware without a row.
  for (const vm of listVmsWithTrashed(view))
    for (const nvram of listPossibleNvramDisks(vm.definition.disks))
      if (!view.volumes.has(diskVolumeId(vm.id, nvram))) add(nvram.pool, vmFileName(vm.id, nvram), vm.claim?.nodeId ?? vm.homeNodeId);
  return known;
});
