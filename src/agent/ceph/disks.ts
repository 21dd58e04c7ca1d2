/** The host's block devices, and what is on them. */
import { readdir, realpath } from "node:fs/promises";
import { join } from "node:path";
import { openExclusively } from "../../base/files/open-device.ts";
import { Semaphore } from "../../base/async/concurrency.ts";
import { asRoostError } from "../../base/errors.ts";
import { ANY_ERRNO, ignore } from "../../base/failures.ts";
import type { Confinement } from "../../base/process/jail.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import { formatBytes } from "../../base/units.ts";
import { POOL_DATA } from "../../model/pool/pool.ts";
import { hasPoolData, requireReadable } from "../../storage/block/recognize.ts";
import { listFabricPaths } from "../../storage/block/host.ts";
import { toClusterSignature } from "../../model/ceph/ceph.ts";

export interface BlockDevice {
  /** Such as `/dev/sdb`. It may name another disk after a reboot. */
  path: string;
  /** Its links in /dev/disk, the most stable one first. */
  aliases: string[];
  /** The paths of its partitions. */
  partitions: string[];
  sizeBytes: number;
  model: string;
  wwn: string;
  rotational: boolean;
  /** A whole, fixed, local disk. Others are used only if they are named. */
  isPlain: boolean;
  /** What is on it and on its partitions, with UUIDs, so that a confirmation to erase one disk does not fit another. */
  signatures: string[];
  /** The UUIDs of the OSDs on it and on its partitions. */
  osdUuids: string[];
  /** Why it cannot be used even with a confirmation. Empty if it can. */
  obstacle: string;
}

/** A node in the tree that lsblk prints. */
interface ListedDevice {
  name: string;
  type: string;
  size: number;
  ro: boolean;
  rm: boolean;
  rota: boolean;
  model: string | null;
  wwn: string | null;
  tran: string | null;
  mountpoint: string | null;
  children?: ListedDevice[];
}

export const MIN_DISK_BYTES = 2 * 2 ** 30;
const LIMIT = { timeoutMs: 8_000, package: "util-linux" };
const ON_HOST = { ...LIMIT, privileges: PRIVILEGES.blockDevice };
const ALIAS_DIRS = ["/dev/disk/by-id", "/dev/disk/by-path"];
const BLUESTORE_LABEL = /^bluestore block device\n([0-9a-f-]{36})\n/;
/** An entry of the label's metadata: its key, four bytes for the length of its value, and the value. */
const LABEL_FSID = /ceph_fsid.{4}([0-9a-f-]{36})/s;
const ERASE_BYTES = 16 * 2 ** 20;
/** Ceph 19 keeps copies of the label here. If one survives, `ceph-osd --mkfs` takes the device for the old OSD. */
const LABEL_COPIES = [1, 10, 100, 1_000].map((gib) => gib * 2 ** 30);
const LABEL_BYTES = 4_096;
const PARALLEL_PROBES = 8;
/** A zvol, or a mapping or logical volume of a block pool (src/storage/block/). A guest decides what is on it, even an OSD's label. */
const POOL_VOLUME = /^\/dev\/(?:zd\d|mapper\/(?:roost-[\da-f]{8}\.|.*-roost--(?:[\da-f]{12}|catalog)))/;

/** @param only the path of one device. By default, it lists all. */
export async function listBlockDevices(only?: string): Promise<BlockDevice[]> {
  const [devices, aliases] = await Promise.all([listDevices(only), readAliases()]);
  const probes = new Semaphore(PARALLEL_PROBES);
  return await Promise.all(devices.map((device) => probes.run(() => inspect(device, aliases))));
}

/** The device with this OSD's label, whatever its name is now. */
export async function findOsdDevice(uuid: string): Promise<string | null> {
  // Holders come after their members, and must be preferred to them.
  for (const { name } of (await listDevices()).toReversed())
    if ((await readOsdUuid(name).catch(ignore("RoostError"))) === uuid) return name;
  return null;
}

/** Null unless the device or file has a BlueStore label. A child process reads it, because a hung disk would never release a file thread. */
export async function readOsdUuid(path: string, timeoutMs = LIMIT.timeoutMs): Promise<string | null> {
  const { stdout } = await runProgram("head", ["--bytes=64", "--", path], { ...readOnly(path), what: `reading ${path}`, timeoutMs });
  return BLUESTORE_LABEL.exec(stdout)?.[1] ?? null;
}

/** Empty if `ceph-osd --mkfs` was interrupted before it wrote the FSID into the label. */
async function readClusterSignature(path: string): Promise<string[]> {
  const options = { ...readOnly(path), what: `reading ${path}`, timeoutMs: LIMIT.timeoutMs };
  const { stdout } = await runProgram("head", [`--bytes=${LABEL_BYTES}`, "--", path], options);
  const fsid = LABEL_FSID.exec(stdout)?.[1];
  return fsid === undefined ? [] : [toClusterSignature(fsid)];
}

/** Both steps open the device exclusively, so they fail if it has been mounted in the meantime. */
export async function eraseDevice({ path, partitions, sizeBytes }: BlockDevice): Promise<void> {
  await runProgram("wipefs", ["--all", "--quiet", ...partitions, path], ON_HOST);
  await using device = await openExclusively(path, "write");
  await device.writeFile(Buffer.alloc(ERASE_BYTES));
  for (const offset of LABEL_COPIES)
    if (offset + LABEL_BYTES <= sizeBytes) await device.write(Buffer.alloc(LABEL_BYTES), 0, LABEL_BYTES, offset);
  await device.sync();
}

async function listDevices(only?: string): Promise<ListedDevice[]> {
  const columns = "NAME,TYPE,SIZE,RO,RM,ROTA,MODEL,WWN,TRAN,MOUNTPOINT";
  const target = only === undefined ? [] : [await realpath(only)];
  const { stdout } = await runProgram("lsblk", ["--json", "--bytes", "--paths", "--output", columns, ...target], ON_HOST);
  const { blockdevices = [] } = JSON.parse(stdout || "{}") as { blockdevices?: ListedDevice[] };
  // A device with several parents is listed under each.
  const all = only === undefined ? new Map(blockdevices.flatMap(flatten).map((device) => [device.name, device])).values() : blockdevices;
  const hidden = new Set(
    blockdevices
      .flatMap(flatten)
      .flatMap(listHidden)
      .map(({ name }) => name),
  );
  return [...all].filter(({ name, size, type }) => size > 0 && type !== "rom" && !hidden.has(name));
}

/** A multipath device stands for its paths. */
function listHidden(device: ListedDevice): ListedDevice[] {
  if (POOL_VOLUME.test(device.name)) return flatten(device);
  return device.children?.some(({ type }) => type === "mpath") === true ? [device] : [];
}

function flatten(device: ListedDevice): ListedDevice[] {
  return [device, ...(device.children ?? []).flatMap(flatten)];
}

async function inspect(device: ListedDevice, aliases: ReadonlyMap<string, string[]>): Promise<BlockDevice> {
  const { name, type, size, rm, tran } = device;
  const partitions = (device.children ?? []).filter((child) => child.type === "part").map((child) => child.name);
  const isExternal = ["usb", "iscsi", "fc"].includes(tran ?? "") || (await listFabricPaths(name)).length > 0;
  const found: BlockDevice = {
    path: name,
    aliases: aliases.get(await realpath(name).catch(ignore(ANY_ERRNO, name))) ?? [],
    partitions,
    sizeBytes: size,
    model: device.model?.trim() ?? "",
    wwn: type === "disk" ? (device.wwn ?? "") : "",
    rotational: device.rota,
    isPlain: type === "disk" && /^\/dev\/(?:sd|vd|xvd|nvme)/.test(name) && !rm && !isExternal,
    signatures: partitions.length === 0 ? [] : ["partitions"],
    osdUuids: [],
    obstacle: findObstacle(device),
  };
  try {
    for (const path of [name, ...partitions]) {
      const uuid = await readOsdUuid(path);
      if (uuid !== null) found.osdUuids.push(uuid);
      const signatures = await readSignatures(path);
      found.signatures.push(...(uuid === null ? [] : [`Ceph OSD ${uuid}`, ...(await readClusterSignature(path))]), ...signatures);
      if (signatures.some((one) => /^(?:LVM2|zfs)_member/.test(one)) && (await hasPoolData(path))) found.signatures.push(POOL_DATA);
      // The kernel can mistake an OSD's label for an Atari partition table.
      if (uuid !== null && path === name && !found.signatures.some((one) => /^(gpt|dos)\b/.test(one))) found.partitions = [];
    }
    if (found.obstacle === "" && found.signatures.length === 0) await requireReadable(name);
    // This also detects ZFS, a running OSD, and a mount in another namespace.
    if (found.obstacle === "") await (await openExclusively(name)).close();
  } catch (error) {
    const isBusy = (error as NodeJS.ErrnoException).code === "EBUSY";
    found.obstacle ||= isBusy ? "it is in use" : `it cannot be read: ${asRoostError(error).message}`;
  }
  return { ...found, signatures: [...new Set(found.signatures)] };
}

function findObstacle(device: ListedDevice): string {
  const tree = flatten(device);
  const mountPoint = tree.find(({ mountpoint }) => mountpoint !== null)?.mountpoint;
  if (mountPoint !== undefined) return mountPoint === "[SWAP]" ? "it is used as swap" : `it is mounted at ${mountPoint}`;
  const holder = tree.slice(1).find(({ type }) => type !== "part");
  if (holder !== undefined) return `it is used by ${holder.name}`;
  if (device.ro) return "it is read-only";
  return device.size < MIN_DISK_BYTES ? `it is smaller than ${formatBytes(MIN_DISK_BYTES)}` : "";
}

/** Reads the device itself. lsblk would show udev's cache, which may be outdated. */
async function readSignatures(path: string): Promise<string[]> {
  const { stdout } = await runProgram("wipefs", ["--json", "--output", "TYPE,UUID", path], { ...LIMIT, ...readOnly(path) });
  const { signatures = [] } = JSON.parse(stdout || "{}") as { signatures?: { type: string; uuid: string | null }[] };
  return signatures.filter(({ type }) => type !== "ceph_bluestore").map(({ type, uuid }) => (uuid === null ? type : `${type} ${uuid}`));
}

/** A disk may have been written by a guest, so the program that parses it sees nothing else. */
function readOnly(path: string): Confinement<typeof PRIVILEGES.fileTool> {
  return { privileges: PRIVILEGES.fileTool, files: { trustedReadOnly: [path] } };
}

async function readAliases(): Promise<Map<string, string[]>> {
  const aliases = new Map<string, string[]>();
  for (const dir of ALIAS_DIRS) {
    // LVM's links are named after a signature, and disappear with it.
    for (const name of (await readdir(dir).catch(ignore("ENOENT", []))).filter((link) => !link.startsWith("lvm-pv-")).toSorted()) {
      const target = await realpath(join(dir, name)).catch(ignore(ANY_ERRNO, ""));
      aliases.set(target, [...(aliases.get(target) ?? []), join(dir, name)]);
    }
  }
  return aliases;
}
