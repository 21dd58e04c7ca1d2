/** Builds a bootable disk with GRUB and one partition, like a cloud image, without mounting anything. */
import { readFile, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { run } from "../lab/run.ts";

const MIB = 1024 * 1024;
const SECTOR_BYTES = 512;
/** The partition starts at 1 MiB, and GRUB is stored in the gap before it. */
const PARTITION_SECTOR = MIB / SECTOR_BYTES;

/** The size of the boot sector's code, which precedes the partition table. */
const CODE_BYTES = 440;
const TABLE_OFFSET = 446;
const SIGNATURE_OFFSET = 510;
const LINUX_PARTITION = 0x83;

const GRUB_MODULES = ["biosdisk", "part_msdos", "ext2", "linux", "boot"];

/** The boot loader and its image builder. Both are unpacked, not installed. */
export const GRUB_PACKAGES = ["grub-common", "grub-pc-bin"];

interface DiskParts {
  /** The directory that becomes the partition. It contains `vmlinuz` and `initrd.img`. */
  files: string;
  partitionMib: number;
  /** Options of mke2fs. */
  fileSystem: readonly string[];
  cmdline: string;
  /** The directory into which GRUB_PACKAGES are unpacked. */
  grubTree: string;
  /** A directory for temporary files. */
  work: string;
}

/** Writes a raw image that is 1 MiB larger than its partition. */
export async function writeGuestDisk(path: string, { files, partitionMib, fileSystem, cmdline, grubTree, work }: DiskParts): Promise<void> {
  const config = join(work, "grub.cfg");
  await writeFile(config, `linux (hd0,msdos1)/vmlinuz ${cmdline}\ninitrd (hd0,msdos1)/initrd.img\nboot\n`);
  const grub = join(grubTree, "usr", "lib", "grub", "i386-pc");
  const core = join(work, "core.img");
  const options = ["--directory", grub, "--format", "i386-pc", "--prefix", "/", "--config", config, "--output", core];
  await run([join(grubTree, "usr", "bin", "grub-mkimage"), ...options, ...GRUB_MODULES]);

  const disk = Buffer.alloc(MIB);
  disk.set((await readFile(join(grub, "boot.img"))).subarray(0, CODE_BYTES));
  disk.writeUInt8(LINUX_PARTITION, TABLE_OFFSET + 4);
  disk.writeUInt32LE(PARTITION_SECTOR, TABLE_OFFSET + 8);
  disk.writeUInt32LE((partitionMib * MIB) / SECTOR_BYTES, TABLE_OFFSET + 12);
  disk.writeUInt16LE(0xaa55, SIGNATURE_OFFSET);
  disk.set(await readFile(core), SECTOR_BYTES);
  await writeFile(path, disk);
  await truncate(path, (1 + partitionMib) * MIB);
  const place = ["-F", "-E", `offset=${MIB},nodiscard`, path, `${partitionMib}M`];
  await run(["/sbin/mke2fs", "-q", ...fileSystem, "-d", files, ...place], { timeoutMs: 300_000 });
}
