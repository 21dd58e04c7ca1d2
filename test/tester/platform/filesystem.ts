/** File systems in memory: sparse files, directories, hard links and Unix sockets. There are no symbolic links or permissions. */
import { constants } from "node:os";
import type { Process, Socket } from "./kernel.ts";

/** Files are stored in pages of this size, without their trailing zeros. So a disk that holds a few words takes a few bytes. */
export const PAGE_BYTES = 2 ** 20;

export type LockMode = "read" | "write" | "shared-write";

const ERRORS = {
  EEXIST: "file already exists",
  EIO: "i/o error",
  EISDIR: "illegal operation on a directory",
  ENOENT: "no such file or directory",
  ENOSPC: "no space left on device",
  ENOTDIR: "not a directory",
  ENOTEMPTY: "directory not empty",
  ENOTSUP: "operation not supported",
  EXDEV: "cross-device link not permitted",
};

export function systemError(code: keyof typeof ERRORS, path: string): NodeJS.ErrnoException {
  // Most of these errors are expected, and a stack trace costs more than the call that failed.
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 0;
  const error = new Error(`${code}: ${ERRORS[code]}, '${path}'`);
  Error.stackTraceLimit = stackTraceLimit;
  return Object.assign(error, {
    code,
    errno: -constants.errno[code],
    path,
    syscall: "simulated",
  });
}

export class Filesystem {
  readonly type: string;
  readonly root: Inode;
  readonly readClock: () => number;
  /** `stalled`: every call hangs, as with a dead NFS server. `failed`: every call fails, as with a dead disk. */
  fault: "full" | "stalled" | "failed" | null = null;
  lastInode = 0;

  constructor(type: string, readClock: () => number) {
    this.type = type;
    this.readClock = readClock;
    this.root = new Inode(this, "directory");
  }

  get hasReflink(): boolean {
    return this.type === "xfs";
  }
}

export class Inode {
  isExecutable = false;
  /** A fault of a directory. Its files can still be opened. */
  listsNothing = false;
  readonly filesystem: Filesystem;
  readonly kind: "file" | "directory" | "socket" | "device";
  readonly number: number;
  readonly children = new Map<string, Inode>();
  /** QEMU's image locks. They end with their process. */
  readonly locks = new Map<Process, LockMode>();
  /** Who has a device open, by handle. */
  readonly openers = new Map<object, Process>();
  pages = new Map<number, Buffer>();
  size = 0;
  modifiedNs = 0n;
  socket: Socket | null = null;

  constructor(filesystem: Filesystem, kind: Inode["kind"]) {
    this.filesystem = filesystem;
    this.kind = kind;
    this.number = ++filesystem.lastInode;
    this.#touch();
  }

  open(process: Process, handle: object = process): this {
    if (this.kind === "device") this.openers.set(handle, process);
    return this;
  }

  /** Like QEMU, any number of readers, any number of writers that share it, or one writer. */
  lock(process: Process, mode: LockMode): void {
    for (const [other, held] of this.locks) {
      if (other.dead) this.locks.delete(other);
      else if (other !== process && (held !== mode || mode === "write")) throw new Error(`Failed to get "write" lock`);
    }
    this.locks.set(process, mode);
  }

  read(position = 0, length = this.size): Buffer<ArrayBuffer> {
    this.requireWorking();
    const data = Buffer.alloc(Math.max(0, Math.min(length, this.size - position)));
    for (const [number, page] of this.pages) {
      const at = number * PAGE_BYTES - position;
      if (at < data.length && -at < page.length) page.copy(data, Math.max(0, at), Math.max(0, -at));
    }
    return data;
  }

  write(position: number, data: Uint8Array): void {
    this.requireSpace();
    this.size = Math.max(this.size, position + data.length);
    for (let done = 0; done < data.length;) {
      const number = Math.floor((position + done) / PAGE_BYTES);
      const offset = (position + done) % PAGE_BYTES;
      const part = data.subarray(done, done + PAGE_BYTES - offset);
      const old = this.pages.get(number);
      const page = Buffer.alloc(Math.max(old?.length ?? 0, offset + part.length));
      old?.copy(page);
      page.set(part, offset);
      this.setPage(number, page);
      done += part.length;
    }
  }

  /** Pages are never changed in place, so copies can share them. */
  setPage(number: number, data: Buffer): void {
    const page = trimZeros(data);
    if (page.length === 0) this.pages.delete(number);
    else this.pages.set(number, page);
    this.#touch();
  }

  truncate(size: number): void {
    this.requireWorking();
    for (const [number, page] of this.pages) this.setPage(number, page.subarray(0, Math.max(0, size - number * PAGE_BYTES)));
    this.size = size;
    this.#touch();
  }

  copyFrom(source: Inode): void {
    source.requireWorking();
    this.requireSpace();
    [this.pages, this.size] = [new Map(source.pages), source.size];
    this.#touch();
  }

  requireWorking(): void {
    if (this.filesystem.fault === "failed") throw systemError("EIO", `inode ${this.number}`);
  }

  requireSpace(): void {
    this.requireWorking();
    if (this.filesystem.fault === "full") throw systemError("ENOSPC", `inode ${this.number}`);
  }

  #touch(): void {
    const nowNs = BigInt(this.filesystem.readClock()) * 1_000_000n;
    this.modifiedNs = nowNs > this.modifiedNs ? nowNs : this.modifiedNs + 1n;
  }
}

const ZEROS = Buffer.alloc(PAGE_BYTES);

/** Compares natively, in steps that halve, because a page is mostly zeros. */
export function trimZeros(data: Buffer): Buffer {
  let end = data.length;
  for (let step = PAGE_BYTES; step >= 1; step >>= 1) if (step <= end && data.compare(ZEROS, 0, step, end - step, end) === 0) end -= step;
  return end === data.length ? data : Buffer.from(data.subarray(0, end));
}

/** The file systems that one machine sees. Paths are absolute. */
export class Mounts {
  readonly byPath = new Map<string, Filesystem>();
  /** The binaries of running processes, by their path in /proc. */
  readonly executables = new Map<string, Inode>();
  readonly #readClock: () => number;

  constructor(readClock: () => number) {
    this.#readClock = readClock;
    this.byPath.set("/", new Filesystem("ext4", readClock));
    this.clearTemporary();
  }

  mount(path: string, filesystem: Filesystem): void {
    this.byPath.delete(path);
    this.createDirectories(path);
    this.byPath.set(path, filesystem);
  }

  clearTemporary(): void {
    for (const path of ["/run", "/tmp", "/dev/mapper", "/sys/block"]) this.mount(path, new Filesystem("tmpfs", this.#readClock));
  }

  findFilesystem(path: string): Filesystem {
    return this.#split(path).filesystem;
  }

  /** Undefined if it does not exist. */
  find(path: string): Inode | undefined {
    if (this.executables.has(path)) return this.executables.get(path);
    const { filesystem, names } = this.#split(path);
    if (filesystem.fault === "failed") throw systemError("EIO", path);
    let inode: Inode | undefined = filesystem.root;
    for (const name of names) if (name !== "") inode = inode?.children.get(name);
    return inode;
  }

  get(path: string): Inode {
    const inode = this.find(path);
    if (inode === undefined) throw systemError("ENOENT", path);
    return inode;
  }

  create(path: string, kind: Inode["kind"]): Inode {
    if (this.find(path) !== undefined) throw systemError("EEXIST", path);
    const filesystem = this.findFilesystem(path);
    filesystem.root.requireSpace();
    const inode = new Inode(filesystem, kind);
    this.link(inode, path);
    return inode;
  }

  createDirectories(path: string): void {
    if (this.find(path) !== undefined) return;
    this.createDirectories(path.slice(0, path.lastIndexOf("/")) || "/");
    this.create(path, "directory");
  }

  /** Replaces what has that name. */
  link(inode: Inode, path: string): void {
    const [directory, name] = this.#findParent(path);
    if (directory.filesystem !== inode.filesystem) throw systemError("EXDEV", path);
    directory.children.set(name, inode);
  }

  unlink(path: string): void {
    const [directory, name] = this.#findParent(path);
    if (!directory.children.delete(name)) throw systemError("ENOENT", path);
  }

  #findParent(path: string): [directory: Inode, name: string] {
    const at = path.lastIndexOf("/");
    const directory = this.find(path.slice(0, at) || "/");
    if (directory?.kind !== "directory") throw systemError(directory === undefined ? "ENOENT" : "ENOTDIR", path);
    return [directory, path.slice(at + 1)];
  }

  #split(path: string): { filesystem: Filesystem; names: string[] } {
    for (const [at, filesystem] of this.byPath)
      if (path.startsWith(at) && (path[at.length] ?? "/") === "/") return { filesystem, names: path.slice(at.length).split("/") };
    return { filesystem: this.byPath.get("/")!, names: path.split("/") };
  }
}

/** The paths of all files under a directory, relative to it. */
export function listFiles(directory: Inode, prefix = ""): string[] {
  return [...directory.children].flatMap(([name, inode]) =>
    inode.kind === "directory" ? listFiles(inode, `${prefix}${name}/`) : `${prefix}${name}`,
  );
}
