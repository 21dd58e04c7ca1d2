/** The `save-disk` jobs of a VM's deletion. They run between its power-off and its cleanup, and a failure leaves the VM stopped. */
import { precondition } from "../../base/errors.ts";
import { findJob } from "../../model/task/flow.ts";
import { checkSave, findSaveNodeId, formatSaveHint, listFileRows } from "../../model/volume/save.ts";
import { findPoolByName } from "../../model/pool/pool.ts";
import type { Change } from "../settle.ts";
import { diskVolumeId, mayHoldData, type Volume, type VolumeMetadata } from "../../model/volume/volume.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { chainJobs, newJob, STEPS } from "../../model/task/definitions.ts";
import type { Job, Task } from "../../model/task/task.ts";
import type { JobParams, JobResult } from "../../model/task/worker-jobs.ts";
import { splitReference } from "../../model/vm/validator.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { joinMessages, type Message, msg } from "../../model/messages/message.ts";
import { abandonTask, tryUpdateTask } from "../task/queue.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { hasOnlySharedStorage } from "../vm/transitions.ts";
import { takeName } from "./foreign-files.ts";
import { savesOverSource } from "../../model/volume/sources.ts";
import { startDeletion } from "../task/volumes.ts";
import { isNodeLost } from "../node/transitions.ts";

const isSave = ({ name }: Job): boolean => name === "save-disk";

/** Adds a job for each disk that has `save` and may have been written to. Throws if one cannot be saved, before the VM is powered off. */
export function addSaveJobs(tx: Transaction, task: Task, vm: Vm): Task {
  const { disks } = vm.nextDefinition ?? vm.definition;
  const saves = disks.flatMap((disk): Job | [] => {
    if (disk.save === undefined || vm.homeNodeId === null || !mayHoldData(tx.state, vm, disk)) return [];
    const nodeId = findSaveNodeId(tx.state, vm, disk);
    const refusal = checkSave(tx.state, vm, disk, nodeId ?? vm.homeNodeId);
    if (refusal !== null) throw refusal;
    // The deletion could not be undone, and removing the node would complete it without the save.
    if (!hasOnlySharedStorage(tx, vm)) requireReachable(tx, vm.homeNodeId, vm, disk.target);
    if (nodeId !== null) requireReachable(tx, nodeId, vm, disk.target);
    const params = { target: disk.target, to: disk.save, ...(nodeId !== null && { nodeId }) };
    return { ...newJob(disk.target, "save-disk", []), params };
  });
  if (saves.length === 0) return task;
  const row = { ...task, jobs: chainJobs(task.jobs.flatMap((job) => (job.name === "unconfigure" ? [...saves, job] : job))) };
  tx.put("tasks", row.id, row);
  return row;
}

function requireReachable(tx: Transaction, nodeId: string, { definition }: Vm, target: string): void {
  if (isReachable(tx, nodeId)) return;
  const { name = nodeId, state = "removed" } = tx.get("nodes", nodeId) ?? {};
  const reason = `cannot save disk ${target} of VM ${definition.name}, because node ${name} is ${state}`;
  throw precondition("node-unreachable", reason, formatSaveHint(definition.name, target));
}

/** Remembers where each disk was copied from its source, which is the only node on which a save may overwrite a file with that name. */
export function recordSourceNodes(tx: Transaction, { before, after }: Change<Vm>): void {
  if (before === undefined || after === undefined || before.homeNodeId === after.homeNodeId || before.homeNodeId === null) return;
  for (const disk of after.definition.disks) {
    const volume = tx.get("volumes", diskVolumeId(after.id, disk));
    const sourcePool = findPoolByName(tx.state, splitReference(disk.source ?? "")?.pool ?? "");
    if (volume?.vmId !== after.id || sourcePool?.shared !== false || volume.writtenSince === undefined) continue;
    if (volume.sourceNodeId === undefined) tx.put("volumes", volume.id, { ...volume, sourceNodeId: before.homeNodeId, revision: tx.index });
  }
}

export function isSaving(tx: Transaction, vm: Vm): boolean {
  return tx.listOpenTasks(vm.id).some(({ jobs }) => findUnsavedJob(jobs) !== undefined);
}

export function findUnsavedJob(jobs: readonly Job[]): Job | undefined {
  return jobs.find((job) => isSave(job) && (job.state !== "done" || job.result === undefined));
}

export function abandonSave(tx: Transaction, task: Task, nodeId: string, why: Message): void {
  const isRunningThere = task.jobs.some((job) => isSave(job) && job.state === "sent" && job.nodeId === nodeId);
  // No other node can replace that node's file, so the job would wait for it forever.
  const next = task.jobs.find(({ state }) => state !== "done" && state !== "skipped");
  const isWaitingForIt = next !== undefined && isSave(next) && (next.params as JobParams<"save-disk">).nodeId === nodeId;
  if (isRunningThere || isWaitingForIt) abandonTask(tx, task, why);
}

/** Records the outcome of each save that has just ended. */
export function recordSaves(tx: Transaction, task: Task, before: Task): void {
  for (const job of task.jobs.filter((one) => isSave(one) && one.state !== "sent" && findJob(before, one.path)?.state === "sent")) {
    if (job.state === "done" && job.result !== undefined) recordSave(tx, task, job);
    else {
      distrustCopy(tx, job);
      recordUnconfirmedFile(tx, task, job);
    }
  }
  // The node may have failed while the VM was still being powered off.
  const node = tx.get("nodes", (findUnsavedJob(task.jobs)?.params as JobParams<"save-disk"> | undefined)?.nodeId ?? "");
  if (node !== undefined && isNodeLost(node)) abandonSave(tx, task, node.id, msg("node-in-state", { node: node.name, state: node.state }));
  else if (findUnsavedJob(task.jobs)?.state === "done")
    tryUpdateTask(tx, task, { kind: "abandoned", error: { code: "invalid", message: msg("no-result"), hint: "" } });
}

/** Calls off the deletion of a VM whose disks have not all been saved. */
export function keepUnsavedVm(tx: Transaction, task: Task): void {
  const { object, jobs, error } = task;
  const vm = tx.get("vms", object.id);
  const target = findUnsavedJob(jobs)?.path;
  if (vm?.state !== "epilog" || target === undefined) return;
  const why = msg("save-failed", { target, why: error?.message ?? "" });
  const hint = msg("save-hint", { vm: vm.definition.name, target });
  const { keepDisks: _, ...desired } = vm.desired;
  tx.putVm(tx.transitionVm({ ...vm, desired: { ...desired, deleted: false } }, "stopped", why, joinMessages([why, hint], "; ")));
  tx.put("tasks", task.id, { ...task, error: { code: error?.code ?? "invalid", message: why, hint } });
}

function recordSave(tx: Transaction, task: Task, job: Job): void {
  const { target, to } = job.params as JobParams<"save-disk">;
  const vm = tx.get("vms", task.object.id);
  if (vm === undefined) return;
  const disks = vm.definition.disks.map((disk) => {
    const { save: _save, saveId: _saveId, ...saved } = disk;
    return disk.target === target ? saved : disk;
  });
  // If another disk fails, or the VM is restored from the trash, this one is not saved again.
  tx.putVm({ ...vm, definition: { ...vm.definition, disks } });
  tx.emit("vm.disk", vm.id, vm.definition.name, msg("disk-saved", { target, to }));
  recordFile(tx, task, job, vm, (job.result as JobResult<"save-disk">).volume);
}

/** The node was about to publish a complete new file. Without a row, nothing would say whose data it holds. The next deletion checks it again. */
function recordUnconfirmedFile(tx: Transaction, task: Task, job: Job): void {
  const { target, to } = job.params as JobParams<"save-disk">;
  const vm = tx.get("vms", task.object.id);
  const disk = vm?.definition.disks.find((one) => one.target === target);
  const wasRefused = ["exists", "precondition"].includes(job.error?.code ?? "");
  if (vm === undefined || disk === undefined || wasRefused || listFileRows(tx.state, to).length > 0) return;
  if (job.steps.some(({ name }) => name === STEPS.copyFinished)) recordFile(tx, task, job, vm, { format: null, sizeBytes: disk.sizeBytes });
}

function recordFile(tx: Transaction, task: Task, job: Job, vm: Vm, { format, sizeBytes, checksum }: VolumeMetadata): void {
  const { target, to } = job.params as JobParams<"save-disk">;
  const rows = listFileRows(tx.state, to).filter(({ state }) => state !== "deleting");
  // A file that was put into the pool by hand stays unmanaged.
  if (rows.length === 0 && vm.definition.disks.some((disk) => disk.target === target && savesOverSource(disk))) return;
  const { pool = "", file = "" } = splitReference(to) ?? {};
  const nodeId = findPoolByName(tx.state, pool)?.shared === true ? null : job.nodeId;
  const here = rows.find((row) => row.nodeId === nodeId && row.state === "ready");
  const created = {
    pool,
    file,
    vdc: getVdcName(vm.definition),
    vmId: null,
    lastVmId: vm.id,
    role: { kind: "standalone" } as const,
    createdAtMs: tx.atMs,
  };
  const {
    copy: _copy,
    checksum: _checksum,
    isIso: _isIso,
    measured: _measured,
    ...base
  }: Partial<Volume> & Pick<Volume, keyof typeof created> = here ?? rows[0] ?? created;
  const id = here?.id ?? newVolumeId(tx, `${task.id}/${target}`);
  const source = msg("saved-disk", { reference: to, target, vm: vm.definition.name });
  const facts = { format, sizeBytes: Math.max(0, sizeBytes ?? 0), ...(checksum !== undefined && { checksum }) };
  const saved: Volume = { ...base, ...facts, id, nodeId, source, state: "ready", revision: tx.index };
  tx.put("volumes", id, here === undefined ? takeName(tx, saved) : saved);
  for (const row of rows) if (row !== here && row.image !== undefined) discardCopy(tx, row);
}

/** The node may or may not have replaced its copy of an image, so it fetches the image again. The only reachable copy just loses its checksum. */
function distrustCopy(tx: Transaction, job: Job): void {
  const copies = listFileRows(tx.state, (job.params as JobParams<"save-disk">).to).filter(({ image }) => image !== undefined);
  const here = copies.find(({ nodeId }) => (nodeId ?? job.nodeId) === job.nodeId);
  // A node that is down may never come back.
  const other = copies.find((copy) => copy !== here && copy.state === "ready" && isReachable(tx, copy.nodeId));
  if (other !== undefined) return discardCopy(tx, here ?? { ...other, id: newVolumeId(tx, other.id), nodeId: job.nodeId });
  if (here === undefined) return;
  const { checksum: _, ...row } = here;
  tx.put("volumes", row.id, { ...row, revision: tx.index });
}

function isReachable(tx: Transaction, nodeId: string | null): boolean {
  return !["unreachable", "fenced", "removed"].includes(tx.get("nodes", nodeId ?? "")?.state ?? "removed");
}

/** The row leaves its image at once, so that a node that is down holds up nobody. */
function discardCopy(tx: Transaction, { image: _, imageId: _id, ...row }: Volume): void {
  if (row.state === "making") {
    for (const task of tx.listOpenTasks(row.id)) tryUpdateTask(tx, task, { kind: "cancel", by: tx.envelope.actor });
    return;
  }
  if (row.nodeId === null || tx.get("nodes", row.nodeId)?.state === "removed") return;
  startDeletion(tx, { ...row, copy: true }, row.nodeId, msg("image-overwritten"));
}
