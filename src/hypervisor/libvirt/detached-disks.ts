/**
 * Finds disks whose file was deleted, renamed or replaced while QEMU or swtpm has it open, so that the process holds the only current copy. It needs
 * no answer from libvirtd, because a VM must be stoppable while that hangs.
 */
import { constants } from "node:fs";
import { readdir, readFile, readlink } from "node:fs/promises";
import { nullIfGone } from "../../base/errors.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import type { DetachedDisk } from "../../model/volume/detached-disks.ts";
import type { DomainRef } from "../driver.ts";
import { findTpmState } from "../process/tpm.ts";
import { processMark } from "./domain-mark.ts";
import { getAttributes, childElements, parseDomain, findChild, tagName, diskTarget, textContent } from "./xml/elements.ts";
import { STATUS_DIRS } from "../process/last-status.ts";
import { findProcessesOrRuleOut } from "../process/kill.ts";

const RUN_OPTIONS = { privileges: PRIVILEGES.openFiles, timeoutMs: 4_000, okExitCodes: [0, 1] };

interface DiskFile {
  target: string;
  path: string;
}

interface OpenFile {
  /** `/proc/PID/fd/N` */
  fd: string;
  name: string;
}

export interface DetachedDisksOptions {
  /** Where the TPMs' pid files are. */
  tpmDir: string;
  /** Asks libvirtd, for a host whose status files are elsewhere. */
  readDefinition: () => Promise<string>;
  /** Also reads from the disks whose file is in place. A failed device's metadata may still be cached. */
  probe?: boolean | undefined;
}

/** @throws RoostError if it cannot tell */
export async function findDetachedDisks(ref: DomainRef, { tpmDir, readDefinition, probe }: DetachedDisksOptions): Promise<DetachedDisk[]> {
  const [qemu] = await findProcessesOrRuleOut({ uuid: ref.vmId, processMark: processMark(ref) });
  const command = qemu === undefined ? null : await nullIfGone(readFile(`/proc/${qemu.pid}/cmdline`, "utf8"));
  if (qemu === undefined || !command) return [];
  const status = await nullIfGone(readFile(`${STATUS_DIRS.live}/${/\0guest=([^,/\0]+)/.exec(command)?.[1] ?? ""}.xml`, "utf8"));
  const [named = ""] = /<domain [^]*<\/domain>/.exec(status ?? "") ?? [];
  // A compromised QEMU can put another domain's name into its command line.
  const xml = /<uuid>(.*?)</.exec(named)?.[1] === ref.vmId ? named : await readDefinition();
  const tpm = await findTpmState(tpmDir, ref);
  return [
    ...(await checkFiles(qemu.pid, listWritable(xml, "@_file"), probe === true)),
    ...(probe === true ? await probeDevices(listWritable(xml, "@_dev")) : []),
    ...(tpm === null ? [] : await checkFiles(tpm.pid, [{ target: "tpm", path: tpm.path }], probe === true)),
  ];
}

/** Compares device and inode, not names, so NFS silly renames (`.nfsXXXX`) and symbolic links need no special handling. */
async function checkFiles(pid: number, disks: readonly DiskFile[], probe: boolean): Promise<DetachedDisk[]> {
  if (disks.length === 0) return [];
  const open = await listOpenFiles(pid);
  const inodes = await readInodes([...disks.map(({ path }) => path), ...open.map(({ fd }) => fd)]);
  const isSame = ({ path }: DiskFile, { fd }: OpenFile): boolean => inodes.has(path) && inodes.get(path) === inodes.get(fd);
  const strays = open.filter((file) => !disks.some((disk) => isSame(disk, file)));
  const found: DetachedDisk[] = [];
  for (const disk of disks) {
    const inPlace = open.find((file) => isSame(disk, file));
    // A process that is starting or exiting has no file in the disk's place.
    if (inPlace === undefined ? !(await hasWritableFile(strays)) : !probe) continue;
    // After a lazy unmount, the kernel reports the name without its mount point.
    const file = inPlace ?? strays.find(({ name }) => disk.path.endsWith(name.replace(/ \(deleted\)$/, "")));
    const isUnreadable = file !== undefined && !(await isReadable(file.fd));
    if (inPlace === undefined || isUnreadable) found.push({ ...disk, openAs: file?.fd ?? `/proc/${pid}/fd/N`, isUnreadable });
  }
  return found;
}

/** A device cannot be removed or replaced while it is open, but it can fail. */
async function probeDevices(disks: readonly DiskFile[]): Promise<DetachedDisk[]> {
  const readable = await Promise.all(disks.map(({ path }) => isReadable(path)));
  return disks.filter((_, i) => !readable[i]).map((disk) => ({ ...disk, openAs: disk.path, isUnreadable: true }));
}

/** True if the process has this very file open. */
export async function hasFileOpen(pid: number, path: string): Promise<boolean> {
  const open = await listOpenFiles(pid);
  const inodes = await readInodes([path, ...open.map(({ fd }) => fd)]);
  return inodes.has(path) && open.some(({ fd }) => inodes.get(fd) === inodes.get(path));
}

async function listOpenFiles(pid: number): Promise<OpenFile[]> {
  const fds = ((await nullIfGone(readdir(`/proc/${pid}/fd`))) ?? []).map((number) => `/proc/${pid}/fd/${number}`);
  const links = await Promise.all(fds.map(async (fd) => ({ fd, name: (await nullIfGone(readlink(fd))) ?? "" })));
  return links.filter(({ name }) => /^\/(?!memfd:|dev\/(?!shm\/))/.test(name));
}

/** Logs and pid files are write-only, and firmware and backing files are read-only. */
async function hasWritableFile(files: readonly OpenFile[]): Promise<boolean> {
  const infos = await Promise.all(files.map(({ fd }) => nullIfGone(readFile(fd.replace("/fd/", "/fdinfo/"), "latin1"))));
  return infos.some((info) => (Number.parseInt(/^flags:\s+(\d+)/m.exec(info ?? "")?.[1] ?? "0", 8) & constants.O_RDWR) !== 0);
}

/** False only if the storage itself answers with an error. The read bypasses the page cache. */
async function isReadable(path: string): Promise<boolean> {
  const args = [`if=${path}`, "of=/dev/null", "iflag=direct", "bs=4096", "count=1"];
  const { stderr } = await runProgram("dd", args, { ...RUN_OPTIONS, what: "reading from a disk" });
  return !/Input\/output error|Stale file handle|No such device/.test(stderr);
}

function listWritable(xml: string, attribute: "@_file" | "@_dev"): DiskFile[] {
  const domain = parseDomain(xml);
  const disks = childElements(findChild(domain, "devices"))
    .filter((device) => tagName(device) === "disk" && findChild(device, "readonly") === undefined)
    .map((disk) => ({ target: diskTarget(disk), path: getAttributes(findChild(disk, "source"))[attribute] ?? "" }));
  const nvram = findChild(findChild(domain, "os") ?? domain, "nvram");
  const inline = attribute === "@_file" ? textContent(nvram).trim() : "";
  const nvramPath = getAttributes(nvram && findChild(nvram, "source"))[attribute] ?? inline;
  return [...disks, { target: "nvram", path: nvramPath }].filter(({ path }) => path !== "");
}

/** Returns `device:inode` of each path that exists. A child process does this, because a hung NFS mount would block the agent's I/O threads. */
async function readInodes(paths: string[]): Promise<Map<string, string>> {
  const args = ["--dereference", "--cached=never", "--printf=%d:%i %n\\0", "--", ...paths];
  const { stdout } = await runProgram("stat", args, { ...RUN_OPTIONS, what: "checking disk files" });
  return new Map(stdout.split("\0").map((line) => [line.slice(line.indexOf(" ") + 1), line.slice(0, line.indexOf(" "))]));
}
