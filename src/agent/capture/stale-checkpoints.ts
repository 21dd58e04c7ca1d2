/** Frees the pool snapshots that track changes since a backup or replica which no longer exists. Each holds every block that was overwritten since. */
import type { Controller } from "../../cluster/controller.ts";
import { REPLICA_SERIES } from "../../model/replica/replica.ts";
import { listNodesWithPool, type Volume } from "../../model/volume/volume.ts";
import { backgroundQueue, listOpenTasks } from "../../model/task/conflicts.ts";
import { getBackupParams } from "../../model/task/worker-jobs.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { isOmittedDisk } from "../../model/volume/own-disk.ts";
import { getSourceId } from "../../model/volume/sources.ts";
import type { StoragePool } from "../../storage/pool.ts";
import type { CaptureDeps } from "./context.ts";

const READ_TIMEOUT_MS = 10_000;

/** Returns a function that removes each. One node checks a shared pool for all. */
export async function findStaleCheckpoints(
  { nodeId, store }: Pick<CaptureDeps, "nodeId" | "store">,
  { pool, checkpoints }: StoragePool,
): Promise<(() => Promise<void>)[]> {
  const nodeIds = listNodesWithPool(store.view().nodes.values(), pool);
  if (checkpoints === undefined || !(pool.shared ? nodeIds[0] === nodeId : nodeIds.includes(nodeId))) return [];
  const found: { id: string; file: string; checkpoint: string }[] = [];
  for (const { id, file } of [...store.view().volumes.values()].filter((row) => row.pool === pool.name && row.state === "ready"))
    for (const checkpoint of await checkpoints.list(file)) found.push({ id, file, checkpoint });
  if (found.length === 0) return [];
  // Read after the listing, so that it has the task of every backup that was listed.
  const view = await store.read({ timeoutMs: READ_TIMEOUT_MS });
  return found.flatMap(({ id, file, checkpoint }) => {
    const volume = view.volumes.get(id);
    return volume?.file !== file || isNeeded(view, volume, checkpoint) ? [] : () => checkpoints.remove(file, checkpoint);
  });
}

/** The name of a backup's checkpoint starts with the backup's id. Each sync of a replica prunes the earlier ones. */
function isNeeded(view: View, volume: Volume, name: string): boolean {
  const writes = ({ definition }: Vm): boolean =>
    definition.disks.some((disk) => isOmittedDisk(disk) && disk.sourceId === getSourceId(volume));
  const vmIds = volume.vmId === null ? [...view.vms.values()].filter(writes).map(({ id }) => id) : [volume.vmId];
  return vmIds.some((vmId) => isNeededBy(view, vmId, name));
}

function isNeededBy(view: View, vmId: string, name: string): boolean {
  if (name.startsWith(REPLICA_SERIES)) return view.diskReplicas.has(vmId);
  const backupId = name.slice(0, name.lastIndexOf("-"));
  const backup = view.vmBackups.get(backupId);
  if (backup !== undefined) return backup.vmId === vmId;
  const tasks = listOpenTasks(view, backgroundQueue(vmId));
  return tasks.some((task) => getBackupParams(task)?.backupId === backupId);
}

export function createCheckpointSweeper(deps: CaptureDeps): Controller {
  return {
    name: "checkpoint-sweeper",
    duringReview: "waits",
    watches: ["vmBackups"],
    delayMs: 30_000,
    // Catches what the backups do not show, such as a disk that a rollback has replaced.
    resyncMs: 600_000,
    deadlineMs: 600_000,
    async reconcile() {
      for (const pool of (await deps.pools()).values()) for (const remove of await findStaleCheckpoints(deps, pool)) await remove();
    },
  };
}
