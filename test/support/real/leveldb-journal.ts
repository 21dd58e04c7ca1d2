import { readFileSync } from "node:fs";

/** How much of the file that LevelDB appends to is written: what follows is zeros (src/raft/storage/preallocate.ts). */
export function writtenBytes(path: string): number {
  return readFileSync(path).findLastIndex((byte) => byte !== 0) + 1;
}
