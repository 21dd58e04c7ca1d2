/**
 * Refuses the Hyper-V disks that would lose data or not be readable, and says what to do. roost does not merge checkpoints, because QEMU cannot
 * read a differencing disk. The layouts are from [MS-VHDX] and the Virtual Hard Disk Image Format Specification.
 */
import { join } from "node:path";
import { invalid } from "../../base/errors.ts";
import { ANY_ERRNO, ignore } from "../../base/failures.ts";
import { readdir } from "../../base/files/no-follow.ts";
import { formatList } from "../../base/text/words.ts";
import { detectForeignFormat, findVhdFooter } from "../images/validate-content.ts";
import { type FileRange, type FileSource, readBytes } from "./source.ts";

interface HyperVDisk {
  /** The ID by which a differencing disk refers to this one. */
  id: string;
  /** For a differencing disk: text that contains its parent's ID. */
  parent: string | null;
  sectorBytes: number;
}

const KIB = 1_024;
const DISK_NAME = /\.a?vhdx?$/i;
const VHD_DIFFERENCING = 4;
const VHDX_HAS_PARENT = 2;
/** The first four bytes of each GUID. */
const VHDX_IDS = { metadata: "06a27c8b", parameters: "3767a1ca", sectorSize: "1dbf4181", parentLocator: "2d5fd3a8" };

function formatMergeHint(newest: string): string {
  const merged = "Convert-VHD -Path NEWEST -DestinationPath merged.vhdx -VHDType Dynamic";
  return `delete the VM's checkpoints in Hyper-V, which merges them, and export it again; or run \`${merged}\` on Windows, where NEWEST is ${newest}`;
}

/** Does nothing for other formats. */
export async function rejectUnusableHyperVDisk({ name, file, siblings }: FileSource): Promise<void> {
  const disk = await readDisk(file);
  if (disk !== null && disk.parent !== null) {
    const reason = `${name} is a differencing disk, which has only the changes since a checkpoint`;
    throw invalid("file", reason, formatMergeHint("the last file of its chain"));
  }
  if (disk?.sectorBytes === 4 * KIB) {
    const hint = "in Hyper-V, add a disk with `New-VHD -LogicalSectorSizeBytes 512`, and copy the files to it in the guest";
    throw invalid("file", `${name} has 4 KiB logical sectors, so a guest would not find its partitions on a disk of roost`, hint);
  }
  const stem = /^(.*)\.vhdx?(?:\.(?:gz|xz|zst))?$/i.exec(name)?.[1]?.toLowerCase();
  if (siblings === undefined || (disk === null && stem === undefined)) return;
  for (const other of await siblings.list()) {
    // The name also gives away a checkpoint that is compressed or incomplete, and the ID one whose files were renamed.
    const isNamed = /^(.*)_[-\da-f]{36}\.avhdx?(?:\.\w+)?$/i.exec(other)?.[1]?.toLowerCase() === (stem ?? null);
    const child = disk !== null && DISK_NAME.test(other) ? await siblings.find(other) : null;
    if (isNamed || (child !== null && (await readDisk(child))?.parent?.includes(disk!.id) === true))
      throw invalid("file", `${name} lacks the changes in its checkpoint ${other}`, formatMergeHint("the .avhdx file that the VM uses"));
  }
}

/** The configuration of an export is in an undocumented format. */
export async function rejectHyperVExport(path: string): Promise<void> {
  const disks = await readdir(join(path, "Virtual Hard Disks")).catch(ignore(ANY_ERRNO, null));
  if (disks === null && !/\.vmcx$/i.test(path)) return;
  const names = disks?.filter((name) => DISK_NAME.test(name)) ?? [];
  const hint = `import each disk in "Virtual Hard Disks"${names.length > 0 ? ` (${formatList(names)})` : ""} with \`roost image import\``;
  throw invalid("file", `${path} is a Hyper-V VM, of which roost can import only the disks`, `${hint}; see \`roost docs hyper-v\``);
}

async function readDisk(file: FileRange): Promise<HyperVDisk | null> {
  const end = await readBytes(file, file.length - 512, 512);
  const format = detectForeignFormat(await readBytes(file, 0, 512), end);
  if (format === "vhdx") return await readVhdx(file);
  const footer = format === "vhd" ? findVhdFooter(end) : null;
  if (footer === null) return null;
  const isChild = footer.readUInt32BE(60) === VHD_DIFFERENCING;
  const parent = isChild ? await readBytes(file, Number(footer.readBigUInt64BE(16)) + 40, 16) : null;
  return { id: footer.toString("hex", 68, 84), parent: parent?.toString("hex") ?? null, sectorBytes: 512 };
}

/** Items that are missing read as zeros. QEMU reports such a file as corrupt. */
async function readVhdx(file: FileRange): Promise<HyperVDisk> {
  const first = await readBytes(file, 64 * KIB, 48);
  const second = await readBytes(file, 128 * KIB, 48);
  const header = first.readBigUInt64LE(8) >= second.readBigUInt64LE(8) ? first : second;
  const metadataAt = Number(findEntry(await readBytes(file, 192 * KIB + 16, 64 * KIB), VHDX_IDS.metadata)?.readBigUInt64LE(16) ?? -1);
  const table = await readBytes(file, metadataAt, 64 * KIB);
  const readItem = (id: string, length: number): Promise<Buffer> => {
    const entry = findEntry(table, id);
    return readBytes(file, entry === undefined ? -1 : metadataAt + entry.readUInt32LE(16), length);
  };
  const hasParent = ((await readItem(VHDX_IDS.parameters, 8)).readUInt32LE(4) & VHDX_HAS_PARENT) !== 0;
  const locator = hasParent ? (await readItem(VHDX_IDS.parentLocator, 64 * KIB)).toString("utf16le") : null;
  // As text, the first three fields of a GUID are big-endian.
  const id = [header.subarray(32, 36).swap32(), header.subarray(36, 40).swap16(), header.subarray(40, 48)];
  return {
    id: Buffer.concat(id).toString("hex"),
    parent: locator?.toLowerCase().replaceAll("-", "") ?? null,
    sectorBytes: (await readItem(VHDX_IDS.sectorSize, 4)).readUInt32LE(0),
  };
}

/** The region table and the metadata table both have entries of 32 bytes that start with a GUID. */
function findEntry(table: Buffer, id: string): Buffer | undefined {
  for (let at = 0; at < table.length; at += 32) if (table.toString("hex", at, at + 4) === id) return table.subarray(at, at + 32);
  return undefined;
}
