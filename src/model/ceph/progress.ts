/** What each job of a storage task is waiting for. The job is done once that is nothing. */
import { formatList } from "../../base/text/words.ts";
import { formatBytes } from "../../base/units.ts";
import { isResponsive } from "../node/node.ts";
import { sortedRows } from "../resource.ts";
import type { StorageJob, StorageTaskDisks } from "../task/storage-tasks.ts";
import type { View } from "../view.ts";
import { chooseMapSource, RECOVERY_HINT } from "./recovery.ts";
import { checkLastCopy, hasTooFewHosts, isDataUnavailable } from "./safety.ts";
import type { Ceph, CephDisk } from "./ceph.ts";

interface StorageView extends Pick<View, "nodes" | "cephDisks"> {
  ceph: Ceph;
}

/** `n1:/dev/sdb`, or `n1:file`. */
export function formatDisk({ nodes }: Pick<View, "nodes">, { nodeId, device }: Pick<CephDisk, "nodeId" | "device">): string {
  return `${nodes.get(nodeId)?.name ?? nodeId}:${device ?? "file"}`;
}

export function findStorageWait(view: StorageView, job: StorageJob, { added, removed }: StorageTaskDisks): string | null {
  const { status, rebuild } = view.ceph;
  if (job === "find-maps") {
    const source = rebuild?.source === null ? chooseMapSource((id) => view.nodes.get(id)!, view.ceph) : null;
    return typeof source === "string" ? source : null;
  }
  if (status === null || status.problem !== undefined || status.quorum.length === 0 || rebuild !== undefined)
    return `the monitors are not responding${describeProblem(view, "mon")}${view.ceph.isFormed && rebuild === undefined ? `; ${RECOVERY_HINT}` : ""}`;
  const list = (disks: CephDisk[]): string => formatList(disks.map((disk) => formatDisk(view, disk)));
  const copying = status.recovery === null ? null : `${formatBytes(status.recovery.leftBytes)} left to copy`;
  const unsteady = status.groups.inactive > 0 || status.groups.total === 0 ? "some data is not available yet" : copying;
  const unsettled = unsteady ?? (status.unsettled === true ? "checking the replicas" : null);
  switch (job) {
    case "start-monitors":
      return null;
    case "start-disks": {
      const disks = added.flatMap((id) => view.cephDisks.get(id) ?? []).filter(({ phase }) => phase === "adding");
      return disks.length === 0 ? null : `starting ${list(disks)}${disks.map(({ id }) => describeProblem(view, id)).join("")}`;
    }
    case "restart-disks": {
      const down = status.disks.flatMap(({ id, isUp }) => (isUp ? [] : (view.cephDisks.get(id) ?? [])));
      const awaited = down.filter(({ nodeId, phase }) => phase === "active" && isResponsive(view.nodes.get(nodeId)!));
      if (awaited.length > 0) return `starting ${list(awaited)}${awaited.map(({ id }) => describeProblem(view, id)).join("")}`;
      return status.unsettled === true ? "checking the replicas" : null;
    }
    case "open-pool": {
      const hosts = new Set([...view.cephDisks.values()].map(({ nodeId }) => nodeId));
      const nodes = sortedRows(view.nodes).filter((node) => hosts.has(node.id) && isResponsive(node));
      const closed = nodes.filter(({ info }) => !info?.pools.some(({ poolId, available }) => poolId === view.ceph.poolId && available));
      return unsteady ?? (closed.length === 0 ? null : `opening the pool on ${formatList(closed.map(({ name }) => name))}`);
    }
    case "remove-disks": {
      const disks = removed.flatMap((id) => view.cephDisks.get(id) ?? []);
      if (disks.length === 0) return null;
      if (copying === null && disks.some(({ phase }) => phase === "draining") && hasTooFewHosts(view))
        return `keeping ${list(disks)} until three nodes have a disk; add one with \`roost storage disk add\``;
      const isKnown = status.unsettled !== true || isDataUnavailable(status);
      const risk = isKnown && disks.some(({ phase }) => phase === "lost") ? checkLastCopy(status) : null;
      return risk === null ? (copying ?? `removing ${list(disks)}`) : `keeping ${list(disks)} while ${risk}`;
    }
    case "rebalance":
      return unsettled;
    case "restore-replicas": {
      const down = status.disks.flatMap(({ id, isUp, isIn }) => (isUp || !isIn ? [] : (view.cephDisks.get(id) ?? [])));
      if (down.length > 0) return `starting ${list(down)}${down.map(({ id }) => describeProblem(view, id)).join("")}`;
      if (status.checks.some(({ code }) => code === "OSD_UNKNOWN") && status.groups.clean < status.groups.total)
        return "Ceph has disks that the cluster state does not know; adopt them with `roost storage recover`";
      return unsettled ?? (status.groups.degraded > 0 ? "some data lacks a replica" : null);
    }
  }
}

function describeProblem({ nodes }: StorageView, daemon: string): string {
  for (const { name, info } of sortedRows(nodes)) {
    const problem = info?.ceph?.problems.find((one) => one.daemon === daemon);
    if (problem !== undefined) return ` (${name}: ${problem.message})`;
  }
  return "";
}
