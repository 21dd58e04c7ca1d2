/**
 * Concurrency limits per connection: a node's hypervisor or cloud endpoint, a network device or a backup store. Determines which slot pool a job
 * uses and its size. Shared by the orchestrator, the appliers and `roost limits`.
 */
import { findPlaceJob } from "./flow.ts";
import type { Job, SlotKind, Task } from "./task.ts";
import { JOBS } from "./definitions.ts";
import { limitSetting } from "./limit-settings.ts";
import type { Node } from "../node/node.ts";
import { defaultSettings } from "../settings.ts";
import type { Cluster } from "../cluster/cluster.ts";
import { hasDevice } from "../network/devices.ts";
import type { View } from "../view.ts";
import type { DeviceKind } from "./device-jobs.ts";
import { type Cloud, CLOUD_TRAITS, findSourceId } from "../cloud/cloud.ts";

/** What a job needs to be sent. */
export interface Slot {
  /** `compute/NODE`, `device/KIND/NODE` or `backup/NAME`, with `/vdc/VDC` if the limit applies to each vdc, and `/LANE` for a lane. */
  key: string;
  /** Number of slots of the pool; null: no limit, the slots are only counted. */
  size: number | null;
  /** With `faststatechanges`: how many deploys are between their configure and the end of their power-on, and how many may be. */
  deploys: { key: string; size: number } | null;
}

/** Where a job of a pool goes. */
export interface Connection {
  pool: SlotKind;
  /** The id of a node or cloud, `KIND/NODE` for a device, or the name of a backup store. */
  id: string;
  driver: string;
  /** The driver's session limit, if it reports one. */
  sessions: number | null;
  /** Whether its driver supports per-vdc limits. */
  vdcs: boolean;
  /** Failovers and forced stops each have their own slots, because they must finish within seconds. */
  lane?: "recovery" | "force-stop";
}

/** What a job is sent to. The leader runs the jobs of a cloud. */
export type Executor = Node | Cloud;

export function findExecutor(view: Pick<View, "nodes" | "clouds">, id: string | null | undefined): Executor | undefined {
  return view.nodes.get(id ?? "") ?? view.clouds.get(id ?? "");
}

export function isCloud(executor: Executor): executor is Cloud {
  return "driver" in executor;
}

/** The connection that a job on that node needs, or null if it needs none. */
export function findJobConnection(view: View, task: Task, job: Job, node: Executor): Connection | null {
  const { pool, device } = JOBS[job.name];
  if (pool === null) return null;
  if (pool === "backup") return storeConnection(task.connection ?? "");
  const sourceId = findSourceId(task);
  // What limits a download is its source, so all nodes and pools share its slots. They are not those of its VMs' other jobs.
  if (sourceId !== null) return { pool: "compute", id: `imports/${sourceId}`, driver: "vsphere", sessions: null, vdcs: false };
  if (pool === "conversion")
    return task.connection === null ? null : { pool, id: task.connection, driver: "", sessions: null, vdcs: false };
  if (device !== undefined) return deviceConnection(view, node, device);
  const compute = computeConnection(view, node);
  if (task.action === "force-shutdown") return { ...compute, vdcs: false, lane: "force-stop" };
  return task.action === "recover" ? { ...compute, vdcs: false, lane: "recovery" } : compute;
}

/** Each node has its own slots for a device, so the jobs of an unreachable node hold up no other node. */
export function deviceConnection(view: View, node: Executor, device: DeviceKind): Connection {
  // Compute and network operations share one pool if they use the same endpoint.
  if (isCloud(node)) return computeConnection(view, node);
  return { pool: "device", id: `${device}/${node.id}`, driver: device, sessions: null, vdcs: true };
}

/** The `connection` of a task that converts disks. One conversion runs at a time in a shared pool, and one per node in a local pool. */
export function conversionQueue(pool: { name: string; shared: boolean }, nodeId: string): string {
  return pool.shared ? pool.name : `${pool.name}/${nodeId}`;
}

/** All nodes share a store's slots. Its name is also the prefix of its own limit: `nas.backup.openSession`. */
export function storeConnection(name: string): Connection {
  return { pool: "backup", id: name, driver: name, sessions: null, vdcs: true };
}

export function computeConnection(view: View, node: Executor): Connection {
  if (isCloud(node)) return { pool: "compute", id: node.id, driver: node.driver, sessions: null, vdcs: CLOUD_TRAITS[node.driver].vdcs };
  const { info } = node;
  const sessions = info === null ? null : Math.min(info.maxSessions ?? info.cpus, info.cpus);
  // A network device that separates vdcs does so for any hypervisor.
  const vdcs = info?.connections?.some((one) => one.vdcs) === true && hasDevice(view);
  return { pool: "compute", id: node.id, driver: info?.driver ?? "", sessions, vdcs };
}

/** The slot that a job holds from dispatch until its result, its cancellation or the failure of its node; null if it needs none. */
export function getJobSlot(cluster: Cluster | null, task: Task, job: Job, connection: Connection): Slot | null {
  const { takes, pool } = JOBS[job.name];
  // A rollback frees the VM for its next task, so it must not queue behind connections that are being drained, or behind long copies.
  if (takes === "none" || (pool !== "compute" && task.state === "rolling-back")) return null;
  const { key, size, fast } = getSlotPool(cluster, connection, task.vdc);
  const deploys = `${key}/deploys`;
  const isDeploy = findPlaceJob(task) !== undefined;
  if (takes === "state-change" && fast) return isDeploy && job.name === "power-on" ? { key: deploys, size: null, deploys: null } : null;
  // Each power-on follows its configure at once. So the number of deploys must be limited when they begin.
  return { key, size, deploys: fast && isDeploy ? { key: deploys, size: 2 * size } : null };
}

/** The pool of a connection for a vdc. */
export function getSlotPool(
  cluster: Cluster | null,
  connection: Connection,
  vdc: string,
): { key: string; size: number; byVdc: boolean; fast: boolean } {
  const { pool, id, driver, sessions, lane } = connection;
  if (pool === "conversion") return { key: `${pool}/${id}`, size: 1, byVdc: false, fast: false };
  const byVdc = connection.vdcs && limitSetting(cluster, pool, driver, "byvdc") === "true";
  const wished =
    lane === "recovery" ? (cluster?.settings ?? defaultSettings())["ha.openSession"] : Number(limitSetting(cluster, pool, driver, "size"));
  return {
    key: lane !== undefined ? `${pool}/${id}/${lane}` : byVdc ? `${pool}/${id}/vdc/${vdc}` : `${pool}/${id}`,
    size: Math.max(1, Math.min(wished, sessions ?? wished)),
    byVdc,
    fast: pool === "compute" && limitSetting(cluster, pool, driver, "faststatechanges") === "true",
  };
}

/** True if only this node's jobs use the slot pool, because its key names the node. */
export function isOwnSlot(key: string, nodeId: string): boolean {
  return key.split("/").includes(nodeId);
}

/** True if the slot is free. @param used slots in use by key */
export function isSlotFree(slot: Slot | null, used: (key: string) => number): boolean {
  if (slot === null || slot.size === null) return true;
  const taken = used(slot.key);
  return taken < slot.size && (slot.deploys === null || taken + used(slot.deploys.key) < slot.deploys.size);
}
