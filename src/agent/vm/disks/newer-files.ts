/** Finds a file that replaced one of a VM's disks after the time of a restored state. Starting from the old file would fork the guest's data. */
import {
  describeAwaitedSurvey,
  describeReadmission,
  describeSwitch,
  findContinuedDisk,
  findSurvey,
  isCopySinceRecovery,
  listAwaitedNodes,
  predatesRecovery,
} from "../../../model/volume/newer-data.ts";
import { unavailable } from "../../../base/errors.ts";
import { isResponsive } from "../../../model/node/node.ts";
import { PoolStalledError } from "../../../storage/errors.ts";
import { formatVolumeLocation, isPoolAllowedOn, type Pool } from "../../../model/pool/pool.ts";
import type { View } from "../../../model/view.ts";
import type { Vm } from "../../../model/vm/vm.ts";
import type { StoragePool } from "../../../storage/pool.ts";
import { toClusterGeneration } from "../../../model/cluster/cluster.ts";

/** All VMs start at once after a recovery, and the files in question are older than it. So each pool is listed once. */
const listings = new WeakMap<StoragePool, { recoveredAtMs: number; files: Promise<string[]> }>();

type Rows = Pick<View, "volumes"> & Partial<Pick<View, "cluster" | "nodes" | "pools">>;
type Objection = { reason: string; hint: string };

/**
 * Returns why the VM must not start, and what to do; null if nothing is known against it. It searches this node's pools, and relies on the other
 * nodes to search those that it does not have (agent/pool/survey.ts).
 * @throws PoolStalledError while a node that responds has not done so yet
 */
export async function checkNewerFiles(view: Rows, vm: Vm, pools: Iterable<StoragePool>): Promise<Objection | null> {
  const { cluster } = view;
  // A guest that has kept running through the recovery has not passed this check.
  const hasRunSince = vm.history.some(
    ({ state, generation }) => state === "running" && toClusterGeneration(generation) === cluster?.generation,
  );
  if (cluster?.recoveredAtMs === undefined || !predatesRecovery(cluster, vm.createdAtMs) || hasRunSince) return null;
  for (const pool of pools) {
    // An open pool may have an older row.
    if (isCopySinceRecovery(cluster, view.pools?.get(pool.pool.id))) continue;
    const isOwn = vm.definition.disks.some((disk) => disk.pool === pool.pool.name);
    // Another pool that is broken must not keep the VM down after a disaster. Its files are not touched, and `roost doctor` offers them later.
    const files = await listFiles(pool, cluster.recoveredAtMs).catch((error: unknown) => (isOwn ? Promise.reject(error) : []));
    for (const file of files) {
      const objection = checkFile(view, vm, pool.pool, file, "");
      if (objection !== null && (await pool.stat(file)) !== null) return objection;
    }
  }
  return checkOtherNodes(view, vm);
}

function checkOtherNodes(view: Rows, vm: Vm): Objection | null {
  const { cluster = null, nodes, pools } = view;
  if (nodes === undefined) return null;
  const members = [...nodes.values()].filter(({ state, witness }) => state !== "removed" && witness !== true);
  for (const node of members.filter(({ id }) => id !== vm.claim?.nodeId))
    for (const { poolId, newerFiles } of findSurvey({ cluster, nodes }, node.id)?.pools ?? []) {
      const pool = pools?.get(poolId);
      if (pool === undefined || (pool.shared && isPoolAllowedOn(pool, vm.claim?.nodeId ?? ""))) continue;
      const [found] = newerFiles.flatMap((file) => checkFile(view, vm, pool, file, ` on ${node.name}`) ?? []);
      if (found === undefined) continue;
      const objection = { ...found, hint: describeReadmission(pool, node) + found.hint };
      if (isResponsive(node)) return objection;
      const giveUp = `If the node is gone for good, give up its files with \`roost node delete ${node.name} --dead\`, and start the VM from its older data`;
      return { ...objection, hint: `bring node ${node.name} back, and ${objection.hint}. ${giveUp}` };
    }
  // This node has just searched what it can.
  const awaited = listAwaitedNodes({ cluster, nodes }).find(
    ({ id }) => id !== vm.claim?.nodeId || findSurvey({ cluster, nodes }, id) !== undefined,
  );
  if (awaited === undefined) return null;
  const reason = `node ${awaited.name} has not yet searched its pools for files that are newer than the restored state`;
  throw new PoolStalledError(unavailable("pool-unavailable", reason).fault, describeAwaitedSurvey(awaited.name));
}

/** @param where follows the file's location in the message */
function checkFile(view: Rows, vm: Vm, pool: Pool, file: string, where: string): Objection | null {
  const disk = findContinuedDisk(view, vm, file);
  if (disk === undefined || [...view.volumes.values()].some((row) => row.pool === pool.name && row.file === file)) return null;
  const { name } = vm.definition;
  return {
    reason: `disk ${disk.target} of VM ${name} may be out of date: ${formatVolumeLocation(pool, file)}${where} replaced it after the time of the restored state`,
    hint: `${describeSwitch(vm, disk, file)}; then run \`roost vm start ${name}\``,
  };
}

function listFiles(pool: StoragePool, recoveredAtMs: number): Promise<string[]> {
  const known = listings.get(pool);
  if (known?.recoveredAtMs === recoveredAtMs) return known.files;
  const files = pool.list().then(
    (volumes) => volumes.map(({ name }) => name),
    (error: unknown) => {
      listings.delete(pool);
      throw error;
    },
  );
  listings.set(pool, { recoveredAtMs, files });
  return files;
}
