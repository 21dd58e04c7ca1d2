/** Starts restores and tests of backups, and follows their tasks (docs/design/backups.md). */
import { notFound, precondition } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { listRestoringDisks } from "../../model/backup/dependencies.ts";
import { getJobResult } from "../../model/task/worker-jobs.ts";
import { listNvramDisks } from "../../model/volume/nvram.ts";
import { toMachine } from "../../model/snapshot/snapshot.ts";
import { backgroundQueue } from "../../model/task/conflicts.ts";
import { FINISHED_STATES, type ResourceUse, type Task } from "../../model/task/task.ts";
import { newVm } from "../../model/vm/new-vm.ts";
import type { DiskDefinition, Vm } from "../../model/vm/vm.ts";
import { formatText } from "../../model/messages/format.ts";
import { msg, truncateText } from "../../model/messages/message.ts";
import { copyIntoVm } from "../volume/copy-into-vm.ts";
import { copyIntoVolume } from "../volume/copy-into-volume.ts";
import { recordBackupTest, requireBackup } from "./backups.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { type CopySource, selectDisks } from "../volume/copy-sources.ts";
import { requireVolumeNameFree } from "../volume/volumes.ts";
import { enqueue, requireTask, tryUpdateTask } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";
import { setDesired } from "../vm/vm.ts";
import { chooseRestoreNode, listRestoreNodes } from "./restore-node.ts";
import { getRestoreVdc, requireMayReplace } from "./owner.ts";
import { dropTakenIdentity } from "./restore-identity.ts";
import { findCopyTask } from "../task/volumes.ts";
import { getVmOverheadMib } from "../../model/placement/capacity.ts";
import { canUseNode } from "../../model/access/grants.ts";
import { isLocalPool } from "../../model/volume/disk-transfer.ts";
import { isLocalInPlace } from "../volume/switch.ts";

/** How much longer than its boot timeout a test may take, for its copy to be placed and started. */
const TEST_START_MS = 5 * 60_000;
const MAX_RESULT_LENGTH = 512;

export function start(tx: Transaction, planned: Command<"restore.start">): CommandResult {
  const command =
    planned.into.kind === "new-vm" ? { ...planned, config: dropTakenIdentity(tx, planned.into.vmId, planned.config) } : planned;
  const { backupId, config, into, pool, live } = command;
  const backup = requireBackup(tx, backupId);
  if (into.kind === "vm") requireMayReplace(backup, tx.requireVm(into.vmId));
  const source = toCopySource(command, backup.foreign === true ? getVdcName(config.definition) : getRestoreVdc(tx, backup));
  const read = selectDisks(
    source.disks,
    into.kind === "volume" ? [into.target] : into.kind === "vm" ? into.targets : undefined,
    formatText(source.label),
  );
  const damaged = read.find(({ target }) => backup.damaged?.includes(target));
  // A live restore lets the guest read everything else, and a test reports the damage itself.
  if (damaged !== undefined && !live)
    throw precondition(
      "backup-damaged",
      `disk ${damaged.target} of ${formatText(source.label)} is damaged`,
      `choose another backup with \`--backup\`, or rescue the rest of its data with \`--live\`; if you have repaired the store, run \`roost backup verify ${backupId}\``,
    );
  const { hypervisor } = config.definition;
  if (live && hypervisor !== undefined)
    throw precondition("hypervisor-unsupported", `a ${hypervisor} VM cannot run from a backup`, "restore it completely, without `--live`");
  const nodes = listRestoreNodes(tx, backup, command.nodeId);
  if (into.kind === "volume") {
    requireVolumeNameFree(tx, source.vdc, into.name);
    const poolId = tx.state.poolIdByName.get(pool ?? read[0]?.pool ?? "");
    const isAnyAllowed = command.nodeId !== undefined || tx.get("pools", poolId ?? "")?.shared !== false;
    const allowed = nodes.filter((one) => isAnyAllowed || canUseNode(tx.get("vdcs", source.vdc), one));
    const node = allowed.find(({ info }) => info?.pools.some((status) => status.poolId === poolId && status.available)) ?? allowed[0];
    if (node === undefined)
      throw precondition(
        "no-node-for-copy",
        `no node that vdc ${source.vdc} may use can read the backup`,
        "choose a shared pool with `--pool`",
      );
    const request = { source, target: into.target, into: { create: { name: into.name } }, pool, nodeId: node.id };
    return copyIntoVolume(tx, { action: "restore", ...request });
  }

  const { vmId } = into;
  // An explicit node is enough for a VM that stays stopped, so that its definition can be corrected afterwards.
  const nodeId =
    command.nodeId !== undefined && !command.start ? command.nodeId : chooseRestoreNode(tx, previewVm(tx, command, vmId), nodes);
  const request = { action: "restore", source, vmId, pool, nodeId, start: command.start } as const;
  if (into.kind === "vm") {
    // It would only delay the restore, by fetching blocks for disks that are about to be replaced.
    const pull = findPullTask(tx, vmId);
    if (pull !== undefined) tryUpdateTask(tx, pull, { kind: "cancel", by: tx.envelope.actor });
    return copyIntoVm(tx, { ...request, targets: into.targets, force: into.force });
  }
  const result = copyIntoVm(tx, { ...request, create: config.definition });
  // At once, so that no second restore takes the same identity.
  const vm = { ...tx.requireVm(vmId), ...(config.instanceId !== undefined && { instanceId: config.instanceId }) };
  if (into.kind === "new-vm") {
    const formerIds = [...new Set([backup.vmId, config.instanceId ?? backup.vmId])];
    tx.putVm(backup.vmName === config.definition.name && !tx.state.vms.has(backup.vmId) ? { ...vm, formerIds } : vm);
    return result;
  }
  const { pattern, timeoutMs } = into;
  const params = { timeoutMs, ...(pattern !== undefined && { pattern }) };
  const task = enqueue(tx, { action: "test-backup", vm, cause: source.label, params, uses: [useBackup(backupId)] });
  const deadlineMs = tx.atMs + timeoutMs + TEST_START_MS;
  tx.putVm({ ...vm, restoreTest: { backupId, taskId: task.id, deadlineMs } });
  return { ids: [vmId, backupId], taskIds: [task.id] };
}

function toCopySource({ backupId, config, disks, kept, into, live }: Command<"restore.start">, vdc: string): CopySource {
  const defined = [...config.definition.disks, ...listNvramDisks(config.definition)];
  return {
    origin: { kind: "backup", backupId, ...(live && { live }) },
    label: msg("backup", { backupId }),
    vdc,
    config,
    kept,
    disks: disks.flatMap(({ standaloneName, ...stored }) => {
      const disk = defined.find(({ target }) => target === stored.target);
      if (disk === undefined) return [];
      // Nothing may outlive the temporary VM of a test.
      return { ...stored, from: stored.target, pool: disk.pool, format: disk.format, ...(into.kind !== "test" && { standaloneName }) };
    }),
    nodeId: null,
  };
}

/** The VM as it will be after the restore. It has a home node only if some of its disks stay where they are. */
function previewVm(tx: Transaction, { config, into, pool, kept = [] }: Command<"restore.start">, id: string): Vm {
  const before = into.kind === "vm" ? tx.requireVm(id) : undefined;
  if (before !== undefined && into.kind === "vm" && into.targets !== undefined) return before;
  const disks = config.definition.disks.map((disk) => {
    const current = before?.definition.disks.find(({ target }) => target === disk.target);
    return disk.clone || disk.source === null ? { ...disk, source: null, pool: pool ?? current?.pool ?? disk.pool } : disk;
  });
  const wish = { id, number: 0, definition: { ...config.definition, disks }, hold: false, nodeId: null, power: "on" as const };
  const vm = newVm(wish, [], {
    cluster: tx.requireCluster(),
    overheadMib: getVmOverheadMib(tx.state),
    atMs: tx.atMs,
    index: tx.index,
    actor: "",
  });
  const { layout } = toMachine(config);
  const isKeptLocal = ({ target, pool: name }: DiskDefinition): boolean => kept.includes(target) && isLocalPool(tx.state, name);
  const isTied =
    before !== undefined && (disks.some((disk) => isLocalInPlace(tx, before, disk)) || before.definition.disks.some(isKeptLocal));
  return { ...vm, ...(isTied && { homeNodeId: before.homeNodeId }), ...(layout !== undefined && { layout: { ...layout, generation: 0 } }) };
}

function useBackup(id: string): ResourceUse {
  return { kind: "backup", id, access: "shared" };
}

function findPullTask(tx: Transaction, vmId: string): Task | undefined {
  return tx.listOpenTasks(backgroundQueue(vmId)).find(({ action }) => action === "finish-restore");
}

export function resume(tx: Transaction, { vmId, skipDamaged = false }: Command<"restore.resume">): CommandResult {
  const vm = tx.requireVm(vmId);
  const { name } = vm.definition;
  if (vm.desired.deleted || vm.restoreTest !== undefined || listRestoringDisks(tx.state, vm).length === 0)
    throw precondition("no-live-restore", `VM ${name} has no unfinished live restore`);
  if (skipDamaged && (vm.claim !== null || vm.desired.power === "on")) {
    const hint = `stop it first with \`roost vm stop ${name} --force --wait\``;
    throw precondition("vm-not-stopped", `VM ${name} must be stopped to skip damaged data`, hint);
  }
  const open = findPullTask(tx, vmId);
  if (open !== undefined && !skipDamaged) return { ids: [vmId], taskIds: [open.id] };
  if (open !== undefined) tryUpdateTask(tx, open, { kind: "cancel", by: tx.envelope.actor });
  return { ids: [vmId], taskIds: [enqueuePull(tx, vm, skipDamaged).id] };
}

function enqueuePull(tx: Transaction, vm: Vm, skipDamaged: boolean): Task {
  const backupIds = [...new Set(vm.definition.disks.flatMap(({ volumeId = "" }) => tx.get("volumes", volumeId)?.backing?.backupId ?? []))];
  const params = skipDamaged ? { skipDamaged } : {};
  return enqueue(tx, {
    action: "finish-restore",
    vm,
    cause: msg("from-backups", { backupIds }),
    params,
    uses: backupIds.map(useBackup),
  });
}

export function failTest(tx: Transaction, { backupId, taskId, message }: Command<"restore.fail-test">): CommandResult {
  if (taskId === undefined) recordBackupTest(tx, backupId, { passed: false, message });
  else if (requireTask(tx, taskId).action !== "test-backup") throw notFound("backup test", taskId);
  else tryUpdateTask(tx, requireTask(tx, taskId), { kind: "abandoned", error: { code: "timeout", message, hint: "" } });
  return {};
}

/** The disks of a live restore are overlays, which a test runs on, or which are then filled from the backup. */
export function onRestoreEnded(tx: Transaction, { object, state, error, copy }: Task): void {
  if (copy?.origin.kind !== "backup" || copy.origin.live !== true) return;
  const test = tx.get("tasks", tx.state.vms.get(object.id)?.restoreTest?.taskId ?? "");
  if (test !== undefined && error !== null)
    tryUpdateTask(tx, test, state === "cancelled" ? { kind: "cancel", by: tx.envelope.actor } : { kind: "abandoned", error });
  const vm = tx.get("vms", object.id);
  if (state !== "done" || vm === undefined || vm.restoreTest !== undefined) return;
  // Pools without overlays have restored their disks completely.
  if (vm.definition.disks.every(({ volumeId = "" }) => tx.get("volumes", volumeId)?.backing === undefined)) return;
  // The leader asks again if the queue is full.
  tx.attempt(() => enqueuePull(tx, vm, false));
}

export function onPullEnded(tx: Transaction, task: Task): void {
  const { object } = task;
  const { volumeIds = [] } = getJobResult(task, "finish-restore");
  for (const id of volumeIds) {
    const row = tx.get("volumes", id);
    if (row?.vmId !== object.id || row.backing === undefined) continue;
    const { backing, ...volume } = row;
    tx.put("volumes", id, { ...volume, revision: tx.index });
    tx.emit("vm.disk", object.id, object.name, msg("disk-restored", { disk: backing.disk, backupId: backing.backupId }));
  }
}

export function onTestEnded(tx: Transaction, task: Task): void {
  const { object, state, error, uses } = task;
  const { proof = "" } = getJobResult(task, "test-backup");
  const message = truncateText(error?.message ?? proof, MAX_RESULT_LENGTH);
  if (state !== "cancelled") recordBackupTest(tx, uses?.[0]?.id ?? "", { passed: state === "done", message });
  deleteFinishedTest(tx, object.id);
}

/** If the VM cannot be deleted yet, the next change of its row tries again. */
export function deleteFinishedTest(tx: Transaction, id: string): void {
  const vm = tx.get("vms", id);
  if (vm?.restoreTest === undefined || vm.desired.deleted || findCopyTask(tx, id) !== undefined) return;
  if (tx.get("review", "self") !== undefined) return;
  if (!FINISHED_STATES.has(tx.get("tasks", vm.restoreTest.taskId)?.state ?? "done")) return;
  const { protected: _, ...definition } = vm.definition;
  tx.attempt(() => {
    tx.putVm({ ...vm, definition });
    setDesired(tx, { type: "vm.desire", vmId: id, action: "delete", nodeId: null });
  });
}

/** The tests that a recovery has ended keep their VMs until its review ends. */
export function deleteInterruptedTests(tx: Transaction): void {
  for (const { id } of tx.rows("vms", ({ restoreTest }) => restoreTest !== undefined)) deleteFinishedTest(tx, id);
}
