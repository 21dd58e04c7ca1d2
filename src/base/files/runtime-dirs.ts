/**
 * Access to the directories in which other programs keep their sockets and scratch files. An attacker who has taken over QEMU or a jailed program
 * can replace anything there with a symbolic link, at any time (docs/design/access.md). Unlike no-follow.ts, these functions do follow links on
 * the way to the directory, such as `/var/run`.
 */
import { errorMonitor, type EventEmitter } from "node:events";
import { closeSync, constants, fstatSync, openSync } from "node:fs";
import { mkdtemp, open, readdir, rmdir, unlink } from "node:fs/promises";
import { connect, type IpcNetConnectOpts, Socket } from "node:net";
import { ignore, isExpected } from "../failures.ts";
import { O_PATH, UnsafeFileError } from "./no-follow.ts";

const { O_DIRECTORY, O_NOFOLLOW } = constants;
/** Each level holds a file descriptor. */
const MAX_DEPTH = 32;
/** A program that is being killed may still create files. */
const REMOVAL_ATTEMPTS = 4;

/**
 * Like `net.connect`, but the socket fails with `UnsafeFileError` if `path` is a link. That could lead to the agent's own socket or to libvirt's,
 * which take every caller for root.
 */
export function connectSocket(path: string, options: Omit<IpcNetConnectOpts, "path"> = {}): Socket {
  using stack = new DisposableStack();
  try {
    const fd = stack.adopt(openSync(path, O_PATH | O_NOFOLLOW), closeSync);
    if (fstatSync(fd).isSymbolicLink()) throw new UnsafeFileError(path, "is a symbolic link, which roost does not follow");
    const pinned = `/proc/self/fd/${fd}`;
    const socket = connect({ ...options, path: pinned });
    (socket as EventEmitter).on(errorMonitor, (error: NodeJS.ErrnoException) => {
      if (error.syscall === "connect") error.message = error.message.replace(pinned, path);
    });
    const held = stack.move();
    return socket.once("connect", () => held.dispose()).once("close", () => held.dispose());
  } catch (error) {
    return new Socket().destroy(error as Error);
  }
}

/** Like `rm -rf`. Node's own `rm` goes by paths, so it would empty the target of a link that replaces a subdirectory meanwhile. */
export function removeTree(path: string): Promise<void> {
  return removeEntry(path, 0);
}

async function removeEntry(path: string | Buffer, depth: number): Promise<void> {
  try {
    await unlink(path).catch(ignore("ENOENT"));
  } catch (error) {
    if (!isExpected(error, "EISDIR") || depth === MAX_DEPTH) throw error;
    await removeDirectory(path, depth).catch(ignore("ENOENT"));
  }
}

async function removeDirectory(path: string | Buffer, depth: number): Promise<void> {
  await using dir = await open(path, O_DIRECTORY | O_NOFOLLOW);
  const pinned = `/proc/self/fd/${dir.fd}`;
  try {
    for (let attempt = 0; attempt < REMOVAL_ATTEMPTS; attempt++) {
      // A name need not be valid UTF-8.
      const names = await readdir(pinned, "buffer");
      if (names.length === 0) break;
      for (const name of names) await removeEntry(Buffer.concat([Buffer.from(`${pinned}/`), name]), depth + 1);
    }
  } catch (error) {
    if (error instanceof Error) error.message = error.message.replace(pinned, String(path));
    throw error;
  }
  await rmdir(path);
}

/** Like `mkdtempDisposable`, with `removeTree`. */
export async function createTempDir(prefix: string): Promise<{ path: string } & AsyncDisposable> {
  const path = await mkdtemp(prefix);
  return { path, [Symbol.asyncDispose]: () => removeTree(path) };
}
