/** Opens backup stores by their rows, for this node's jobs, VMs and API. */
import { denied, notFound, precondition } from "../../base/errors.ts";
import { type BackupStoreSpec, formatStoreAddress, type StoreSecrets } from "../../model/backup/store.ts";
import type { View } from "../../model/view.ts";
import type { BackupManifest, BackupStore, OpenBackupStore } from "../../storage/backup/contract.ts";
import type { OpenDisk } from "../../storage/copy/disk-reader.ts";
import { allowPathHint, checkPathAllowed, type HostDirs } from "../../storage/dir/allowed-paths.ts";

export interface BackupStoresOptions {
  nodeId: string;
  view: () => View;
  open: OpenBackupStore;
  readSecrets: (store: BackupStoreSpec) => Promise<StoreSecrets>;
  hostDirs: HostDirs;
  /** Returns an unused path for a Unix socket that only root can reach. */
  newSocketPath: () => Promise<string>;
}

export type BackupDiskExport = OpenDisk & { lastError(): Promise<Error | null> };

export class BackupStores {
  readonly #options: BackupStoresOptions;

  constructor(options: BackupStoresOptions) {
    this.#options = options;
  }

  async use<T>(storeId: string, work: (store: BackupStore) => Promise<T>): Promise<T> {
    const store = await this.#openById(storeId);
    try {
      return await work(store);
    } finally {
      await store.close();
    }
  }

  /** The manifest comes from outside the cluster, so validate its VM definition before you use it. */
  async readManifest(backupId: string): Promise<BackupManifest> {
    const manifest = await this.use(this.#getStoreId(backupId), (store) => store.read(backupId));
    if (manifest === null)
      throw notFound("backup", backupId, "it is no longer in its store; update the list with `roost backup store scan`");
    return manifest;
  }

  /** Serves one disk of a backup read-only over NBD, until it is closed. */
  async openDisk(backupId: string, target: string, socketPath?: string): Promise<BackupDiskExport> {
    const store = await this.#openById(this.#getStoreId(backupId));
    try {
      const disk = await store.serve(backupId, target, socketPath ?? (await this.#options.newSocketPath()));
      const { location, sizeBytes } = disk;
      return { location, sizeBytes, lastError: () => disk.lastError(), close: () => disk.close().then(() => store.close()) };
    } catch (thrown) {
      await store.close();
      throw thrown;
    }
  }

  /** Checks that a store works, and initializes it if it is new and its location is empty. Returns the id in its marker. */
  async check(spec: BackupStoreSpec, secrets: StoreSecrets): Promise<string> {
    const store = await this.#open(spec, secrets);
    await store.close();
    return store.id;
  }

  #getStoreId(backupId: string): string {
    const backup = this.#options.view().vmBackups.get(backupId);
    if (backup === undefined) throw notFound("backup", backupId);
    return backup.storeId;
  }

  async #openById(storeId: string): Promise<BackupStore> {
    const row = this.#options.view().backupStores.get(storeId);
    if (row === undefined) throw notFound("backup store", storeId);
    return await this.#open(row, await this.#options.readSecrets(row));
  }

  async #open({ name, address, markerId }: BackupStoreSpec, { key, secretAccessKey = "" }: StoreSecrets): Promise<BackupStore> {
    const { nodeId, open, hostDirs } = this.#options;
    if (address.kind === "dir") {
      const refusal = await checkPathAllowed(address.path, hostDirs);
      if (refusal !== null) throw denied(refusal, allowPathHint(address.path, hostDirs));
    }
    const location = address.kind === "dir" ? address : { ...address, secretAccessKey };
    const store = await open({ location, key: key ?? null }, { nodeId, mayInitialize: markerId === "" });
    if (markerId === "" || store.id === markerId) return store;
    await store.close();
    throw precondition(
      `${formatStoreAddress(address)} does not hold backup store ${name}, but a different one`,
      "check that the same file system is mounted there on every node",
    );
  }
}
