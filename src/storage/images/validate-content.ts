/** Any file is a valid raw image. These checks catch the files that would be imported as one and then fail to boot. Each throws `invalid`. */
import { invalid } from "../../base/errors.ts";
import { formatBytes } from "../../base/units.ts";
import { formatCount } from "../../base/text/words.ts";

const SECTOR_BYTES = 512;
const VDI_SIGNATURE = 0xbeda107f;
/** Where ISO 9660 has its primary volume descriptor (ECMA-119, 8.4). */
const ISO_DESCRIPTOR = 32_768;
/** How much of a file's beginning the checks need. */
export const SAMPLE_BYTES = ISO_DESCRIPTOR + 2_048;

const COMPRESSORS: [magic: string, program: string][] = [
  ["\xfd7zXZ\0", "xz"],
  ["\x1f\x8b", "gzip"],
  ["BZh", "bzip2"],
  ["\x28\xb5\x2f\xfd", "zstd"],
  // pzstd starts with a skippable frame.
  ["\x50\x2a\x4d\x18", "zstd"],
  ["\x04\x22\x4d\x18", "lz4"],
  ["\x89LZO\0", "lzop"],
  ["LZIP", "lzip"],
];

const ARCHIVES: [magic: string, type: string][] = [
  ["PK\x03\x04", "zip"],
  ["7z\xbc\xaf\x27\x1c", "7z"],
  ["Rar!\x1a\x07", "RAR"],
  ["!<arch>\n", "ar"],
  ["07070", "cpio"],
  ["MSCF\0", "cabinet"],
  ["MSWIM\0", "WIM"],
  ["\xed\xab\xee\xdb", "RPM"],
];

const VM_IMPORT_HINT = "import it with `roost vm import FILE`";
const CHECK_URL_HINT = "use the URL of the image itself, and check that the URL does not require a login and has not expired";

function detectFileType(sample: Buffer): { what: string; hint: string } | null {
  const start = sample.toString("latin1");
  const program = detectCompressor(sample);
  if (program !== undefined)
    return { what: `compressed with ${program}`, hint: `decompress it with \`${program} -d\`, and import the result` };
  if (start.startsWith("VMA\0")) return { what: "a Proxmox VE backup (VMA)", hint: VM_IMPORT_HINT };
  const isTar = start.startsWith("ustar", 257);
  if (isTar && start.slice(0, 100).includes(".ovf\0")) return { what: "an OVA archive", hint: VM_IMPORT_HINT };
  const archive = isTar ? "tar" : ARCHIVES.find(([magic]) => start.startsWith(magic))?.[1];
  if (archive !== undefined) return { what: `an archive (${archive})`, hint: "extract it, and import the image inside" };
  if (!isText(sample)) return null;
  const text = sample.toString("utf8").trimStart();
  if (/^(<!--[^]*?-->\s*)?<(!doctype\s+html|html|head|body)\b/i.test(text))
    return { what: "a web page", hint: "use the URL of the image itself, not of the page that links to it" };
  if (/^<[?!a-z]/i.test(text)) return { what: "an XML document, such as an error page", hint: CHECK_URL_HINT };
  if (/^(\{\s*["}]|\[\s*[{"\]])/.test(text)) return { what: "a JSON document, such as an error response", hint: CHECK_URL_HINT };
  if (text.startsWith("version https://git-lfs")) return { what: "a Git LFS pointer", hint: "fetch the image with `git lfs pull`" };
  return null;
}

/** The program that compressed a file, by its first bytes. */
export function detectCompressor(start: Buffer): string | undefined {
  return COMPRESSORS.find(([magic]) => start.toString("latin1", 0, magic.length) === magic)?.[1];
}

/** Only the programs that image imports support. */
export function findDecompressor(start: Buffer): string | undefined {
  return ["xz", "gzip", "zstd"].find((supported) => supported === detectCompressor(start));
}

/** Recognizes the formats that imports convert, by a file's first and last sector. */
export function detectForeignFormat(start: Buffer, end: Buffer): "vmdk" | "vmdk-delta" | "vmdk-tar" | "vhdx" | "vhd" | "vdi" | null {
  const text = start.toString("latin1", 0, SECTOR_BYTES);
  if (text.startsWith("QFI\xfb")) return null;
  if (/^(KDMV|(\xef\xbb\xbf)?\s*# Disk ?Descriptor ?File|version=\d\r?\n)/.test(text)) return "vmdk";
  if (/^(COWD|\xbe\xba\xfe\xca)/.test(text)) return "vmdk-delta";
  if (text.startsWith("ustar", 257) && text.slice(0, 100).includes(".vmdk\0")) return "vmdk-tar";
  if (text.startsWith("vhdxfile")) return "vhdx";
  if (start.readUInt32LE(64) === VDI_SIGNATURE) return "vdi";
  // A fixed VHD has only a footer.
  return text.startsWith("conectix") || findVhdFooter(end) !== null ? "vhd" : null;
}

/** Takes a file's last 512 bytes. Before 2004, Virtual PC wrote a footer of 511. */
export function findVhdFooter(end: Buffer): Buffer | null {
  const at = end.subarray(0, 9).indexOf("conectix");
  return at < 0 ? null : end.subarray(at);
}

function isText(sample: Buffer): boolean {
  return sample.every((byte) => byte >= 0x20 || byte === 0x09 || byte === 0x0a || byte === 0x0d);
}

/** Recognises archives, compressed files and documents by their first 512 bytes. */
export function rejectNonImage(name: string, sample: Buffer): void {
  const found = detectFileType(sample);
  if (found !== null) throw invalid("file", `${name} is not a disk image: it is ${found.what}`, found.hint);
}

/** Plain text has no magic number. It is refused if it is shorter than the sample and not a whole number of sectors, like "403 Forbidden". */
export function rejectText(name: string, sample: Buffer, fileBytes: number): void {
  if (fileBytes < SAMPLE_BYTES && fileBytes % SECTOR_BYTES !== 0 && isText(sample))
    throw invalid(
      "file",
      `${name} is not a disk image: it is ${formatBytes(fileBytes)} of plain text, possibly an error message`,
      CHECK_URL_HINT,
    );
}

/** Refuses a raw image that is shorter than its partition table or ISO 9660 descriptor says. */
export function rejectTruncated(name: string, sample: Buffer, fileBytes: number): void {
  const declared = readDeclaredSize(sample);
  if (declared === null || declared.bytes <= fileBytes) return;
  throw invalid(
    "file",
    `${name} is truncated: it is ${formatCount(fileBytes, "byte")} long, but its ${declared.by} requires ${formatCount(declared.bytes, "byte")}`,
    `download it again; if it was trimmed on purpose, extend it first with \`truncate -s ${declared.bytes} FILE\``,
  );
}

export function hasIsoDescriptor(sample: Buffer): boolean {
  return sample.length >= SAMPLE_BYTES && sample.toString("latin1", ISO_DESCRIPTOR, ISO_DESCRIPTOR + 6) === "\x01CD001";
}

/** Layouts: UEFI specification, 5.2 (MBR) and 5.3 (GPT). */
function readDeclaredSize(sample: Buffer): { bytes: number; by: string } | null {
  // This comes first, because the partition table of a hybrid ISO may cover padding that the file lacks.
  if (hasIsoDescriptor(sample))
    return { bytes: sample.readUInt32LE(ISO_DESCRIPTOR + 80) * sample.readUInt16LE(ISO_DESCRIPTOR + 128), by: "ISO 9660 file system" };
  if (sample.length < SECTOR_BYTES || sample.readUInt16LE(510) !== 0xaa55) return null;
  const by = "partition table";
  // A GPT header is in the second sector, and names the last one, which holds its backup.
  for (const sectorBytes of [SECTOR_BYTES, 4_096])
    if (sample.length >= sectorBytes + 40 && sample.toString("latin1", sectorBytes, sectorBytes + 8) === "EFI PART")
      return { bytes: (Number(sample.readBigUInt64LE(sectorBytes + 32)) + 1) * sectorBytes, by };
  const entries = [446, 462, 478, 494].map((at) => sample.subarray(at, at + 16));
  // A boot sector without a partition table has code or text here, which shows as an invalid boot flag.
  if (entries.some((entry) => entry[0] !== 0 && entry[0] !== 0x80)) return null;
  // Type 0 is unused. Type 0xee protects a GPT, and its size may be a placeholder.
  const ends = entries.map((entry) => (entry[4] === 0 || entry[4] === 0xee ? 0 : entry.readUInt32LE(8) + entry.readUInt32LE(12)));
  return { bytes: Math.max(...ends) * SECTOR_BYTES, by };
}
