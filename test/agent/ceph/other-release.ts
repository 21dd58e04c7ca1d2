/** Runs the Ceph of another Debian release, in a mount namespace whose /usr is that release's. The programs' jails inherit it. */
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Test } from "tap";
import { ensureUnpacked } from "../../../scripts/lab/alternate-release.ts";
import { cephMissing } from "../../support/real/ceph.ts";
import { shell } from "./loop-devices.ts";

const DAEMONS = ["ceph-mon", "ceph-mgr", "ceph-osd"];
/** What the jail, the agent and the tests run besides Ceph. */
const TOOLS = "coreutils dash mount perl-base procps util-linux qemu-utils qemu-block-extra".split(" ");

/** Starts the test again in a mount namespace of its own, unless it has one. @returns why it cannot run here, or false */
export function enterMountNamespace(): string | false {
  const reason = cephMissing || ((process.getuid?.() !== 0 || !existsSync("/usr/bin/mmdebstrap")) && "needs root and mmdebstrap");
  if (reason !== false || process.argv.includes("--unshared")) return reason;
  const words = ["unshare", "--mount", process.execPath, ...process.execArgv, process.argv[1]!, "--unshared"];
  return process.execve!("/usr/bin/unshare", words, process.env);
}

/** Returns the root of its files. The first call downloads them, which works only before `installRelease`. */
export function unpackCeph(t: Test, release: "trixie" | "sid"): Promise<string> {
  return ensureUnpacked("Ceph", release, [...DAEMONS, ...TOOLS], (line) => t.comment(line));
}

/** Every program that starts from now on is that of the release. Those that are running keep their files. */
export function installRelease(root: string): void {
  shell(`mount --bind -o ro ${root}/usr /usr`);
}

/**
 * Call it before the daemons start. The function that it returns installs a release as dpkg would, so that the running daemons also see their
 * programs deleted. An overlay keeps that from the host.
 */
export function prepareUpgrade(t: Test): (root: string) => void {
  const dir = mkdtempSync(join(tmpdir(), "roost-overlay-"));
  shell(`mount -t tmpfs tmpfs ${dir}; mkdir ${dir}/upper ${dir}/work ${dir}/bin
    mount -t overlay -o lowerdir=/usr/bin,upperdir=${dir}/upper,workdir=${dir}/work overlay ${dir}/bin
    mount --bind ${dir}/bin /usr/bin`);
  t.teardown(() => {
    shell(`umount --lazy ${dir}`);
    rmSync(dir, { recursive: true });
  });
  return (root) => {
    installRelease(root);
    for (const name of DAEMONS) rmSync(join(dir, "bin", name));
  };
}
