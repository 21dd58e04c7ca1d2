/** Runs the Ceph of another Debian release. The test must have a mount namespace of its own. */
import { existsSync, mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Test } from "tap";
import { ensureUnpacked } from "../../../scripts/lab/alternate-release.ts";
import { cephMissing } from "../../support/real/ceph.ts";
import { shell } from "./loop-devices.ts";

const CEPH_PACKAGES = ["ceph-mon", "ceph-mgr", "ceph-osd"];
const PACKAGES = { trixie: CEPH_PACKAGES, sid: [...CEPH_PACKAGES, "qemu-utils", "qemu-block-extra"] };

/** Python stands for the bindings that the coordinator uses. */
const PROGRAMS = [
  "ceph-authtool",
  "ceph-mon",
  "ceph-mgr",
  "ceph-osd",
  "ceph-bluestore-tool",
  "ceph-monstore-tool",
  "ceph-objectstore-tool",
  "crushtool",
  "monmaptool",
  "python3",
];

/** Starts the test again in a mount namespace of its own, unless it has one. @returns why it cannot run here, or false */
export function enterMountNamespace(): string | false {
  const reason = cephMissing || ((process.getuid?.() !== 0 || !existsSync("/usr/bin/mmdebstrap")) && "needs root and mmdebstrap");
  if (reason !== false || process.argv.includes("--unshared")) return reason;
  const words = ["unshare", "--mount", process.execPath, ...process.execArgv, process.argv[1]!, "--unshared"];
  return process.execve!("/usr/bin/unshare", words, process.env);
}

/** Returns the root of its files. The first call downloads them. */
export function unpackCeph(t: Test, release: keyof typeof PACKAGES): Promise<string> {
  return ensureUnpacked("Ceph", release, PACKAGES[release], (line) => t.comment(line));
}

/** Replaces the programs by renaming, as dpkg does, but in an overlay. Each new one runs with `root`'s /usr, and so with its own plugins. */
export function installPrograms(root: string, more: readonly string[] = []): void {
  for (const name of [...PROGRAMS, ...more]) {
    const path = `/usr/bin/${name}`;
    const script = `#!/bin/sh\nexec unshare --mount sh -c 'mount --bind "$0/usr" /usr && exec "$@"' "${root}" ${path} "$@"\n`;
    writeFileSync(`${path}.new`, script, { mode: 0o755 });
    renameSync(`${path}.new`, path);
  }
}

/** Keeps changes to /usr/bin from the host. Call it before a daemon starts, so that the daemon sees its program replaced. */
export function overlayPrograms(t: Test): void {
  const dir = mkdtempSync(join(tmpdir(), "roost-overlay-"));
  shell(`mount -t tmpfs tmpfs ${dir}; mkdir ${dir}/upper ${dir}/work
    mount -t overlay -o lowerdir=/usr/bin,upperdir=${dir}/upper,workdir=${dir}/work overlay /usr/bin`);
  t.teardown(() => {
    shell(`umount --lazy /usr/bin ${dir}`);
    rmSync(dir, { recursive: true });
  });
}
