/** Recognizes the disk of a block pool, whichever cluster it is from, so that nothing suggests erasing it. */
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import { MIB } from "../../base/units.ts";

/** LVM's metadata and ZFS's label have names in plain text. They are in the first MiB of the disk, or of a partition that starts after it. */
const HEAD_BYTES = 2 * MIB;
/** The name of a volume group or ZFS pool that roost has created, of a catalog, or of a volume's device. */
const OWN_NAME = /roost(?:[\da-f]{8}\b|-catalog|-[\da-f]{12}-)/;
const TIMEOUT_MS = 8_000;

/** It misses a pool in a ZFS pool that roost did not create, and a directory pool. Throws if the disk cannot be read. */
export async function hasPoolData(path: string): Promise<boolean> {
  const chunks: Buffer[] = [];
  await runProgram("head", [`--bytes=${HEAD_BYTES}`, "--", path], {
    privileges: PRIVILEGES.fileTool,
    files: { trustedReadOnly: [path] },
    what: `reading ${path}`,
    timeoutMs: TIMEOUT_MS,
    onData: (chunk) => void chunks.push(chunk),
  });
  return OWN_NAME.test(Buffer.concat(chunks).toString("latin1"));
}
