/** Both parts of a simulated live migration. Its stream carries one KiB for each MiB of the guest, so that tests can see that the stream is used. */
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { connect, createServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Clock } from "../../base/clock.ts";
import { asRoostError, RoostError, unavailable } from "../../base/errors.ts";
import { parseJsonFields } from "../../base/text/input-shape.ts";
import { formatBytes } from "../../base/units.ts";
import type { DomainRef, OpenChannel, PushOptions } from "../driver.ts";

const STEPS = 16;

/** Sends `totalBytes` in steps of `stepMs`; fails with the signal's reason or the stream's error. */
export async function pushBytes(
  openChannel: OpenChannel,
  totalBytes: number,
  stepMs: number,
  clock: Clock,
  { signal, progress }: PushOptions,
): Promise<void> {
  const stream = connect(await openChannel({ socketPath: newSocketPath(), owner: null }));
  const chunk = new Uint8Array(Math.ceil(totalBytes / STEPS));
  let broken: Error | null = null;
  let stop: (error: Error) => void = () => {};
  const failed = new Promise<never>((_, reject) => (stop = reject));
  failed.catch(() => {}); // only checked while something is awaited
  const fail = (error: Error): void => {
    broken ??= error;
    stop(broken);
  };
  const onAbort = (): void => fail(asRoostError(signal.reason));
  const onClose = (): void => fail(unavailable("the migration stream was closed"));
  stream.on("error", () => {}); // `close` follows
  stream.on("close", onClose);
  const confirmed = new Promise((resolve) => stream.once("data", resolve));
  signal.addEventListener("abort", onAbort, { once: true });
  if (signal.aborted) onAbort();
  try {
    for (let sentBytes = 0; sentBytes < totalBytes;) {
      const part = chunk.subarray(0, Math.min(chunk.length, totalBytes - sentBytes));
      await Promise.race([failed, new Promise<void>((resolve) => void clock.after(stepMs, resolve))]);
      await Promise.race([failed, new Promise<void>((resolve) => stream.write(part, () => resolve()))]);
      sentBytes += part.length;
      progress({ sentBytes, leftBytes: totalBytes - sentBytes });
    }
    // Like QEMU's return path, the target's answer confirms that everything has arrived.
    stream.end();
    await Promise.race([confirmed, failed]);
  } finally {
    stream.destroy();
    signal.removeEventListener("abort", onAbort);
  }
}

export interface MigrationSink {
  socketPath: string;
  requireBytes(totalBytes: number): void;
  close(): void;
}

/** Counts what arrives, and confirms its end. */
export async function openMigrationSink(): Promise<MigrationSink> {
  const socketPath = newSocketPath();
  const sockets: Socket[] = [];
  let bytes = 0;
  const server = createServer({ allowHalfOpen: true }, (socket) => {
    sockets.push(socket);
    socket.on("error", () => {}); // bytes are missing then
    socket.on("data", (chunk: Buffer) => (bytes += chunk.length));
    socket.once("end", () => socket.end("ok"));
  });
  await once(server.listen(socketPath).unref(), "listening");
  return {
    socketPath,
    requireBytes(totalBytes) {
      if (bytes !== totalBytes) throw unavailable(`received only ${formatBytes(bytes)} of ${formatBytes(totalBytes)} of guest memory`);
    },
    close() {
      server.close();
      for (const socket of sockets) socket.destroy();
    },
  };
}

function newSocketPath(): string {
  return join(tmpdir(), `roost-migration-${randomUUID().slice(-12)}`);
}

/** The message that the two sides exchange. */
export interface Handshake extends DomainRef {
  totalBytes: number;
}

export function encodeHandshake(words: Handshake): Uint8Array {
  return new TextEncoder().encode(JSON.stringify({ simulated: 1, ...words }));
}

export function decodeHandshake(bytes: Uint8Array): Handshake {
  const { simulated, vmId, generation, totalBytes } = parseJsonFields(new TextDecoder().decode(bytes));
  if (simulated === 1 && typeof vmId === "string" && typeof generation === "number" && typeof totalBytes === "number")
    return { vmId, generation, totalBytes };
  throw new RoostError({ kind: "unsupported", what: "migration between the simulated driver and another hypervisor driver" });
}
