/** The file systems that a node cannot work without. */
import { stat, statfs } from "node:fs/promises";
import { dirname } from "node:path";
import { ignore } from "../../base/failures.ts";
import { formatBytes } from "../../base/units.ts";

export interface Space {
  role: keyof typeof ROLES;
  freeBytes: number;
  totalBytes: number;
  /** The share of its inodes that is free. */
  freeInodes: number;
}

const GIB = 2 ** 30;
const MIB = 2 ** 20;

/** A warning comes below `warnBytes`, or below a tenth of the size if that is more, up to four times `warnBytes`. */
const ROLES = {
  data: {
    label: "the data directory",
    warnBytes: 5 * GIB,
    errorBytes: GIB,
    harm: "the node will stop if the disk fills up",
    fix: "free up space, or choose a directory on another disk with `--data`",
  },
  system: {
    label: "the system disk",
    warnBytes: GIB,
    errorBytes: 200 * MIB,
    harm: "libvirt cannot start VMs if it fills up",
    fix: "free up space, for example with `journalctl --vacuum-size=500M` and `apt clean`",
  },
  run: {
    label: "/run",
    warnBytes: 32 * MIB,
    errorBytes: 4 * MIB,
    harm: "no VM can start if it fills up",
    fix: "find what fills it with `du -xh /run | sort -h`, and delete that; or enlarge it with `mount -o remount,size=20% /run`",
  },
} as const;

/** Each file system once, in the role that needs the most. */
export async function measureSpace(dataDir: string, usesHost: boolean): Promise<Space[]> {
  const paths: [Space["role"], string][] = [["data", dataDir]];
  if (usesHost) paths.push(["system", "/var/lib"], ["system", "/var/log"], ["run", "/run"]);
  const byDevice = new Map<number, Space>();
  for (const [role, wanted] of paths) {
    const { path, dev } = await findExisting(wanted);
    const { bavail, blocks, bsize, files, ffree } = await statfs(path);
    // Btrfs has no fixed number of inodes, and reports none.
    byDevice.getOrInsert(dev, { role, freeBytes: bavail * bsize, totalBytes: blocks * bsize, freeInodes: files > 0 ? ffree / files : 1 });
  }
  return [...byDevice.values()];
}

/** The data directory may not exist yet. */
async function findExisting(path: string): Promise<{ path: string; dev: number }> {
  const found = await stat(path).catch(ignore("ENOENT"));
  return found === undefined ? await findExisting(dirname(path)) : { path, dev: found.dev };
}

/** Null if there is enough. */
export function checkSpace({
  role,
  freeBytes,
  totalBytes,
  freeInodes,
}: Space): { subject: string; isError: boolean; what: string; todo: string } | null {
  const { label, warnBytes, errorBytes, harm, fix } = ROLES[role];
  const isLow = freeBytes < Math.min(4 * warnBytes, Math.max(warnBytes, totalBytes / 10));
  if (!isLow && freeInodes >= 0.05) return null;
  const left = isLow ? `${formatBytes(freeBytes)} of free space` : `${Math.floor(100 * freeInodes)}% of its inodes free`;
  const isError = freeBytes < errorBytes || freeInodes < 0.01;
  return { subject: `space in ${label}`, isError, what: `${label} has only ${left}; ${harm}`, todo: fix };
}
