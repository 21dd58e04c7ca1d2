/** The Linux test guest, with most of its memory full of random data. */
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { ensureGuest, GUEST_MEMORY_MIB, guestCmdline } from "../../../scripts/guest.ts";
import { cpioArchive } from "../../../scripts/guest/cpio.ts";

export interface FullGuest {
  kernelPath: string;
  initrdPath: string;
  cmdline: string;
  memoryMib: number;
}

/** What it prints once its memory is full. */
export const READY = "ROOST-GUEST ready";

/** Writes `vmlinuz` and `initrd` into the directory. */
export async function writeFullGuest(dir: string, filledMib: number): Promise<FullGuest> {
  const guest = await ensureGuest(() => {});
  const fill = `#!/bin/busybox sh
bb=/bin/busybox
$bb mkdir /full && $bb mount -t tmpfs -o size=100% full /full && $bb mknod /random c 1 9 && $bb head -c 1048576 /random > /one &&
  $bb cat $($bb yes /one | $bb head -n ${filledMib}) > /full/data && exec /init
`;
  const kernelPath = join(dir, "vmlinuz");
  const initrdPath = join(dir, "initrd");
  await writeFile(kernelPath, await readFile(guest.kernelPath));
  const extra = gzipSync(cpioArchive([{ path: "fill", kind: "file", content: fill }]));
  await writeFile(initrdPath, Buffer.concat([await readFile(guest.initrdPath), extra]));
  // The kernel needs 64 bytes for each page.
  const memoryMib = filledMib + Math.ceil(filledMib / 64) + GUEST_MEMORY_MIB;
  return { kernelPath, initrdPath, cmdline: `${guestCmdline("big")} rdinit=/fill`, memoryMib };
}
