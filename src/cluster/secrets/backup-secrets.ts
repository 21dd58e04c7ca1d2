/** Gives a node the credentials and the encryption key of a backup store. Only voters can decrypt them. */
import type { TlsIdentity } from "../../base/rpc/rpc.ts";
import type { BackupStoreSpec, StoreSecrets } from "../../model/backup/store.ts";
import { BACKUP_STORE } from "../../model/resources/backup-store.ts";
import type { View } from "../../model/view.ts";
import { askVoters } from "./pool-secrets.ts";
import type { Vault } from "./vault.ts";

/** @throws RoostError `precondition` if this node does not have the cluster's key */
export function decryptStoreSecrets(vault: Vault, view: View, store: BackupStoreSpec): StoreSecrets {
  return { ...BACKUP_STORE.mapSecrets?.(store, (secret) => vault.open(view, secret)).secrets };
}

/** Decrypts them on a voter, and asks the voters on any other node. @throws RoostError `denied` unless this node `needsStore` */
export async function readStoreSecrets(vault: Vault, tls: TlsIdentity, view: View, store: BackupStoreSpec): Promise<StoreSecrets> {
  if (Object.keys(store.secrets).length === 0 || vault.canRead(view)) return decryptStoreSecrets(vault, view, store);
  return await askVoters(tls, view, (client, limits) =>
    client.call("BackupService", "GetBackupStoreSecrets", { storeId: store.id }, limits),
  );
}
