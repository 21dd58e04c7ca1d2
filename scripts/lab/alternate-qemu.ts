/** QEMU of another Debian release, unpacked into a folder of its own. Nothing is installed. */
import { existsSync } from "node:fs";
import { appendFile, mkdir, readdir, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { CHECKOUT, type Progress } from "./paths.ts";
import { run } from "./run.ts";

/**
 * The path of a program that starts this QEMU with its own libraries and firmware. It is kept for the next time.
 * QEMU's user must be able to reach the checkout.
 * @param release such as `trixie`
 */
export async function ensureQemu(release: string, progress: Progress): Promise<string> {
  if (!/^[a-z]+$/.test(release)) throw new Error(`${release} is not the name of a Debian release, such as trixie`);
  const root = join(CHECKOUT, ".lab", `qemu-${release}`);
  const starter = join(root, "qemu-system-x86_64");
  if (existsSync(starter)) return starter;
  progress(`unpacking the QEMU of Debian ${release}, once`);
  await rm(root, { recursive: true, force: true });
  await mkdir(root, { recursive: true });
  await run(["mmdebstrap", "--variant=extract", "--include=qemu-system-x86", release, root], { timeoutMs: 590_000 });
  const libraries = `${root}/usr/lib/x86_64-linux-gnu`;
  const firmware = ["share/qemu", "share/seabios", "lib/ipxe/qemu"].map((folder) => `-L "${root}/usr/${folder}"`).join(" ");
  // roost knows an emulator by the name of its process. So the loader is started under QEMU's name.
  await run(["cp", `${libraries}/ld-linux-x86-64.so.2`, `${libraries}/qemu-system-x86_64`]);
  // QEMU takes the host's module if it has none of that name, and then crashes. It passes over an empty one.
  for (const name of await readdir("/usr/lib/x86_64-linux-gnu/qemu")) await appendFile(`${libraries}/qemu/${name}`, "");
  const script = `#!/bin/sh
export QEMU_MODULE_DIR="${libraries}/qemu"
exec "${libraries}/qemu-system-x86_64" --library-path "${libraries}" "${root}/usr/bin/qemu-system-x86_64" ${firmware} "$@"
`;
  await writeFile(starter, script, { mode: 0o755 });
  return starter;
}
