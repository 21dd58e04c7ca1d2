/** This node's access to backup stores. */
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { BackupStores } from "../../agent/backup/stores.ts";
import { newId } from "../../base/ids.ts";
import type { Replica } from "../../cluster/replica.ts";
import { readStoreSecrets } from "../../cluster/secrets/resource-secrets.ts";
import { openBackupStore } from "../../storage/backup/store.ts";
import type { HostDirs } from "../../storage/dir/allowed-paths.ts";
import type { PartContext } from "./context.ts";
import { FileBrowser } from "../../agent/backup/file-browser.ts";
import type { VolumeTransfers } from "../../agent/transfer/volumes.ts";
import { openGuestFiles } from "../../storage/backup/guest-files.ts";

export function openBackupStores(
  { config, identity, certificate, vault, log }: PartContext,
  replica: Replica,
  hostDirs: HostDirs,
): BackupStores {
  const sockets = join(config.data, "run", "backups");
  return new BackupStores({
    nodeId: identity.nodeId,
    view: () => replica.view(),
    open: openBackupStore,
    readSecrets: (store) => readStoreSecrets(vault, certificate.tls, replica.view(), store),
    hostDirs,
    report: (command) => replica.propose(command, { actor: `node:${identity.nodeId}` }),
    log,
    async newSocketPath() {
      await mkdir(sockets, { recursive: true, mode: 0o700 });
      return join(sockets, newId().slice(0, 8));
    },
  });
}

export function openFileBrowser(
  { config, identity, stopping }: PartContext,
  replica: Replica,
  stores: BackupStores,
  volumes: VolumeTransfers,
) {
  const browser = new FileBrowser({
    view: () => replica.view(),
    stores,
    volumes,
    openFiles: (source) => {
      const usesKvm = replica.view().nodes.get(identity.nodeId)?.info?.hardwareAccelerated === true;
      return openGuestFiles(source, { cacheDir: join(config.data, "guestfs"), usesKvm });
    },
  });
  stopping.onStop(() => browser.close());
  return browser;
}
