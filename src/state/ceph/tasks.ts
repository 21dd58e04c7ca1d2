/** The tasks of the cluster storage only mirror its rows, so they need no worker and survive any change of the coordinator. */
import { precondition } from "../../base/errors.ts";
import type { Node } from "../../model/node/node.ts";
import { findStorageWait } from "../../model/ceph/progress.ts";
import { chooseMapSource } from "../../model/ceph/recovery.ts";
import { isDiskStaying } from "../../model/ceph/safety.ts";
import { type Ceph, type CephDisk, CLUSTER_POOL } from "../../model/ceph/ceph.ts";
import { getTaskDisks, type StorageAction, type StorageJob, type StorageTaskDisks } from "../../model/task/storage-tasks.ts";
import { type Job, type JobProgress, type Task, TASK_LIMITS } from "../../model/task/task.ts";
import { type Message, msg, type Text } from "../../model/messages/message.ts";
import { deleteResource } from "../resources.ts";
import type { Change } from "../settle.ts";
import { enqueue, updateTask } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";
import { requireRemovable } from "./capacity.ts";

export function putDisk(tx: Transaction, disk: CephDisk): void {
  tx.put("cephDisks", disk.id, { ...disk, revision: tx.index });
}

export function startStorageTask(
  tx: Transaction,
  action: StorageAction,
  name: string,
  disks: Partial<StorageTaskDisks>,
  cause = msg("asked"),
): Task {
  const { fsid } = invalidateStatus(tx);
  return enqueue(tx, { action, storage: { id: fsid, name }, cause, params: { added: [], removed: [], ...disks } });
}

/** Called when the whole cluster comes back. */
export function startRestartTask(tx: Transaction, cause: Message): void {
  const ceph = tx.get("ceph", "self");
  if (ceph?.isFormed !== true) return;
  const open = tx.listOpenTasks(ceph.fsid);
  if (open.length >= TASK_LIMITS.queuedPerObject || open.some(({ action }) => action === "restart-storage")) return;
  startStorageTask(tx, "restart-storage", CLUSTER_POOL, {}, cause);
}

export function followStorageNode(tx: Transaction, { key, before, after }: Change<Node>): void {
  const ceph = tx.get("ceph", "self");
  if (ceph === undefined || after === undefined) return;
  const isThere = ({ nodeId }: { nodeId: string }): boolean => nodeId === key;
  if (after.run !== before?.run && (ceph.monitors.some(isThere) || tx.rows("cephDisks", isThere).length > 0)) invalidateStatus(tx);
  if (ceph.rebuild?.source === null) chooseFounder(tx);
  advanceStorageTasks(tx);
}

function chooseFounder(tx: Transaction): void {
  const ceph = tx.get("ceph", "self")!;
  const source = chooseMapSource((id) => tx.get("nodes", id)!, ceph);
  if (typeof source === "string") return;
  const { address, survey } = tx.get("nodes", source.nodeId)!.info!.ceph!;
  const monitors = [{ nodeId: source.nodeId, address: address! }];
  const { epoch } = survey!.copies.find(({ diskId }) => diskId === source.diskId)!;
  tx.put("ceph", "self", { ...ceph, monitors, rebuild: { ...ceph.rebuild!, source, epoch }, revision: tx.index });
}

export function advanceStorageTasks(tx: Transaction): void {
  const ceph = tx.get("ceph", "self");
  const tasks = tx.listOpenTasks(ceph?.fsid ?? "").filter(({ object }) => object.kind === "storage");
  if (ceph === undefined || tasks.length === 0) return;
  const byId = <Row extends { id: string }>(rows: Row[]): Map<string, Row> => new Map(rows.map((row) => [row.id, row]));
  const view = { ceph, nodes: byId(tx.rows("nodes")), cephDisks: byId(tx.rows("cephDisks")) };
  for (const task of tasks) advance(tx, task, ceph, (job) => findStorageWait(view, job.name as StorageJob, getTaskDisks(task)) === null);
}

/** What the coordinator has seen so far says nothing about the storage after this command. Its pending report is refused, too. */
function invalidateStatus(tx: Transaction): Ceph {
  const ceph = tx.get("ceph", "self")!;
  const row: Ceph = { ...ceph, status: ceph.status && { ...ceph.status, spareNodes: [], unsettled: true }, revision: tx.index };
  tx.put("ceph", "self", row);
  return row;
}

function advance(tx: Transaction, task: Task, ceph: Ceph, isDone: (job: Job) => boolean): void {
  let current = task;
  for (const job of task.jobs.filter(({ state }) => state !== "done")) {
    const key = { path: job.path, attempt: 1 };
    if (job.state === "waiting")
      current = updateTask(tx, current, { kind: "sent", ...key, undo: false, nodeId: null, generation: 0, slot: null });
    if (!isDone(job)) {
      const progress = measureProgress(job, ceph);
      if (progress?.done !== job.progress?.done || progress?.total !== job.progress?.total)
        updateTask(tx, current, { kind: "progress", ...key, steps: [], progress });
      return;
    }
    current = updateTask(tx, current, { kind: "answered", ...key, outcome: { ok: true }, steps: [] });
  }
}

/** Ceph says only what is left, so the total is the most that has been left so far. */
function measureProgress({ name, progress }: Job, { status }: Ceph): JobProgress<Text> | null {
  const leftBytes = status?.recovery?.leftBytes ?? 0;
  const total = Math.max(progress?.total ?? 0, leftBytes);
  if (total === 0 || name === "start-monitors" || name === "start-disks") return null;
  return { what: msg("copying-data"), done: total - leftBytes, total, unit: "bytes" };
}

/** Reverts what the task has not finished yet. @throws RoostError `precondition` if nothing can be reverted, or the other disks would fill up */
export function cancelStorageTask(tx: Transaction, task: Task): void {
  if (task.action === "restart-storage") return;
  if (task.action === "recover-storage") return requireNothingGivenUp(tx, task);
  const ceph = invalidateStatus(tx);
  if (task.action === "init-storage") return abandonInit(tx, task, ceph);
  const { added, removed } = getTaskDisks(task);
  const unstarted = tx.rows("cephDisks", ({ id, phase }) => added.includes(id) && phase === "adding");
  // A disk that a recovery has left out may have maps that the new monitors never saw.
  const givenUp = tx.listOpenTasks(ceph.fsid).flatMap((open) => (open.action === "recover-storage" ? listGivenUpIds(tx, open) : []));
  const mayReturn = ({ id, nodeId }: CephDisk): boolean => tx.requireNode(nodeId).removing === undefined && !givenUp.includes(id);
  const kept = tx.rows("cephDisks", (disk) => removed.includes(disk.id) && !isDiskStaying(disk) && mayReturn(disk));
  if (unstarted.length + kept.length === 0)
    throw precondition(
      "task-committed",
      `task ${task.id} can no longer be cancelled, because its disks have already been ${removed.length > 0 ? "removed" : "added"}`,
      "wait for the data to be rebalanced",
    );
  // Never back to `adding`, which would let the node format it.
  for (const { acceptsLoss: _, ...disk } of kept) putDisk(tx, { ...disk, phase: "active" });
  // The disk of an earlier replacement may still be waiting for one of these.
  requireRemovable(tx, unstarted, null);
  for (const disk of unstarted) putDisk(tx, { ...disk, phase: "draining" });
}

/** The disks that a recovery leaves out, and that have not been purged yet. */
function listGivenUpIds(tx: Transaction, recovery: Task): string[] {
  const { removed } = getTaskDisks(recovery);
  return tx.rows("cephDisks", ({ id, acceptsLoss }) => acceptsLoss === true || removed.includes(id)).map(({ id }) => id);
}

/** Cancelling would not stop the recovery or save these disks. */
function requireNothingGivenUp(tx: Transaction, task: Task): void {
  if (listGivenUpIds(tx, task).length === 0) return;
  const reason = `task ${task.id} can no longer be cancelled, because it has given up disks`;
  const hint = "if it is stuck, repair or delete the disks that are down; without monitor quorum, run `roost storage recover` again";
  throw precondition("task-committed", reason, hint);
}

/** Until the monitors have had quorum, no disk has been formatted. */
function abandonInit(tx: Transaction, task: Task, ceph: Ceph): void {
  if (ceph.isFormed)
    throw precondition(
      "task-committed",
      `task ${task.id} can no longer be cancelled, because the cluster storage has already formed`,
      "replace a disk that does not start with `roost storage disk replace`",
    );
  forgetStorage(tx, ceph, task.id);
}

/** @param taskId a task that is already being cancelled */
export function forgetStorage(tx: Transaction, ceph: Ceph, taskId = ""): void {
  tx.put("ceph", "self", null);
  deleteResource(tx, { type: "resource.delete", kind: "pool", key: ceph.poolId });
  for (const { id } of tx.rows("cephDisks")) tx.put("cephDisks", id, null);
  for (const other of tx.listOpenTasks(ceph.fsid))
    if (other.id !== taskId) updateTask(tx, other, { kind: "cancel", by: tx.envelope.actor });
}
