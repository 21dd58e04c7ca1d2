/** What somebody does to an idle file behind roost's back. At the repair they undo it, so no data is lost unless roost has used the file. */
import { basename, dirname } from "node:path";
import type { Volume } from "../../../src/model/volume/volume.ts";
import type { Inode } from "../platform/filesystem.ts";
import { BLOCK_BYTES, Image } from "../platform/image.ts";
import type { Guests } from "./guests.ts";

export type Damage = "truncate-file" | "swap-format" | "add-overlay";

/** A copy of a damaged file has this word, so the data model objects to it. */
const POISON = "damaged";

export class FileDamage {
  readonly #guests: Guests;
  #undos: (() => void)[] = [];

  constructor(guests: Guests) {
    this.#guests = guests;
  }

  inject(damage: Damage, volume: Volume | undefined): void {
    const { damaged } = this.#guests.files;
    const inode = volume && this.#guests.findFile(volume);
    if (volume === undefined || inode === undefined || inode.filesystem.fault !== null || damaged.has(inode)) return;
    const { machine, path } = this.#guests.locate(volume)!;
    const isOpen = this.#guests.listAll().some(({ drives }) => [...drives.values()].some(({ image }) => image.inode === inode));
    const image = new Image(inode, volume.format ?? "raw");
    // A simulated qcow2 file has no clusters that could be cut off.
    const isPossible = damage !== "truncate-file" || (image.format === "raw" && inode.size > BLOCK_BYTES);
    if (isOpen || !isPossible || !this.#guests.isInDirectory(volume) || image.blocks.size === 0) return;
    damaged.add(inode);
    if (damage === "add-overlay") {
      const overlayPath = `${dirname(path)}/${basename(path)}.overlay`;
      Image.create(machine.mounts.create(overlayPath, "file"), "qcow2", image.sizeBytes, basename(path)).write(0, POISON);
      this.#undos.push(() => machine.mounts.find(overlayPath) && machine.mounts.unlink(overlayPath));
      return;
    }
    this.#undos.push(keepContent(inode));
    if (damage === "truncate-file") inode.truncate(BLOCK_BYTES);
    const format = damage === "truncate-file" || image.format === "qcow2" ? "raw" : "qcow2";
    (damage === "truncate-file" ? image : Image.create(inode, format, image.sizeBytes)).write(0, POISON);
  }

  /** Call it once the file systems work again. */
  repair(): void {
    for (const undo of this.#undos) undo();
    this.#undos = [];
    this.#guests.files.damaged.clear();
  }
}

function keepContent(inode: Inode): () => void {
  const pages = new Map(inode.pages);
  const { size } = inode;
  return () => Object.assign(inode, { pages, size });
}
