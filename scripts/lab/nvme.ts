/** What an emulated Debian 13 machine needs for NVMe over Fabrics. The packages are unpacked once, in `.lab`. */
import { existsSync } from "node:fs";
import { chmod, mkdtemp, readdir, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { ignore } from "../../src/base/failures.ts";
import { findDebianMirror } from "../packages.ts";
import { CHECKOUT } from "./paths.ts";
import { run } from "./run.ts";

/** Returns a directory to copy over the root file system. */
export function ensureNvmeCli(): Promise<string> {
  return ensureUnpacked("nvme-cli", "trixie", "nvme-cli libnvme1t64");
}

/** Returns a kernel's directory of modules. The NVMe target has had reservations since Linux 6.13, and Debian 13 has 6.12. */
export async function ensureNvmeTargetKernel(): Promise<string> {
  const packages = "$(apt-cache depends --recurse --important linux-image-cloud-amd64 | grep '^linux-.*[0-9]-cloud')";
  const kernels = join(await ensureUnpacked("nvme-target", "trixie-backports", packages), "usr/lib/modules");
  return join(kernels, (await readdir(kernels))[0]!);
}

async function ensureUnpacked(name: string, suite: string, packages: string): Promise<string> {
  const files = join(CHECKOUT, ".lab", name);
  if (existsSync(files)) return files;
  // Two hosts of one test may both ask for it.
  const work = await mkdtemp(`${files}.`);
  const unpack = [
    'cd "$1" && export APT_CONFIG="$MMDEBSTRAP_APT_CONFIG"',
    `apt-get -o APT::Sandbox::User=root download ${packages}`,
    "for package in *.deb; do dpkg-deb -x $package out || exit; done",
  ].join(" && ");
  try {
    await chmod(work, 0o755);
    const source = `deb ${await findDebianMirror()} ${suite} main`;
    await run(["mmdebstrap", "--variant=extract", "--format=dir", `--extract-hook=${unpack}`, suite, work, source], { timeoutMs: 900_000 });
    await rename(join(work, "out"), files).catch(ignore("ENOTEMPTY"));
  } finally {
    await rm(work, { recursive: true, force: true });
  }
  return files;
}
