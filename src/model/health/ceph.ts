/**
 * The health of the cluster storage. Ceph reports symptoms, and one failed node causes half a dozen. This reports each cause once, and nothing
 * for work that an operator has planned.
 */
import { formatCauses, formatCount, formatList } from "../../base/text/words.ts";
import { formatBytes, formatDuration, formatMinute } from "../../base/units.ts";
import { formatText } from "../messages/format.ts";
import { formatNodeState, isResponsive, type Node } from "../node/node.ts";
import { listNodes } from "../node/choose.ts";
import { sortedRows } from "../resource.ts";
import { findFullestDisk, formatRecovery, listHeldDisks, measureCapacity, measureRecovery, measureSafeCapacity } from "../ceph/capacity.ts";
import { checkCanRetire, isCrashLooping } from "../ceph/crashes.ts";
import { isIsolated } from "../ceph/links.ts";
import { formatDisk } from "../ceph/progress.ts";
import { getFullRatios, hasTooFewHosts, isDataUnavailable, isDiskUp, TOO_FULL_TO_START } from "../ceph/safety.ts";
import {
  type Ceph,
  type CephDisk,
  type CephStatus,
  checkCephVersion,
  CLUSTER_POOL,
  findCeph,
  findCoordinator,
  listDaemonHosts,
  listNodeDisks,
  VERSION_HINT,
} from "../ceph/ceph.ts";
import { allowsSingleReplica, DEFAULT_REPLICAS, listDataPools } from "../pool/storage-policy.ts";
import { areAllMonitorsLost, listQuorumNodes } from "../ceph/monitors.ts";
import { RECOVERY_HINT } from "../ceph/recovery.ts";
import { isZoneLayoutPostponed } from "../ceph/redundancy.ts";
import { findHeldRollbackMs } from "../ceph/rollback.ts";
import type { Task } from "../task/task.ts";
import type { View } from "../view.ts";
import { explainChecks } from "./ceph-checks.ts";
import { linkFindings, packetLossFindings } from "./ceph-links.ts";
import type { Finding } from "./finding.ts";
import { formatProblemTitle } from "./alert.ts";
import { listOpenTasks } from "../task/conflicts.ts";

type StorageFindingCode = Extract<Finding["code"], `storage-${string}`>;

export interface StorageHealth {
  health: "forming" | "ok" | "warning" | "error" | "unknown";
  /** A sentence without a final period. */
  summary: string;
  /** Errors first. */
  findings: Finding[];
}

/** Warnings about space come at this share of a limit, which leaves time to add disks. */
const EARLY_RATIO = 0.9;
const MIN_MONITORS = 3;
/** How long the storage may take to form, to restart, or to catch up with a node that has returned. */
const GRACE_MS = 5 * 60_000;

interface Facts {
  view: View;
  ceph: Ceph;
  status: CephStatus;
  /** The nodes that have a monitor or a disk. */
  nodes: Node[];
  /** The disks that should be serving data. */
  active: CephDisk[];
  down: CephDisk[];
}

/** Null without cluster storage. @param nowMs wall clock */
export function assessStorage(view: View, nowMs: number): StorageHealth | null {
  const ceph = findCeph(view);
  if (ceph === null) return null;
  const starting = listStorageTasks(view).find(({ action }) => action === "init-storage" || action === "restart-storage");
  if (starting !== undefined && nowMs - starting.createdAtMs < GRACE_MS) {
    const summary = `The cluster storage is ${starting.action === "init-storage" ? "being set up" : "starting"}`;
    return { health: "forming", summary, findings: [] };
  }
  if (ceph.rebuild !== undefined && nowMs - ceph.rebuild.startedAtMs < GRACE_MS)
    return { health: "forming", summary: "The cluster storage is being recovered", findings: [] };
  if (view.cluster?.shutdown?.phase === "off") return { health: "unknown", summary: "The cluster is shut down", findings: [] };
  const findings = listFindings(view, ceph, nowMs).toSorted((a, b) => Number(b.severity === "error") - Number(a.severity === "error"));
  const [first] = findings;
  if (first === undefined) return { health: "ok", summary: describeHealthy(view, ceph), findings };
  return { health: first.code === "storage-stale" ? "unknown" : first.severity, summary: formatProblemTitle(view, first), findings };
}

export function storageFindings(view: View, nowMs: number): Finding[] {
  return assessStorage(view, nowMs)?.findings ?? [];
}

/** False if the node cannot be expected to open the pool, for a reason that is planned or has a finding of its own. */
export function isStorageServing(view: View, nodeId: string): boolean {
  const status = findCeph(view)?.status ?? null;
  if (status === null || status.problem !== undefined || status.groups.total === 0 || status.groups.inactive > 0) return false;
  const disks = listNodeDisks(view, nodeId);
  const isStarting = listStorageTasks(view).some(({ action }) => action === "init-storage");
  return !isStarting && (disks.length === 0 || disks.some((disk) => isDiskUp(status, disk)));
}

/** The unfinished ones, oldest first. */
export function listStorageTasks(view: View): Task[] {
  const tasks = listOpenTasks(view, findCeph(view)?.fsid ?? "");
  return tasks.filter(({ endedAtMs }) => endedAtMs === null);
}

/** The nodes that have a monitor or a disk, in the order in which they joined. */
export function listStorageNodes(view: View): Node[] {
  const ids = listDaemonHosts(view);
  return listNodes(view.nodes.values(), { state: "member", where: ({ id }) => ids.has(id) });
}

/** What the node says about a daemon that does not run. @param daemon `mon`, `mgr`, or the id of a disk */
export function findDaemonProblem(node: Node, daemon: string): string | undefined {
  return isResponsive(node) ? node.info?.ceph?.problems.find((problem) => problem.daemon === daemon)?.message : undefined;
}

/** Otherwise its daemons are expected to be down. */
export function isStorageNodeChecked(view: View, node: Node): boolean {
  return isResponsive(node) && !isPlannedAway(node) && !isIsolated(view, node.id);
}

function isPlannedAway({ drain, parkedMs, removing }: Node): boolean {
  return drain?.done === true || parkedMs > 0 || removing !== undefined;
}

function describeHealthy(view: View, ceph: Ceph): string {
  const { status } = ceph;
  const hasDiskDown = ({ id }: Node): boolean => listNodeDisks(view, id).some((disk) => disk.phase === "active" && !isDiskUp(status, disk));
  const away = listStorageNodes(view).filter(hasDiskDown);
  if (away.length > 0) return `The cluster storage is running without ${formatNames(away)}`;
  if (status?.recovery) return `The cluster storage is ${status.groups.degraded > 0 ? "restoring replicas" : "rebalancing"}`;
  return "The cluster storage is healthy";
}

function listFindings(view: View, ceph: Ceph, nowMs: number): Finding[] {
  const { status } = ceph;
  const nodes = listStorageNodes(view);
  const links = linkFindings(view);
  if (findCoordinator(view, null) === null) {
    const what = "no reachable voter has Ceph and an address in the storage network, so nothing monitors or repairs the storage";
    const todo =
      "bring the voters back; run `roost doctor --host` on each to see what it lacks; if the subnet has changed, run `roost storage recover --network CIDR`";
    return [...links, report("storage-stale", "error", what, todo)];
  }
  if (status === null || status.problem !== undefined) return [...links, describeSilence(view, ceph, nodes)];
  const active = sortedRows(view.cephDisks).filter(({ phase }) => phase === "active");
  const facts = { view, ceph, status, nodes, active, down: active.filter((disk) => !isDiskUp(status, disk)) };
  const running = nodes.filter((node) => isStorageNodeChecked(view, node));
  const local = [...links, ...running.flatMap((node) => nodeFindings(facts, node))];
  const causes = [...spaceFindings(facts), ...dataFindings(facts, nowMs), ...local];
  const isTroubled = causes.length > 0 || facts.down.length > 0;
  return [
    ...causes,
    ...rollbackFindings(view),
    ...packetLossFindings(view),
    ...replicaFindings(view),
    ...zoneFindings(view),
    ...(local.length === 0 ? managerFindings(facts) : []),
    ...(isTroubled ? [] : setupFindings(facts)),
    ...explainChecks(status.checks, isTroubled).map((check): Finding => ({
      ...check,
      code: "storage-check",
      where: "cluster",
      about: { kind: "pool", name: CLUSTER_POOL },
    })),
  ];
}

function report(code: StorageFindingCode, severity: Finding["severity"], what: string, todo: string): Finding {
  return { code, severity, where: "cluster", subject: "cluster storage", about: { kind: "pool", name: CLUSTER_POOL }, what, do: todo };
}

function formatNames(nodes: readonly Node[]): string {
  return formatList(nodes.map(({ name }) => name));
}

function hasCheck({ checks }: CephStatus, ...codes: string[]): boolean {
  return checks.some(({ code }) => codes.includes(code));
}

function describeSilence(view: View, { monitors, status }: Ceph, nodes: readonly Node[]): Finding {
  const inQuorum = listQuorumNodes(view);
  if (status?.problem !== undefined && inQuorum.length > 0) {
    const what = `Ceph has quorum according to ${formatNames(inQuorum)}, but roost cannot query it (${formatText(status.problem)}), so nothing monitors or repairs the storage`;
    const todo = areAllMonitorsLost(view)
      ? "all monitors that the cluster state lists are lost; run `roost storage recover`"
      : "on each voter, check the clock, `roost log` and `roost doctor --host`";
    return report("storage-stale", "error", what, todo);
  }
  const causes = nodes
    .filter(({ id }) => monitors.some(({ nodeId }) => nodeId === id))
    .flatMap((node) => {
      const cause = isResponsive(node) ? findDaemonProblem(node, "mon") : node.state;
      return cause === undefined ? [] : { node: node.name, cause };
    });
  const why = causes.length > 0 ? formatCauses(causes) : (status?.problem ?? "they have never had quorum");
  const needed = `${Math.floor(monitors.length / 2) + 1} of its ${formatCount(monitors.length, "monitor")}`;
  const todo = `get at least ${needed} running; check the storage network between the voters, and the clock and \`roost log\` on each; ${RECOVERY_HINT}`;
  return report(
    "storage-unavailable",
    "error",
    `its monitors are not responding, so VMs may be unable to use their disks (${formatText(why)})`,
    todo,
  );
}

/** Blocked or degraded data. A disk that has failed in a running node has its own finding, which also says how the data is doing. */
function dataFindings(facts: Facts, nowMs: number): Finding[] {
  const { view, status, nodes, down } = facts;
  const { groups, recovery, unsettled } = status;
  if (isDataUnavailable(status)) {
    const why = down.length === 0 ? "" : `, because too many disks are down (${formatList(down.map((disk) => formatDisk(view, disk)))})`;
    const what = `${Math.ceil((100 * groups.inactive) / groups.total)}% of the data is unavailable${why}; VMs that access it are blocked`;
    const todo =
      down.length === 0 && new Set(facts.active.map(({ nodeId }) => nodeId)).size === 1
        ? "only one node has disks; add another and run `roost storage disk add`, or accept a single replica with `roost settings set storage.minReplicas 1`"
        : down.length === 0
          ? "check the storage network; run `roost storage ceph -- health detail` on a voter"
          : "bring those disks or their nodes back, and the VMs will continue; do not remove or replace them, because they hold the last copies";
    return [report("storage-blocked", "error", what, todo)];
  }
  const kept = down.filter(({ nodeId }) => view.nodes.get(nodeId)?.state === "removed").map((disk) => formatDisk(view, disk));
  if (kept.length > 0) {
    const todo = "join the host that has them, and run `roost storage recover`; without such a host, that command gives them up";
    return [
      report("storage-degraded", "warning", `the disks of a removed node are down (${formatList(kept)}); ${describeHealing(facts)}`, todo),
    ];
  }
  const isInUse = ({ id }: CephDisk): boolean => groups.degraded > 0 || status.disks.some((disk) => disk.id === id && disk.isIn);
  const failed = nodes.filter(
    (node) => !isResponsive(node) && !isPlannedAway(node) && down.some((disk) => disk.nodeId === node.id && isInUse(disk)),
  );
  if (failed.length > 0) {
    const cause = failed.map(({ name, state }) => `${name} is ${formatNodeState(state)}`);
    const name = failed.length === 1 ? failed[0]!.name : "NODE";
    const todo = `bring ${formatNames(failed)} back online; if a node is lost for good, run \`roost node delete ${name} --dead\` and add another; if only its system disk is, see \`roost docs storage-recovery\``;
    return [report("storage-degraded", "warning", `node ${formatList(cause)}; ${describeHealing(facts)}`, todo)];
  }
  if (down.length > 0 || ((groups.degraded === 0 || unsettled === true) && !hasTooFewHosts(view))) return [];
  const isCatchingUp =
    nodes.some((node) => isPlannedAway(node) || nowMs - node.stateSinceMs < GRACE_MS) ||
    // Ceph also calls data degraded while it moves to a new disk, or off a working one.
    listStorageTasks(view).some(({ action }) => action === "add-storage-disks") ||
    [...view.cephDisks.values()].some(({ phase }) => phase === "draining");
  if (recovery !== null && isCatchingUp) return [];
  const isHealing = recovery !== null && checkCanHeal(facts) === null;
  const todo = isHealing ? "wait, and do not stop any node in the meantime" : "add a disk with `roost storage disk add`";
  return [report("storage-degraded", "warning", describeHealing(facts), `${todo}; follow the progress with \`roost storage show\``)];
}

/** Why the missing replicas cannot be restored, or null if they can. */
function checkCanHeal({ view, status, active, down }: Facts): string | null {
  const { size } = new Set(active.filter((disk) => !down.includes(disk)).map(({ nodeId }) => nodeId));
  if (size < DEFAULT_REPLICAS) return `only ${formatCount(size, "node has", "nodes have")} a working disk`;
  const [held] = listHeldDisks(view).values();
  if (held !== undefined) return held;
  return hasCheck(status, "PG_BACKFILL_FULL", "PG_RECOVERY_FULL") ? "the other disks are too full" : null;
}

function describeHealing(facts: Facts): string {
  const { status, down } = facts;
  if (isDataUnavailable(status)) return "some data is unavailable";
  const obstacle = checkCanHeal(facts);
  if (obstacle !== null) return `all data is available, but its missing replicas cannot be restored, because ${obstacle}`;
  const recovery = measureRecovery(status);
  if (recovery !== null) return `all data is available, and its missing replicas are being restored (${formatRecovery(recovery)})`;
  if (status.disks.some(({ id, isIn }) => isIn && down.some((disk) => disk.id === id)))
    return "all data is available, and its missing replicas will be restored on other disks after 10 minutes";
  if (status.groups.degraded === 0) return "all replicas have been restored on other disks";
  return "all data is available, but too few nodes or zones have a working disk for the replicas of some volumes";
}

function nodeFindings(facts: Facts, node: Node): Finding[] {
  const { view, ceph, status } = facts;
  const { id, name } = node;
  const add = (code: StorageFindingCode, subject: string, what: string, todo: string): Finding => ({
    ...report(code, "warning", what, todo),
    where: name,
    subject,
    about: { kind: "node", name },
  });
  const disks = listNodeDisks(view, id);
  const down = facts.down.filter(({ nodeId }) => nodeId === id);
  const hasMonitor = ceph.monitors.some(({ nodeId }) => nodeId === id);
  const isOutOfQuorum = hasMonitor && !status.quorum.includes(id);
  const log = `check \`roost log --node ${name}\``;
  const isAllDown = !disks.some((disk) => isDiskUp(status, disk)) && (hasMonitor ? isOutOfQuorum : true);
  const lacks =
    node.info?.ceph === undefined
      ? "Ceph is not installed"
      : node.info.ceph.address === null
        ? `it has no address in ${ceph.network}`
        : null;
  if (isAllDown && down.length > 0 && (isOutOfQuorum || down.length > 1 || lacks !== null)) {
    const why =
      lacks ?? node.info?.ceph?.problems[0]?.message ?? "the node is running, but the other nodes cannot reach its storage daemons";
    const todo = `check the storage network and the firewall on ${name}; run \`roost doctor --host\` there; ${log}`;
    return [add("storage-offline", `node ${name}`, `${why}; ${describeHealing(facts)}`, todo)];
  }
  const found: Finding[] = [];
  for (const disk of disks.filter(({ phase }) => phase === "active" || phase === "adding")) {
    const osd = disk.osdId === null ? disk.id : `osd.${disk.osdId}`;
    const addForDisk = (code: StorageFindingCode, what: string, todo: string): void =>
      void found.push({ ...add(code, `disk ${osd}`, what, todo), item: osd });
    const problem = findDaemonProblem(node, disk.id);
    const warnings = node.info?.ceph?.smart?.[disk.id] ?? [];
    const { slowMs, isIn } = status.disks.find((one) => one.id === disk.id) ?? {};
    const check = `check ${disk.device ?? "the system disk"} with \`dmesg\` and \`smartctl\` on ${name}`;
    const replace = `if it is failing, run \`roost storage disk replace ${name} ${osd}${disk.device === null ? "" : " NEW_DEVICE"}\``;
    const isLastCopy = isDataUnavailable(status);
    if (down.includes(disk) && problem === TOO_FULL_TO_START) {
      const enlarge = `enlarge ${disk.device ?? `its file osd-${disk.id}.img in the data directory`}, and it starts by itself`;
      const todo = isLastCopy ? enlarge : `${enlarge}; or run \`roost storage disk replace ${name} ${osd} LARGER_DEVICE\``;
      addForDisk("storage-disk-full", `${problem}; ${describeHealing(facts)}`, todo);
    } else if (down.includes(disk)) {
      const what = `${problem ?? "its daemon is not responding"}; ${describeHealing(facts)}`;
      addForDisk("storage-disk-down", what, `${check}; ${isLastCopy ? "do not replace it while data is unavailable" : replace}`);
    } else if (isIn === false && disk.phase === "active" && status.unsettled !== true) {
      const what = `${problem === undefined ? "" : `${problem}; `}it has been taken out, and the other disks store its replicas`;
      const undo = `otherwise, an hour after its last crash, run \`roost storage ceph -- osd in ${osd}\` on a voter`;
      addForDisk("storage-disk-out", what, `${check}; ${replace}; ${undo}`);
    } else if (problem !== undefined) {
      const obstacle = isCrashLooping(view, disk) ? checkCanRetire(view, disk) : null;
      const what = obstacle === null ? problem : `${problem}; it stays in service, because ${obstacle}`;
      addForDisk("storage-daemon", what, `${log}; ${replace}`);
    } else if (warnings.length > 0) addForDisk("storage-disk-smart", warnings.join("; "), `${check}; ${replace}`);
    else if (slowMs !== undefined) {
      const what = `writes take ${formatDuration(slowMs)}, far longer than on the other disks, which slows down all VMs`;
      addForDisk("storage-disk-slow", what, `${check}; ${replace}`);
    }
  }
  const monitor = findDaemonProblem(node, "mon");
  const manager = findDaemonProblem(node, "mgr");
  if (isOutOfQuorum) {
    const what = `${monitor ?? lacks ?? "the other monitors cannot reach it"}; ${status.quorum.length} of ${ceph.monitors.length} monitors are in quorum`;
    found.push(add("storage-monitor", "monitor", what, `${log}; check the node's clock, free disk space and storage network`));
  } else if (monitor !== undefined) found.push(add("storage-daemon", "monitor", monitor, log));
  else if (manager !== undefined) found.push(add("storage-daemon", "manager", manager, log));
  return found;
}

/** The managers collect usage and the state of the data. */
function managerFindings({ status }: Facts): Finding[] {
  if (!hasCheck(status, "MGR_DOWN")) return [];
  const what = "no Ceph manager is running, so usage and replica counts are not being updated; VMs are not affected";
  return [report("storage-stale", "warning", what, "check `roost log` on the voters")];
}

/** The fullest disk decides, because Ceph stops all writes when any disk is full. */
function spaceFindings({ view, status, down }: Facts): Finding[] {
  const fullest = findFullestDisk(view, status);
  if (fullest === undefined) return [];
  const { nearfull, full } = getFullRatios(view.cephDisks.values());
  const usage = `disk ${formatDisk(view, fullest.disk)} is ${Math.round(100 * fullest.ratio)}% full`;
  const todo = `add disks with \`roost storage disk add\`; or delete unused VMs, snapshots and images, then run \`roost trash empty\``;
  if (hasCheck(status, "OSD_FULL", "POOL_FULL"))
    return [report("storage-full", "error", `${usage}, so VMs are blocked when they write; they continue once there is space`, todo)];
  if (fullest.ratio >= nearfull - 0.05 || hasCheck(status, "OSD_NEARFULL", "OSD_BACKFILLFULL"))
    return [report("storage-nearly-full", "warning", `${usage}; all writes stop when any disk is ${Math.round(100 * full)}% full`, todo)];
  const { usedBytes } = measureCapacity(view);
  const { safeBytes, worstFailure } = measureSafeCapacity(view);
  if (down.length > 0 || worstFailure === "" || usedBytes <= EARLY_RATIO * safeBytes) return [];
  const what = `it holds ${formatBytes(usedBytes)}; above ${formatBytes(safeBytes)}, the replicas on ${worstFailure} cannot be restored if it fails`;
  return [report("storage-headroom", "warning", what, todo)];
}

function rollbackFindings(view: View): Finding[] {
  const asOfMs = findHeldRollbackMs(view.cluster);
  if (asOfMs === null) return [];
  const what = `disks that may have had newer data were given up, so whatever VMs wrote after ${formatMinute(asOfMs)} may be lost`;
  const todo =
    "check the VMs' file systems and data; restore those that have a newer backup with `roost restore`; then run `roost retention release`";
  return [report("storage-rolled-back", "warning", what, todo)];
}

function replicaFindings(view: View): Finding[] {
  if (allowsSingleReplica(view)) {
    const what = "storage.minReplicas is 1, so writes continue on a volume's last replica, and are lost if that disk fails too";
    return [report("storage-single-replica", "warning", what, "when you can, run `roost settings set storage.minReplicas 2`")];
  }
  if (listDataPools(view).every(({ replicas }) => replicas > 2)) return [];
  const what = "they block when one of their disks or nodes fails, and their nodes cannot be drained";
  return [report("storage-two-replicas", "warning", what, "copy them with `roost volume clone --replicas 3`, and delete the originals")];
}

function zoneFindings(view: View): Finding[] {
  if (!isZoneLayoutPostponed(view)) return [];
  const what = "the smallest zone had no space for a replica of all data, so the failure of one zone can take several replicas";
  return [report("storage-zones", "warning", what, "add a disk in the smallest zone with `roost storage disk add`")];
}

/** Weaknesses that are worth fixing once nothing is broken. */
function setupFindings({ ceph, nodes }: Facts): Finding[] {
  if (nodes.some(isPlannedAway)) return [];
  const found: Finding[] = [];
  if (ceph.monitors.length < MIN_MONITORS) {
    const what = `it has ${formatCount(ceph.monitors.length, "monitor")}, so the failure of one voter can block the disks of all VMs`;
    const todo = `make sure that ${MIN_MONITORS} voters have Ceph installed and an address in the storage network; \`roost doctor --host\` shows what a host lacks`;
    found.push(report("storage-few-monitors", "warning", what, todo));
  }
  const unsupported = nodes.flatMap(({ name, info }) => (info?.ceph && checkCephVersion(name, info.ceph.version)) ?? []);
  if (unsupported.length > 0) found.push(report("storage-unsupported", "warning", unsupported.join("; "), VERSION_HINT));
  // Point releases of one major version work together.
  const releases = Map.groupBy(
    nodes.filter(({ info }) => info?.ceph !== undefined),
    ({ info }) => Number.parseInt(info!.ceph!.version),
  );
  if (releases.size > 1) {
    const what = [...releases].map(([major, group]) => `Ceph ${major} is installed on ${formatNames(group)}`).join("; ");
    found.push(report("storage-versions", "warning", what, "finish the upgrade, one node at a time (see `roost docs storage-disks`)"));
  }
  return found;
}
