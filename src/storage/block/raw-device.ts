/** Reads and writes a block device past the page cache, which would hide what other hosts have written. */
import { constants, type FileHandle, open } from "node:fs/promises";
import { SerialQueue } from "../../base/async/concurrency.ts";
import { unavailable } from "../../base/errors.ts";
import { FileGuard } from "../dir/io-timeout.ts";
import { evictedError } from "../errors.ts";

/** Offsets are multiples of this, and writes are padded to it. */
export const BLOCK_BYTES = 4096;
/** Linux reports a reservation conflict as this error, which Node has no name for. */
const EBADE = 52;
/** ZFS leaks this error from the kernel if it cannot get its global lock within a second. */
const ERESTARTSYS = 512;
const WASM_PAGE_BYTES = 2 ** 16;

declare const WebAssembly: { Memory: new (pages: { initial: number }) => { buffer: ArrayBuffer; grow(pages: number): void } };

/** A call that has timed out blocks all later ones until it has ended, so it cannot overtake them. */
export interface RawDevice {
  read(offset: number, length: number): Promise<Buffer>;
  /** Durable when it resolves. */
  write(offset: number, data: Uint8Array): Promise<void>;
}

export function roundUp(bytes: number, unitBytes: number): number {
  return Math.ceil(bytes / unitBytes) * unitBytes;
}

export function openRawDevice(path: string, limitMs: number): RawDevice {
  const guard = new FileGuard({ limitMs, where: `device ${path}`, path });
  const queue = new SerialQueue();
  // Direct I/O needs aligned memory, and this is the only kind that Node aligns.
  const memory = new WebAssembly.Memory({ initial: 0 });
  const use = <T>(what: string, flags: number, length: number, work: (file: FileHandle, buffer: Buffer) => Promise<T>): Promise<T> =>
    queue.run(() =>
      guard.run(what, async () => {
        memory.grow(Math.max(0, Math.ceil((length - memory.buffer.byteLength) / WASM_PAGE_BYTES)));
        try {
          await using file = await openWithRetries(path, flags | constants.O_DIRECT);
          return await work(file, Buffer.from(memory.buffer, 0, roundUp(length, BLOCK_BYTES)).fill(0));
        } catch (cause) {
          if ((cause as NodeJS.ErrnoException).errno === -EBADE) throw evictedError();
          throw unavailable("pool-unavailable", `${what} ${path} failed: ${(cause as Error).message}`, "check `dmesg`", { cause });
        }
      }),
    );
  return {
    read: (offset, length) =>
      use("reading", constants.O_RDONLY, length, async (file, buffer) => {
        if ((await file.read(buffer, 0, buffer.length, offset)).bytesRead < length) throw new Error("the device is too small");
        return Buffer.from(buffer.subarray(0, length));
      }),
    write: (offset, data) =>
      use("writing", constants.O_WRONLY | constants.O_DSYNC, data.length, async (file, buffer) => {
        buffer.set(data);
        if ((await file.write(buffer, 0, buffer.length, offset)).bytesWritten < buffer.length) throw new Error("the device is too small");
      }),
  };
}

export function openWithRetries(path: string, flags: number, attempts = 30): Promise<FileHandle> {
  return open(path, flags).catch((error: NodeJS.ErrnoException) => {
    if (error.errno !== -ERESTARTSYS || attempts === 1) throw error;
    return openWithRetries(path, flags, attempts - 1);
  });
}
