/**
 * After a state restore or a recovery, reports the files that the state does not know (model/volume/newer-data.ts). Only this node can see its
 * local pools, but another one may be about to start a VM from an older file.
 */
import type { Clock } from "../../base/clock.ts";
import { logFailure } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { locateKnownFiles } from "../../model/health/doctor.ts";
import { isPoolAllowedOn, type Pool } from "../../model/pool/pool.ts";
import type { View } from "../../model/view.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { isGeneratedFileName, vmOwner } from "../../model/volume/names.ts";
import { MAX_NEWER_FILES, type NodeSurvey, type PoolSurvey } from "../../model/pool/survey.ts";
import { findContinuedDisk, findSurvey, predatesRecovery } from "../../model/volume/newer-data.ts";
import type { StoragePool } from "../../storage/pool.ts";
import { type Pools } from "../vm/disks/disks.ts";

/** Until every pool has been listed, and has no unknown files left. */
const INTERVAL_MS = 30_000;
/** A pool may be mounted late. But one that stays broken must not keep every VM down after a disaster. */
const WAIT_MS = 120_000;
const AWAITED_INTERVAL_MS = 5_000;

interface Deps {
  nodeId: string;
  store: Pick<Store, "view" | "propose">;
  pools: () => Promise<Pools>;
  /** See `PoolManager`. */
  mayHaveData: (poolId: string) => boolean;
  borrow: (pool: Pool, work: (storage: StoragePool) => Promise<PoolSurvey>) => Promise<PoolSurvey>;
  clock: Clock;
  log: Logger;
}

/** A start searches such a pool itself, on whichever node it is. */
function isSeenByAll({ shared, nodeIds }: Pool): boolean {
  return shared && nodeIds === undefined;
}

export function createPoolSurveyor({ nodeId, store, pools, mayHaveData, borrow, clock, log }: Deps): Controller<number> {
  let startedAtMs: number | undefined;
  /** By generation, pool and revision, for those that leave this node out. Nothing writes to them, so each is opened only once. */
  const leftOut = new Map<string, PoolSurvey>();
  const search = async (pool: Pool, open: Pools): Promise<PoolSurvey | undefined> => {
    if (isPoolAllowedOn(pool, nodeId)) return open.has(pool.name) ? await surveyPool(store, nodeId, open.get(pool.name)!) : undefined;
    const key = `${store.view().cluster?.generation} ${pool.id} ${pool.revision}`;
    if (!leftOut.has(key)) leftOut.set(key, await borrow(pool, (storage) => surveyPool(store, nodeId, storage)));
    return leftOut.get(key);
  };
  return {
    name: "pool-surveyor",
    isActive: () => store.view().cluster?.recoveredAtMs !== undefined,
    watches: ["cluster"],
    select: () => [["pools", store.view().cluster?.generation ?? 0]],
    async reconcile(_run, generation) {
      const { cluster, pools: rows } = store.view();
      // The node may have been added to a local pool after the time of the restored state.
      const isHere = (pool: Pool): boolean => isPoolAllowedOn(pool, nodeId) || (!pool.shared && mayHaveData(pool.id));
      const wanted = [...rows.values()].filter(
        (pool) => (!isSeenByAll(pool) || pool.managed === true) && isHere(pool) && predatesRecovery(cluster, pool.createdAtMs),
      );
      const open = await pools();
      const skip = logFailure(log, "failed to search a pool for files that are newer than the restored state", { level: "debug" });
      const results = await Promise.all(wanted.map((pool) => search(pool, open).catch(skip)));
      const before = findSurvey(store.view(), nodeId);
      const unlisted = wanted
        .filter((pool, i) => !isSeenByAll(pool) && results[i] === undefined && mayHaveData(pool.id))
        .map(({ id }) => id);
      // What was found in a pool is still there while it fails.
      const kept = before?.pools.filter(({ poolId }) => unlisted.includes(poolId)) ?? [];
      const poolIds = unlisted.filter((id) => !kept.some(({ poolId }) => poolId === id));
      if (before === undefined || startedAtMs === undefined) startedAtMs = clock.monotonicMs();
      // The wait never begins again.
      const isAwaited = (before === undefined || before.failed?.isAwaited === true) && clock.monotonicMs() - startedAtMs < WAIT_MS;
      const survey: NodeSurvey = {
        generation,
        pools: [...results.filter((result) => result !== undefined), ...kept],
        ...(poolIds.length > 0 && { failed: { poolIds, isAwaited } }),
      };
      if (!isDeepEqual(before, survey)) await store.propose({ type: "node.survey", ...survey }, { actor: `node:${nodeId}` });
      if (survey.failed?.isAwaited === true) return { afterMs: AWAITED_INTERVAL_MS };
      return { afterMs: results.every((result) => result?.unknownCount === 0) ? Infinity : INTERVAL_MS };
    },
  };
}

export async function surveyPool(store: Pick<Store, "view">, nodeId: string, storage: StoragePool): Promise<PoolSurvey> {
  const { id: poolId, name: poolName, shared } = storage.pool;
  const files = (await storage.list()).map(({ name }) => name).filter(isGeneratedFileName);
  const view = store.view();
  const known = locateKnownFiles(view);
  const unknown = files.filter((file) => known.get(`${poolName}/${file}`)?.some((home) => shared || (home ?? nodeId) === nodeId) !== true);
  const newerFiles: string[] = [];
  // An open pool may have an older row.
  const candidates = isSeenByAll(view.pools.get(poolId) ?? storage.pool) ? [] : unknown;
  for (const file of candidates) if (await mayHaveNewerData(view, storage, file)) newerFiles.push(file);
  return { poolId, unknownCount: unknown.length, newerFiles: newerFiles.slice(0, MAX_NEWER_FILES) };
}

async function mayHaveNewerData(view: View, { marks }: StoragePool, file: string): Promise<boolean> {
  const vm = [...view.vms.values()].find((one) => findContinuedDisk(view, one, file) !== undefined);
  if (vm === undefined) return false;
  if (!view.diskReplicas.has(vm.id) || marks.list === undefined) return true;
  // The state forgets the files of replicas at a recovery. One is newer only if the VM has failed over to it, which has left a mark.
  for (const { owner, generation } of await marks.list())
    if (owner === vmOwner(vm.id) && (await marks.read(owner, generation))?.volumes.includes(file) === true) return true;
  return false;
}
