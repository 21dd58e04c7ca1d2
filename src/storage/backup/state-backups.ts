/** The backups of the cluster state in a store. They are encrypted to the recovery key, so none of this needs the store's own key. */
import { damaged } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { FrameReader, SEALED_STATE_BACKUP_MAGIC } from "../../base/files/framed-file.ts";
import { formatStoredName, listDisplacedBackups, parseStoredName, type StoredStateBackup } from "./state-backup-names.ts";
import { type Backend, listAll } from "./backends/backend.ts";
import { PREFIX } from "./format.ts";

const MAX_BYTES = 2 ** 30;

export async function writeStateBackup(
  backend: Backend,
  backup: StoredStateBackup,
  data: Buffer,
  { mayExpire }: { mayExpire: boolean },
): Promise<void> {
  const name = formatStoredName(backup);
  await backend.put(PREFIX.state + name, [data]);
  await backend.sync();
  const stored = await listStateBackups(backend, `${backup.clusterId}/`);
  const times = new Map(stored.map((one) => [formatStoredName(one), one.modifiedMs]));
  const nowMs = times.get(name);
  if (nowMs === undefined) throw damaged(describe(backend, name));
  // Only the checksum counts, because another voter may have written the same state under this name.
  await readStateBackupFile(backend, name);
  const { locks } = backend;
  await locks?.extend(PREFIX.state + name, nowMs + locks.durationMs);
  for (const old of mayExpire ? listDisplacedBackups(stored, backup) : [])
    if (locks === undefined || times.get(old)! + locks.durationMs < nowMs) await backend.remove(PREFIX.state + old);
}

/** `modifiedMs` is by the store's clock. */
export async function listStateBackups(backend: Backend, directory = ""): Promise<(StoredStateBackup & { modifiedMs: number })[]> {
  return (await listAll(backend, PREFIX.state + directory)).flatMap(({ key, modifiedMs }) => {
    const name = key.slice(PREFIX.state.length);
    const backup = parseStoredName(name);
    return backup !== null && formatStoredName(backup) === name ? { ...backup, modifiedMs } : [];
  });
}

/** @throws RoostError `damaged` if it is missing, or its checksum is wrong */
export async function readStateBackupFile(backend: Backend, name: string): Promise<Buffer> {
  const data = (await backend.get(PREFIX.state + name, MAX_BYTES)) ?? Buffer.alloc(0);
  const reader = new FrameReader(describe(backend, name), SEALED_STATE_BACKUP_MAGIC);
  reader.push(data);
  reader.finish();
  return data;
}

export async function isStateBackupIntact(backend: Backend, name: string, { mayRead }: { mayRead: boolean }): Promise<boolean> {
  if (!mayRead) return await backend.has(PREFIX.state + name);
  return (await readStateBackupFile(backend, name).catch(ignore("damaged", null))) !== null;
}

function describe({ description }: Backend, name: string): string {
  return `${PREFIX.state}${name} in ${description}`;
}
