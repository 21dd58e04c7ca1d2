/** Mounts and checks the directory of each backup store. That needs no secrets, and never delays the node's report. */
import { asRoostError } from "../../base/errors.ts";
import type { BackupStoreRow } from "../../model/backup/store.ts";
import type { Store } from "../../cluster/store.ts";
import type { Controller, Requeue, Run } from "../../cluster/controller.ts";
import type { NodeInfo } from "../../model/node/node.ts";
import { sortedRows } from "../../model/resource.ts";
import type { HostDirs } from "../../storage/dir/allowed-paths.ts";
import { probeStore } from "../../storage/backup/header.ts";
import { prepareDirectory, unmountStore } from "./stores.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { settled } from "../../base/failures.ts";
import { errorCode } from "../../storage/dir/errors.ts";

const INTERVAL_MS = 30_000;
/** Each report is a log entry, so smaller changes of the free space are left out. */
const MIN_CHANGE = 0.01;

type Status = Omit<Required<NodeInfo>["backupStores"][number], "storeId">;

export interface StoreMonitorOptions {
  store: Pick<Store, "view">;
  hostDirs: HostDirs;
  onChange: () => void;
}

export class StoreMonitor implements Controller<BackupStoreRow> {
  readonly name = "backup-store-monitor";
  readonly duringReview = "runs";
  readonly watches = ["backupStores"] as const;
  readonly #options: StoreMonitorOptions;
  /** By store id. A deleted store stays until it is unmounted. */
  readonly #checked = new Map<string, { row: BackupStoreRow; status: Status }>();

  constructor(options: StoreMonitorOptions) {
    this.#options = options;
  }

  /** For the node's report. */
  statuses(): NonNullable<NodeInfo["backupStores"]> {
    return sortedRows(this.#options.store.view().backupStores).flatMap(({ id }) => {
      const status = this.#checked.get(id)?.status;
      return status === undefined ? [] : [{ storeId: id, ...status }];
    });
  }

  select(): Map<string, BackupStoreRow> {
    const { backupStores } = this.#options.store.view();
    const deleted = [...this.#checked.values()].flatMap(({ row }) => (backupStores.has(row.id) ? [] : [[row.id, row] as const]));
    return new Map([...deleted, ...[...backupStores.values()].map((row) => [row.name, row] as const)]);
  }

  async reconcile(_run: Run, row: BackupStoreRow): Promise<Requeue> {
    const { id, address } = row;
    const { backupStores } = this.#options.store.view();
    if (address.kind !== "dir") return { afterMs: Infinity };
    if (!backupStores.has(id)) {
      // It may have been added again.
      if (![...backupStores.values()].some((other) => isDeepEqual(other.address, address))) await unmountStore(row);
      this.#checked.delete(id);
      return { afterMs: Infinity };
    }
    const before = this.#checked.get(id)?.status;
    const status = await this.#check(row, address);
    const { problem, freeBytes = 0 } = status;
    if (problem !== before?.problem || Math.abs(freeBytes - (before.freeBytes ?? 0)) > MIN_CHANGE * freeBytes) {
      this.#checked.set(id, { row, status });
      this.#options.onChange();
    }
    return { afterMs: INTERVAL_MS };
  }

  async #check(row: BackupStoreRow, address: { path: string }): Promise<Status> {
    const { path } = address;
    try {
      // This comes first because it gives up on a hung mount, where resolving the path would hang too.
      let found = await probeStore(path);
      await prepareDirectory(address, this.#options.hostDirs);
      found ??= await probeStore(path);
      if (found?.id === row.markerId) return { problem: "", freeBytes: found.freeBytes };
      return { problem: found === null ? `${path} is not mounted, or is not shared between the nodes` : `${path} holds a different store` };
    } catch (thrown) {
      // A mount never recovers once its export has been recreated. The next check mounts it again.
      if (errorCode(thrown) === "ESTALE") await settled(unmountStore(row));
      return { problem: asRoostError(thrown).message };
    }
  }
}
