/** Unpacks QEMU from another Debian release into a separate directory, without installing it. */
import { existsSync } from "node:fs";
import { appendFile, readdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { ensureUnpacked } from "./alternate-release.ts";
import type { Progress } from "./paths.ts";
import { run } from "./run.ts";

/**
 * Returns the path of a cached wrapper that starts this QEMU with its own libraries and firmware.
 * QEMU's user must be able to read the checkout.
 * @param release such as `trixie`
 */
export async function ensureQemu(release: string, progress: Progress): Promise<string> {
  const root = await ensureUnpacked("QEMU", release, ["qemu-system-x86"], progress);
  const starter = join(root, "qemu-system-x86_64");
  if (existsSync(starter)) return starter;
  const libraries = `${root}/usr/lib/x86_64-linux-gnu`;
  const firmware = ["share/qemu", "share/seabios", "lib/ipxe/qemu"].map((folder) => `-L "${root}/usr/${folder}"`).join(" ");
  // roost recognizes an emulator by its process name, so run the loader under QEMU's name.
  await run(["cp", `${libraries}/ld-linux-x86-64.so.2`, `${libraries}/qemu-system-x86_64`]);
  // QEMU falls back to the host's module if its own is missing, and then crashes. It skips an empty file.
  for (const name of await readdir("/usr/lib/x86_64-linux-gnu/qemu")) await appendFile(`${libraries}/qemu/${name}`, "");
  const script = `#!/bin/sh
export QEMU_MODULE_DIR="${libraries}/qemu"
exec "${libraries}/qemu-system-x86_64" --library-path "${libraries}" "${root}/usr/bin/qemu-system-x86_64" ${firmware} "$@"
`;
  await writeFile(starter, script, { mode: 0o755 });
  return starter;
}
