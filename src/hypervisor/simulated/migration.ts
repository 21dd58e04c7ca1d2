/** Both parts of a simulated live migration. Its stream carries one KiB for each MiB of the guest, so that tests can see that the stream is used. */
import { Duplex } from "node:stream";
import type { Clock } from "../../base/clock.ts";
import { asRoostError, RoostError, unavailable } from "../../base/errors.ts";
import { parseJsonFields } from "../../base/text/input-shape.ts";
import { formatBytes } from "../../base/units.ts";
import type { DomainRef, PushOptions } from "../driver.ts";

const STEPS = 16;
/** The receipt comes when everything is sent. The last bytes may arrive this much later. */
const DRAIN_TIMEOUT_MS = 10_000;

/** Sends `totalBytes` in steps of `stepMs`; fails with the signal's reason or the stream's error. */
export async function pushBytes(
  stream: Duplex,
  totalBytes: number,
  stepMs: number,
  clock: Clock,
  { signal, progress }: PushOptions,
): Promise<void> {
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
  stream.on("error", fail);
  stream.on("close", onClose);
  stream.resume(); // the peer sends nothing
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
    stream.off("close", onClose); // the peer may close as soon as the stream ends
    await Promise.race([failed, new Promise<void>((resolve) => stream.end(resolve))]);
  } finally {
    stream.off("close", onClose);
    signal.removeEventListener("abort", onAbort);
  }
}

/** Reads the stream and answers nothing. */
export class MigrationSink extends Duplex {
  #bytes = 0;
  #ended = false;
  #check: () => void = () => {};

  constructor() {
    super({ emitClose: true });
  }

  override _read(): void {}

  override _write(chunk: Uint8Array, _encoding: string, done: () => void): void {
    this.#bytes += chunk.length;
    done();
  }

  override _final(done: () => void): void {
    this.#ended = true;
    this.#check();
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#check();
    done(error);
  }

  /** Resolves when `totalBytes` have arrived and the stream has ended. */
  async waitForAll(totalBytes: number, clock: Clock): Promise<void> {
    if (!this.#ended && !this.destroyed) {
      await new Promise<void>((resolve) => {
        const cancel = clock.after(DRAIN_TIMEOUT_MS, resolve);
        this.#check = (): void => {
          cancel();
          resolve();
        };
      });
    }
    if (this.#bytes !== totalBytes)
      throw unavailable(`received only ${formatBytes(this.#bytes)} of ${formatBytes(totalBytes)} of guest memory`);
  }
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
