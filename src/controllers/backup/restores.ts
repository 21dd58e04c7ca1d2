/** The leader's part of restores: it retries unfinished live restores, starts scheduled tests, and ends tests that are stuck. */
import { asRoostError } from "../../base/errors.ts";
import { logFailure } from "../../base/failures.ts";
import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/log.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { isIntact, listVmBackups, type VmBackup } from "../../model/backup/backup.ts";
import { listScheduledVms } from "../../model/backup/schedule.ts";
import { isResponsive } from "../../model/node/node.ts";
import { FINISHED_STATES } from "../../model/task/task.ts";
import { backgroundQueue } from "../../model/task/conflicts.ts";
import type { View } from "../../model/view.ts";
import { formatText } from "../../model/messages/format.ts";
import type { Command } from "../../state/commands.ts";
import { isStoreReadable } from "../../model/backup/store.ts";
import { planTest } from "./test-plan.ts";
import type { BackupManifest } from "../../storage/backup/contract.ts";

const RETRY_MS = { least: 30_000, most: 30 * 60_000 };
/** Each test takes as much memory as its VM. */
const MAX_CONCURRENT_TESTS = 2;

interface RestoreDeps {
  store: Store;
  readManifest: (backup: VmBackup) => Promise<BackupManifest>;
  newId: () => string;
  clock: Clock;
  log: Logger;
}

export function createRestoreController({ store, readManifest, newId, clock, log }: RestoreDeps): Controller {
  let retries = new Map<string, { atMs: number; delayMs: number }>();
  /** When each backup's scheduled test was started. A cancelled test records nothing, and must not be started again. */
  const tried = new Map<string, number>();
  return {
    name: "restores",
    duringReview: "waits",
    leaderOnly: true,
    resyncMs: 5_000,
    async reconcile({ term }) {
      const view = store.view();
      const nowMs = clock.wallMs();
      const propose = (command: Command) => store.propose(command, { actor: "restores", term });

      const before = retries;
      retries = new Map();
      for (const vmId of listRestoringVms(view)) {
        const retry = before.get(vmId) ?? { atMs: nowMs + RETRY_MS.least, delayMs: RETRY_MS.least };
        const isBusy = view.tasksByObject.has(backgroundQueue(vmId));
        const isDue = !isBusy && nowMs >= retry.atMs;
        const delayMs = isDue ? Math.min(retry.delayMs * 2, RETRY_MS.most) : retry.delayMs;
        retries.set(vmId, isBusy || isDue ? { atMs: nowMs + delayMs, delayMs } : retry);
        // A rejection must not hold up the other VMs, and the next retry is scheduled already.
        if (isDue) await propose({ type: "restore.resume", vmId }).catch(logFailure(log, "failed to resume a restore", { vmId }));
      }

      const tests = [...view.vms.values()].flatMap(({ restoreTest }) => restoreTest ?? []);
      const open = tests.filter(({ taskId }) => !FINISHED_STATES.has(view.tasks.get(taskId)?.state ?? "done"));
      for (const { backupId, taskId } of open.filter((test) => nowMs > test.deadlineMs && nowMs > extendDeadline(view, test, nowMs)))
        await propose({ type: "restore.fail-test", backupId, taskId, message: describeStuckTest(view, taskId) });

      for (const id of tried.keys()) if (!view.vmBackups.has(id)) tried.delete(id);
      const running = open.filter(({ taskId }) => !isOnFailedNode(view, taskId));
      const backup =
        running.length < MAX_CONCURRENT_TESTS ? findDueTest(view, tried, new Set(tests.map(({ backupId }) => backupId))) : null;
      if (backup === null) return;
      try {
        const manifest = await readManifest(backup);
        await propose(planTest(store.view(), { wholeView: store.view(), backup, manifest, vmId: newId(), by: "schedule" }));
      } catch (thrown) {
        const error = asRoostError(thrown);
        // If the leader has changed, this fails too, and the next one starts the test.
        await propose({ type: "restore.fail-test", backupId: backup.id, message: `the test could not be started: ${error.message}` });
      }
      tried.set(backup.id, nowMs);
    },
  };
}

function listRestoringVms({ volumes, vms }: View): Set<string> {
  const ids = new Set<string>();
  for (const { backing, vmId } of volumes.values()) {
    const vm = backing === undefined ? undefined : vms.get(vmId ?? "");
    if (vm !== undefined && vm.restoreTest === undefined && !vm.desired.deleted) ids.add(vm.id);
  }
  return ids;
}

/** Outside `dir` pools, the disks are first copied in full. That has a timeout of its own, and the test's time begins when it has ended. */
function extendDeadline({ tasks, nodes }: View, { taskId, deadlineMs }: { taskId: string; deadlineMs: number }, nowMs: number): number {
  const test = tasks.get(taskId)!;
  const copy = [...tasks.values()].find(({ action, object }) => action === "restore" && object.id === test.object.id);
  const isCopying = copy?.jobs.some(
    ({ state, nodeId }) => state === "sent" && nodes.has(nodeId ?? "") && isResponsive(nodes.get(nodeId!)!),
  );
  const copiedAtMs = isCopying === true ? nowMs : (copy?.endedAtMs ?? test.createdAtMs);
  return deadlineMs + copiedAtMs - test.createdAtMs;
}

/** Such a test ends only at its deadline, and must not hold up the others until then. */
function isOnFailedNode({ tasks, vms, nodes }: View, taskId: string): boolean {
  const node = nodes.get(vms.get(tasks.get(taskId)?.object.id ?? "")?.claim?.nodeId ?? "");
  return node !== undefined && !isResponsive(node);
}

function describeStuckTest({ tasks, vms }: View, taskId: string): string {
  const vm = vms.get(tasks.get(taskId)?.object.id ?? "");
  const why = vm?.pendingReasons[0]?.detail ?? vm?.reason ?? null;
  return `the copy did not run in time${why === null ? "" : `: ${formatText(why)}`}`;
}

/** Each run of a schedule tests the backup that was the newest of each VM at that time. */
function findDueTest(view: View, tried: ReadonlyMap<string, number>, running: ReadonlySet<string>): VmBackup | null {
  for (const schedule of view.backupSchedules.values()) {
    const runMs = schedule.lastRuns?.test;
    if (runMs === undefined || schedule.crons.test === undefined || schedule.paused === true) continue;
    // An outage must not count against the backups.
    if (!isStoreReadable(view, schedule.storeId)) continue;
    for (const vm of listScheduledVms(view, schedule)) {
      const backup = listVmBackups(view, vm.id).find((one) => one.storeId === schedule.storeId && one.atMs <= runMs && isIntact(one));
      if (backup === undefined || running.has(backup.id)) continue;
      if (Math.max(backup.test?.atMs ?? 0, tried.get(backup.id) ?? 0) < runMs) return backup;
    }
  }
  return null;
}
