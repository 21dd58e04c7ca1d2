/** The test guest with Debian's nginx. In place of cloud-init, it runs its user data as a shell script. Cached in `.lab/nginx-guest/`. */
import { existsSync } from "node:fs";
import { mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { ensureGuest, unpackPackages } from "../guest.ts";
import { CHECKOUT, type Progress } from "../lab/paths.ts";
import { run } from "../lab/run.ts";
import { cpioArchive, type CpioEntry } from "./cpio.ts";

const DIR = join(CHECKOUT, ".lab", "nginx-guest");
export const NGINX_PATH = join(DIR, "tree", "usr", "sbin", "nginx");

/** What Debian's nginx needs in an empty root file system. */
export const NGINX_DIRS = ["etc/nginx", "etc/nginx/sites-enabled", "run", "var", "var/lib", "var/lib/nginx"];
export const NGINX_FILES = {
  "etc/passwd": "root::0:0:root:/root:/bin/sh\n",
  "etc/group": "root::0:\n",
  "etc/nginx/nginx.conf": "user root; pid /run/nginx.pid; error_log stderr; events {} http { access_log off; include sites-enabled/*; }\n",
};

/** udhcpc calls it again, with arguments. */
const NETWORK_SCRIPT = `#!/bin/sh
/bin/sh /base-network.sh "$@"
[ $# = 0 ] || exit 0
/bin/busybox --install -s /bin
PATH=/bin sh /seed/user-data > /dev/console 2>&1
`;

export async function ensureNginx(progress: Progress): Promise<void> {
  await ensureGuest(progress);
  if (existsSync(NGINX_PATH)) return;
  progress("nginx: downloading Debian's package");
  await rm(DIR, { recursive: true, force: true });
  await mkdir(DIR, { recursive: true });
  await unpackPackages(DIR, ["nginx"]);
}

/** Writes `vmlinuz` and `initramfs` into a directory. nginx gets this machine's libraries. Call `ensureNginx` first. */
export async function writeNginxGuest(dir: string): Promise<void> {
  const guest = await ensureGuest(() => {});
  const libraries = (await run(["ldd", NGINX_PATH])).match(/\/\S+/g) ?? [];
  const copy = async (from: string, path: string): Promise<CpioEntry> => ({ path, kind: "file", content: await readFile(from) });
  const entries: CpioEntry[] = [
    ...["lib64", ...NGINX_DIRS].map((path): CpioEntry => ({ path, kind: "folder" })),
    ...Object.entries({ ...NGINX_FILES, "network.sh": NETWORK_SCRIPT }).map(([path, content]): CpioEntry => ({
      path,
      kind: "file",
      content,
    })),
    await copy(join(import.meta.dirname, "network.sh"), "base-network.sh"),
    await copy(NGINX_PATH, "bin/nginx"),
    ...(await Promise.all(libraries.map((path) => copy(path, `${dirname(path) === "/lib64" ? "lib64" : "lib"}/${basename(path)}`)))),
  ];
  // The second archive is not compressed, because an emulated guest is slow to unpack it. It must start at a multiple of four bytes.
  const base = await readFile(guest.initrdPath);
  await writeFile(join(dir, "initramfs"), Buffer.concat([base, Buffer.alloc(4 - (base.length % 4)), cpioArchive(entries)]));
  await writeFile(join(dir, "vmlinuz"), await readFile(guest.kernelPath));
}
