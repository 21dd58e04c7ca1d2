/**
 * Tells whether a file that describes its own layout has lost its end. QEMU reads zeros there without an error, and swtpm starts a new TPM.
 * Layouts: QEMU docs/interop/qcow2.txt, and swtpm's swtpm_nvstore_linear.h.
 */
import type { FileHandle } from "node:fs/promises";
import { open } from "../../base/files/no-follow.ts";

const QCOW2_MAGIC = "QFI\xfb";
const TPM_MAGIC = "nilmptws\x01";
const HEADER_BYTES = 192;
/** QEMU refuses an image with a larger table. */
const MAX_TABLE_BYTES = 2 ** 25;
const OFFSET_MASK = 0x00ff_ffff_ffff_fe00n;
const INCOMPATIBLE = { dirty: 1n, extendedL2: 16n };
const L2_FLAGS = { zero: 1n, compressed: 1n << 62n };
const PARALLEL_READS = 16;

/** The file may be in use, because it only ever grows then. False for a file of any other kind. */
export async function isTruncated(path: string, kind: "qcow2" | "tpm"): Promise<boolean> {
  const neededBytes = await measure(path, kind);
  // Only opening it again makes an NFS client ask for the current length.
  await using file = await open(path, "r");
  return (await file.stat()).size < neededBytes;
}

export async function hasQcow2Magic(path: string): Promise<boolean> {
  await using file = await open(path, "r");
  return (await read(file, 0, QCOW2_MAGIC.length)).toString("latin1") === QCOW2_MAGIC;
}

async function measure(path: string, kind: "qcow2" | "tpm"): Promise<number> {
  await using file = await open(path, "r");
  const { size } = await file.stat();
  const header = await read(file, 0, HEADER_BYTES);
  const magic = kind === "qcow2" ? QCOW2_MAGIC : TPM_MAGIC;
  if (!magic.startsWith(header.toString("latin1", 0, Math.min(size, magic.length)))) return 0;
  if (kind === "tpm") return measureTpmState(header);
  return size < 72 ? 72 : await measureQcow2(file, header, size);
}

/** Each entry has the offset and the length of its data. */
function measureTpmState(header: Buffer): number {
  let end = HEADER_BYTES;
  for (let at = 12; at < HEADER_BYTES; at += 12) end = Math.max(end, header.readUInt32LE(at) + header.readUInt32LE(at + 4));
  return end;
}

interface Qcow2 {
  file: FileHandle;
  clusterBits: number;
  clusterBytes: number;
  sizeBytes: number;
  hasSubclusters: boolean;
}

/** Returns a length that the file must have. It is exact only if the file is shorter. */
async function measureQcow2(file: FileHandle, header: Buffer, fileBytes: number): Promise<number> {
  const isVersion3 = header.readUInt32BE(4) >= 3;
  const features = isVersion3 ? header.readBigUInt64BE(72) : 0n;
  const clusterBits = header.readUInt32BE(20);
  const clusterBytes = 2 ** clusterBits;
  const l1 = { at: Number(header.readBigUInt64BE(40)), bytes: 8 * header.readUInt32BE(36) };
  const refcounts = { at: Number(header.readBigUInt64BE(48)), bytes: clusterBytes * header.readUInt32BE(56) };
  if (clusterBits < 9 || clusterBits > 21 || Math.max(l1.bytes, refcounts.bytes) > MAX_TABLE_BYTES) return 0;
  const tablesEnd = Math.max(l1.at + l1.bytes, refcounts.at + refcounts.bytes);
  if (tablesEnd > fileBytes) return tablesEnd;

  const sizeBytes = Number(header.readBigUInt64BE(24));
  const image = { file, clusterBits, clusterBytes, sizeBytes, hasSubclusters: (features & INCOMPATIBLE.extendedL2) !== 0n };
  const refcountBlocks = toOffsets(await read(file, refcounts.at, refcounts.bytes));
  const l2Tables = toOffsets(await read(file, l1.at, l1.bytes));
  const metadataEnd = [...refcountBlocks, ...l2Tables].reduce((end, at) => (at === 0 ? end : Math.max(end, at + clusterBytes)), 0);
  if (metadataEnd > fileBytes) return metadataEnd;

  // Every cluster in use is counted, so this one read usually settles it. But QEMU counts a cluster before it writes it, and may crash in between.
  const refcountBits = isVersion3 ? 2 ** header.readUInt32BE(96) : 16;
  const isCounted = (features & INCOMPATIBLE.dirty) === 0n;
  if (isCounted && (await findCountedEnd(image, refcountBlocks, refcountBits)) <= fileBytes) return 0;
  return await findDataEnd(image, l2Tables);
}

async function findCountedEnd({ file, clusterBytes }: Qcow2, blocks: readonly number[], refcountBits: number): Promise<number> {
  for (let index = blocks.length - 1; index >= 0; index--) {
    if (blocks[index] === 0) continue;
    const lastByte = (await read(file, blocks[index]!, clusterBytes)).findLastIndex((byte) => byte !== 0);
    if (lastByte >= 0) return Math.ceil(((index * clusterBytes + lastByte + 1) * 8) / refcountBits) * clusterBytes;
  }
  return 0;
}

/** QEMU flushes a cluster before the table that refers to it, so a crash leaves no such reference beyond the end. */
async function findDataEnd(image: Qcow2, l2Tables: readonly number[]): Promise<number> {
  const { file, clusterBytes, hasSubclusters } = image;
  const entryBytes = hasSubclusters ? 16 : 8;
  const pending = l2Tables.entries();
  let end = 0;
  async function readTables(): Promise<void> {
    for (const [index, at] of pending) {
      if (at === 0) continue;
      const table = await read(file, at, clusterBytes);
      for (let offset = 0; offset < clusterBytes; offset += entryBytes) {
        const guestOffset = ((index * clusterBytes + offset) / entryBytes) * clusterBytes;
        end = Math.max(end, findClusterEnd(image, table, offset, guestOffset));
      }
    }
  }
  await Promise.all(Array.from({ length: PARALLEL_READS }, readTables));
  return end;
}

/** Returns 0 for a cluster without data in the file. */
function findClusterEnd(
  { clusterBits, clusterBytes, sizeBytes, hasSubclusters }: Qcow2,
  table: Buffer,
  at: number,
  guestOffset: number,
): number {
  const entry = table.readBigUInt64BE(at);
  if (entry === 0n || guestOffset >= sizeBytes) return 0;
  if ((entry & L2_FLAGS.compressed) !== 0n) {
    const offsetBits = 70 - clusterBits;
    const start = Number(BigInt.asUintN(offsetBits, entry));
    const moreSectors = Number(BigInt.asUintN(clusterBits - 8, entry >> BigInt(offsetBits)));
    // It ends anywhere in its last sector.
    return Math.max(start, start - (start % 512) + 512 * moreSectors) + 1;
  }
  const start = Number(entry & OFFSET_MASK);
  const allocatedShare = hasSubclusters ? 1 - Math.clz32(table.readUInt32BE(at + 12)) / 32 : Number((entry & L2_FLAGS.zero) === 0n);
  return start === 0 || allocatedShare === 0 ? 0 : start + Math.min(allocatedShare * clusterBytes, sizeBytes - guestOffset);
}

function toOffsets(table: Buffer): number[] {
  return Array.from({ length: table.length / 8 }, (_, i) => Number(table.readBigUInt64BE(8 * i) & OFFSET_MASK));
}

/** What is beyond the end reads as zeros. */
async function read(file: FileHandle, at: number, bytes: number): Promise<Buffer> {
  const buffer = Buffer.alloc(bytes);
  await file.read(buffer, 0, bytes, at);
  return buffer;
}
