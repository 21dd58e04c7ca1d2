/** The tiny guest with its SSH server, booted from files in a lab's shared pool. */
import { copyFile, readFile } from "node:fs/promises";
import { join } from "node:path";
import { ensureGuest, GUEST_MEMORY_MIB, guestCmdline } from "../../scripts/guest.ts";
import type { Lab } from "../../scripts/lab/lab.ts";
import { run } from "../../scripts/lab/run.ts";

/** `key` is the path of the private key by which root logs in. `definition` is YAML, to which more lines can be added. */
export async function loginGuest(lab: Lab): Promise<{ key: string; definition: (name: string) => string }> {
  const guest = await ensureGuest(() => {});
  await copyFile(guest.kernelPath, join(lab.sharedDir, "vmlinuz"));
  await copyFile(guest.loginInitrdPath, join(lab.sharedDir, "initramfs.gz"));
  const key = join(lab.base, "key");
  await run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key]);
  const publicKey = (await readFile(`${key}.pub`, "utf8")).trim();
  const definition = (name: string): string => `name: ${name}
cpus: 1
memory: ${GUEST_MEMORY_MIB}MiB
boot: {kernel: shared/vmlinuz, initrd: shared/initramfs.gz, cmdline: "${guestCmdline(name)}"}
context: {ssh-keys: ["${publicKey}"]}
`;
  return { key, definition };
}
