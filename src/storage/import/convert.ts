/** The one path by which foreign disk data enters a pool. See docs/design/import.md. */
import { tmpdir } from "node:os";
import { join } from "node:path";
import { lstat, rename } from "../../base/files/no-follow.ts";
import { sleep } from "../../base/async/timeout.ts";
import { conflict, invalid, RoostError } from "../../base/errors.ts";
import { lastOutputLine, ProgramError, type RunOptions, runProgram } from "../../base/process/run.ts";
import { formatBytesExact } from "../../base/units.ts";
import { chooseFormat } from "../../model/pool/pool.ts";
import { MAX_DISK_BYTES } from "../../model/vm/validate-disks.ts";
import { parsePercent } from "../copy/copy-volume.ts";
import { serveImage } from "../copy/export.ts";
import { findDataEnd } from "../images/header.ts";
import { findDecompressor } from "../images/validate-content.ts";
import type { CreateVolumeOptions, StoragePool, VolumeFormat, VolumeInfo } from "../pool.ts";
import { type Blockdev, type InspectedImage, inspectDisk } from "./inspect.ts";
import { corruptError, type DiskSource, type FileSource, readBytes, streamRange } from "./source.ts";
import { unpack } from "./unpack.ts";
import { Workspace } from "./workspace.ts";
import { requireFlushed, runTool } from "../confine.ts";
import { rejectUnusableHyperVDisk } from "./hyper-v.ts";
import { sandbox } from "./sandbox.ts";
import { createTempDir } from "../../base/files/runtime-dirs.ts";

export interface ImportOptions extends Omit<CreateVolumeOptions, "compare"> {
  /** The volume's format, if the pool offers a choice. Default: raw for a raw source, otherwise qcow2. */
  format?: VolumeFormat | null | undefined;
  /** The declared size, which the volume gets. A larger image is refused, and so is raw data that is shorter. */
  sizeBytes?: number | null | undefined;
}

/** An image file may be larger than its disk: it has tables, and random data grows when it is compressed. */
const MAX_OVERHEAD = { factor: 1.05, bytes: 64 * 2 ** 20 };
/** Leaked clusters only waste space. */
const CHECK_LEAKS = 3;
const FLUSH_INTERVAL_MS = 250;
const FLUSH_TIMEOUT_MS = 3_600_000;

/**
 * Creates a volume from an untrusted image, completely or not at all. The calling job should hold the pool's conversion slot (`conversionQueue`).
 * Progress starts over when a stream or a compressed file has been unpacked.
 * @throws RoostError `invalid` if the image is refused; `exists`; `exhausted`
 */
export async function importDisk(pool: StoragePool, volume: string, source: DiskSource, options: ImportOptions): Promise<VolumeInfo> {
  await using space = new Workspace(pool, options.signal);
  const { name } = source;
  const local = await makeSeekable(source, pool, space, options);
  const image = await inspectDisk(local, async () => (await space.createScratch()).path);
  const run = (args: string[], more?: RunOptions & { write?: string }): Promise<string> =>
    runQemuImg(name, image, args, space.signal, more);
  const input = toFilename(image.blockdev);
  const { isRaw } = image;
  const top = toFilename({ ...image.blockdev, ...("backing" in image.blockdev && { backing: null }) });
  const ownBytes = image.sizeBytes ?? (JSON.parse(await run(["info", "--output=json", top])) as { "virtual-size": number })["virtual-size"];
  const sizeBytes = Math.ceil((options.sizeBytes ?? ownBytes) / 512) * 512;
  if (ownBytes === 0 || ownBytes > MAX_DISK_BYTES) throw corruptError(name, "its header declares an impossible size");
  if (ownBytes > sizeBytes || (isRaw && ownBytes < sizeBytes))
    throw corruptError(name, `it is a disk of ${formatBytesExact(ownBytes)}, but ${formatBytesExact(sizeBytes)} was declared`);
  for (const part of image.checks) await run(["check", "-q", toFilename(part)], { okExitCodes: [0, CHECK_LEAKS] });
  if (image.blockdev["driver"] === "qcow2" && (await findDataEnd((args, more) => run([...args, input], more))) > local.file.length)
    throw corruptError(name, "it ends before its data does");

  const format = chooseFormat(pool.pool, options.format ?? (isRaw ? "raw" : "qcow2"));
  const create = { ...options, signal: space.signal };
  if (pool.createFile === undefined) return await copyOverNbd(name, image, pool, volume, { format, sizeBytes }, create);
  return await pool.createFile(volume, format, create, async (path) => {
    if (isRaw && format === "raw" && local !== source && local.file.length === sizeBytes) return await rename(local.file.path, path);
    const onOutput = (text: string): void => {
      const percent = parsePercent(text);
      if (percent !== null) options.progress?.(Math.round((percent / 100) * ownBytes), ownBytes);
    };
    await flushDuring(path, run(["convert", "-p", "-O", format, input, path], { write: path, onOutput }));
    if (sizeBytes > ownBytes) await run(["resize", "-q", "-f", format, path, String(sizeBytes)], { write: path });
  });
}

/** Returns the source itself if QEMU can read it where it is. */
async function makeSeekable(source: DiskSource, pool: StoragePool, space: Workspace, options: ImportOptions): Promise<FileSource> {
  const { name, format } = source;
  if ("file" in source && (format === "raw" || findDecompressor(await readBytes(source.file, 0, 8)) === undefined)) return source;
  // The unpacked copy has no siblings.
  if ("file" in source) await rejectUnusableHyperVDisk(source);
  const stream = "file" in source ? { name, stream: streamRange(source.file), streamBytes: source.file.length } : source;
  const declared = options.sizeBytes ?? (await pool.status()).totalBytes;
  const maxBytes = format === "raw" ? declared : Math.ceil(declared * MAX_OVERHEAD.factor) + MAX_OVERHEAD.bytes;
  const { path } = await space.createScratch();
  await unpack(stream, path, { maxBytes, signal: space.signal, progress: options.progress });
  return { name, format, file: { path, offset: 0, length: (await lstat(path)).size } };
}

/** Decoding keeps one CPU busy and the disk idle, so this leaves the final sync little to do. */
async function flushDuring(path: string, writing: Promise<unknown>): Promise<void> {
  const done = new AbortController();
  const flushing = (async () => {
    for (;;) {
      await sleep(FLUSH_INTERVAL_MS, done.signal);
      if (done.signal.aborted) return;
      await runTool(["sync", "--data", path], { read: [path], timeoutMs: FLUSH_TIMEOUT_MS });
    }
  })();
  // The kernel reports a write error only once, so this one must not be lost.
  await Promise.all([writing.finally(() => done.abort()), flushing]);
}

/** Writing to such a pool takes a network and a key, so another process does that. */
async function copyOverNbd(
  name: string,
  { blockdev, paths }: InspectedImage,
  pool: StoragePool,
  volume: string,
  want: { format: VolumeFormat; sizeBytes: number },
  options: CreateVolumeOptions,
): Promise<VolumeInfo> {
  await using stack = new AsyncDisposableStack();
  const dir = stack.use(await createTempDir(join(tmpdir(), "roost-nbd-"))).path;
  const imageArgs = ["--read-only", toFilename(blockdev)];
  const served = await serveImage(name, join(dir, "nbd"), options.signal, imageArgs, sandbox({ read: paths, trusted: [dir] }));
  stack.defer(() => served.close());
  return await pool.clone({ ...served.address, format: "raw" }, volume, want, options).catch((error: unknown) => {
    const failure = error instanceof RoostError && error.cause instanceof ProgramError ? error.cause : error;
    throw failure instanceof ProgramError && /error while reading/.test(failure.stderr)
      ? corruptError(name, "it cannot be decoded")
      : error;
  });
}

async function runQemuImg(
  name: string,
  { paths }: InspectedImage,
  args: string[],
  signal: AbortSignal,
  { write, ...options }: RunOptions & { write?: string } = {},
): Promise<string> {
  const confinement = sandbox({ read: paths, write: write === undefined ? [] : [write] });
  try {
    return requireFlushed(await runProgram("qemu-img", args, { ...confinement, what: `converting ${name}`, signal, ...options })).stdout;
  } catch (error) {
    if (!(error instanceof ProgramError)) throw error;
    // QEMU quotes the whole JSON description, which would only confuse.
    const reason = lastOutputLine(error.stderr.replaceAll(/'json:.*\}'/g, "the image")).replace(/^qemu-img: /, "");
    if (/Failed to get .*lock/.test(error.stderr))
      throw conflict("disk-locked", `${name} is in use by another process`, "stop the VM that uses it");
    if (/log that needs to be replayed/.test(error.stderr))
      throw invalid(
        "file",
        `${name} was copied while it was in use`,
        "shut the VM down and copy it again, or run `qemu-img check -r all` on the copy",
      );
    if (/Could not open.*(?:Operation not supported|non-NULL (?:link|parent) UUID)/.test(reason))
      throw invalid(
        "file",
        `${name} is a differencing disk, or uses another unsupported feature`,
        "if it has a parent, merge the two first",
      );
    throw args[0] === "check" || /Could not open|error while reading/.test(error.stderr) ? corruptError(name, reason) : error;
  }
}

function toFilename(blockdev: Blockdev): string {
  return `json:${JSON.stringify(blockdev)}`;
}
