/** The mount of a directory's file system. Reads only /proc, which stays readable while the file system hangs. */
import { open, readdir, readFile, readlink, stat } from "node:fs/promises";
import { join, relative } from "node:path";
import { SerialQueue } from "../../base/async/concurrency.ts";
import { nullIfMissing, unavailable } from "../../base/errors.ts";
import { ignore, isExpected } from "../../base/failures.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import type { PoolMount } from "../../model/node/node.ts";
import { isNetworkMount } from "../../model/pool/mount.ts";

interface MountEntry {
  mount: PoolMount;
  /** Identifies the mounted directory: `DEVICE/PATH` within its file system. */
  origin: string;
  /** The options of this mount alone, as opposed to those of its file system. */
  flags: string[];
}

interface MountNamespace {
  /** A process in it, whose mounts can be read. */
  pid: string;
  /** The file through which it is entered. */
  namespace: string;
}

const PROTECTIONS = ["nosymfollow", "nodev", "nosuid"];
const MOUNT_TIMEOUT_MS = 10_000;
const mountChanges = new SerialQueue();
/** An earlier agent may have been killed before it had reached every QEMU. */
const checkedPaths = new Set<string>();

/**
 * Makes the kernel refuse links and device files in a directory that others can write to. libvirt, QEMU and swtpm open and chown files by name,
 * so nothing else keeps them from being led to this host's own files. A network file system is protected as a whole, because the directories
 * above the pool can be replaced too. A directory of a local one is mounted onto itself. The mounts inside the directory are protected as well,
 * because an NFS server can make the kernel add some. Later ones inherit the options.
 * @param path links resolved
 * @throws RoostError `unavailable`
 */
export async function protectMount(path: string, isShared: boolean): Promise<void> {
  const entries = await readEntries();
  const entry = findEntry(entries, path);
  if (entry === null || !(isShared || isNetworkMount(entry.mount))) return;
  if (checkedPaths.has(path) && listPlaces(entries, path).every((place) => isProtected(findEntry(entries, place)))) return;
  await mountChanges.run(async () => {
    await protectIn({ pid: "self", namespace: "/proc/self/ns/mnt" }, path);
    // Each QEMU has its own copy of the mounts, in which it opens a hot-plugged disk. A change of options does not reach those.
    for (const pid of await listQemuPids())
      await protectInQemu(pid, path).catch(async (error: unknown) => {
        if (await isQemu(`/proc/${pid}`)) throw error;
      });
    checkedPaths.add(path);
  });
}

/** The directory, the network mounts above it, and all mounts in it. The outermost is first, so that no link can lead away from the next. */
function listPlaces(entries: readonly MountEntry[], path: string): string[] {
  const isRelated = ({ mount }: MountEntry): boolean =>
    isWithin(mount.at, path) || (mount.at !== "/" && isWithin(path, mount.at) && isNetworkMount(mount));
  const visible = entries.filter((entry) => isRelated(entry) && findEntry(entries, entry.mount.at) === entry);
  return [...new Set([path, ...visible.map(({ mount }) => mount.at)])].toSorted((a, b) => a.length - b.length);
}

/**
 * Any user can start a process that looks like QEMU, and then move it to namespaces with a `mount` program of their own. So the namespace is opened
 * before the process is checked. That is enough, because nothing returns from a user namespace.
 */
async function protectInQemu(pid: string, path: string): Promise<void> {
  const descriptors = `/proc/${await readlink("/proc/self")}/fd`;
  // Unlike the PID, this cannot pass to another process.
  await using handle = await open(`/proc/${pid}`);
  const procPath = `${descriptors}/${handle.fd}`;
  await using namespace = await open(`${procPath}/ns/mnt`);
  if (await isQemu(procPath)) await protectIn({ pid, namespace: `${descriptors}/${namespace.fd}` }, path);
}

async function protectIn(mounts: MountNamespace, path: string): Promise<void> {
  for (const place of listPlaces(await readEntries(mounts.pid), path)) await protectPlace(mounts, place);
}

async function protectPlace({ pid, namespace }: MountNamespace, path: string): Promise<void> {
  const found = findEntry(await readEntries(pid), path);
  if (found === null || isProtected(found)) return;
  const { at } = found.mount;
  const run = { privileges: PRIVILEGES.mount, what: `protecting ${path} from symbolic links`, timeoutMs: MOUNT_TIMEOUT_MS };
  const mount = (...args: string[]): Promise<unknown> =>
    runProgram("nsenter", [`--mount=${namespace}`, "mount", "--no-canonicalize", ...args], run);
  const isWhole = at !== "/" && (at === path || isNetworkMount(found.mount));
  if (!isWhole) await mount("--bind", path, path);
  // Options from /etc/fstab could undo what an administrator has changed since, such as `ro`.
  await mount("--options-source=mtab", `--options=remount,bind,${PROTECTIONS.join(",")}`, isWhole ? at : path);
  if (!isProtected(findEntry(await readEntries(pid), path))) {
    const hint = "upgrade this node to util-linux 2.38 or later";
    throw unavailable("mount-failed", `${path} cannot be mounted with the option nosymfollow`, hint);
  }
}

/** True if other machines can change the directory: it is on a network file system, or in a pool that this host shares. */
export async function isWritableByOthers(path: string): Promise<boolean> {
  const entry = findEntry(await readEntries(), path);
  return entry !== null && entry.mount.at !== "/" && (isNetworkMount(entry.mount) || isProtected(entry));
}

async function listQemuPids(): Promise<string[]> {
  const pids: string[] = [];
  for (const name of await readdir("/proc")) if (/^\d+$/.test(name) && (await isQemu(`/proc/${name}`))) pids.push(name);
  return pids;
}

/** False for one in a container or a user's own namespace, whose `mount` program must not run as root. Also false once it is exiting. */
async function isQemu(procPath: string): Promise<boolean> {
  const isSame = async (describe: (at: string) => Promise<string>): Promise<boolean> =>
    (await describe(procPath)) === (await describe("/proc/self"));
  try {
    if (!/\/qemu-(?:system-[^/]+|kvm)(?: \(deleted\))?$/.test(await readlink(`${procPath}/exe`))) return false;
    // The namespace comes first, because in one of their own, users control what reading the root returns.
    if (!(await isSame((at) => readlink(`${at}/ns/user`)))) return false;
    return await isSame((at) => stat(`${at}/root`).then(({ dev, ino }) => `${dev} ${ino}`));
  } catch (error) {
    // Kernel threads have no program. Any other error proves nothing, and would leave a QEMU unprotected.
    if (!isExpected(error, ["ENOENT", "ESRCH", "EACCES", "EPERM", "ENAMETOOLONG"])) throw error;
    return false;
  }
}

function isProtected(entry: MountEntry | null): boolean {
  return PROTECTIONS.every((flag) => entry?.flags.includes(flag));
}

/** Removes the mount that `protectMount` has added, if any. Options stay, because other pools may rely on them. */
export async function unprotectMount(path: string): Promise<void> {
  const entries = await readEntries();
  const entry = findEntry(entries, path);
  if (entry?.mount.at === path && isMountedOntoItself(entry, entries))
    await runProgram("umount", ["--no-canonicalize", path], { privileges: PRIVILEGES.mount, timeoutMs: MOUNT_TIMEOUT_MS });
}

/**
 * @param path absolute, links resolved
 * @returns null if no mount is found for it
 */
export async function readMount(path: string, procPath = "/proc/self"): Promise<PoolMount | null> {
  const mount = findMount(await readFile(`${procPath}/mountinfo`, "utf8"), path);
  if (mount?.type !== "nfs4") return mount;
  // Kernels without mount statistics do not report the lease time.
  const leaseMs = findLease(await readFile(`${procPath}/mountstats`, "utf8").catch(ignore(["ENOENT", "EACCES"], "")), mount.at);
  return leaseMs === null ? mount : { ...mount, leaseMs };
}

/**
 * Returns an error message if the directory is on a file system that should be mounted but is not; otherwise null. The mount would later hide
 * anything written there, and its own data would appear to be lost.
 * @param path absolute
 */
export async function checkMounted(path: string, fstabPath = "/etc/fstab", procPath = "/proc/self"): Promise<string | null> {
  const fstab = (await nullIfMissing(readFile(fstabPath, "utf8"))) ?? "";
  const places = fstab.split("\n").flatMap((line) => {
    const at = unescapeOctal(/^\s*[^#\s]\S*\s+(\/\S+)/.exec(line)?.[1] ?? "").replace(/\/$/, "");
    return at !== "" && isWithin(path, at) ? [at] : [];
  });
  if (places.length === 0) return null;
  const at = places.reduce((longest, place) => (place.length > longest.length ? place : longest));
  const mount = findMount(await readFile(`${procPath}/mountinfo`, "utf8"), path);
  if (mount !== null && isWithin(mount.at, at)) return null;
  return `${path} is under ${at}, which is listed in /etc/fstab but not mounted on this node; run \`mount ${at}\``;
}

/** True if the path is the directory, or is inside it. Both are absolute. */
export function isWithin(path: string, dir: string): boolean {
  return path === dir || path.startsWith(dir === "/" ? dir : `${dir}/`);
}

export function parseMounts(mountinfo: string): PoolMount[] {
  const entries = parseEntries(mountinfo);
  return entries.flatMap((entry) => (isMountedOntoItself(entry, entries) ? [] : entry.mount));
}

/** Format: proc_pid_mountinfo(5). */
function parseEntries(mountinfo: string): MountEntry[] {
  return mountinfo.split("\n").flatMap((line) => {
    const [before = "", after] = line.split(" - ");
    const [type, source, options] = after?.split(" ") ?? [];
    if (type === undefined || source === undefined || options === undefined) return [];
    const [, , device = "", root = "", at = "", flags = ""] = before.split(" ").map(unescapeOctal);
    return { mount: { type, source: unescapeOctal(source), at, options }, origin: join(device, root, "."), flags: flags.split(",") };
  });
}

async function readEntries(pid = "self"): Promise<MountEntry[]> {
  return parseEntries(await readFile(`/proc/${pid}/mountinfo`, "utf8"));
}

/** Such a mount changes only the options, so it does not count as the directory's file system. */
function isMountedOntoItself(entry: MountEntry, entries: readonly MountEntry[]): boolean {
  const below = findEntry(entries.slice(0, entries.indexOf(entry)), entry.mount.at);
  return below !== null && join(below.origin, relative(below.mount.at, entry.mount.at)) === entry.origin;
}

function findMount(mountinfo: string, path: string): PoolMount | null {
  const entries = parseEntries(mountinfo).filter(({ mount }) => isWithin(path, mount.at));
  return (
    findEntry(
      entries.filter((entry) => !isMountedOntoItself(entry, entries)),
      path,
    )?.mount ?? null
  );
}

/** A mount hides the earlier ones at or below its place. The root is an exception: it may be listed after the mounts that were moved into it. */
function findEntry(entries: readonly MountEntry[], path: string): MountEntry | null {
  const above = entries.filter(({ mount }) => isWithin(path, mount.at));
  return above.findLast(({ mount }) => mount.at !== "/") ?? above.at(-1) ?? null;
}

/** `nfsv4: bm0=…,lease_time=90,lease_expired=0` in the part of that mount, which begins `device SOURCE mounted on PLACE with fstype nfs4`. */
function findLease(mountstats: string, at: string): number | null {
  let leaseMs: number | null = null;
  let isHere = false;
  for (const line of mountstats.split("\n")) {
    const place = /^device .* mounted on (\S+) with fstype /.exec(line)?.[1];
    if (place !== undefined) isHere = unescapeOctal(place) === at;
    const seconds = isHere ? /^\s+nfsv4:.*\blease_time=(\d+)/.exec(line)?.[1] : undefined;
    if (seconds !== undefined) leaseMs = Number(seconds) * 1_000;
  }
  return leaseMs;
}

/** Blanks and similar characters are written in octal: `\040`. */
export function unescapeOctal(text: string): string {
  return text.replaceAll(/\\([0-7]{3})/g, (_, octal: string) => String.fromCharCode(Number.parseInt(octal, 8)));
}
