/** Builds disk images of the guest that checks its own memory. See memory.S for its source and output. */
import { BOOT_SECTOR_DISK_BYTES } from "./boot-sector.ts";

/** memory.S assembled, without its parameters and boot signature (and the zeros before them). */
const CODE_HEX = [
  "fa31c08ed8b002e6920f0116ed7c0f20c00c010f22c0ea1b7c0800b8100000008ed88ed0bc007c0000fcbf00001000893f83c7043b3df67d000072f3",
  "bec97c0000e864000000833dfa7d000000745831edbf000010008d042f39077526ff0783c7043b3dfa7d000072ec393f751583c7043b3df67d000072",
  "f145b02ee835000000ebcebed27c0000e81d000000b908000000c1c70489f883e00f8a80dd7c0000e811000000e2ebf4ebfdac84c07419e802000000",
  "ebf488c466bafd03eca82074fb88e066baf803eec366696c6c65640d0a000d0a434f52525550542000303132333435363738396162636465661700ed",
  "7c00000000ffff0000009bcf00ffff00000093cf",
].join("");

const MIB = 2 ** 20;
const PARAMETERS_OFFSET = 502;

/**
 * @param filledMib how much memory the guest fills. The VM needs at least 2 MiB more.
 * @param hotMib how much of that it keeps rewriting; less than `filledMib`. With 0 the guest halts once the memory is filled.
 */
export function memoryGuestDisk(filledMib: number, hotMib: number): Buffer {
  const disk = Buffer.alloc(BOOT_SECTOR_DISK_BYTES);
  disk.write(CODE_HEX, "hex");
  const toEnd = (mib: number): number => (mib === 0 ? 0 : (1 + mib) * MIB);
  disk.writeUInt32LE(toEnd(filledMib), PARAMETERS_OFFSET);
  disk.writeUInt32LE(toEnd(hotMib), PARAMETERS_OFFSET + 4);
  disk.writeUInt16LE(0xaa55, PARAMETERS_OFFSET + 8);
  return disk;
}
