/**
 * The files that definitions name: CDs, kernels, images, sources and disks in place. There are so few names that each is soon used again. So each
 * file has a label in a block that no guest writes to, and every copy of it shows where it came from.
 */
import type { View } from "../../src/model/view.ts";
import { BLOCKS } from "./testbed.ts";

export const NAMES = {
  imported: ["named-a.raw", "named-b.raw"],
  images: ["named-x", "named-y"],
  volumes: ["data-a", "data-b"],
  vms: ["db", "db-old"],
  /** These are put into a pool by hand, like the disks of another hypervisor (foreign-disks.ts). */
  placed: ["vm-1-disk-named.raw", "vm-2-disk-named.raw"],
  cd: "vm-3-disk-named.iso",
  kernel: "vm-4-disk-named.kernel",
} as const;

/** A guest writes to the blocks before it, and to the last one. */
export const LABEL_BLOCK = BLOCKS.written - 1;

export function isNamedFile(nameOrPath: string): boolean {
  return nameOrPath.includes("named");
}

/** True for an error about a named file that roost does not have either. Whether it was allowed to go is judged when it is deleted. */
export function isAboutAbsentFile({ volumes }: View, message: string): boolean {
  const [, pool = / in pool "(\w+)"/.exec(message)?.[1], file] = /"(?:(\w+)\/)?([\w.-]*named[\w.-]*)".* not found/.exec(message) ?? [];
  if (file === undefined) return false;
  return ![...volumes.values()].some(
    (row) => row.pool === pool && row.file === file && row.state === "ready" && row.role.kind !== "in-place",
  );
}

export function createLabelledContent(label: string): string {
  return ("named".padEnd(LABEL_BLOCK * BLOCKS.bytes, "\0") + label).padEnd((LABEL_BLOCK + 2) * BLOCKS.bytes, "\0");
}

/** Undefined for a disk that does not come from a named file. */
export function findLabel(blocks: ReadonlyMap<number, string>): string | undefined {
  return /^label\d+$/.exec(blocks.get(LABEL_BLOCK) ?? "")?.[0];
}
