/** Keeps every encrypted store open to the current recovery key (src/storage/backup/key-copies.ts). */
import { asRoostError } from "../../base/errors.ts";
import { DAY_MS, HOUR_MS } from "../../base/units.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { listStoreNodes } from "../../model/backup/store.ts";
import type { BackupStore } from "../../storage/backup/contract.ts";

interface KeyCopyDeps {
  nodeId: string;
  useStore: (storeId: string, work: (store: BackupStore) => Promise<void>) => Promise<void>;
}

interface KeyCopy {
  storeId: string;
  recoveryKey: string;
}

/** It runs on the voter that is best placed to use the store, because the leader may be a witness. */
export function createKeyCopyController(store: Store, { nodeId, useStore }: KeyCopyDeps): Controller<KeyCopy> {
  return {
    name: "store-key-copies",
    duringReview: "waits",
    isActive: () =>
      store
        .view()
        .backupStores.values()
        .some(({ secrets }) => secrets.key !== undefined),
    watches: ["backupStores", "cluster", "nodes"],
    retryMs: { first: 30_000, max: HOUR_MS },
    deadlineMs: HOUR_MS,
    *select() {
      const view = store.view();
      const recoveryKey = view.cluster?.keyring?.recovery?.publicKey;
      if (recoveryKey === undefined) return;
      for (const row of view.backupStores.values())
        if (row.secrets.key !== undefined && listStoreNodes(view, row).find(({ role }) => role === "voter")?.id === nodeId)
          yield [row.name, { storeId: row.id, recoveryKey }];
    },
    async reconcile(_run, { storeId, recoveryKey }) {
      try {
        await useStore(storeId, (one) => one.writeKeyCopy(recoveryKey));
      } catch (thrown) {
        // A store whose key the operator has may be here only to be restored from, and read-only.
        const isNeeded = store.view().backupStores.get(storeId)?.encryptionChoice === "default";
        if (isNeeded || !["denied", "unavailable"].includes(asRoostError(thrown).fault.kind)) throw thrown;
        return { afterMs: HOUR_MS };
      }
      return { afterMs: DAY_MS };
    },
  };
}
