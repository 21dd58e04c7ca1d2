/**
 * Keeps the records of this node's pools in step with the state, and reports those that are newer than it (docs/design/recovery.md). It follows
 * every change at once, because a stop or a deletion is lost in a recovery until its record has been written.
 */
import type { Clock } from "../../base/clock.ts";
import { HOUR_MS, MINUTE_MS } from "../../base/units.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Change, Store } from "../../cluster/store.ts";
import { REVISIONS_PER_GENERATION } from "../../model/ha/heartbeat.ts";
import { hasPool } from "../../model/node/choose.ts";
import { awaitsSearch, isPoolAllowedOn, type Pool } from "../../model/pool/pool.ts";
import { isCovered, isUnsettled } from "../../model/recovery/compare.ts";
import { deriveRecordAt, listSubjects } from "../../model/recovery/derive.ts";
import { listVmRecordNames } from "../../model/recovery/holds.ts";
import { findRecorderId, findVmOrTrashed, isSamePlace, keepsRecords, listRecordPlaces, toPlace } from "../../model/recovery/places.ts";
import { parseRecordName, type PoolHeader, toRecordName } from "../../model/recovery/records.ts";
import { findReview, type Place, toPlaceKey } from "../../model/recovery/review.ts";
import type { View } from "../../model/view.ts";
import type { Command } from "../../state/commands.ts";
import type { TableName } from "../../state/tables.ts";
import type { StoragePool } from "../../storage/pool.ts";
import { listAbsences, listUnconfirmed } from "./absences.ts";
import {
  BATCH_SIZE,
  claimPool,
  type FoundRecords,
  isOwnHeader,
  listRecordNames,
  readHeader,
  readRecords,
  updateRecords,
} from "./records.ts";
import { findRivalClaim } from "../../model/recovery/supersession.ts";
import { MAX_RECORD_BYTES } from "../../storage/records.ts";

const FULL_PASS_MS = HOUR_MS;
/** How soon an idle cluster notices that another generation has claimed a shared pool. */
const HEADER_MS = 30_000;
/** The first pass in a large pool on a SAN takes its lock once for each batch. */
const DEADLINE_MS = HOUR_MS;
/** A pool whose records cannot be read holds back all VMs for this long, and then only its own. */
const SEARCH_PATIENCE_MS = 2 * MINUTE_MS;
const SUBJECT_TABLES: readonly TableName[] = ["vms", "trash", "volumes", "snapshots", "differences"];
/** Any record may depend on these. */
const GLOBAL_TABLES: readonly TableName[] = ["firewalls", "review"];

interface Deps {
  nodeId: string;
  store: Pick<Store, "view" | "propose">;
  openPool: (name: string) => Promise<StoragePool>;
  clock: Pick<Clock, "monotonicMs">;
}

/** What is left to do in one pool. */
interface Backlog {
  changedIds: Set<string>;
  /** The records that the pool may have. */
  names: Set<string>;
  /** When each is due. Monotonic. */
  fullPassAtMs: number;
  headerAtMs: number;
  failingSinceMs?: number | undefined;
}

type Report = Partial<Pick<Command<"recovery.report">, "found" | "missing" | "isComplete">>;

export function createPoolRecorder({ nodeId, store, openPool, clock }: Deps): Controller<Pool> {
  const backlogs = new Map<string, Backlog>();

  function noteChange({ tables, changedIds, isReset }: Change): boolean {
    const isGlobal = isReset === true || GLOBAL_TABLES.some((table) => tables.has(table));
    const hasSubjects = SUBJECT_TABLES.some((table) => tables.has(table));
    for (const backlog of backlogs.values()) {
      if (isGlobal) backlog.fullPassAtMs = 0;
      else if (hasSubjects) for (const id of changedIds) backlog.changedIds.add(id);
    }
    return isGlobal || hasSubjects || tables.has("pools") || tables.has("nodes");
  }

  /** A pool that was opened before the take-over may still show the storage that it had then. */
  function isAwaited({ id, adoptedId }: Pool): boolean {
    const pool = store.view().pools.get(id);
    return pool !== undefined && pool.adoptedId === adoptedId && awaitsSearch(pool, nodeId);
  }

  async function report({ poolId }: Place, { found = [], missing = [], isComplete = false }: Report): Promise<void> {
    const { generation } = store.view().cluster!;
    await store.propose({ type: "recovery.report", poolId, generation, found, missing, isComplete }, { actor: `node:${nodeId}` });
  }

  async function reportNews(place: Place, found: FoundRecords): Promise<void> {
    const view = store.view();
    const news = [...found].flatMap(([name, stored]) => {
      const known = view.differences.get(name);
      const isReported = stored !== null && known?.is === "newer" && isCovered(stored.stamp, known.stored.stamp);
      return stored !== null && !isReported && isUnsettled(view, place, stored) ? stored : [];
    });
    for (const batch of toBatches(news)) await report(place, { found: batch });
  }

  /** Reports all that differs, before anything is written there. */
  async function search(storage: StoragePool, place: Place, names: readonly string[], header: PoolHeader | null): Promise<void> {
    const found = await readRecords(storage, names);
    // A record that has not changed keeps its stamp through a recovery, but the marks of its VM have the later generation.
    for (const stored of found.values())
      if (stored !== null && stored.stamp.clusterId === header?.clusterId && header.clusterId !== store.view().cluster!.id)
        stored.stamp.generation = Math.max(stored.stamp.generation, header.generation, header.expelled ?? 0);
    await reportNews(place, found);
    const view = store.view();
    const isReviewed = findReview(view)?.searched.includes(toPlaceKey(place)) === false;
    const hadRecords =
      header?.clusterId === view.cluster!.id && Math.floor(header.completeSince / REVISIONS_PER_GENERATION) !== view.cluster!.generation;
    const missing = isReviewed ? await listAbsences(view, storage, place, found, hadRecords) : [];
    for (const batch of toBatches(missing)) await report(place, { missing: batch });
    await claimPool(store.view(), storage, header);
    if (isReviewed || isAwaited(storage.pool)) await report(place, { isComplete: true });
  }

  async function giveUpSearch(place: Place): Promise<void> {
    if (findReview(store.view())?.searched.includes(toPlaceKey(place)) !== false) return;
    for (const batch of toBatches(listUnconfirmed(store.view(), place))) await report(place, { missing: batch });
    await report(place, { isComplete: true });
  }

  async function update(storage: StoragePool, place: Place, names: readonly string[], backlog: Backlog): Promise<void> {
    for (let at = 0; at < names.length; at += BATCH_SIZE) {
      const batch = names.slice(at, at + BATCH_SIZE);
      const found = await readRecords(storage, batch);
      await reportNews(place, found);
      const view = store.view();
      for (const name of batch) {
        if (found.has(name) || isExpected(view, name, place)) backlog.names.add(name);
        else backlog.names.delete(name);
      }
      // A full pool has a finding of its own.
      if (!(await updateRecords(view, storage, place, batch, found)))
        backlog.fullPassAtMs = Math.min(backlog.fullPassAtMs, clock.monotonicMs() + MINUTE_MS);
    }
  }

  async function runFullPass(storage: StoragePool, place: Place, header: PoolHeader | null, backlog: Backlog): Promise<void> {
    const present = await listRecordNames(storage);
    const isUnsearched = findReview(store.view())?.searched.includes(toPlaceKey(place)) === false;
    if (isUnsearched || isAwaited(storage.pool) || !isOwnHeader(store.view(), header)) await search(storage, place, present, header);
    const expected = listSubjects(store.view()).filter((subject) => deriveRecordAt(store.view(), subject, place) !== null);
    await update(storage, place, [...new Set([...present, ...expected.map(toRecordName)])], backlog);
  }

  /** Returns true if another generation has the pool. */
  async function reportRival({ id: poolId, rival: known }: Pool, header: PoolHeader | null): Promise<boolean> {
    const rival = findRivalClaim(store.view(), poolId, header);
    // An expelled one stays in the state until the header has been replaced.
    const isNews = rival === null ? known !== undefined && isOwnHeader(store.view(), header) : known?.revision !== rival.revision;
    if (isNews) await store.propose({ type: "recovery.rival", poolId, rival }, { actor: `node:${nodeId}` });
    return rival !== null;
  }

  return {
    name: "pool-recorder",
    duringReview: "runs",
    watches: noteChange,
    resyncMs: HEADER_MS,
    retryMs: { first: 250, max: 5_000 },
    deadlineMs: DEADLINE_MS,
    select() {
      const view = store.view();
      const node = view.nodes.get(nodeId);
      const isOwn = (pool: Pool): boolean =>
        node !== undefined &&
        isPoolAllowedOn(pool, nodeId) &&
        hasPool(node, pool.id) &&
        (!pool.shared || findRecorderId(view, pool) === nodeId);
      const pools = [...view.pools.values()].filter((pool) => keepsRecords(pool) && isOwn(pool));
      for (const id of backlogs.keys()) if (pools.every((pool) => pool.id !== id)) backlogs.delete(id);
      return pools.map((pool) => [pool.id, pool]);
    },
    async reconcile(_run, pool) {
      const backlog = backlogs.getOrInsert(pool.id, { changedIds: new Set(), names: new Set(), fullPassAtMs: 0, headerAtMs: 0 });
      const place = toPlace(pool, nodeId);
      const nowMs = clock.monotonicMs();
      const isDue = nowMs >= backlog.fullPassAtMs || awaitsSearch(pool, nodeId);
      const names = isDue ? [] : listChangedNames(store.view(), place, backlog);
      backlog.changedIds.clear();
      if (!isDue && names.length === 0 && (!pool.shared || nowMs < backlog.headerAtMs)) return;
      backlog.headerAtMs = nowMs + HEADER_MS / 2;
      if (isDue) backlog.fullPassAtMs = nowMs + FULL_PASS_MS;
      try {
        const storage = await openPool(pool.name);
        const header = await readHeader(storage);
        if (await reportRival(pool, header)) return void (backlog.fullPassAtMs = 0);
        await (isDue ? runFullPass(storage, place, header, backlog) : update(storage, place, names, backlog));
        if (pool.rival !== undefined) await reportRival(pool, await readHeader(storage));
        backlog.failingSinceMs = undefined;
      } catch (error) {
        backlog.fullPassAtMs = 0;
        if (nowMs - (backlog.failingSinceMs ??= nowMs) >= SEARCH_PATIENCE_MS) await giveUpSearch(place);
        throw error;
      }
    },
  };
}

/** Each fits into a command. */
function* toBatches<T>(items: readonly T[]): Generator<T[]> {
  let batch: T[] = [];
  let length = 0;
  for (const item of items) {
    batch.push(item);
    length += JSON.stringify(item).length;
    if (batch.length < BATCH_SIZE && length < MAX_RECORD_BYTES) continue;
    yield batch;
    [batch, length] = [[], 0];
  }
  if (batch.length > 0) yield batch;
}

function isExpected(view: View, name: string, place: Place): boolean {
  return listRecordPlaces(view, parseRecordName(name)!).some((one) => isSamePlace(one, place));
}

/** A VM's record depends on its volumes, and where those are depends on the VM. */
function listChangedNames(view: View, place: Place, { changedIds, names }: Backlog): string[] {
  const candidates = [...changedIds].flatMap((id) => {
    const vm = findVmOrTrashed(view, view.volumes.get(id)?.vmId ?? id);
    const own = (["vm", "volume", "snapshot"] as const).map((kind) => toRecordName({ kind, id }));
    // A difference has the name of its record as its key.
    return [id, ...own, ...(vm === undefined ? [] : listVmRecordNames(vm))];
  });
  return [...new Set(candidates)].filter((name) => parseRecordName(name) !== null && (names.has(name) || isExpected(view, name, place)));
}
