/** Records outside the data directory which node it holds, so that `roost up` on an unmounted disk cannot create a second cluster. */
import { existsSync } from "node:fs";
import { chmod, mkdir, readdir, readFile, realpath, stat } from "node:fs/promises";
import { dirname, join } from "node:path";
import { CEPH_DIR } from "../../agent/ceph/workspace.ts";
import { asRoostError, damaged, nullIfMissing, precondition } from "../../base/errors.ts";
import { resolveEtcPath } from "../../base/etc-path.ts";
import { ANY_ERRNO, ignore } from "../../base/failures.ts";
import { writeDurably } from "../../base/files/atomic-write.ts";
import type { Logger } from "../../base/log.ts";
import { checkTrustedFile } from "../../base/process/run.ts";
import type { Identity } from "../../cluster/joining/identity.ts";
import { POOL_DIRS } from "../../storage/dir/allowed-paths.ts";
import { errorCode } from "../../storage/dir/errors.ts";
import { agentFilePath } from "../startup/pid-file.ts";

/** In the data directory. The agent empties them when it starts. */
export const SCRATCH_DIRS = { transferSockets: "t", receivedCheckpoints: "checkpoints" } as const;

interface HostMark {
  data: string;
  /** The mount point of the directory's file system. */
  mountPoint: string;
  node: string;
  clusterId: string;
}

type Environment = Readonly<Record<string, string | undefined>>;

function markPath(data: string, env: Environment): string {
  return resolveEtcPath(env, "nodes", `${encodeURIComponent(data)}.json`);
}

/** The node starts even if the mark cannot be written. */
export async function markHost(data: string, { name, clusterId }: Identity, env: Environment, log: Logger): Promise<void> {
  const path = markPath(data, env);
  try {
    const mountPoint = findMountPoint(await realpath(data), await listMountPoints());
    const text = `${JSON.stringify({ data, mountPoint, node: name, clusterId } satisfies HostMark)}\n`;
    if ((await readFile(path, "utf8").catch(ignore(ANY_ERRNO))) === text) return;
    await mkdir(dirname(path), { recursive: true });
    await writeDurably(path, text);
  } catch (thrown) {
    const reason = asRoostError(thrown).message;
    log.warn(
      "failed to record this host's node identity; if the disk that holds the data directory is ever missing, this host will be treated as new",
      {
        path,
        reason,
      },
    );
  }
}

/**
 * Called before a new node is created in an empty directory.
 * @param anew the user explicitly wants a new node, so only a missing disk is an error
 * @throws RoostError `precondition` if the directory should contain a node
 */
export async function requireDataDirPresent(data: string, env: Environment, { anew }: { anew: boolean }): Promise<void> {
  const path = markPath(data, env);
  const text = await readFile(path, "utf8").catch((error: NodeJS.ErrnoException) => {
    if (error.code === "ENOENT") return null;
    throw precondition("read-failed", `cannot read ${path}: ${error.message}`);
  });
  if (text === null) return;
  let mark: HostMark;
  try {
    mark = JSON.parse(text) as HostMark;
  } catch {
    throw damaged(path, `this file records which node used ${data}; if that node is permanently gone, delete the file`);
  }
  const isMounted = (await listMountPoints()).includes(mark.mountPoint);
  if (isMounted && anew) return;
  const expected = `${data} is empty, but it used to hold node ${mark.node} of cluster ${mark.clusterId}`;
  const gone = `if that node is permanently gone, run \`rm ${path}\` and try again`;
  if (mark.mountPoint === "/")
    throw precondition("data-directory-empty", expected, `restore the directory, or pass its new location with \`--data\`; ${gone}`);
  throw isMounted
    ? precondition(
        "wrong-data-directory",
        `${expected}; the wrong disk may be mounted at ${mark.mountPoint}`,
        `check with \`findmnt ${mark.mountPoint}\`; ${gone}`,
      )
    : precondition(
        "not-mounted",
        `${expected}, and nothing is mounted at ${mark.mountPoint}`,
        `run \`mount ${mark.mountPoint}\` and try again; ${gone}`,
      );
}

/** Returns the mount point among `mounted` that contains the path. */
export function findMountPoint(path: string, mounted: readonly string[]): string {
  const above = mounted.filter((point) => point === "/" || path === point || path.startsWith(`${point}/`));
  return above.toSorted((a, b) => b.length - a.length)[0] ?? "/";
}

/** All mount points that this process sees (proc_pid_mountinfo(5)). */
async function listMountPoints(): Promise<string[]> {
  const text = await readFile("/proc/self/mountinfo", "utf8");
  return text
    .split("\n")
    .flatMap((line) => line.split(" ")[4] ?? [])
    .map((point) => point.replace(/\\([0-7]{3})/g, (_, octal: string) => String.fromCharCode(Number.parseInt(octal, 8))));
}

// Data directory permissions. QEMU runs as its own user, and must be able to reach the pools there but nothing else.

/**
 * Whoever can write there can add a config file that names a command, or replace the agent's socket and binaries.
 * @throws RoostError `precondition` if another user can
 */
export async function requireDataDirTrusted(data: string): Promise<void> {
  const found = await nullIfMissing(stat(data));
  if (found === null || checkTrustedFile(found) === null) return;
  const hint = `choose another one with \`--data\`, or check its files and run \`chown ${process.getuid?.()} ${data} && chmod go-w ${data}\``;
  throw precondition("data-directory-untrusted", `other users can change the data directory ${data}`, hint);
}

/**
 * Called before a new node is created, whose agent empties its scratch directories at each start.
 * @throws RoostError `precondition` if they contain files, although no agent has ever run here
 */
export async function requireNoForeignFiles(data: string): Promise<void> {
  if (existsSync(agentFilePath(data))) return;
  for (const name of Object.values(SCRATCH_DIRS)) {
    const path = join(data, name);
    const found = await nullIfMissing(stat(path));
    if (found === null || (found.isDirectory() && (await readdir(path)).length === 0)) continue;
    const hint = "move it elsewhere, or give roost a directory of its own with `--data`";
    throw precondition("data-directory-in-use", `roost would delete ${path}, which it has not created`, hint);
  }
}

/**
 * Makes everything but the pools private, then lets other users traverse the directory. Call it once the databases are open,
 * because LevelDB creates world-readable directories. Files created later must have a private mode of their own.
 * @throws if something cannot be closed; the directory's own mode is then unchanged
 */
export async function setDataDirPermissions(data: string): Promise<void> {
  for (const entry of await readdir(data, { withFileTypes: true })) {
    // Ceph's daemons have a user of their own, too.
    if ([...POOL_DIRS, CEPH_DIR].includes(entry.name) || entry.isSymbolicLink()) continue;
    const path = join(data, entry.name);
    try {
      await chmod(path, (await stat(path)).mode & 0o700);
    } catch (error) {
      // A temporary file may have been renamed in the meantime.
      if (errorCode(error) !== "ENOENT") throw error;
    }
  }
  await chmod(data, 0o711);
}
