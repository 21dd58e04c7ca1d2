/** Writes files so that a crash at any point leaves either the complete file or none, and replaces another file only on request. */
import { randomBytes } from "node:crypto";
import { basename, dirname, join } from "node:path";
import { link, lstat, open, readdir, rename, syncDirectory, syncFile, unlinkIfExists, writeFile } from "../../base/files/no-follow.ts";
import { nullIfMissing } from "../../base/errors.ts";
import { errorCode } from "./errors.ts";
import type { FilePart, ScratchUsage } from "../pool.ts";

const TEMP_PREFIX = ".roost-tmp.";
/** The names of the temporary files that this process is working on. Any others from this node are left over from a crash or a stalled pool. */
const active = new Set<string>();

/** A temporary file, which `sweepTemps` spares until you dispose of it. That does no I/O, so it also works while the storage hangs. */
export class TempFile implements Disposable {
  readonly #name: string;
  #path: string | null = null;

  constructor(nodeId: string) {
    this.#name = `${TEMP_PREFIX}${nodeId}.${randomBytes(8).toString("hex")}`;
    active.add(this.#name);
  }

  /** Creates it empty, and readable only by its owner. Returns its path. */
  async createIn(dir: string): Promise<string> {
    this.#path = join(dir, this.#name);
    await writeFile(this.#path, "", "wx");
    return this.#path;
  }

  async remove(): Promise<void> {
    if (this.#path !== null) await unlinkIfExists(this.#path);
  }

  [Symbol.dispose](): void {
    active.delete(this.#name);
  }
}

/** Deletes the unfinished files that this node is no longer working on. Files of other nodes may still be in use, and stay. */
export async function sweepTemps(dir: string, nodeId: string): Promise<void> {
  for (const name of await readdir(dir)) {
    if (name.startsWith(`${TEMP_PREFIX}${nodeId}.`) && !active.has(name)) await unlinkIfExists(join(dir, name));
  }
}

export async function listTemps(dir: string): Promise<ScratchUsage[]> {
  const found: ScratchUsage[] = [];
  for (const name of await readdir(dir)) {
    if (!name.startsWith(TEMP_PREFIX)) continue;
    const isInUse = active.has(name);
    const file = await nullIfMissing(lstat(join(dir, name)));
    const [nodeId = ""] = name.slice(TEMP_PREFIX.length).split(".");
    if (file !== null) found.push({ name, nodeId, allocatedBytes: file.blocks * 512, isInUse });
  }
  return found;
}

/**
 * Gives a finished temporary file its name, durably. Returns false if the name is taken. It uses a link instead of a rename, because a rename would
 * replace the file of a node that was faster.
 */
export async function publish(temp: string, name: string, replace = false): Promise<boolean> {
  const path = join(dirname(temp), name);
  await syncFile(temp);
  try {
    await (replace ? rename : link)(temp, path);
  } catch (error) {
    if (errorCode(error) !== "EEXIST") throw error;
    // NFS may retry a link whose reply was lost, and then report its own success as EEXIST. If the inode matches, the file is ours.
    const [ours, theirs] = await Promise.all([lstat(temp), lstat(path)]);
    if (ours.ino !== theirs.ino || ours.dev !== theirs.dev) return false;
  }
  await syncDirectory(dirname(path));
  return true;
}

/** Writes a small file durably, completely or not at all. Returns false if there is one with that name, unless that is to be replaced. */
export async function writeAtomically(
  path: string,
  content: string | Uint8Array,
  nodeId: string,
  { replace = false } = {},
): Promise<boolean> {
  using tempFile = new TempFile(nodeId);
  const temp = await tempFile.createIn(dirname(path));
  try {
    await writeFile(temp, content, "r+");
    return await publish(temp, basename(path), replace);
  } finally {
    await tempFile.remove();
  }
}

const PART_BYTES = 2 ** 20;

/** Streams a file from an offset. */
export async function* readParts(path: string, from: number, signal: AbortSignal): AsyncGenerator<FilePart> {
  await using handle = await open(path, "r");
  const { size: totalBytes } = await handle.stat();
  for (let at = from; at < totalBytes && !signal.aborted;) {
    const { buffer, bytesRead } = await handle.read(Buffer.allocUnsafe(PART_BYTES), 0, PART_BYTES, at);
    if (bytesRead === 0) return;
    at += bytesRead;
    yield { data: buffer.subarray(0, bytesRead), totalBytes };
  }
}
