/**
 * Finds external snapshots next to a volume, such as those from `virsh snapshot-create-as --disk-only`. Normally the VM's node has recorded them
 * (agent/vm/disks/overlay-watcher.ts). This catches those that no node has seen, because it has failed or the VM was stopped.
 */
import { dirname, isAbsolute, join } from "node:path";
import { listRegularFiles, lstatExact, resolveLinks } from "../../base/files/no-follow.ts";
import { nullIfMissing } from "../../base/errors.ts";
import { ANY_ERRNO, ignore } from "../../base/failures.ts";
import { readBackingName } from "../images/header.ts";
import type { OverlayFile } from "../pool.ts";

/** Volumes of VMs, as roost makes them, are complete files. Most files of a pool are such volumes and need not be read. */
const VM_VOLUME_PATTERN = /^(?:vm|vol)-[0-9a-f-]{36}(?:-[a-z]+)?\.(?:raw|qcow2)$/;

/**
 * @param bases the names of volumes, by their real paths
 * @param rawPaths real paths of the files that are recorded as raw
 */
export async function findOverlays(bases: ReadonlyMap<string, string>, rawPaths: ReadonlySet<string>): Promise<OverlayFile[]> {
  const found: OverlayFile[] = [];
  for (const dir of new Set([...bases.keys()].map(dirname)))
    for (const name of await listRegularFiles(dir)) {
      const path = join(dir, name);
      // A guest decides how a raw disk begins, and could imitate the header of a snapshot.
      if (name.startsWith(".") || name.endsWith(".raw") || VM_VOLUME_PATTERN.test(name) || rawPaths.has(path)) continue;
      const backing = await nullIfMissing(readBackingName(path));
      if (backing === null) continue;
      // The name is untrusted. One that cannot be resolved is no volume's.
      const real = await resolveLinks(isAbsolute(backing) ? backing : join(dir, backing)).catch(
        ignore([ANY_ERRNO, "ERR_INVALID_ARG_VALUE"], path),
      );
      const base = real === path ? undefined : bases.get(real);
      const info = base === undefined ? null : await nullIfMissing(lstatExact(path));
      if (base !== undefined && info !== null) found.push({ base, path, stamp: `${info.ino} ${info.mtimeNs} ${info.size}` });
    }
  return found;
}
