/** Block devices. A volume manager keeps their data in files (../simulated/block-stores.ts), and each host reaches it through its own mappings. */
import { Filesystem, Inode, type LockMode, PAGE_BYTES, systemError } from "./filesystem.ts";
import { currentProcess, type Machine, type Process } from "./kernel.ts";
import { access, getInode } from "./node/fs.ts";

const SECTOR_BYTES = 512;

/** Shows the start of a file or of another device. */
export class BlockDevice extends Inode {
  isConnected = true;
  /** Its `stat` in sysfs, which says only whether it has been written to. */
  readonly counters = new Inode(new Filesystem("sysfs", this.filesystem.readClock), "file");

  /** @param readFault how its I/O fails, if that is not as its target's does */
  constructor(target: Inode, sizeBytes: number, readFault = () => target.filesystem.fault) {
    super(new Filesystem("device", target.filesystem.readClock), "device");
    Object.defineProperty(this.filesystem, "fault", { get: () => (this.isConnected ? readFault() : "failed") });
    this.pages = target.pages;
    this.size = sizeBytes;
  }

  get isOpen(): boolean {
    return [...this.openers.values()].some(({ dead }) => !dead);
  }

  override truncate(size: number): void {
    this.requireWorking();
    if (size > this.size) throw new Error("Cannot grow device files");
  }

  override write(position: number, data: Uint8Array): void {
    if (position + data.length > this.size) throw systemError("ENOSPC", "a block device");
    super.write(position, data);
  }

  override setPage(number: number, data: Buffer): void {
    super.setPage(number, data);
    if (this.counters.size === 0) this.counters.write(0, Buffer.from("0 0 0 0 1 0 1"));
  }

  /** Nothing refuses a second writer, so the product must never start one. */
  override lock(process: Process, mode: LockMode): void {
    const { machines, observer } = process.simulation;
    const mappings = machines.flatMap((machine) => [...listMappings(machine).values()]);
    const locks = mappings.flatMap((other) => (other.pages === this.pages && other.filesystem.fault !== "failed" ? [...other.locks] : []));
    const [rival] = locks.find(([other, held]) => other !== process && !other.dead && held === "write") ?? [];
    if (mode === "write" && rival !== undefined && this.filesystem.fault !== "failed")
      observer.onBug(
        new Error(`${process.name} on ${process.machine.name} and ${rival.name} on ${rival.machine.name} write to one device`),
      );
    this.locks.set(process, mode);
  }
}

export function listMappings({ mounts }: Machine): Map<string, BlockDevice> {
  return mounts.get("/dev/mapper").children as Map<string, BlockDevice>;
}

function addMapping(name: string, mapping: BlockDevice): void {
  const { machine } = currentProcess();
  listMappings(machine).set(name, mapping);
  const directory = new Inode(mapping.counters.filesystem, "directory");
  directory.children.set("stat", mapping.counters);
  machine.mounts.get("/sys/block").children.set(name, directory);
}

export async function dmsetup(args: string[]): Promise<string | void> {
  const mappings = listMappings(currentProcess().machine);
  const [command, name = ""] = args.filter((arg) => !arg.startsWith("--"));
  if (command === "info") return [...mappings].map(([one, { isOpen }]) => `${one} ${Number(isOpen)}\n`).join("");
  const [, sectors, path] = /--table=0 (\d+) linear (\S+)/.exec(args.join(" ")) ?? [];
  const mapping = mappings.get(name);
  const sizeBytes = Number(sectors) * SECTOR_BYTES;
  if (path !== undefined && sizeBytes > getInode(path).size) throw new Error(`${path} is too small`);
  if (command === "create" && mapping === undefined) addMapping(name, new BlockDevice(getInode(path!), sizeBytes));
  else if (mapping === undefined) throw new Error("No such device or address");
  else if (command === "reload") mapping.size = sizeBytes;
  else if (command === "resume" || command === "wipe_table") mapping.isConnected = command === "resume";
  else if (command === "remove" && !mapping.isOpen) mappings.delete(name);
  else throw new Error("Device or resource busy");
}

export function blkdiscard(args: string[]): Promise<void> {
  const [, offset = 0, length = 0] = /--offset=(\d+) --length=(\d+)/.exec(args.join(" "))!.map(Number);
  const device = getInode(args.at(-1)!).open(currentProcess());
  return access(device, () => {
    device.requireSpace();
    for (const page of device.pages.keys())
      if (page * PAGE_BYTES >= offset && page * PAGE_BYTES < offset + length) device.pages.delete(page);
  });
}
