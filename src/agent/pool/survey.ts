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
import { isPoolAllowedOn } from "../../model/pool/pool.ts";
import type { View } from "../../model/view.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { isGeneratedFileName } from "../../model/volume/names.ts";
import { MAX_NEWER_FILES, type NodeSurvey, type PoolSurvey } from "../../model/pool/survey.ts";
import { findContinuedDisk, findSurvey, predatesRecovery } from "../../model/volume/newer-data.ts";
import type { StoragePool } from "../../storage/pool.ts";
import { type Pools, vmOwner } from "../vm/disks/disks.ts";

/** Until every pool has been listed, and has no unknown files left. */
const INTERVAL_MS = 30_000;
/** A pool may be mounted late. But one that stays broken must not keep every VM down after a disaster. */
const WAIT_MS = 120_000;
const AWAITED_INTERVAL_MS = 5_000;

interface Deps {
  nodeId: string;
  store: Pick<Store, "view" | "propose">;
  pools: () => Promise<Pools>;
  hasHadPool: (poolId: string) => boolean;
  clock: Clock;
  log: Logger;
}

export function createPoolSurveyor({ nodeId, store, pools, hasHadPool, clock, log }: Deps): Controller<number> {
  let startedAtMs: number | undefined;
  return {
    name: "pool-surveyor",
    isActive: () => store.view().cluster?.recoveredAtMs !== undefined,
    watches: ["cluster"],
    select: () => [["pools", store.view().cluster?.generation ?? 0]],
    async reconcile(_run, generation) {
      const { cluster, pools: rows } = store.view();
      // A start searches the other shared pools itself.
      const wanted = [...rows.values()].filter(
        (pool) => (!pool.shared || pool.managed === true) && isPoolAllowedOn(pool, nodeId) && predatesRecovery(cluster, pool.createdAtMs),
      );
      const open = await pools();
      const skip = logFailure(log, "failed to search a pool for files that are newer than the restored state", { level: "debug" });
      const results = await Promise.all(
        wanted.map(async ({ name }) => (open.has(name) ? await surveyPool(store, nodeId, open.get(name)!).catch(skip) : undefined)),
      );
      const before = findSurvey(store.view(), nodeId);
      const unlisted = wanted.filter(({ id, shared }, i) => !shared && results[i] === undefined && hasHadPool(id)).map(({ id }) => id);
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
  for (const file of shared ? [] : unknown) if (await mayHaveNewerData(view, storage, file)) newerFiles.push(file);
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
