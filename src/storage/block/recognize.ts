/** Recognizes the disk of a block pool, whichever cluster it is from, so that nothing suggests erasing it. */
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import { MIB } from "../../base/units.ts";

/** LVM's metadata and ZFS's label have names in plain text. They are in the first MiB of the disk, or of a partition that starts after it. */
const HEAD_BYTES = 2 * MIB;
/** The name of a volume group or ZFS pool that roost has created, of a catalog, or of a volume's device. */
const OWN_NAME = /roost(?:[\da-f]{8}\b|-catalog|-[\da-f]{12}-)/;
/** Where libblkid looks. The farthest are a LUKS2 header at 4 MiB, and a Promise RAID's at 1.5 MiB from the end. */
const SIGNATURE_BYTES = { head: 5 * MIB, tail: 2 * MIB };
const TIMEOUT_MS = 8_000;

/** It misses a pool in a ZFS pool that roost did not create, and a directory pool. Throws if the disk cannot be read. */
export async function hasPoolData(path: string): Promise<boolean> {
  return OWN_NAME.test((await readEnd(path, "head", HEAD_BYTES)).toString("latin1"));
}

/** Call it before you take a disk without signatures for empty: wipefs stops at a read error, and reports neither that nor a signature. */
export async function requireReadable(path: string, timeoutMs = TIMEOUT_MS): Promise<void> {
  await readEnd(path, "head", SIGNATURE_BYTES.head, timeoutMs);
  await readEnd(path, "tail", SIGNATURE_BYTES.tail, timeoutMs);
}

async function readEnd(path: string, end: "head" | "tail", bytes: number, timeoutMs = TIMEOUT_MS): Promise<Buffer> {
  const chunks: Buffer[] = [];
  await runProgram(end, [`--bytes=${bytes}`, "--", path], {
    privileges: PRIVILEGES.fileTool,
    files: { trustedReadOnly: [path] },
    what: `reading ${path}`,
    timeoutMs,
    onData: (chunk) => void chunks.push(chunk),
  });
  return Buffer.concat(chunks);
}
