/** The disks behind ./store.ts, and their faults: one XFS, with a directory for the shared store and one for each host's thin store. */
import { execFileSync, spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statfsSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import type { BlockVolume } from "../../../src/storage/block/catalog.ts";
import { memoize } from "../memoize.ts";

/** Put it first on the PATH. */
export const LOOP_BIN = join(import.meta.dirname, "bin");
export const SHARED = "shared";

export function loopSkipReason(): string | false {
  const isUsable = process.getuid?.() === 0 && ["/dev/loop-control", "/usr/sbin/mkfs.xfs"].every((path) => existsSync(path));
  return !isUsable && "needs root, loop devices and xfsprogs";
}

/** The random tester reads the same few catalogs after every step. */
const parseCatalogBody = memoize((body) => (JSON.parse(body) as { volumes: [string, BlockVolume][] }).volumes, 64);

export function parseVolumes(catalog: Buffer): Map<string, BlockVolume> {
  const [, body = ""] = catalog.toString("latin1", 0, 2 ** 20).split("\n");
  return new Map(parseCatalogBody(body));
}

/** By device. */
export function parseVolumeNames(catalog: Buffer): Map<string, string> {
  return new Map([...parseVolumes(catalog)].map(([name, { device }]) => [device, name]));
}

export class LoopStorage {
  readonly root: string;

  /** A lab's nodes see it only if they are started later. */
  static create(): LoopStorage {
    const dir = mkdtempSync("/tmp/roost-loop-");
    execFileSync("sh", ["-ec", 'truncate -s 2G "$0.img"; mkfs.xfs -q "$0.img"; mount -o loop "$0.img" "$0"; rm "$0.img"', dir]);
    mkdirSync("/dev/mapper", { recursive: true });
    // Once a node is gone, the kernel names the files of its loop devices without their mount point.
    return new LoopStorage(join(dir, basename(dir)));
  }

  constructor(root: string) {
    this.root = root;
  }

  /** @param store `SHARED`, or a host */
  locate(store: string, ...names: string[]): string {
    return join(this.root, store, ...names);
  }

  /** The file of each volume, by name. A device that is no volume has its own name. */
  listFiles(store: string): Map<string, string> {
    const names = parseVolumeNames(readFileSync(this.locate(store, "catalog")));
    const dir = this.locate(store, "devices");
    return new Map(readdirSync(dir).map((device) => [names.get(device) ?? device, join(dir, device)]));
  }

  /** Its writes to the shared store fail until it has joined again. */
  evict(host: string): void {
    rmSync(this.locate(SHARED, host, "key"), { force: true });
    this.#cut(host);
  }

  isEvicted(host: string): boolean {
    return !existsSync(this.locate(SHARED, host, "key"));
  }

  losePaths(host: string): void {
    writeFileSync(this.locate(SHARED, host, "lost"), "");
    this.#cut(host);
  }

  /** Its mappings work again once it has rejoined. */
  restorePaths(host: string): void {
    this.evict(host);
    rmSync(this.locate(SHARED, host, "lost"));
  }

  /** Takes all free space, until disposal. */
  fill(): Disposable {
    const path = this.locate("filler");
    const { bavail, bsize } = statfsSync(this.root);
    execFileSync("fallocate", ["--length", String(bavail * bsize - 2 ** 22), path]);
    spawnSync("dd", ["if=/dev/zero", `of=${path}`, "bs=4k", "oflag=append", "conv=notrunc"]);
    return { [Symbol.dispose]: () => rmSync(path) };
  }

  remove(): void {
    execFileSync(join(LOOP_BIN, "dmsetup"), ["purge", basename(this.root)]);
    execFileSync("umount", ["--lazy", dirname(this.root)]);
    rmSync(dirname(this.root), { recursive: true });
  }

  #cut(host: string): void {
    execFileSync(join(LOOP_BIN, "dmsetup"), ["cut", `${basename(this.root)}/${SHARED}/${host}/`]);
  }
}
