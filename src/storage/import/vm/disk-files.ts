/** Finds the files that make up one disk, and its size. */
import { invalid, type RoostError } from "../../../base/errors.ts";
import { formatBytes } from "../../../base/units.ts";
import type { ForeignDisk } from "../../../model/import/foreign-vm.ts";
import { detectForeignFormat } from "../../images/validate-content.ts";
import { corruptError, type FileSource, readBytes, type Siblings } from "../source.ts";
import { toPlainName } from "../tar.ts";
import { readVmdkChain, rejectStaleBase } from "../vmdk.ts";
import { rejectUnusableHyperVDisk } from "../hyper-v.ts";

const SECTOR = 512;

export interface DiskData {
  name: string;
  sizeBytes: number;
  /** The image is their concatenation. */
  chunks: FileSource[];
  /** The chunks, and a vmdk's extents and parents. */
  files: FileSource[];
}

async function findSibling({ siblings }: FileSource, name: string): Promise<FileSource | null> {
  // A pool keeps other users' uploads in hidden files.
  const file = /^[^.\0][^\0]{0,250}$/.test(name) ? await siblings?.find(name) : null;
  return file ? { name, file, siblings } : null;
}

export async function requireSibling(description: FileSource, reference: string, { address }: ForeignDisk): Promise<FileSource> {
  const name = toPlainName(reference);
  const found = await findSibling(description, name);
  if (found !== null) return found;
  const hint = `links are not followed, and \`--disk ${address}=FILE\` names another file`;
  throw invalid("file", `there is no file ${JSON.stringify(name)} next to ${description.name}`, hint);
}

/** An OVF states the size of its disks, and may split their files into chunks. */
export async function findOvfDisk(description: FileSource, disk: ForeignDisk): Promise<DiskData> {
  const { chunkBytes, fileBytes = 0 } = disk;
  const name = toPlainName(disk.file ?? "");
  const chunkName = (i: number): string => `${name}.${String(i).padStart(9, "0")}`;
  const chunks = [await requireSibling(description, chunkBytes === undefined ? name : chunkName(0), disk)];
  while (chunks.at(-1)?.file.length === chunkBytes) {
    const next = await findSibling(description, chunkName(chunks.length));
    if (next === null) break;
    chunks.push(next);
  }
  const stored = chunks.reduce((total, { file }) => total + file.length, 0);
  if (stored < fileBytes) throw corruptError(name, `it has ${stored} of ${fileBytes} bytes`);
  const isWhole = chunks.length === 1;
  // A guest may have written the header of another format to it.
  const isRaw = isWhole && disk.gzip !== true && /\.(?:raw|img)$/i.test(name) && stored === disk.sizeBytes;
  const own = isWhole && !isRaw ? await inspectImage(chunks[0]!) : null;
  if (disk.isDelta === true && own?.hasParent !== true) throw parentDiskError(disk);
  if (isRaw) return { name, chunks: [{ ...chunks[0]!, format: "raw" }], files: chunks, sizeBytes: stored };
  return { name, chunks, files: own?.files ?? chunks, sizeBytes: requireSize(name, disk.sizeBytes ?? own?.sizeBytes) };
}

/** Only a vmdk's own reference to its parent is followed. Without one, the parent's data would read as zeros. */
export function parentDiskError({ address }: ForeignDisk): RoostError {
  const hint = `export the VM without delta disks, or pass the complete disk with \`--disk ${address}=FILE\``;
  return invalid("file", `the OVF descriptor says that disk ${address} has only the changes to a parent disk`, hint);
}

/** The description or the name decides whether it is raw, as on the original host, because a guest may have written the first bytes of a raw disk. */
export async function findDisk(source: FileSource, disk: ForeignDisk): Promise<DiskData> {
  const { name, file, siblings } = source;
  const base = toPlainName(disk.file ?? "").replace(/-\d{6}\.vmdk$/i, "");
  if (disk.isDelta === true && [`${base}.vmdk`, `${base}-flat.vmdk`].includes(name))
    throw invalid("file", `${name} lacks the changes since the VM's snapshot`, `use ${toPlainName(disk.file ?? "")} instead`);
  if (siblings !== undefined) await rejectStaleBase(name, siblings);
  const isNamedRaw = !/\.(?:vmdk|qcow2|a?vhdx?|vdi|gz|xz|zst)$/i.test(name) || name.endsWith("-flat.vmdk");
  if (disk.isRaw === true && !isNamedRaw && name !== toPlainName(disk.file ?? ""))
    throw invalid(
      "file",
      `disk ${disk.address} is described as raw, but ${name} is not named like a raw disk`,
      "pass the raw file, or change the description",
    );
  if (!(disk.isRaw ?? isNamedRaw)) {
    await rejectUnusableHyperVDisk(source);
    const own = await inspectImage(source);
    return { name, chunks: [source], files: own?.files ?? [source], sizeBytes: requireSize(name, own?.sizeBytes ?? disk.sizeBytes) };
  }
  if (disk.isRaw === undefined && !name.endsWith("-flat.vmdk")) await rejectRenamedImage(source, disk);
  if (file.length < (disk.sizeBytes ?? 1)) throw corruptError(name, `it is smaller than its disk of ${formatBytes(disk.sizeBytes ?? 0)}`);
  return { name, chunks: [{ ...source, format: "raw" }], files: [source], sizeBytes: file.length };
}

/** A preallocated image is larger than its disk, so it would pass for a raw one. */
async function rejectRenamedImage({ name, file }: FileSource, disk: ForeignDisk): Promise<void> {
  const described = /(?<!-flat)\.(qcow2|vmdk|vhdx|vdi)$/i.exec(disk.file ?? "")?.[1]?.toLowerCase();
  if (described === undefined || file.length < SECTOR) return;
  const start = await readBytes(file, 0, SECTOR);
  const format = start.toString("latin1", 0, 3) === "QFI" ? "qcow2" : detectForeignFormat(start, start);
  if (format === described)
    throw invalid(
      "file",
      `${name} is named like a raw disk, but has a ${format} header`,
      `if it is a copy of ${toPlainName(disk.file ?? "")}, end its name with .${format}`,
    );
}

/** Null unless it is a vmdk or qcow2 file. */
async function inspectImage(source: FileSource): Promise<(Pick<DiskData, "files" | "sizeBytes"> & { hasParent?: boolean }) | null> {
  const start = await readBytes(source.file, 0, SECTOR);
  const files = [source];
  if (start.toString("latin1", 0, 3) === "QFI") return { files, sizeBytes: Number(start.readBigUInt64BE(24)) };
  if (detectForeignFormat(start, start) !== "vmdk") return null;
  const siblings: Siblings = {
    list: () => Promise.resolve([]),
    async find(name) {
      const found = await findSibling(source, name);
      if (found !== null) files.push(found);
      return found?.file ?? null;
    },
  };
  const [top, parent] = await readVmdkChain({ ...source, siblings });
  return {
    files,
    hasParent: parent !== undefined,
    sizeBytes: (top?.extents ?? []).reduce((total, { sectors }) => total + sectors * SECTOR, 0),
  };
}

function requireSize(name: string, sizeBytes: number | null | undefined): number {
  if (!sizeBytes) throw invalid("file", `the size of the disk in ${name} is unknown`, "convert it to qcow2 or vmdk first");
  return sizeBytes;
}
