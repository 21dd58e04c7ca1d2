/** Converts a volume to a format that other hypervisors read. */
import { Semaphore } from "../../base/async/concurrency.ts";
import { sleep } from "../../base/async/timeout.ts";
import { settled } from "../../base/failures.ts";
import type { ExportFormat } from "../../model/image/catalog.ts";
import { toQemuImage } from "../../model/volume/qemu-image.ts";
import { runTool } from "../confine.ts";
import { parsePercent, requireSelfContained, runQemuImg } from "../copy/copy-volume.ts";
import { readVolume } from "../copy/read-volume.ts";
import { readParts } from "../dir/atomic-files.ts";
import type { CreateVolumeOptions, FilePart, StoragePool, VolumeLocation } from "../pool.ts";
import { Workspace } from "./workspace.ts";
import type { ExpectedFile } from "../../model/volume/expected-file.ts";
import { openVolume } from "../open-volume.ts";

/** vSphere and OVF importers accept only stream-optimized vmdk files. */
const FORMAT_OPTIONS: Partial<Record<ExportFormat, string>> = {
  vmdk: "subformat=streamOptimized,adapter_type=lsilogic",
  vhdx: "block_size=1M",
};

/** Overwrites an existing file, such as a `Workspace`'s. Progress is in percent. Throws `conflict` if the volume is being written. */
export async function exportDisk(
  volume: VolumeLocation,
  target: { path: string; format: ExportFormat },
  { signal, progress }: Pick<CreateVolumeOptions, "progress"> & { signal: AbortSignal },
): Promise<void> {
  await requireSelfContained(volume);
  const { objects, filename } = toQemuImage(volume);
  const options = FORMAT_OPTIONS[target.format];
  const args = ["convert", ...objects, "-p", "-O", target.format, ...(options === undefined ? [] : ["-o", options]), filename, target.path];
  const what = `converting a disk to ${target.format}`;
  await runQemuImg(args, {
    read: [volume],
    write: [target.path],
    what,
    signal,
    onOutput(text) {
      const percent = parsePercent(text);
      if (percent !== null) progress?.(percent, 100);
    },
  });
  // qemu-img leaves this file in the page cache, so it does not notice if writing it back fails.
  await runTool(["sync", "--data", target.path], { read: [target.path], what, signal });
}

const PROGRESS_INTERVAL_MS = 1_000;
/** By pool ID. An export ends with its connection, so it needs no durable task. */
const queues = new Map<string, Semaphore>();

export type ExportPart = FilePart & { convertedPercent?: number };

/** Runs a conversion when the pool's earlier exports have ended, and yields its progress until it returns. */
export async function* runExport<T>(
  pool: StoragePool,
  signal: AbortSignal,
  convert: (progress: (percent: number) => void) => Promise<T>,
): AsyncGenerator<ExportPart, T> {
  const queue = queues.get(pool.pool.id) ?? new Semaphore(1);
  queues.set(pool.pool.id, queue);
  let convertedPercent = 0;
  const progress = (percent: number): void => void (convertedPercent = Math.floor(percent));
  const result = queue.run(() => convert(progress));
  const hasEnded = settled(result).then(() => true);
  while ((await Promise.race([hasEnded, sleep(PROGRESS_INTERVAL_MS, signal)])) !== true) {
    signal.throwIfAborted();
    yield { data: new Uint8Array(), totalBytes: 0, convertedPercent };
  }
  return await result;
}

/** Converts a volume into a scratch file and streams that. Until then, it yields only the progress. */
export async function* readConverted(
  pool: StoragePool,
  expected: ExpectedFile,
  format: ExportFormat,
  signal: AbortSignal,
  from = 0,
): AsyncGenerator<ExportPart> {
  const { location: volume } = await openVolume(pool, expected, { exclusive: false, mayBeBase: true }, { signal });
  // The unused part of a qcow2 device may hold the data of deleted volumes.
  if (volume.format === format && (format === "raw" || volume.kind === "file")) return yield* readVolume(pool, expected, from, signal);
  await using space = new Workspace(pool, signal);
  const { path } = await space.createScratch();
  yield* runExport(pool, signal, (progress) => exportDisk(volume, { path, format }, { signal: space.signal, progress }));
  yield* readParts(path, from, signal);
}
