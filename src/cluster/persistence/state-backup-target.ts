/** Stores backups off this host, in a mounted directory or through an administrator's command. */
import { mkdir, open, readdir, rename, rm, stat } from "node:fs/promises";
import { join } from "node:path";
import { precondition } from "../../base/errors.ts";
import { ANY_ERRNO, ignore } from "../../base/failures.ts";
import { syncPath } from "../../base/files/atomic-write.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import { encodeStateBackup, type StateBackupHeader } from "./state-backup.ts";
import type { TableSnapshot } from "./digest.ts";
import { removeTree } from "../../base/files/runtime-dirs.ts";
import { formatBackupTime, listExpiredBackups } from "../../storage/backup/state-backup-names.ts";

/** A partial file of this age cannot still be in use by any node. */
const ABANDONED_MS = 24 * 3_600_000;
const COMMAND_TIMEOUT_MS = 15 * 60_000;

export interface StateBackupTarget {
  /** The display name. A command is not shown, because it may contain a password. */
  name: string;
  /** Resolves with the backup's size in bytes when it is there. With `mayExpire`, it then deletes the ones that are no longer kept. */
  put: (head: StateBackupHeader, tables: readonly TableSnapshot[], options: { mayExpire: boolean }) => Promise<number>;
}

/** Where a backup is staged for a command. If the agent dies, the next one deletes it (`deleteStagedBackup`). */
const stagingPath = (data: string): string => join(data, "outgoing-backup");

/** Deletes a copy of the state that an agent has left here when it was killed. */
export async function deleteStagedBackup(data: string): Promise<void> {
  await removeTree(stagingPath(data));
}

/**
 * @param to an absolute path, or `|` and a command for the shell. The command finds the backup's path in ROOST_BACKUP
 * @param data the node's data directory
 */
export function openStateBackupTarget(to: string, data: string): StateBackupTarget {
  if (!to.startsWith("|")) return { name: to, put: (head, tables, { mayExpire }) => writeToDir(to, data, head, tables, mayExpire) };
  return {
    name: "a command",
    async put(head, tables) {
      await deleteStagedBackup(data);
      await mkdir(stagingPath(data), { mode: 0o700 });
      try {
        const path = join(stagingPath(data), backupFileName(head));
        const bytes = await writeBackupFile(path, head, tables);
        await runProgram("/bin/sh", ["-c", to.slice(1)], {
          privileges: PRIVILEGES.hook,
          what: "the backup command",
          env: { ROOST_BACKUP: path },
          timeoutMs: COMMAND_TIMEOUT_MS,
        });
        return bytes;
      } finally {
        await deleteStagedBackup(data);
      }
    },
  };
}

async function writeToDir(
  dir: string,
  data: string,
  head: StateBackupHeader,
  tables: readonly TableSnapshot[],
  mayExpire: boolean,
): Promise<number> {
  await requireMount(dir, data);
  const name = backupFileName(head);
  const bytes = await writeBackupFile(join(dir, `${name}.partial`), head, tables);
  await rename(join(dir, `${name}.partial`), join(dir, name));
  await syncPath(dir);
  const own = (await readdir(dir)).filter((file) => file.startsWith(backupFilePrefix(head)));
  // A file with a later date than this one comes from a wrong clock. It displaces nothing, and is left alone.
  const times = own.filter((file) => file.endsWith(".backup") && file <= name).map((file) => file.slice(backupFilePrefix(head).length));
  for (const old of mayExpire ? listExpiredBackups(times) : []) await rm(join(dir, backupFilePrefix(head) + old), { force: true });
  for (const part of own.filter((file) => file.endsWith(".partial"))) {
    const path = join(dir, part);
    const { mtimeMs } = await stat(path).catch(ignore(ANY_ERRNO, { mtimeMs: Infinity }));
    if (head.createdAtMs - mtimeMs > ABANDONED_MS) await rm(path, { force: true });
  }
  return bytes;
}

/** True if the directory is on the root file system, or on that of the data directory. */
export async function isOnLocalDisk(dir: string, data: string): Promise<boolean> {
  const [place, ...here] = await Promise.all([dir, "/", data].map((path) => stat(path)));
  return here.some(({ dev }) => dev === place?.dev);
}

/** An unmounted share still has its directory, on the very disk that the backup is meant to outlive. */
async function requireMount(dir: string, data: string): Promise<void> {
  const isLocal = await isOnLocalDisk(dir, data).catch((thrown: Error) => {
    throw precondition("not-mounted", thrown.message);
  });
  if (isLocal) {
    const hint = "mount the share, or configure a backup command, which can write anywhere";
    throw precondition("not-mounted", `${dir} is on a local disk because nothing is mounted there`, hint);
  }
}

async function writeBackupFile(path: string, head: StateBackupHeader, tables: readonly TableSnapshot[]): Promise<number> {
  await rm(path, { force: true });
  const file = await open(path, "wx", 0o600);
  let bytes = 0;
  try {
    for (const part of encodeStateBackup(head, tables)) {
      await file.writeFile(part);
      bytes += part.length;
    }
    await file.sync();
  } finally {
    await file.close();
  }
  return bytes;
}

/** Names sort chronologically. */
function backupFileName(head: StateBackupHeader): string {
  return `${backupFilePrefix(head)}${formatBackupTime(head.createdAtMs)}-${head.index}.backup`;
}

function backupFilePrefix({ name, clusterId }: StateBackupHeader): string {
  return `roost-${name}-${clusterId.slice(0, 8)}-`;
}
