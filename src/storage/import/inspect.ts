/** Identifies an untrusted image, refuses one that is incomplete, and describes it to QEMU so that nothing is probed or followed. */
import { truncate, writeFile } from "../../base/files/no-follow.ts";
import { invalid } from "../../base/errors.ts";
import { parseImageHeader, requireUsableImage } from "../images/header.ts";
import {
  detectForeignFormat,
  findVhdFooter,
  rejectNonImage,
  rejectText,
  rejectTruncated,
  SAMPLE_BYTES,
} from "../images/validate-content.ts";
import { corruptError, type FileRange, type FileSource, readBytes } from "./source.ts";
import { openArchive } from "./tar.ts";
import { formatDescriptor, readVmdkChain, rejectStaleBase, type VmdkLayer } from "./vmdk.ts";
import { rejectUnusableHyperVDisk } from "./hyper-v.ts";

/** QMP's `BlockdevOptions`. */
export type Blockdev = Record<string, unknown>;

export interface InspectedImage {
  blockdev: Blockdev;
  /** The file is the disk, byte for byte. */
  isRaw: boolean;
  /** Every file that QEMU needs. */
  paths: string[];
  /** The parts that must pass `qemu-img check`. */
  checks: Blockdev[];
  /** The size of the disk, if it is known without asking QEMU. */
  sizeBytes?: number;
}

const SECTOR = 512;
const VHD_FIXED = 2;

/** @param createScratch returns the path of a new temporary file */
export async function inspectDisk(source: FileSource, createScratch: () => Promise<string>): Promise<InspectedImage> {
  const { name, file, format, siblings } = source;
  const image = (driver: string, options: Blockdev = {}): InspectedImage => {
    const blockdev = { driver, ...options, file: toRangeNode(file, { filename: file.path }) };
    return { blockdev, isRaw: driver === "raw", paths: [file.path], checks: driver === "qcow2" || driver === "vdi" ? [blockdev] : [] };
  };
  if (file.length === 0) throw invalid("file", `${name} is empty`);
  if (siblings !== undefined) await rejectStaleBase(name, siblings);
  if (format === "raw") return image("raw");
  await rejectUnusableHyperVDisk(source);
  const start = await readBytes(file, 0, SAMPLE_BYTES);
  const end = await readBytes(file, file.length - SECTOR, SECTOR);
  const found = detectForeignFormat(start, end);
  if (found === "vmdk") return await describeVmdk(await readVmdkChain(source), createScratch);
  if (found === "vmdk-tar" && format !== "vmdk")
    return await inspectDisk({ ...(await openArchive(source, ".vmdk")), format: "vmdk" }, createScratch);
  if (found === "vmdk-delta")
    throw invalid(
      "file",
      `${name} contains only the changes since a VMware snapshot`,
      "import the snapshot's descriptor, NAME-000001.vmdk",
    );
  if (format === "vmdk") throw corruptError(name, "it does not start like a vmdk");
  // QEMU itself refuses one that is truncated.
  if (found === "vhdx") return image("vhdx");
  if (found === "vdi") {
    const dataOffset = start.readUInt32LE(344);
    const blockBytes = start.readUInt32LE(376);
    const blocks = start.readUInt32LE(388);
    if (file.length < dataOffset + blocks * blockBytes) throw corruptError(name, "it ends before its data does");
    return image("vdi");
  }
  if (found === "vhd" || /\.vhd(\.(gz|xz|zst))?$/i.test(name)) {
    const footer = findVhdFooter(end);
    if (footer === null) throw corruptError(name, "its VHD footer is missing");
    // Without this option QEMU may derive the size from the geometry, and cut off the end of the disk.
    if (footer.readUInt32BE(60) !== VHD_FIXED) return image("vpc", { force_size_calc: "current_size" });
    // QEMU would take a header that the guest wrote for the real one.
    if (Number(footer.readBigUInt64BE(48)) !== file.length - footer.length)
      throw corruptError(name, "its length does not match its VHD footer");
    return await inspectDisk({ name, format: "raw", file: { ...file, length: file.length - footer.length } }, createScratch);
  }
  if (requireUsableImage(name, parseImageHeader(start, file.length), null).format === "qcow2") return image("qcow2", { backing: null });
  const sample = start.subarray(0, file.length);
  rejectNonImage(name, sample.subarray(0, SECTOR));
  rejectText(name, sample, file.length);
  rejectTruncated(name, sample, file.length);
  return image("raw");
}

async function describeVmdk(chain: VmdkLayer[], createScratch: () => Promise<string>): Promise<InspectedImage> {
  const paths: string[] = [];
  const checks: Blockdev[] = [];
  let backing: Blockdev | null = null;
  for (const layer of chain.toReversed()) {
    const descriptor = await createScratch();
    await writeFile(descriptor, formatDescriptor(layer));
    // QEMU finds an extent's footer by the length of the descriptor's file, because in a stream the two are the same file. This adds only a hole.
    for (const { file, hasFooter } of layer.extents) if (hasFooter) await truncate(descriptor, file.length);
    paths.push(descriptor, ...layer.extents.map(({ file }) => file.path));
    // The descriptor names each extent's file, and these options select its range.
    const ranges = layer.extents.map(({ file }, i) => [`extents.${i}`, toRangeNode(file, {})]);
    const own: Blockdev = { driver: "vmdk", file: { driver: "file", filename: descriptor }, ...Object.fromEntries(ranges) };
    if (layer.extents.some(({ needsCheck }) => needsCheck)) checks.push({ ...own, backing: null });
    backing = { ...own, backing };
  }
  const sizeBytes = chain[0]!.extents.reduce((sum, { sectors }) => sum + sectors * SECTOR, 0);
  // The last extent may be larger than the descriptor says.
  return { blockdev: { driver: "raw", size: sizeBytes, file: backing }, isRaw: false, paths, checks, sizeBytes };
}

function toRangeNode({ offset, length }: FileRange, file: Blockdev): Blockdev {
  return { driver: "raw", offset, size: Math.ceil(length / SECTOR) * SECTOR, file: { driver: "file", ...file } };
}
