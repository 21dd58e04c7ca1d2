/** Backs up the cluster state into a backup store, and to this node's own destination if it has one. */
import { asRoostError } from "../../base/errors.ts";
import { logFailure } from "../../base/failures.ts";
import { HOUR_MS } from "../../base/units.ts";
import { openStateBackupTarget, deleteStagedBackup, isOnLocalDisk } from "../../cluster/persistence/state-backup-target.ts";
import type { RaftStore } from "../../cluster/raft-store.ts";
import type { Requeue } from "../../cluster/controller.ts";
import { isStateBackupDue } from "../../model/cluster/state-backup.ts";
import type { PartContext } from "./context.ts";
import { mayDelete } from "../../model/retention/deletions.ts";
import type { BackupStores } from "../../agent/backup/stores.ts";
import { describeState } from "../../cluster/persistence/state-backup.ts";
import { createStoreBackupController } from "../../controllers/cluster/state-backups.ts";
import { createKeyCopyController } from "../../controllers/backup/key-copies.ts";
import { withTimeout } from "../../base/async/timeout.ts";

const CHECK_INTERVAL_MS = 60_000;
/** After a failure. */
const RETRY_MS = 600_000;
const STAT_TIMEOUT_MS = 5_000;

export function startStateBackups(
  { config, identity, controllers, clock, log }: PartContext,
  store: RaftStore,
  backupStores: Pick<BackupStores, "use">,
  ready: Promise<void>,
): void {
  const { nodeId } = identity;
  const place = openStateBackupTarget(config.backupTo, config.data);

  const backUp = async (): Promise<void> => {
    // Both are at the same index, because nothing is applied in between.
    const view = store.view();
    const tables = store.snapshotTables();
    const { cluster, index } = view;
    if (cluster === null) return;
    const head = describeState(cluster, view, clock.wallMs());
    const bytes = await place.put(head, tables, { mayExpire: mayDelete(cluster, "expired state backups") });
    log.info("backed up the cluster state", { to: place.name, bytes, revision: index });
    await store.propose(
      { type: "state-backup.report", nodeId, place: place.name, made: { bytes, index }, problem: null },
      { actor: `node:${nodeId}` },
    );
  };

  /** A failure is recorded in the state, where it has its own finding. */
  const reconcile = async (): Promise<Requeue | void> => {
    const { leading, ageMs } = store.leadership();
    // A stale state would not be a backup of the current one.
    if (ageMs >= CHECK_INTERVAL_MS || !isStateBackupDue(store.view(), { nodeId, leading }, clock.wallMs())) return;
    try {
      await backUp();
    } catch (thrown) {
      const { message, hint } = asRoostError(thrown);
      log.warn("failed to back up the cluster state; will retry", { to: place.name, reason: message, hint });
      const problem = hint === undefined ? message : `${message} (${hint})`;
      await store.propose({ type: "state-backup.report", nodeId, place: place.name, made: null, problem }, { actor: `node:${nodeId}` });
      return { afterMs: RETRY_MS };
    }
  };
  controllers.start({
    name: "state-backups",
    duringReview: "runs",
    // Even if this node no longer takes backups.
    startsAfter: ready.then(() => deleteStagedBackup(config.data)).catch(logFailure(log, "failed to delete a temporary state backup")),
    isActive: () => config.backupTo !== "",
    resyncMs: CHECK_INTERVAL_MS,
    retryMs: { first: RETRY_MS, max: RETRY_MS },
    deadlineMs: HOUR_MS,
    reconcile,
  });
  const deps = { nodeId, store, clock, snapshotTables: () => store.snapshotTables(), useStore: backupStores.use.bind(backupStores) };
  const checkDisk = (path: string): Promise<boolean> =>
    withTimeout(isOnLocalDisk(path, config.data), STAT_TIMEOUT_MS, `examining ${path}`, clock);
  controllers.start({ ...createStoreBackupController({ ...deps, isOnLocalDisk: checkDisk }), startsAfter: ready });
  controllers.start({ ...createKeyCopyController(store, deps), startsAfter: ready });
}
