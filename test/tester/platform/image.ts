/**
 * Disk images. A disk is a row of blocks, and each block holds a word followed by zeros. A raw file stores just that. A qcow2 file has a real header,
 * which the product parses, followed by JSON.
 */
import { ALLOCATION_CONTEXT } from "../../../src/storage/copy/nbd-protocol.ts";
import { requireListener } from "./connection.ts";
import { type Inode, type LockMode, PAGE_BYTES } from "./filesystem.ts";
import { currentProcess, type Process } from "./kernel.ts";

export const BLOCK_BYTES = PAGE_BYTES;

/** The words of a disk, by block number. A block that is missing reads as zeros. */
export type Blocks = Map<number, string>;

export interface ReadableDisk {
  readonly sizeBytes: number;
  /** Empty for a block of zeros. */
  read(block: number): Promise<string>;
  /** The blocks that have data, or with the context of a bitmap, those that have changed. Null if it does not offer the context. */
  list(context?: string): Promise<number[] | null>;
}

/** The service of an NBD socket. */
export type NbdExports = (name: string) => ReadableDisk | undefined;

interface Qcow2 {
  sizeBytes: number;
  backing: string;
  /** An empty word hides the backing's block. */
  blocks: Record<number, string>;
  /** A bitmap is `inUse` while QEMU has the image open, and stays so if QEMU is killed. */
  bitmaps: Record<string, { changed: number[]; inUse: boolean }>;
}

const HEADER_BYTES = 104;
const BITMAP_CONTEXT = "qemu:dirty-bitmap:";

export class Image implements ReadableDisk {
  readonly inode: Inode;
  readonly format: string;
  /** Overrides the one in the header. */
  backing: ReadableDisk | undefined;

  constructor(inode: Inode, format: string, backing?: ReadableDisk) {
    this.inode = inode;
    this.format = format;
    this.backing = backing;
  }

  static create(inode: Inode, format: string, sizeBytes: number, backing = ""): Image {
    const image = new Image(inode, format);
    inode.truncate(0);
    if (format === "raw") inode.truncate(sizeBytes);
    else image.#save({ sizeBytes, backing, blocks: {}, bitmaps: {} });
    return image;
  }

  get sizeBytes(): number {
    return this.format === "raw" ? this.inode.size : this.metadata.sizeBytes;
  }

  /** Only for qcow2. */
  get metadata(): Qcow2 {
    this.inode.requireWorking();
    const text = this.inode.pages.get(0)?.toString("latin1", HEADER_BYTES) ?? "";
    if (!text.includes('{"sizeBytes"')) throw new Error("Image is not in qcow2 format");
    return JSON.parse(text.slice(text.indexOf("{"))) as Qcow2;
  }

  /** What the file itself holds. */
  get blocks(): Blocks {
    this.inode.requireWorking();
    const pages = [...this.inode.pages].filter(([block]) => block * BLOCK_BYTES < this.inode.size);
    if (this.format === "raw") return new Map(pages.map(([block, page]) => [block, page.toString("latin1")]));
    return new Map(Object.entries(this.metadata.blocks).map(([block, word]) => [Number(block), word]));
  }

  async read(block: number): Promise<string> {
    return this.blocks.get(block) ?? (await this.#findBacking()?.read(block)) ?? "";
  }

  async list(context = ALLOCATION_CONTEXT): Promise<number[] | null> {
    if (context.startsWith(BITMAP_CONTEXT)) return this.metadata.bitmaps[context.slice(BITMAP_CONTEXT.length)]?.changed ?? null;
    const { blocks } = this;
    return [...new Set([...((await this.#findBacking()?.list()) ?? []), ...blocks.keys()])].filter((block) => blocks.get(block) !== "");
  }

  /** @param isRecording whether a bitmap notes the write. By default, those that are intact. */
  write(block: number, word: string, isRecording = (_name: string, inUse: boolean) => !inUse): void {
    this.inode.requireSpace();
    if (this.format === "raw") return this.inode.setPage(block, Buffer.from(word, "latin1"));
    this.update(({ blocks, bitmaps }) => {
      blocks[block] = word;
      for (const [name, { changed, inUse }] of Object.entries(bitmaps))
        if (isRecording(name, inUse) && !changed.includes(block)) changed.push(block);
    });
  }

  /** Makes it hold exactly these blocks. */
  overwrite(blocks: Blocks): void {
    for (const block of new Set([...this.blocks.keys(), ...blocks.keys()])) this.write(block, blocks.get(block) ?? "");
  }

  resize(sizeBytes: number): void {
    if (this.format === "raw") return this.inode.truncate(sizeBytes);
    // Otherwise the guest would later run out of space.
    if (this.inode.kind === "device") this.inode.truncate(sizeBytes);
    this.update((metadata) => (metadata.sizeBytes = sizeBytes));
  }

  update(change: (metadata: Qcow2) => void): void {
    const { metadata } = this;
    change(metadata);
    this.#save(metadata);
  }

  lock(process: Process, mode: LockMode, path?: string): this {
    process.simulation.observer.onOpen(process, this.inode, mode, path);
    this.inode.open(process).lock(process, mode);
    return this;
  }

  #findBacking(): ReadableDisk | undefined {
    const name = this.format === "raw" ? "" : this.metadata.backing;
    return name === "" ? undefined : (this.backing ?? openNbdUri(name));
  }

  /** Offsets are from QEMU's docs/interop/qcow2.txt. */
  #save(metadata: Qcow2): void {
    const header = Buffer.alloc(HEADER_BYTES);
    header.write("QFI\xfb\0\0\0\x03", "latin1");
    header.writeBigUInt64BE(BigInt(metadata.backing === "" ? 0 : HEADER_BYTES), 8);
    header.writeUInt32BE(metadata.backing.length, 16);
    header.writeBigUInt64BE(BigInt(metadata.sizeBytes), 24);
    header.writeBigUInt64BE(BigInt(Object.keys(metadata.bitmaps).length > 0), 88);
    const data = Buffer.concat([header, Buffer.from(metadata.backing + JSON.stringify(metadata), "latin1")]);
    // An empty L1 table at the end tells the product how long the file must be. Like a real one, it never shrinks.
    data.writeUInt32BE(9, 20);
    data.writeBigUInt64BE(BigInt(data.length), 40);
    const size = Math.max(this.inode.size, data.length);
    this.inode.requireWorking();
    this.inode.setPage(0, data);
    if (this.inode.kind === "file") this.inode.size = size;
  }
}

export async function readBlocks(disk: ReadableDisk): Promise<Blocks> {
  const blocks: Blocks = new Map();
  for (const block of (await disk.list())!) blocks.set(block, await disk.read(block));
  return blocks;
}

/** Connects to an export. Each request needs the server, and any tunnel to it, to be there still. */
export function openNbd(socketPath: string, exportName: string): ReadableDisk {
  const { machine } = currentProcess();
  const socket = requireListener(socketPath, machine);
  const disk = (socket.service as NbdExports)(exportName);
  if (disk === undefined) throw new Error(`export '${exportName}' not present`);
  const request = async <T>(work: () => Promise<T>): Promise<T> => {
    if (requireListener(socketPath, machine) !== socket) throw new Error("ECONNRESET: connection reset by peer");
    return await socket.owner.call(work);
  };
  return {
    sizeBytes: disk.sizeBytes,
    read: (block) => request(() => disk.read(block)),
    list: (context) => request(() => disk.list(context)),
  };
}

export function openNbdUri(uri: string): ReadableDisk {
  const [, exportName, socketPath] = /^nbd\+unix:\/\/\/(.*)\?socket=(.*)$/.exec(uri) ?? [];
  if (socketPath === undefined) throw new Error(`Could not open backing file: Unknown protocol in '${uri}'`);
  return openNbd(socketPath, decodeURIComponent(exportName!));
}
