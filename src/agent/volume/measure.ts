/**
 * Tells the cluster the format and length of files, so that later damage can be told from a growth that is still pending.
 *
 * Whatever creates or enlarges a file reports it before its task ends. The controller here covers the rest: files from before an upgrade, those that
 * QEMU or a sync has filled, and reports that a crash has prevented.
 */
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { chooseFormat, findPoolByName } from "../../model/pool/pool.ts";
import type { Task } from "../../model/task/task.ts";
import type { View } from "../../model/view.ts";
import { findKnownFormat, findMeasured } from "../../model/volume/expected-file.ts";
import { listNodesWithPool, type Volume, volumeNodeId, volumeReference } from "../../model/volume/volume.ts";
import type { Command } from "../../state/commands.ts";
import type { StoragePool, VolumeInfo } from "../../storage/pool.ts";
import type { Pools } from "../vm/disks/disks.ts";
import { logFailure } from "../../base/failures.ts";
import type { JobContext } from "../jobs/handler.ts";

export type Measurement = Command<"volume.measure">["files"][number];

/** Resolves when this node's state has them. */
export type RecordMeasurements = (files: Measurement[]) => Promise<void>;

const MISSING_RETRY_MS = 60_000;

export function createRecorder(store: Pick<Store, "propose">, nodeId: string): RecordMeasurements {
  return async (files) => {
    if (files.length > 0) await store.propose({ type: "volume.measure", files }, { actor: `node:${nodeId}` });
  };
}

/** Returns nothing if the row knows as much already, or if the file is not what it should be. */
export async function toMeasurements(
  pool: StoragePool,
  volume: Volume,
  info: Pick<VolumeInfo, "format" | "sizeBytes"> | null,
): Promise<Measurement[]> {
  if (info === null || info.sizeBytes === 0 || info.format !== chooseFormat(pool.pool, findKnownFormat(volume) ?? info.format)) return [];
  const knownBytes = findMeasured(volume)?.lengthBytes ?? 0;
  const mayBeRewritten = volume.state === "making" || volume.role.kind === "memory";
  if (mayBeRewritten ? info.sizeBytes === knownBytes : info.sizeBytes <= knownBytes) return [];
  // QEMU does not sync a growth, so a power failure could take it back.
  await pool.files?.flush(volume.file);
  return [{ volumeId: volume.id, reference: volumeReference(volume), found: { format: info.format, lengthBytes: info.sizeBytes } }];
}

/** Skips the files that this node does not have. */
export async function measureVolumes(view: View, nodeId: string, pools: Pools, volumes: readonly Volume[]): Promise<Measurement[]> {
  const measurements: Measurement[] = [];
  for (const volume of volumes) {
    const pool = pools.get(volume.pool);
    if (pool !== undefined && (volumeNodeId(view, volume) ?? nodeId) === nodeId)
      measurements.push(...(await toMeasurements(pool, volume, await pool.stat(volume.file))));
  }
  return measurements;
}

/** Runs after every job, so that none can end with a file that the cluster could not check. A failure leaves that to the controller. */
export async function recordNewFiles({ view, task, pools, report, log }: JobContext, nodeId: string): Promise<void> {
  const volumes = listChangingVolumes(view(), task);
  const files = await measureVolumes(view(), nodeId, pools, volumes).catch(logFailure(log, "failed to measure a new file"));
  if (files !== undefined && files.length > 0) await report({ type: "volume.measure", files });
}

function listChangingVolumes(view: View, { object, uses = [], copy }: Task): Volume[] {
  const ids = new Set([object.id, ...uses.map(({ id }) => id), ...(copy?.disks ?? []).map(({ volumeId }) => volumeId)]);
  const isChanging = (volume: Volume): boolean => volume.state === "making" || (volume.id === object.id && isDue(volume));
  return [...ids].flatMap((id) => view.volumes.get(id) ?? []).filter(isChanging);
}

function isDue(volume: Volume): boolean {
  const { state, role, sizeBytes } = volume;
  if (state !== "ready" || role.kind === "memory" || role.kind === "leftover") return false;
  const measured = findMeasured(volume);
  // The start of its first writer measures a file in place. Its readers have no claim to its length.
  if (role.kind === "in-place") return measured?.lengthBytes === 0;
  return (measured?.lengthBytes ?? 0) < (sizeBytes ?? 1);
}

interface Deps {
  nodeId: string;
  store: Pick<Store, "view" | "propose">;
  pools: () => Promise<Pools>;
  ready: Promise<void>;
}

export function createVolumeMeasurer({ nodeId, store, pools, ready }: Deps): Controller<{ id: string; revision: number }> {
  const record = createRecorder(store, nodeId);
  const isOwnWork = (view: View, volume: Volume): boolean => {
    const vm = view.vms.get(volume.vmId ?? "");
    // A start measures its own files, and may yet delete them.
    if (vm?.state === "prolog" || vm?.state === "boot") return false;
    const pool = findPoolByName(view, volume.pool);
    const anyNodeId = pool?.shared === true ? listNodesWithPool(view.nodes.values(), pool)[0] : undefined;
    return (volumeNodeId(view, volume) ?? vm?.claim?.nodeId ?? anyNodeId) === nodeId;
  };
  return {
    name: "volume-measurer",
    duringReview: "runs",
    startsAfter: ready,
    watches: ["volumes", "vms", "nodes"],
    delayMs: 250,
    concurrency: 2,
    *select() {
      const view = store.view();
      for (const volume of view.volumes.values())
        if (isDue(volume) && isOwnWork(view, volume)) yield [`volume ${volume.id}`, { id: volume.id, revision: volume.revision }];
    },
    async reconcile(_run, { id, revision }) {
      const volume = store.view().volumes.get(id);
      const pool = (await pools()).get(volume?.pool ?? "");
      // A pool that is down, and a missing file, have findings of their own.
      const info = volume !== undefined && (await pool?.status())?.available === true ? await pool?.stat(volume.file) : null;
      if (volume === undefined || pool === undefined || !info) return { afterMs: MISSING_RETRY_MS };
      await record((await toMeasurements(pool, volume, info)).map((file) => ({ ...file, ifRevision: revision })));
      return { afterMs: Infinity };
    },
  };
}
