/**
 * The only way to a volume's data from outside this directory (test/tidy.test.ts). It compares the file with what the cluster has recorded, and
 * refuses one that is shorter, of another format, outdated, or under another tool's overlay. QEMU would accept each of these, and show zeros or old data.
 */
import { notFound, precondition, RoostError } from "../base/errors.ts";
import { shellQuote } from "../base/text/shell-quote.ts";
import { formatVolumeLocation } from "../model/pool/pool.ts";
import {
  describeAcceptance,
  describeDamage,
  describeOverlayRemedy,
  type ExpectedFile,
  type FoundFile,
  mayBeConverted,
} from "../model/volume/expected-file.ts";
import type { ReadableDisk } from "./copy/disk-reader.ts";
import type { AttachRequest, CallOptions, StoragePool, VolumeInfo } from "./pool.ts";
import { ignore } from "../base/failures.ts";
import { vmOwner } from "../model/volume/names.ts";

export interface OpenRequest extends Omit<AttachRequest, "format"> {
  /** The caller needs no data that is in an overlay, or gets it from the QEMU that has the overlay open. Ignored with `exclusive`. */
  mayBeBase?: boolean;
}

export class VolumeDamagedError extends RoostError {
  /** As in "is an empty file". */
  readonly problem: string;
  /** See `describeAcceptance`. */
  readonly acceptance: string;

  constructor({ pool }: StoragePool, expected: ExpectedFile, found: FoundFile, problem: string) {
    const acceptance = describeAcceptance(expected, found);
    const reason = `volume ${formatVolumeLocation(pool, expected.file)} ${problem}`;
    super(
      { kind: "precondition", code: "volume-damaged", reason },
      `put the complete file back, or use another copy of its data${acceptance}`,
    );
    this.problem = problem;
    this.acceptance = acceptance;
  }
}

/** Returns null if the file does not exist. @throws VolumeDamagedError */
export async function verifyVolume(pool: StoragePool, expected: ExpectedFile): Promise<VolumeInfo | null> {
  const info = await pool.stat(expected.file);
  if (info === null) return null;
  const hasStructure = info.format === "qcow2" || expected.content === "tpm";
  const isTruncated = info.isTruncated ?? (hasStructure && (await pool.files?.listTruncated([expected.file]))?.length === 1);
  const found = { ...info, isTruncated };
  const problem = describeDamage(expected, found) ?? (await checkInheritedFile(pool, expected));
  if (problem !== null) throw new VolumeDamagedError(pool, expected, found, problem);
  if (mayBeConverted(expected, info) && (await pool.files?.looksLikeQcow2(expected.file)) === true)
    throw convertedError(pool, expected, info);
  return info;
}

/**
 * An old copy of a pool's disk has the same marker and the same files as the disk itself, but not the mark of the VM's last run. A file that was
 * moved into the pool after that run is in no mark at all.
 */
async function checkInheritedFile({ marks }: StoragePool, { file, measured }: ExpectedFile): Promise<string | null> {
  if (measured?.lastRun === undefined) return null;
  const { vmId, generation, earlier } = measured.lastRun;
  if (await marks.check(vmOwner(vmId), generation - 1, "none above").then(() => false, ignore("conflict", true))) return null;
  for (const one of earlier)
    if ((await marks.read(vmOwner(vmId), one))?.volumes.includes(file) === true)
      return "is from before the VM's last run, so this storage is an older copy of the pool";
  return null;
}

function convertedError({ pool }: StoragePool, expected: ExpectedFile, found: FoundFile): RoostError {
  const reason = `volume ${formatVolumeLocation(pool, expected.file)} is in qcow2 format, not raw`;
  const accept = expected.measured === undefined ? "" : `run \`roost volume accept-file ${expected.volume?.id ?? ""}\`, and `;
  const hint =
    expected.volume?.role.kind === "in-place"
      ? `${accept}give the disk \`format: qcow2\` and the file a name that does not end in .raw; if it is a raw disk whose guest wrote that header, give the disk \`size: ${found.sizeBytes}B\``
      : "convert it back with `qemu-img convert -f qcow2 -O raw FILE NEW_FILE`, and give the new file its name";
  return precondition("volume-damaged", reason, hint);
}

/** @throws VolumeDamagedError; RoostError `precondition` for an overlay; the errors of `StoragePool.attach` */
export async function openVolume(
  pool: StoragePool,
  expected: ExpectedFile,
  want: OpenRequest,
  options?: CallOptions,
): Promise<ReadableDisk> {
  const { mayBeBase = false, ...request } = want;
  if (expected.volume?.unmergedSync !== undefined) {
    const reason = `volume ${formatVolumeLocation(pool.pool, expected.file)} was a disk replica, and its last sync has not been merged yet`;
    throw precondition("volume-not-ready", reason, "try again in a moment");
  }
  const info = await verifyVolume(pool, expected);
  if (info !== null && (request.exclusive || !mayBeBase)) await requireNoOverlay(pool, expected);
  // The pool's error for a missing file says where to put it.
  const location = await pool.attach(expected.file, { ...request, format: expected.format }, options);
  if (info === null) throw notFound(`volume in pool ${pool.pool.name}`, expected.file);
  return { location, sizeBytes: info.sizeBytes };
}

/** Returns the path on this node of a file that is read as it is, such as a kernel or a memory image. */
export async function openFile(pool: StoragePool, expected: ExpectedFile): Promise<string> {
  // A file that was put there by hand can have any content.
  if (expected.format !== null) await verifyVolume(pool, expected);
  if (expected.measured?.overlay !== undefined) await requireNoOverlay(pool, expected);
  return await pool.file(expected.file);
}

/** Enlarges a volume that nobody uses. Growing a short file would hide its loss behind zeros. */
export async function growVolume(pool: StoragePool, expected: ExpectedFile, sizeBytes: number, options?: CallOptions): Promise<VolumeInfo> {
  if ((await verifyVolume(pool, expected)) !== null) await requireNoOverlay(pool, expected);
  return await pool.resize(expected.file, sizeBytes, options);
}

/** Returns the real path of a file, to compare it with others. The file is not checked, so the path must not be opened. */
export function resolveFile(pool: StoragePool, file: string): Promise<string> {
  return pool.file(file);
}

async function requireNoOverlay({ pool, files }: StoragePool, { file, measured, volume, format }: ExpectedFile): Promise<void> {
  const refuse = (overlay: string, hint: string): RoostError =>
    precondition(
      "external-snapshot",
      `the latest data is not in ${formatVolumeLocation(pool, file)} but in ${overlay}, a snapshot created outside of roost`,
      hint,
    );
  if (volume !== undefined && measured?.overlay !== undefined) {
    const { paths, nodeName } = measured.overlay;
    throw refuse(`${paths[0]} on node ${nodeName}`, describeOverlayRemedy(volume.id, measured.overlay));
  }
  const unseen = (await files?.listOverlays([file]))?.find(({ stamp }) => measured?.staleOverlays?.includes(stamp) !== true);
  if (unseen === undefined) return;
  // No node has seen a guest use it. Its header may be forged, so the hint advises no command that writes to the volume.
  const flatten = `qemu-img convert -f qcow2 -O ${format ?? "FORMAT"} ${shellQuote(unseen.path)} NEW_FILE`;
  throw refuse(
    unseen.path,
    `if you took that snapshot and have not merged it, flatten it into a new file (\`${flatten}\`), move both old files out of the pool, and give the new file the volume's name. Otherwise move it out of this directory without merging it: it is left over, or another guest's disk with a forged header`,
  );
}
