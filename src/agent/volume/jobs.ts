/**
 * Jobs for standalone volumes, each next to its undo. All are idempotent across crashes. The pool's mark stamps each volume that a job
 * creates, so the undo never deletes a file that someone else has created or modified since.
 */
import { basename, dirname } from "node:path";
import { deferAsync } from "../../base/defer.ts";
import { notFound } from "../../base/errors.ts";
import { formatBytes } from "../../base/units.ts";
import { findClaim } from "../../model/ha/claim.ts";
import { parsePoolName } from "../../model/placement/constraints.ts";
import type { View } from "../../model/view.ts";
import { listDefinitions } from "../../model/vm/vm.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import {
  describeSource,
  findLastVmId,
  isUrlSource,
  parseCaptureSource,
  parseUploadSource,
  type Volume,
  type VolumeMetadata,
  volumeReference,
} from "../../model/volume/volume.ts";
import { STEPS } from "../../model/task/definitions.ts";
import { computeChecksum } from "../../storage/images/checksum.ts";
import { isIsoFile } from "../../storage/images/header.ts";
import {
  type ForeignFile,
  type StoragePool,
  unsupportedError,
  type VolumeFormat,
  type VolumeInfo,
  type VolumeLocation,
} from "../../storage/pool.ts";
import { parseVolumeReference } from "../../storage/names.ts";
import { tryImageCopies } from "../transfer/volumes.ts";
import { volumeMarkOwner } from "../vm/disks/disks.ts";
import type { JobContext, JobHandler } from "../jobs/handler.ts";
import { chooseFormat, hasFiles } from "../../model/pool/pool.ts";
import { formatText } from "../../model/messages/format.ts";
import { copyIntoFile, createBlankFile, type FileWriter, reportBytes, stampInMark, toCreateOptions } from "./new-file.ts";
import { listOpenTasks } from "../../model/task/conflicts.ts";
import { expectNewFile, expectSource, expectVolume } from "../../model/volume/expected-file.ts";
import { growVolume, openVolume } from "../../storage/open-volume.ts";
import { vmOwner } from "../../model/volume/names.ts";
import { confirmDeletion } from "../pool/records.ts";

type Call = JobContext;

export const copyImageJob: JobHandler<"copy-image"> = {
  async run(call) {
    const [volume, pool] = findVolume(call);
    const facts = await copyImage(volume, pool, call);
    await deleteStagedSource(volume, pool);
    return { volume: facts };
  },
  undo: (call) => undoCreate(...findVolume(call), call),
};

export const createVolumeJob: JobHandler<"create-volume"> = {
  async run(call) {
    const [volume, pool] = findVolume(call);
    if ((await findCreatedFile(volume, pool)) === null)
      await createBlankFile(toWriter(call, volume, pool), pool, volume, volume.sizeBytes ?? 0);
    return {};
  },
  undo: (call) => undoCreate(...findVolume(call), call),
};

/** The pool refuses a file that QEMU has open, in case the task was cancelled and the volume attached since. */
export const resizeVolumeJob: JobHandler<"resize-volume"> = {
  async run(call) {
    const [volume, pool] = findVolume(call);
    await pool.marks.check(volumeMarkOwner(volume), volume.generation ?? GENERATION, "none above");
    const { sizeBytes } = await growVolume(pool, expectVolume(volume), volume.sizeBytes ?? 0, call);
    call.step(STEPS.diskGrown, `${volumeReference(volume)}, ${formatBytes(sizeBytes)}`);
    return {};
  },
  undo: null,
};

export const removeVolumeJob: JobHandler<"remove-volume"> = {
  async run(call) {
    await removeVolume(...findVolume(call), call);
    return {};
  },
  undo: null,
};

function findVolume({ task, view, pools }: Call): [Volume, StoragePool] {
  const volume = view().volumes.get(task.object.id);
  if (volume === undefined) throw notFound("volume", task.object.name);
  const pool = pools.get(volume.pool);
  if (pool === undefined) throw notFound("pool", volume.pool);
  return [volume, pool];
}

/** Only one task at a time works on such a volume, so its marks always have the same generation. */
const GENERATION = 1;

/** The file extension selects the format. Without a known one, the source's format is kept. */
export function formatFromName(file: string): VolumeFormat | null {
  return file.endsWith(".raw") ? "raw" : file.endsWith(".qcow2") ? "qcow2" : null;
}

/** Takes the volume's mark, and returns its file if an earlier attempt has created it. */
async function findCreatedFile(volume: Volume, pool: StoragePool): Promise<VolumeInfo | null> {
  await pool.marks.add(volumeMarkOwner(volume), GENERATION);
  const mark = await pool.marks.read(volumeMarkOwner(volume), GENERATION);
  return mark !== null && Object.hasOwn(mark.making, volume.file) ? await pool.stat(volume.file) : null;
}

function toWriter(call: Call, volume: Volume, pool: StoragePool): FileWriter {
  return { ...call, confirmAttempt: stampInMark(pool, { owner: volumeMarkOwner(volume), generation: GENERATION }, volume.file) };
}

/** Throws `exists` if a file with that name exists that this volume's task did not create. */
async function copyImage(volume: Volume, pool: StoragePool, call: Call): Promise<VolumeMetadata> {
  const there = await findCreatedFile(volume, pool);
  if (there !== null) return await readMetadata(volume, pool, there, call, false);
  // A pool without files has converted the image, so there is no file to download.
  const remote =
    volume.copy === true && !hasFiles(pool.pool)
      ? await tryImageCopies(call.view(), volume, (copy) => call.openVolume(copy, call.signal))
      : null;
  await using _ = deferAsync(async () => await remote?.close());
  const from = remote?.location ?? (await fetchSource(volume, pool, call));
  const writer = toWriter(call, volume, pool);
  const what = `${formatText(describeSource(volume.source))} to ${volumeReference(volume)}`;
  if (from.kind === "foreign") return await readMetadata(volume, pool, await convertImage(writer, volume, pool, from, what), call, false);
  const format = chooseFormat(pool.pool, formatFromName(volume.file) ?? from.format);
  const keepBitmaps = volume.image !== undefined && volume.checksum !== undefined;
  // The source is a file even if the pool has none.
  const content = await identifyContent(volume, from);
  const made = await copyIntoFile(writer, pool, { ...volume, format }, from, { what, keepBitmaps });
  return { ...(await readMetadata(volume, pool, made, call, true)), ...content };
}

async function convertImage(
  writer: FileWriter,
  volume: Volume,
  pool: StoragePool,
  { path }: ForeignFile,
  what: string,
): Promise<VolumeInfo> {
  writer.step?.(STEPS.copyStarted, what);
  const { importDisk } = await import("../../storage/import/convert.ts");
  const { findFile, listDirectory } = await import("../../storage/import/source.ts");
  const file = volume.file;
  const source = formatText(volume.source);
  const range = await findFile(path);
  if (range === null) throw notFound("file", source);
  // The files next to an upload or a download belong to others.
  const place = source.startsWith("/")
    ? { name: basename(path), siblings: listDirectory(dirname(path)) }
    : { name: isUrlSource(source) ? source : "the uploaded file" };
  const options = { ...toCreateOptions(writer, volume, `converting ${what}`), format: formatFromName(file) };
  const made = await importDisk(pool, file, { ...place, file: range }, options);
  writer.step?.(STEPS.copyFinished, `${volumeReference(volume)}, ${formatBytes(made.allocatedBytes)}`);
  return made;
}

/** Returns the location of the volume's source once it is complete on this node. */
async function fetchSource(volume: Volume, pool: StoragePool, call: Call): Promise<VolumeLocation | ForeignFile> {
  const { checksum = null } = volume;
  const source = formatText(volume.source);
  if (volume.copy === true || isUrlSource(source)) return await download(volume, pool, call);
  const captured = parseCaptureSource(volume.source);
  if (captured !== null) return await requireUnusedVolume(captured.reference, call);
  const upload = parseUploadSource(source);
  if (upload === null) return await call.openHostImage(source);
  if (pool.uploads === undefined) throw unsupportedError(pool.pool, "uploading");
  const isRaw = volume.isSourceRaw === true;
  const file = await pool.uploads.get(upload.name, { bytes: upload.bytes, checksum, isForeign: isRaw }, call);
  return isRaw && file.kind === "foreign" ? { kind: "file", path: file.path, format: "raw" } : file;
}

/** Throws `conflict` if the volume is open, because the copy would be inconsistent. */
async function requireUnusedVolume(reference: string, call: Call): Promise<VolumeLocation> {
  const { pool: name } = parseVolumeReference(reference);
  const pool = call.pools.get(name);
  if (pool === undefined) throw notFound("pool", name);
  return (await openVolume(pool, expectSource(call.view(), reference, call.job.nodeId), { exclusive: true }, call)).location;
}

/** Called once the volume has its own copy, or is abandoned. */
async function deleteStagedSource(volume: Volume, pool: StoragePool): Promise<void> {
  await pool.downloads?.drop(volumeMarkOwner(volume));
  const upload = volume.copy === true ? null : parseUploadSource(volume.source);
  if (upload !== null) await pool.uploads?.drop(upload.name);
}

/** Resumes after a crash. */
async function download(volume: Volume, pool: StoragePool, call: Call): Promise<VolumeLocation | ForeignFile> {
  if (pool.downloads === undefined) throw unsupportedError(pool.pool, "downloading");
  const { checksum = null, image = "" } = volume;
  const url = formatText(volume.source);
  const what = volume.copy === true ? `image ${image}` : formatText(describeSource(url));
  const options = { signal: call.signal, progress: reportBytes(call, `downloading ${what}`) };
  const at =
    volume.copy === true
      ? await pool.downloads.receive(
          volumeMarkOwner(volume),
          { name: what, checksum, isRaw: formatFromName(volume.file) === "raw", open: () => call.openImage(volume, call.signal) },
          options,
        )
      : await pool.downloads.get(volumeMarkOwner(volume), { url, checksum, transfer: call.transferImage }, options);
  call.step(STEPS.downloaded, what);
  return at;
}

async function undoCreate(volume: Volume, pool: StoragePool, call: Call): Promise<void> {
  const owner = volumeMarkOwner(volume);
  const stamp = (await pool.marks.read(owner, GENERATION))?.making[volume.file];
  if (stamp !== undefined && (await pool.delete(volume.file, { signal: call.signal, stamp })))
    call.step(STEPS.diskDeleted, volumeReference(volume));
  await deleteStagedSource(volume, pool);
  await pool.marks.remove(owner, GENERATION);
}

/** Throws `conflict` while another process has the file open. */
async function removeVolume(volume: Volume, pool: StoragePool, call: Call): Promise<void> {
  await confirmDeletion(call.view(), call.job.nodeId!, pool, [volume]);
  for (const { id, source } of volume.role.kind === "leftover" ? (volume.role.staged ?? []) : []) {
    const upload = parseUploadSource(source);
    await (upload === null ? pool.downloads?.drop(id) : pool.uploads?.drop(upload.name));
  }
  const vmId = findLastVmId(volume);
  const { generation = GENERATION } = volume;
  await pool.marks.check(volumeMarkOwner(volume), generation, "none above");
  // A volume that was adopted after a recovery may have been a replica too.
  for (const number of [0, 1]) await pool.increments?.discard(volume.file, number);
  if (await pool.delete(volume.file, { signal: call.signal })) call.step(STEPS.diskDeleted, volumeReference(volume));
  await pool.marks.remove(volumeMarkOwner(volume), generation);
  if (vmId !== undefined) await unmarkIfUnused(call.view(), vmId, pool, call.job.nodeId);
}

/** Deletes the VM's marks from a pool where it has no disk. Nothing else would: deleting a VM only cleans up its current pools. */
async function unmarkIfUnused(view: View, vmId: string, pool: StoragePool, nodeId: string | null): Promise<void> {
  const vm = view.vms.get(vmId) ?? view.trash.get(vmId)?.vm;
  if (vm === undefined) return await pool.marks.remove(vmOwner(vmId), Number.MAX_SAFE_INTEGER);
  const pools = listDefinitions(vm).flatMap(({ disks }) =>
    disks.flatMap((disk) => (isOwnDisk(disk) ? [disk.pool, disk.nvramPool] : parsePoolName(disk.source ?? ""))),
  );
  const arriving = listOpenTasks(view, vmId).filter((task) => task.state !== "rolling-back");
  const hasLeft = !pool.pool.shared && vm.homeNodeId !== nodeId && findClaim(vm, nodeId ?? "") === null;
  if ((pools.includes(pool.pool.name) && !hasLeft) || arriving.some((task) => task.targetPool === pool.pool.name)) return;
  await pool.marks.remove(vmOwner(vmId), vm.generation);
}

/** @param isVerbatim the file is known to equal its source, so the source's checksum applies to it */
async function readMetadata(
  volume: Volume,
  pool: StoragePool,
  { format, sizeBytes }: VolumeInfo,
  call: Call,
  isVerbatim: boolean,
): Promise<VolumeMetadata> {
  if (volume.image === undefined || volume.copy === true || (isVerbatim && volume.checksum !== undefined)) return { format, sizeBytes };
  const { location: at } = await openVolume(pool, expectNewFile(volume.file, format), { exclusive: false }, call);
  if (at.kind !== "file") return { format, sizeBytes };
  const checksum = await computeChecksum(at.path, "sha256", `computing the checksum of ${volumeReference(volume)}`, call);
  return { format, sizeBytes, checksum, ...(await identifyContent(volume, at)) };
}

/** A copy inherits this from its original, and an image of a VM's disk is a disk whatever the guest wrote to it. */
async function identifyContent({ image, copy, source }: Volume, at: VolumeLocation): Promise<Pick<VolumeMetadata, "isIso">> {
  const isImport = image !== undefined && copy !== true && parseCaptureSource(source) === null;
  return isImport && (await isIsoFile(at)) ? { isIso: true } : {};
}
