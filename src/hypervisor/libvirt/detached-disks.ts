/** Finds disks whose file was deleted, renamed or replaced while QEMU has it open. QEMU then holds the only current copy. */
import { readdir, readlink } from "node:fs/promises";
import { runProgram } from "../../base/process/run.ts";
import type { DetachedDisk } from "../../model/storage/detached-disks.ts";
import { getAttributes, childElements, parseDomain, findChild, tagName, diskTarget, textContent } from "./xml/elements.ts";

const STAT_TIMEOUT_MS = 4_000;

export function findDetachedDisks(xml: string, pid: number): Promise<DetachedDisk[]> {
  return findClosedFiles(listWritableFiles(xml), pid);
}

/** Compares device and inode, not names, so NFS silly renames (`.nfsXXXX`) and symbolic links need no special handling. */
export async function findClosedFiles(disks: readonly { target: string; path: string }[], pid: number): Promise<DetachedDisk[]> {
  if (disks.length === 0) return [];
  const directory = `/proc/${pid}/fd`;
  const links = await Promise.all(
    (await readdir(directory)).map(async (fd) => ({
      fd: `${directory}/${fd}`,
      name: await readlink(`${directory}/${fd}`).catch(() => ""),
    })),
  );
  const open = links.filter(({ name }) => name.startsWith("/"));
  // The process is exiting.
  if (open.length === 0) return [];
  const inodes = await readInodes([...disks.map(({ path }) => path), ...open.map(({ fd }) => fd)]);
  return disks
    .filter(({ path }) => !inodes.has(path) || !open.some(({ fd }) => inodes.get(fd) === inodes.get(path)))
    .map((disk) => ({ ...disk, openAs: open.find(({ name }) => name === `${disk.path} (deleted)`)?.fd ?? `${directory}/N` }));
}

function listWritableFiles(xml: string): { target: string; path: string }[] {
  const domain = parseDomain(xml);
  const disks = childElements(findChild(domain, "devices"))
    .filter((device) => tagName(device) === "disk" && findChild(device, "readonly") === undefined)
    .map((disk) => ({ target: diskTarget(disk), path: getAttributes(findChild(disk, "source"))["@_file"] ?? "" }));
  const nvram = findChild(findChild(domain, "os") ?? domain, "nvram");
  const nvramPath = nvram === undefined ? "" : (getAttributes(findChild(nvram, "source"))["@_file"] ?? textContent(nvram).trim());
  return [...disks, { target: "nvram", path: nvramPath }].filter(({ path }) => path !== "");
}

/** Returns `device:inode` of each path that exists. A child process does this, because a hung NFS mount would block the agent's I/O threads. */
async function readInodes(paths: string[]): Promise<Map<string, string>> {
  const args = ["--dereference", "--cached=never", "--printf=%d:%i %n\\0", "--", ...paths];
  const { stdout } = await runProgram("stat", args, { what: "checking disk files", timeoutMs: STAT_TIMEOUT_MS, okExitCodes: [0, 1] });
  return new Map(stdout.split("\0").map((line) => [line.slice(line.indexOf(" ") + 1), line.slice(0, line.indexOf(" "))]));
}
