/** What all block pools do on their host: map devices, zero them, and keep udev out of them. */
import { hash } from "node:crypto";
import { existsSync } from "node:fs";
import { constants, mkdir, readdir, readFile, realpath } from "node:fs/promises";
import { basename, dirname } from "node:path";
import { openExclusively } from "../../base/files/open-device.ts";
import { nullIfMissing, unavailable } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { writeDurably } from "../../base/files/atomic-write.ts";
import { type Command, PRIVILEGES } from "../../base/process/privileges.ts";
import { ProgramError, runProgram } from "../../base/process/run.ts";
import { type Pool, POOL_DATA, POOL_DATA_HINT } from "../../model/pool/pool.ts";
import type { ByteRange } from "../pool.ts";
import { openWithRetries } from "./raw-device.ts";
import { hasPoolData, requireReadable } from "./recognize.ts";

/** Generous, because killing a volume manager's tool can leave its metadata in need of repair. */
export const TOOL_TIMEOUT_MS = 120_000;
const MAX_LISTING_ATTEMPTS = 10;
const SECTOR_BYTES = 512;
const DISCARD_STEP_BYTES = 2 ** 28;
/** Positions in a device's `stat` (Linux's Documentation/block/stat.rst). */
const SECTORS_WRITTEN = 6;
const SECTORS_DISCARDED = 13;

/** Otherwise the host would probe a guest's disk, assemble its RAID arrays, and link its file systems' UUIDs. It follows 55-dm.rules. */
// Not in /run, because an adopted volume may be activated at boot.
const UDEV_RULES_PATH = "/etc/udev/rules.d/55-roost.rules";
const NO_PROBING = 'ENV{DM_UDEV_DISABLE_DISK_RULES_FLAG}="1", ENV{DM_UDEV_DISABLE_OTHER_RULES_FLAG}="1", OPTIONS:="nowatch"';
const UDEV_RULES = `ENV{DM_UUID}=="LVM-roost-*", ENV{DM_UDEV_DISABLE_SUBSYSTEM_RULES_FLAG}="1", ${NO_PROBING}
ENV{DM_NAME}=="*-roost--${"[0-9a-f]".repeat(12)}*|*-roost--catalog*", ${NO_PROBING}
`;

/** Returns the output of one of the host's storage tools. */
export async function runHostTool(packageName: string, ...[program, ...args]: Command<typeof PRIVILEGES.blockDevice>): Promise<string> {
  const options = { privileges: PRIVILEGES.blockDevice, package: packageName, timeoutMs: TOOL_TIMEOUT_MS, maxBytes: 2 ** 26 };
  return (await runProgram(program, args, options)).stdout;
}

/** Returns false if the file has this content already. */
export async function updateHostFile(path: string, content: string): Promise<boolean> {
  if ((await nullIfMissing(readFile(path, "utf8"))) === content) return false;
  await mkdir(dirname(path), { recursive: true });
  await writeDurably(path, content);
  return true;
}

export async function installUdevRules(path = UDEV_RULES_PATH, rules = UDEV_RULES): Promise<void> {
  if (existsSync("/run/udev/control") && (await updateHostFile(path, rules))) await runHostTool("udev", "udevadm", "control", "--reload");
}

/** The storage of a local pool. What roost creates on a disk is later found by its name, because the disk's path can change. */
export function parseSource({ settings }: Pool): { disk: string | null; name: string } {
  const source = settings?.["source"] ?? "";
  return source.startsWith("/") ? { disk: source, name: `roost${hash("sha256", source).slice(0, 8)}` } : { disk: null, name: source };
}

/** The directories in sysfs of the paths to an NVMe device on a SAN, which lsblk cannot tell from a local one. Empty for other devices. */
export async function listFabricPaths(device: string): Promise<string[]> {
  const name = basename((await nullIfMissing(realpath(device))) ?? "");
  // A path to nvme0n1 is named like nvme0c3n1.
  const paths = name.startsWith("nvme") ? (await readdir("/sys/block")).filter((one) => one.replace(/c\d+/, "") === name) : [];
  return paths.map((one) => `/sys/block/${one}`).filter((path) => existsSync(`${path}/device/hostid`));
}

export async function requireLocalDisk(path: string): Promise<void> {
  const layers = await runHostTool("util-linux", "lsblk", "--inverse", "--noheadings", "--paths", "--output=TYPE,TRAN,KNAME", path);
  const fabricPaths = await Promise.all((layers.match(/\/dev\/\S+/g) ?? []).map(listFabricPaths));
  if (/\b(?:mpath|iscsi|fc|fcoe)\b/.test(layers) || fabricPaths.flat().length > 0)
    throw unavailable("pool-unavailable", `${path} is on a SAN, where other nodes may format it too`, "use it for a shared pool instead");
}

/** roost formats a disk only if nothing uses it, and it has no signature of a file system, partition table or volume manager. */
export async function requireEmptyDisk(path: string, { isShared = false } = {}): Promise<void> {
  if (!isShared) await requireLocalDisk(path);
  await using file = await openExclusively(path).catch(ignore("EBUSY"));
  if (file === undefined) throw unavailable("pool-unavailable", `${path} is in use`, `see by what with \`lsblk ${path}\``);
  const { stdout: signatures } = await runProgram("wipefs", ["--no-act", "--noheadings", "--output=TYPE", path], {
    privileges: PRIVILEGES.fileTool,
    files: { trustedReadOnly: [path] },
    package: "util-linux",
    timeoutMs: TOOL_TIMEOUT_MS,
  });
  const [found] = signatures.match(/\S+/) ?? [];
  if (found === undefined) return await requireReadable(path, TOOL_TIMEOUT_MS);
  // No hint names a command that erases, because nothing here can prove that a disk holds no VM's data.
  if (await hasPoolData(path)) throw unavailable("pool-unavailable", `${path} is not empty: it contains ${POOL_DATA}`, POOL_DATA_HINT);
  throw unavailable("pool-unavailable", `${path} is not empty: it contains ${found}`, "choose an empty one, or see `roost docs pools`");
}

/** A SAN does this by itself, if it can. */
export async function writeZeros(path: string, { offset, length }: ByteRange, timeoutMs: number, signal?: AbortSignal): Promise<void> {
  const args = ["--zeroout", "--force", `--offset=${offset}`, `--length=${length}`, path];
  await runProgram("blkdiscard", args, {
    privileges: PRIVILEGES.blockDevice,
    parentDeathSignal: "KILL",
    what: "zeroing a volume",
    timeoutMs,
    signal,
  });
  await flushDevice(path);
}

/** Tells the storage that all of a device is unused. It does so in steps, so that guests' I/O gets its turn, and an abort is quick. */
export async function discardBlocks(path: string, length: number, timeoutMs: number, signal: AbortSignal): Promise<void> {
  await runProgram("blkdiscard", ["--force", `--step=${DISCARD_STEP_BYTES}`, "--offset=0", `--length=${length}`, path], {
    privileges: PRIVILEGES.blockDevice,
    parentDeathSignal: "KILL",
    what: "discarding a volume",
    timeoutMs,
    signal,
  });
}

/** Whether the kernel has counted a write or a discard since the device appeared. False if it does not exist. */
export async function hasWrites(path: string): Promise<boolean> {
  const counters = await nullIfMissing(realpath(path).then((node) => readFile(`/sys/block/${basename(node)}/stat`, "utf8")));
  const fields = counters?.trim().split(/\s+/) ?? [];
  return [SECTORS_WRITTEN, SECTORS_DISCARDED].some((field) => Number(fields[field]) > 0);
}

/** Until disposal, its pool counts it as in use. */
export function holdDevice(path: string): Promise<AsyncDisposable> {
  return openWithRetries(path, constants.O_RDONLY);
}

export async function flushDevice(path: string): Promise<void> {
  await runHostTool("coreutils", "sync", path);
}

// Mappings of the kernel's device mapper, by name.

const dmsetup = (...args: string[]): Promise<string> => runHostTool("dmsetup", "dmsetup", ...args);

export function toMappingPath(name: string): string {
  return `/dev/mapper/${name}`;
}

/** Says for each whether something has it open. */
export async function listMappings(): Promise<Map<string, boolean>> {
  for (let attempt = 1; ; attempt++) {
    try {
      const table = await dmsetup("info", "--columns", "--noheadings", "--separator= ", "--options=name,open");
      return new Map([...table.matchAll(/^(\S+) (\d+)$/gm)].map(([, name = "", count]) => [name, count !== "0"]));
    } catch (error) {
      // dmsetup lists the names, and then asks about each. In between, another pool or program may remove one.
      const isRace = error instanceof ProgramError && error.stderr.includes("Device does not exist");
      if (!isRace || attempt === MAX_LISTING_ATTEMPTS) throw error;
    }
  }
}

/** Maps the start of a device. Whoever has an existing mapping open keeps it. */
export async function setMapping(name: string, path: string, sizeBytes: number, exists: boolean): Promise<void> {
  const table = `--table=0 ${sizeBytes / SECTOR_BYTES} linear ${path} 0`;
  // LVM does not look for volume groups in a device whose UUID starts like those of its own.
  await (exists ? dmsetup("reload", name, table) : dmsetup("create", name, `--uuid=LVM-${name}`, table));
  if (exists) await dmsetup("resume", name);
}

/** Waits for its I/O in flight. All later I/O fails, until `setMapping`. */
export async function disconnectMapping(name: string): Promise<void> {
  await dmsetup("wipe_table", name);
}

/** Idempotent. Fails while it is open. */
export async function removeMapping(name: string): Promise<void> {
  await dmsetup("remove", "--retry", name).catch(async (error: unknown) => {
    if ((await listMappings()).has(name)) throw error;
  });
}
