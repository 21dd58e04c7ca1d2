/**
 * Identifies a disk image from its header. `qemu-img info` is avoided because it probes the format, and a qcow2 header can reference a
 * backing or data file anywhere on the node, which a copy would then expose. Layout: QEMU docs/interop/qcow2.txt.
 */
import type { FileHandle } from "node:fs/promises";
import { lstat, open } from "../../base/files/no-follow.ts";
import { invalid, notFound, type RoostError } from "../../base/errors.ts";
import { lastOutputLine, type RunOptions } from "../../base/process/run.ts";
import { MAX_DISK_BYTES } from "../../model/vm/validate-disks.ts";
import { errorCode } from "../dir/errors.ts";
import { type HostDirs, resolveAllowedFile } from "../dir/allowed-paths.ts";
import {
  detectForeignFormat,
  findDecompressor,
  hasIsoDescriptor,
  rejectNonImage,
  rejectText,
  rejectTruncated,
  SAMPLE_BYTES,
} from "./validate-content.ts";
import type { CallOptions, ForeignFile, VolumeFormat, VolumeLocation } from "../pool.ts";
import { runTool } from "../confine.ts";

export type ImageHeader =
  | { format: VolumeFormat; sizeBytes: number; trouble: string | null; hasBacking?: true; hasBitmaps?: true }
  /** A format that roost does not use for volumes, such as `vmdk`. */
  | { format: "foreign"; name: string };

const HEADER_BYTES = 104;
const AUTOCLEAR_BITMAPS = 1n;
const INCOMPATIBLE_CORRUPT = 1n << 1n;
const INCOMPATIBLE_DATA_FILE = 1n << 2n;

const OTHER_FORMATS: [magic: string, name: string][] = [
  ["KDMV", "vmdk"],
  ["# Disk DescriptorFile", "vmdk"],
  ["vhdxfile", "vhdx"],
  ["conectix", "vhd"],
  ["QED\0", "qed"],
  ["<<< ", "vdi"],
];

/** `trouble` says why a qcow2 file must not be used, or is null. A file without a known magic number is raw. */
export async function readImageHeader(file: FileHandle, fileBytes: number): Promise<ImageHeader> {
  const bytes = Buffer.alloc(HEADER_BYTES);
  const { bytesRead } = await file.read(bytes, 0, HEADER_BYTES, 0);
  return parseImageHeader(bytes, fileBytes, bytesRead);
}

/** @param bytes the start of the file, padded with zeros */
export function parseImageHeader(bytes: Buffer, fileBytes: number, bytesRead = Math.min(fileBytes, HEADER_BYTES)): ImageHeader {
  const text = bytes.toString("latin1", 0, bytesRead);
  if (text.startsWith("QFI\xfb")) return readQcow2(bytes, bytesRead);
  const foreign = OTHER_FORMATS.find(([magic]) => text.startsWith(magic));
  if (foreign !== undefined) return { format: "foreign", name: foreign[1] };
  return rawHeader(fileBytes);
}

/** The backing file that the header of a qcow2 image names. Null if there is none, or if the file is not a qcow2 image. */
export async function readBackingName(path: string): Promise<string | null> {
  await using file = await open(path, "r");
  const header = Buffer.alloc(20);
  const { bytesRead } = await file.read(header, 0, header.length, 0);
  if (bytesRead < header.length || header.toString("latin1", 0, 4) !== "QFI\xfb") return null;
  // The format's maximum length.
  const name = Buffer.alloc(Math.min(header.readUInt32BE(16), 1023));
  const at = Number(header.readBigUInt64BE(8));
  if (at === 0 || !Number.isSafeInteger(at) || name.length === 0) return null;
  const read = await file.read(name, 0, name.length, at);
  return name.toString("utf8", 0, read.bytesRead);
}

/** A raw file has no header, so its length is the disk size. */
export function rawHeader(fileBytes: number): ImageHeader {
  return { format: "raw", sizeBytes: fileBytes, trouble: null };
}

function readQcow2(bytes: Buffer, bytesRead: number): ImageHeader {
  if (bytesRead < 72) return { format: "qcow2", sizeBytes: 0, trouble: "its header is truncated" };
  const version = bytes.readUInt32BE(4);
  const features = version >= 3 && bytesRead >= 80 ? bytes.readBigUInt64BE(72) : 0n;
  const sizeBytes = Number(bytes.readBigUInt64BE(24));
  let trouble: string | null = null;
  if (version !== 2 && version !== 3) trouble = `qcow2 version ${version} is not supported`;
  else if (bytes.readUInt32BE(32) !== 0) trouble = "it is encrypted";
  else if ((features & INCOMPATIBLE_DATA_FILE) !== 0n) trouble = "it uses an external data file";
  else if ((features & INCOMPATIBLE_CORRUPT) !== 0n) trouble = "it is marked as corrupt";
  else if (sizeBytes > MAX_DISK_BYTES) trouble = "its header declares a size over 1024 TiB";
  if (trouble === null && bytes.readBigUInt64BE(8) !== 0n)
    return { format: "qcow2", sizeBytes, trouble: "it has a backing file", hasBacking: true };
  const hasBitmaps = version >= 3 && (bytes.readBigUInt64BE(88) & AUTOCLEAR_BITMAPS) !== 0n;
  return { format: "qcow2", sizeBytes, trouble, ...(hasBitmaps && { hasBitmaps }) };
}

/** Opens a local image to import. Throws `denied` if the API may not read it, `not-found`, or `invalid` if it is not a regular file. */
export async function openHostImage(path: string, dirs: HostDirs): Promise<VolumeLocation | ForeignFile> {
  let real, info;
  try {
    real = await resolveAllowedFile(path, dirs);
    info = await lstat(real);
  } catch (error) {
    if (!["ENOENT", "ENOTDIR"].includes(errorCode(error))) throw error;
    throw notFound("file", path, "the path must exist on the node that imports it; choose another node with `--node`");
  }
  if (!info.isFile()) throw invalid("file", `${path} is not a regular file`);
  return await verifyImage(await identifyImage(real, path), path);
}

const CHECK_TIMEOUT_MS = 5 * 60_000;
/** Exit codes of `qemu-img check`. Leaked clusters only waste space. */
const CHECK_EXIT = { failed: 1, corrupt: 2, leaks: 3 };

/**
 * Refuses a complete file that is truncated or damaged, or only text. QEMU would silently read zeros where data is missing. A qcow2 image that cannot
 * be checked is refused too.
 * @param name for people
 * @param options `isVerified`: the file matches its publisher's checksum, so it is complete whatever its partition table says
 */
export async function verifyImage(
  image: VolumeLocation | ForeignFile,
  name: string,
  options?: CallOptions & { isVerified?: boolean },
): Promise<VolumeLocation | ForeignFile> {
  // The owner of a file named *.raw vouches for its content.
  if (image.kind !== "file" || image.path.endsWith(".raw")) return image;
  const file = await open(image.path, "r");
  try {
    const { size } = await file.stat();
    if (image.format === "raw") {
      const { buffer, bytesRead } = await file.read(Buffer.alloc(SAMPLE_BYTES), 0, SAMPLE_BYTES, 0);
      const sample = buffer.subarray(0, bytesRead);
      rejectText(name, sample, size);
      if (options?.isVerified !== true) rejectTruncated(name, sample, size);
      return image;
    }
    // qemu-img would open the other files that a header names.
    requireUsableImage(name, await readImageHeader(file, size), "qcow2");
  } finally {
    await file.close();
  }
  const { code, stderr } = await runTool(["qemu-img", "check", "-q", "-f", "qcow2", image.path], {
    what: `checking ${name}`,
    timeoutMs: CHECK_TIMEOUT_MS,
    signal: options?.signal,
    read: [image],
    okExitCodes: [0, ...Object.values(CHECK_EXIT)],
  });
  const hint = "download it again; `qemu-img check -f qcow2 FILE` shows the details";
  if (code === CHECK_EXIT.corrupt) throw invalid("file", `${name} is truncated or corrupt`, hint);
  if (code === CHECK_EXIT.failed)
    throw invalid("file", `${name} could not be checked: ${lastOutputLine(stderr)}`, `stop any VM that is using it, or ${hint}`);
  const dataEnd = await findDataEnd((args, more) =>
    runTool(["qemu-img", ...args, "-f", "qcow2", image.path], {
      ...more,
      read: [image],
      timeoutMs: CHECK_TIMEOUT_MS,
      signal: options?.signal,
    }),
  );
  if (dataEnd > (await lstat(image.path)).size) throw invalid("file", `${name} is truncated or corrupt`, hint);
  return image;
}

/** Where a qcow2 file's last data ends. `qemu-img check` overlooks a file that ends within its last cluster. */
export async function findDataEnd(qemuImg: (args: string[], options: RunOptions) => Promise<unknown>): Promise<number> {
  let end = 0;
  let rest = "";
  const onOutput = (text: string): void => {
    const entries = (rest + text).split("}");
    rest = entries.pop() ?? "";
    for (const entry of entries) {
      const [, length = 0, offset = 0] = /"length": (\d+).*"data": true.*"offset": (\d+)/.exec(entry) ?? [];
      end = Math.max(end, Number(offset) + Number(length));
    }
  };
  await qemuImg(["map", "--output=json"], { onData: (chunk) => onOutput(chunk.toString()) });
  return end;
}

/** Checks that an image may be used as a disk of this format, null: of its own. Throws `invalid` with what to do. */
export function requireUsableImage(
  name: string,
  header: ImageHeader,
  format: VolumeFormat | null,
  mayHaveBacking = false,
): { format: VolumeFormat; sizeBytes: number; hasBitmaps?: true } {
  const actual = header.format === "foreign" ? header.name : header.format;
  if (header.format === "foreign") throw foreignFormatError(name, actual);
  if (format !== null && format !== header.format)
    throw invalid(
      "format",
      `${name} is in ${actual} format, not ${format}`,
      actual === "raw"
        ? "set format: raw"
        : "set format: qcow2; or, if it is a raw disk and the guest wrote the qcow2 header, rename the file to end in .raw and give the disk its `size`",
    );
  if (header.trouble !== null && !(mayHaveBacking && header.hasBacking === true))
    throw invalid("name", `${name} cannot be used: ${header.trouble}`, describeConversion(actual));
  return { format: header.format, sizeBytes: header.sizeBytes, ...(header.hasBitmaps === true && { hasBitmaps: true }) };
}

export function foreignFormatError(name: string, format: string): RoostError {
  const hint = format === "qed" ? describeConversion(format) : "convert it with `roost volume import`";
  return invalid("format", `${name} is in ${format} format, which cannot be used as a disk`, hint);
}

/** Without -f qemu-img would probe the format. It also copies in every file that the header names, hence the condition. */
function describeConversion(format: string): string {
  return `if you trust its source, convert it with \`qemu-img convert -f ${format} -O qcow2 FILE NEW_FILE\``;
}

/** Identifies an image file. Throws `invalid`, using `name` in the message, if it is clearly not a disk or is one that roost cannot use. */
export async function inspectImage(path: string, name: string): Promise<VolumeLocation> {
  await using file = await open(path, "r");
  const { size } = await file.stat();
  // The extension is the owner's declaration of the format.
  const isRaw = path.endsWith(".raw");
  const { buffer, bytesRead } = await file.read(Buffer.alloc(512), 0, 512, 0);
  if (size === 0) throw invalid("file", `${name} is empty`);
  if (!isRaw) rejectNonImage(name, buffer.subarray(0, bytesRead));
  const { format } = requireUsableImage(name, isRaw ? rawHeader(size) : await readImageHeader(file, size), null);
  return { kind: "file", path, format };
}

/** Whether it is a raw file with an ISO 9660 file system. Devices and network volumes are not read. */
export async function isIsoFile(location: VolumeLocation): Promise<boolean> {
  if (location.kind !== "file" || location.format !== "raw") return false;
  await using file = await open(location.path, "r");
  return hasIsoDescriptor((await file.read(Buffer.alloc(SAMPLE_BYTES), 0, SAMPLE_BYTES, 0)).buffer);
}

/** Like `inspectImage`, but it also accepts a file that an import can convert. */
export async function identifyImage(path: string, name: string): Promise<VolumeLocation | ForeignFile> {
  await using file = await open(path, "r");
  const start = Buffer.alloc(512);
  const end = Buffer.alloc(512);
  await file.read(start, 0, 512, 0);
  await file.read(end, 0, 512, Math.max(0, (await file.stat()).size - 512));
  const isForeign = findDecompressor(start) !== undefined || detectForeignFormat(start, end) !== null || /\.(vmdk|vhd)$/i.test(name);
  return isForeign && !path.endsWith(".raw") ? { kind: "foreign", path } : await inspectImage(path, name);
}
