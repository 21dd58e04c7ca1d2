/**
 * Looks into each backup store a few times a minute, so that one that was emptied or has failed does not count as protection until its next
 * daily scan. One voter does that for each store. Only a change reaches the state: a failure of the store, damage, or a request for a scan.
 */
import type { Clock } from "../../base/clock.ts";
import { asRoostError, unavailable } from "../../base/errors.ts";
import { runInBackground } from "../../base/failures.ts";
import { formatDuration } from "../../base/units.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { compareBackups, findAnyBackup, isIntact, listLiveBackups, type VmBackup } from "../../model/backup/backup.ts";
import { isSampled } from "../../model/backup/scrub.ts";
import { type BackupStoreRow, hasSeenStore, listStoreNodes } from "../../model/backup/store.ts";
import type { View } from "../../model/view.ts";
import type { BackupStores } from "./stores.ts";
import { abortable } from "../../base/async/timeout.ts";

/** Together they stay below a minute. */
const INTERVAL_MS = 20_000;
const TIMEOUT_MS = 30_000;
const DEADLINE_MS = 600_000;
/** A store with more backups is listed less often. */
const LISTED_PER_ROUND = 1_000;
/** How many backups take their turn in one probe, besides the newest and the oldest. A bucket charges for each request. */
const TURNS = { directory: 30, bucket: 2 };

interface ProbeDeps {
  nodeId: string;
  store: Pick<Store, "view" | "propose">;
  stores: Pick<BackupStores, "use" | "reportFailure">;
  clock: Clock;
}

interface History {
  rounds: number;
  hasFailed: boolean;
  /** The ids in the last listing that the index lacked, and whether a scan has been requested for each. */
  unknown: Map<string, boolean>;
}

interface Sighting {
  /** The checked backups that have no manifest. */
  absent: string[];
  /** All manifests. Null if the store was not listed this time. */
  listed: Set<string> | null;
}

export function createStoreProbe({ nodeId, store, stores, clock }: ProbeDeps): Controller<string> {
  const histories = new Map<string, History>();

  /** Null if the store has failed. */
  const look = async (
    { id, name }: BackupStoreRow,
    backupIds: string[],
    mayList: boolean,
    signal: AbortSignal,
  ): Promise<Sighting | null> => {
    const late = unavailable("store-unavailable", `backup store ${name} has not responded for ${formatDuration(TIMEOUT_MS)}`);
    const cancel = clock.after(TIMEOUT_MS, () => runInBackground("reporting a backup store", stores.reportFailure(id, late)));
    try {
      const work = stores.use(id, async (opened) => {
        // A large listing takes long, and so does the tracing of damage when the store is closed.
        const absent = await opened.spotCheck(backupIds).finally(cancel);
        return { absent, listed: mayList ? new Set(await opened.listIds()) : null };
      });
      return await abortable(work, signal);
    } catch (thrown) {
      signal.throwIfAborted();
      if (asRoostError(thrown).fault.kind === "internal") throw thrown;
      await stores.reportFailure(id, thrown);
      return null;
    } finally {
      cancel();
    }
  };

  return {
    name: "backup-store-probe",
    duringReview: "runs",
    isActive: () => store.view().backupStores.size > 0,
    resyncMs: INTERVAL_MS,
    deadlineMs: DEADLINE_MS,
    select() {
      const view = store.view();
      for (const id of histories.keys()) if (!view.backupStores.has(id)) histories.delete(id);
      return [...view.backupStores.values()].flatMap((row) => (findProber(view, row) === nodeId ? [[row.name, row.id] as const] : []));
    },
    async reconcile({ signal }, storeId) {
      const row = store.view().backupStores.get(storeId);
      if (row === undefined) return;
      const history = histories.getOrInsertComputed(storeId, () => ({ rounds: 0, hasFailed: false, unknown: new Map() }));
      const round = history.rounds++;
      const known = listLiveBackups(store.view(), storeId);
      const checked = chooseBackups(known, isSampled(row) ? TURNS.bucket : TURNS.directory, round);
      const mayList = round % Math.ceil((known.length + 1) / LISTED_PER_ROUND) === 0;
      const sighting = await look(row, checked, mayList, signal);
      const { hasFailed } = history;
      history.hasFailed = sighting === null;
      if (sighting === null) return;

      const view = store.view();
      const { absent, listed } = sighting;
      // The others have been deleted in the meantime.
      const expected = known.flatMap(({ id }) => view.vmBackups.get(id) ?? []);
      const lost = expected.find(({ id, missing }) => missing !== true && (absent.includes(id) || listed?.has(id) === false));
      if (lost !== undefined)
        await stores.reportFailure(storeId, unavailable("backup-absent", `backup ${lost.id} is no longer in the store`));

      // Otherwise the next scan would wait for the end of the leader's backoff, or for the next day.
      const { failures = {} } = store.view().backupStores.get(storeId) ?? {};
      const hasReturned = expected.some(({ id, missing }) => missing === true && listed?.has(id) === true);
      const hasNews = listed !== null && noteUnknown(view, history, listed);
      const isInDoubt = failures.read !== undefined && !view.tasksByObject.has(storeId);
      if (failures["scan-backups"] === undefined ? isInDoubt || hasReturned || hasNews : hasFailed)
        await store.propose({ type: "backup-store.maintain", storeId, action: "scan-backups" }, { actor: `node:${nodeId}` });
    },
  };
}

/** True if another cluster has added a backup. It must be listed twice, because this cluster's own reach the index a moment after the store. */
function noteUnknown(view: View, history: History, listed: ReadonlySet<string>): boolean {
  const before = history.unknown;
  const ids = [...listed].filter((id) => findAnyBackup(view, id) === undefined);
  history.unknown = new Map(ids.map((id) => [id, before.has(id)]));
  return ids.some((id) => before.get(id) === false);
}

/** Only a voter has a store's secrets without a job there. A directory that no node sees is reported by ./monitor.ts. */
function findProber(view: View, row: BackupStoreRow): string | undefined {
  const voters = listStoreNodes(view, row).filter((node) => node.role === "voter" && hasSeenStore(row, node));
  return (voters.find(({ id }) => view.cluster?.keyring?.copies[id] !== undefined) ?? voters[0])?.id;
}

/** The newest backup, the oldest, which is the first that a lifecycle rule takes, and the newest of some VMs in turn. */
function chooseBackups(backups: readonly VmBackup[], turns: number, round: number): string[] {
  const pickNewer = (a: VmBackup, b: VmBackup): VmBackup => (compareBackups(a, b) <= 0 ? a : b);
  const intact = backups.filter(isIntact);
  if (intact.length === 0) return [];
  const oldest = intact.reduce((a, b) => (pickNewer(a, b) === a ? b : a));
  const newestOfEach = Array.from(Map.groupBy(intact, ({ vmId }) => vmId).values(), (ofVm) => ofVm.reduce(pickNewer));
  const inTurn = Array.from({ length: turns }, (_, i) => newestOfEach[(round * turns + i) % newestOfEach.length]!);
  return [...new Set([newestOfEach.reduce(pickNewer), oldest, ...inTurn])].map(({ id }) => id);
}
