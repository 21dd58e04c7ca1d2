/** The files of an import on this node: in its directories, uploaded to a pool, or downloaded. */
import { createHmac } from "node:crypto";
import { addAbortListener, on } from "node:events";
import { lstat, truncate } from "../../base/files/no-follow.ts";
import { precondition, RoostError, unavailable } from "../../base/errors.ts";
import { ProgramError } from "../../base/process/run.ts";
import { startWorker } from "../../base/process/worker.ts";
import type { DescribedVm } from "../../model/import/request.ts";
import { HEAD_BYTES, type ImportFile, type ImportSource } from "../../model/import/source.ts";
import { isUrlSource, parseUploadSource } from "../../model/volume/volume.ts";
import { STEPS } from "../../model/task/definitions.ts";
import { resolveAllowedFile } from "../../storage/dir/allowed-paths.ts";
import { curl, describeCurlError } from "../../storage/images/curl.ts";
import { importDisk } from "../../storage/import/convert.ts";
import { type DiskSource as DiskInput, streamRange } from "../../storage/import/source.ts";
import { type Bundle, describeHead, type GivenFile, openHostFile, readBundle } from "../../storage/import/vm/bundle.ts";
import type { DiskData } from "../../storage/import/vm/disk-files.ts";
import { verifyDigest } from "../../storage/import/vm/manifest.ts";
import type { VmaReport, VmaRequest } from "../../storage/import/vm/vma-thread.ts";
import { Workspace } from "../../storage/import/workspace.ts";
import { type ProgressOptions, type StoragePool, unsupportedError } from "../../storage/pool.ts";
import type { JobContext } from "../jobs/handler.ts";
import type { DiskSource, HostAccess, ImportTarget } from "./reader.ts";
import { reportBytes, toCreateOptions } from "../volume/new-file.ts";

/** Root may import a file from any directory of its own node. The permit proves that to the job, and no other node can forge it. */
export function createPermit({ readSecret }: HostAccess, path: string): string {
  return createHmac("sha256", readSecret()).update(`import ${path}`).digest("hex");
}

async function openFile(host: HostAccess | undefined, pool: StoragePool, one: ImportFile, options: ProgressOptions): Promise<GivenFile> {
  const { id, name, source, checksum = null, disk, directory, permit } = one;
  const upload = parseUploadSource(source);
  if (upload === null && !isUrlSource(source)) {
    if (host === undefined) throw unavailable("import-unavailable", "this node cannot import its own files");
    if (permit === createPermit(host, source)) return await openHostFile(source, disk);
    return await openHostFile(source, disk, (path) => resolveAllowedFile(path, host.hostDirs));
  }
  const staged = await (upload === null
    ? pool.downloads?.get(id, { url: source, checksum, isForeign: true }, options)
    : pool.uploads?.get(upload.name, { bytes: upload.bytes, checksum, isForeign: true }, options));
  if (staged?.kind !== "foreign") throw unsupportedError(pool.pool, "importing files");
  const { path } = staged;
  return { name, disk, directory, file: { path, offset: 0, length: (await lstat(path)).size } };
}

/** It must answer within an API call, so it downloads only the start of a URL, and leaves checksums to the job. */
export async function describeFiles(
  host: HostAccess,
  pool: StoragePool,
  { files, configuration }: { files: readonly ImportFile[]; configuration: string },
  signal: AbortSignal,
): Promise<DescribedVm[]> {
  const [first] = files;
  if (first !== undefined && isUrlSource(first.source)) {
    const { vms, format } = await describeHead(first.name, await downloadHead(first.source, signal), configuration);
    if (format === "ova" || format === "vma") return vms;
    const hint = "use the URL of an OVA, or download the files first";
    throw precondition("import-without-disks", `${first.name} is only a description, and its disks are never fetched`, hint);
  }
  const given = await Promise.all(files.map(({ checksum: _, ...file }) => openFile(host, pool, file, { signal })));
  return (await readBundle(given, configuration)).vms.map(({ disks: _, ...described }): DescribedVm => described);
}

async function downloadHead(url: string, signal: AbortSignal): Promise<Buffer> {
  let head = Buffer.alloc(0);
  const onData = (part: Buffer): void => {
    head = Buffer.concat([head, part]);
    if (head.length >= HEAD_BYTES) throw new RangeError("the start is complete");
  };
  await curl(url, { signal, onData }).catch((error: unknown) => {
    if (head.length >= HEAD_BYTES) return;
    if (!(error instanceof ProgramError) || error.exit === null) throw error;
    const hint = "check the URL, and that the node can reach it";
    throw precondition("download-failed", `cannot download ${url}: ${describeCurlError(error)}`, hint);
  });
  return head.subarray(0, HEAD_BYTES);
}

export async function openFiles(
  context: JobContext,
  { files, index, configuration }: Extract<ImportSource, { kind: "files" }>,
  targets: readonly ImportTarget[],
): Promise<DiskSource> {
  const { signal } = context;
  const { pool } = targets[0]!;
  const given: GivenFile[] = [];
  for (const file of files) {
    given.push(await openFile(context.hostAccess, pool, file, { signal, progress: reportBytes(context, `downloading ${file.name}`) }));
    if (isUrlSource(file.source)) context.step(STEPS.downloaded, file.name);
  }
  const bundle = await readBundle(given, configuration);
  if (bundle.vma !== undefined) return await openBackup(context, given[0]!, bundle.vma, targets);
  const { disks, blockers = [] } = bundle.vms[index] ?? {};
  if (blockers[0] !== undefined) throw precondition("import-invalid", `${blockers[0].subject}: ${blockers[0].detail}`);
  return {
    async copyDisk(target) {
      const data = disks?.get(target.address);
      if (data === undefined) throw precondition("import-source-changed", `${files[0]?.name} no longer has disk ${target.address}`);
      // Both read the same bytes, so they share the page cache. Whichever fails first stops the other.
      const stop = new AbortController();
      const both = AbortSignal.any([signal, stop.signal]);
      const work = [convert({ ...context, signal: both }, target, toInput(data)), verifyDisk(data, bundle.digests, both)] as const;
      await Promise.all(work.map((one) => one.catch((error: unknown) => stop.abort(error))));
      stop.signal.throwIfAborted();
      return await work[0];
    },
    close: () => Promise.resolve(),
  };
}

async function convert(context: JobContext, { address, pool, volume }: ImportTarget, input: DiskInput): Promise<number> {
  const { file, format, sizeBytes } = volume;
  return (await importDisk(pool, file, input, { ...toCreateOptions(context, volume, `converting ${address}`), format, sizeBytes }))
    .sizeBytes;
}

function toInput({ name, chunks }: DiskData): DiskInput {
  if (chunks.length === 1) return chunks[0]!;
  async function* stream(): AsyncGenerator<Uint8Array> {
    for (const { file } of chunks) yield* streamRange(file);
  }
  return { name, stream: stream(), streamBytes: chunks.reduce((total, { file }) => total + file.length, 0) };
}

async function verifyDisk({ name, chunks, files }: DiskData, digests: Bundle["digests"], signal: AbortSignal): Promise<void> {
  const whole = chunks[0]?.name === name ? [] : [{ name, ranges: chunks.map(({ file }) => file) }];
  for (const one of [...files.map((part) => ({ name: part.name, ranges: [part.file] })), ...whole]) {
    const digest = digests.get(one.name);
    if (digest !== undefined) await verifyDigest(one.name, one.ranges, digest, signal);
  }
}

/** The clusters of all disks are mixed, so one pass extracts them into sparse scratch files. */
async function openBackup(
  context: JobContext,
  { name, file }: GivenFile,
  { compression }: NonNullable<Bundle["vma"]>,
  targets: readonly ImportTarget[],
): Promise<DiskSource> {
  await using stack = new AsyncDisposableStack();
  const space = stack.use(new Workspace(targets[0]!.pool, context.signal));
  const disks: (VmaRequest["disks"][number] & { remove: () => Promise<void> })[] = [];
  for (const { address, volume } of targets) {
    const scratch = await space.createScratch();
    await truncate(scratch.path, volume.sizeBytes ?? 0);
    disks.push({ address, path: scratch.path, sizeBytes: volume.sizeBytes ?? 0, remove: () => scratch.remove() });
  }
  const total = disks.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  const request = { name, path: file.path, compression, disks: disks.map(({ remove: _, ...disk }) => disk) };
  await runExtraction(request, space.signal, (done) => reportBytes(context, `extracting ${name}`)(done, total));
  const owned = stack.move();
  return {
    async copyDisk(target) {
      const { path, sizeBytes, remove } = disks[targets.indexOf(target)]!;
      await using _ = { [Symbol.asyncDispose]: remove };
      return await convert(context, target, { name, format: "raw", file: { path, offset: 0, length: sizeBytes } });
    },
    close: () => owned.disposeAsync(),
  };
}

async function runExtraction(request: VmaRequest, signal: AbortSignal, progress: (bytes: number) => void): Promise<void> {
  signal.throwIfAborted();
  const thread = startWorker("vma", request, { maxYoungGenerationSizeMb: 2 });
  using _ = addAbortListener(signal, () => thread.postMessage("stop"));
  try {
    for await (const [report] of on(thread, "message", { close: ["exit"] }) as AsyncIterable<[VmaReport]>) {
      if ("writtenBytes" in report) progress(report.writtenBytes);
      else if (report.error === null) return;
      else throw signal.aborted ? signal.reason : new RoostError(report.error.fault, report.error.hint);
    }
    throw unavailable("extraction-failed", `the extraction of ${request.name} ended unexpectedly`);
  } finally {
    await thread.terminate();
  }
}
