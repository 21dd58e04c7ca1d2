/**
 * Deletes the generation marks of VMs and volumes that no longer exist. Deleting a VM cleans up only the pools that it uses at that time, on
 * its last node. But it has left marks wherever it has ever had a disk.
 */
import type { Logger } from "../../../base/log.ts";
import { logFailure } from "../../../base/failures.ts";
import type { Store } from "../../../cluster/store.ts";
import type { Controller } from "../../../cluster/controller.ts";
import type { View } from "../../../model/view.ts";
import type { StoragePool } from "../../../storage/pool.ts";
import { toSyncOwner } from "../../replica/sync-marks.ts";

const READ_TIMEOUT_MS = 5_000;

export interface MarkSweeperDeps {
  store: Pick<Store, "read">;
  /** This node's local pools, and the shared ones that it looks after. */
  listPools: () => Promise<StoragePool[]>;
  ready: Promise<void>;
  log: Logger;
}

export function createMarkSweeper({ store, listPools, ready, log }: MarkSweeperDeps): Controller {
  return {
    name: "mark-sweeper",
    duringReview: "waits",
    startsAfter: ready,
    watches: ({ events }) => events.some(({ kind }) => kind === "vm.deleted" || kind === "volume.deleted"),
    // Deletions come in bursts, and each sweep lists every pool.
    delayMs: 10_000,
    async reconcile() {
      for (const pool of await listPools())
        await sweep(pool, store).catch(logFailure(log, "failed to delete unused generation marks", { level: "debug" }));
    },
  };
}

async function sweep(pool: StoragePool, store: MarkSweeperDeps["store"]): Promise<void> {
  const { marks } = pool;
  const all = (await marks.list?.()) ?? [];
  if (all.length === 0) return;
  // A row is created before its first mark, so a state that is newer than the listing has every owner that still exists.
  const view = await store.read({ timeoutMs: READ_TIMEOUT_MS });
  // The mark of a replica's last sync belongs to its file, which may have no row.
  const files = all.some(({ owner }) => owner.startsWith("sync-")) ? await pool.list() : [];
  const syncOwners = new Set(files.map(({ name }) => toSyncOwner(name)));
  for (const [owner, own] of Map.groupBy(all, (mark) => mark.owner)) {
    if (syncOwners.has(owner) || !isDeleted(view, owner)) continue;
    const generation = Math.max(...own.map((mark) => mark.generation));
    // A directory that was taken over may have the marks of another cluster.
    if (view.nodes.has((await marks.read(owner, generation))?.nodeId ?? "")) await marks.remove(owner, generation);
  }
}

function isDeleted({ cluster, vms, trash, volumes }: View, owner: string): boolean {
  const [, kind, id = ""] = /^(vm|volume|sync)-([\da-f-]{36})$/.exec(owner) ?? [];
  // A recovered state may be older than the pools, and then the marks are all that protects what it does not know of.
  if (kind === undefined || cluster?.recoveredAtMs !== undefined) return false;
  return kind === "vm" ? !vms.has(id) && !trash.has(id) : !volumes.has(id);
}
