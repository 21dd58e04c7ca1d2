/** A daemon's admin socket. It works without a network, a key or a quorum. */
import { buffer } from "node:stream/consumers";
import type { CephCommand } from "../../storage/ceph/client.ts";
import { connectSocket } from "../../base/files/runtime-dirs.ts";

const TIMEOUT_MS = 5_000;
/** A response starts with its length. */
const HEADER_BYTES = 4;

/** @throws Error `ENOENT` or `ECONNREFUSED` if the daemon is not running, and `ABORT_ERR` if it does not answer */
export async function askDaemon(socketPath: string, words: CephCommand): Promise<string> {
  const socket = connectSocket(socketPath, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  socket.write(`${JSON.stringify(words)}\0`);
  return (await buffer(socket)).toString("utf8", HEADER_BYTES);
}
