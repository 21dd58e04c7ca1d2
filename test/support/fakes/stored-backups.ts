/** Backups that exist only as rows and manifests, for tests that never read their data. */
import { getVdcName } from "../../../src/model/access/vdc.ts";
import type { VmBackup } from "../../../src/model/backup/backup.ts";
import { listNvramDisks } from "../../../src/model/volume/nvram.ts";
import { toVmConfig } from "../../../src/model/snapshot/snapshot.ts";
import { isOwnDisk } from "../../../src/model/volume/own-disk.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import type { State } from "../../../src/state/state.ts";
import type { BackupManifest } from "../../../src/storage/backup/contract.ts";

export const STORE_ID = "store-1";

/** Adds a backup of the VM as it is now to the store `nas`, and returns its manifest. */
export function storeBackup(state: State, vm: Vm, row: Partial<VmBackup> & { id: string; atMs: number }): BackupManifest {
  const store = { id: STORE_ID, name: "nas", address: { kind: "dir" as const, path: "/mnt/nas" }, secrets: {}, vdcs: [], markerId: "m" };
  if (state.backupStores.size === 0)
    state.write({ table: "backupStores", key: STORE_ID, row: { ...store, scannedAtMs: 0, createdAtMs: 0, revision: 1 } });
  const { definition } = vm;
  const disks = [...definition.disks.filter(isOwnDisk), ...listNvramDisks(definition)].map(({ target, volumeId = "", sizeBytes }) => ({
    target,
    volumeId,
    sizeBytes: sizeBytes ?? 2 ** 19,
  }));
  const shared = { vmId: vm.id, consistency: "crash" as const, addedBytes: 0 };
  const sizeBytes = disks.reduce((sum, disk) => sum + disk.sizeBytes, 0);
  const backup = { ...shared, storeId: STORE_ID, vmName: definition.name, vdc: getVdcName(definition), sizeBytes, ...row };
  state.write({ table: "vmBackups", key: row.id, row: backup });
  const config = structuredClone(toVmConfig(vm));
  return { ...shared, id: row.id, atMs: row.atMs, clusterId: "c", config, disks, schedule: null, description: "", readBytes: 0 };
}
