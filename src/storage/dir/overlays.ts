/**
 * Detects external snapshots of a volume, such as those from `virsh snapshot-create-as --disk-only` and backup tools that use it. The guest
 * then writes to a qcow2 overlay, so reopening the volume itself would lose everything written since, and invalidate the snapshot.
 */
import { dirname, isAbsolute, join } from "node:path";
import { listRegularFiles, lstat, resolveLinks } from "../../base/files/no-follow.ts";
import { precondition } from "../../base/errors.ts";
import { ANY_ERRNO, ignore } from "../../base/failures.ts";
import { shellQuote } from "../../base/text/shell-quote.ts";
import { errorCode } from "./errors.ts";
import { readBackingName } from "../images/header.ts";
import type { VolumeFormat } from "../pool.ts";

/** Volumes of VMs, as roost makes them, are complete files. Most files of a pool are such volumes and need not be read. */
const VM_VOLUME_PATTERN = /^(?:vm|vol)-[0-9a-f-]{36}(?:-[a-z]+)?\.(?:raw|qcow2)$/;

/**
 * Throws `precondition` if the volume's newest data are in an overlay. The header of an unrecorded file may be forged, for example by a guest that roost
 * does not manage, so the hint never advises a command that writes to the volume.
 * @param rawPaths real paths of the files that are recorded as raw
 */
export async function requireNoOverlay(
  { path, format }: { path: string; format: VolumeFormat },
  rawPaths: ReadonlySet<string>,
  work: string,
): Promise<void> {
  const overlay = await findNewerOverlay(path, rawPaths);
  if (overlay === null) return;
  throw precondition(
    "external-snapshot",
    `${work}: the latest data is not in ${path} but in ${overlay}, a snapshot created outside of roost`,
    `if you took that snapshot, flatten it into a new file (\`qemu-img convert -f qcow2 -O ${format} ${shellQuote(overlay)} NEW_FILE\`), move both old files out of the pool, and give the new file the volume's name. If you did not, the file may be another guest's disk with a forged header; move it out of this directory without merging it`,
  );
}

/** Returns the sibling file with newer data than the volume at `path`, or null. An older file was already merged into the volume. */
async function findNewerOverlay(path: string, rawPaths: ReadonlySet<string>): Promise<string | null> {
  const dir = dirname(path);
  const { mtimeMs } = await lstat(path);
  for (const name of await listRegularFiles(dir)) {
    // A guest decides how a raw disk begins, and could imitate the header of a snapshot.
    if (name.startsWith(".") || name.endsWith(".raw") || VM_VOLUME_PATTERN.test(name)) continue;
    const other = join(dir, name);
    try {
      if (other === path || rawPaths.has(other) || (await lstat(other)).mtimeMs < mtimeMs) continue;
      const backing = await readBackingName(other);
      if (backing === null) continue;
      // The name is untrusted. One that cannot be resolved is not this volume's.
      if (
        (await resolveLinks(isAbsolute(backing) ? backing : join(dir, backing)).catch(ignore([ANY_ERRNO, "ERR_INVALID_ARG_VALUE"]))) ===
        path
      )
        return other;
    } catch (error) {
      // The file has disappeared meanwhile.
      if (errorCode(error) !== "ENOENT") throw error;
    }
  }
  return null;
}
