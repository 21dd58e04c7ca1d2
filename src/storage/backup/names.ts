/** A manifest never changes, so a VM's later name is in a record of its own. */
import { DAY_MS } from "../../base/units.ts";
import { isValidNameRecord, type NameRecord, nameRecordSchema } from "../../model/backup/names.ts";
import { listAll, type ObjectInfo } from "./backends/backend.ts";
import type { StoreCall } from "./contract.ts";
import { PREFIX } from "./format.ts";
import { nullIfDamaged, type Repository } from "./repository.ts";

/** A collection does not see the manifests that are written while it runs. */
const KEEP_MS = 7 * DAY_MS;

/** Leaves out the damaged ones. The cluster that wrote one writes it again after its next scan. */
export async function readNames(repository: Repository, { signal }: StoreCall): Promise<NameRecord[]> {
  const records: NameRecord[] = [];
  for (const { key } of await listRecords(repository)) {
    signal?.throwIfAborted();
    const isValid = (one: NameRecord): boolean => key === PREFIX.names + one.vmId && isValidNameRecord(one);
    const record = await nullIfDamaged(repository.readDocument(key, nameRecordSchema, isValid));
    if (record !== null) records.push({ vmId: record.vmId, name: record.name, atMs: record.atMs });
  }
  return records;
}

export async function writeNames(repository: Repository, records: readonly NameRecord[]): Promise<void> {
  for (const record of records.filter(isValidNameRecord)) await repository.writeDocument(PREFIX.names + record.vmId, record);
  await repository.backend.sync();
}

/**
 * @param vmIds the VMs that have a manifest
 * @param nowMs by the store's clock
 */
export async function removeUnusedNames(repository: Repository, vmIds: ReadonlySet<string>, nowMs: number): Promise<void> {
  for (const { key, modifiedMs } of await listRecords(repository))
    if (!vmIds.has(key.slice(PREFIX.names.length)) && nowMs - modifiedMs > KEEP_MS) await repository.backend.remove(key);
}

/** Other files, such as those that NFS and file managers leave, are ignored. */
async function listRecords({ backend }: Repository): Promise<ObjectInfo[]> {
  return (await listAll(backend, PREFIX.names)).filter(({ key }) => /^[\w-]{1,64}$/.test(key.slice(PREFIX.names.length)));
}
