/**
 * libvirtd keeps each running domain's current definition in a status file, and deletes it when the domain ends. The keeper holds on to the last
 * one of each VM, so that an agent that was down can still learn which files the guest was writing to.
 */
import { type FSWatcher, watch } from "node:fs";
import { link, mkdir, readdir, rename, unlink } from "node:fs/promises";
import { join } from "node:path";
import { SerialQueue } from "../../base/async/concurrency.ts";
import { ANY_ERRNO, ignore, ignoring, runInBackground } from "../../base/failures.ts";

export interface StatusDirs {
  live: string;
  /** On the same file system. */
  kept: string;
}

export const STATUS_DIRS: StatusDirs = { live: "/run/libvirt/qemu", kept: "/run/libvirt/roost-status" };

/** libvirtd creates its directory when it first starts, which may be after the keeper. */
const RETRY_MS = 10_000;

export function toKeptStatusPath({ kept }: StatusDirs, vmId: string): string {
  return join(kept, `${vmId.slice(-12)}.xml`);
}

/** Neither blocks nor keeps the process alive. Returns a function that stops it. */
export function keepLastStatuses(dirs = STATUS_DIRS): () => Promise<void> {
  const queue = new SerialQueue();
  let watcher: FSWatcher | undefined;
  let isStopped = false;
  let timer: NodeJS.Timeout | undefined;

  /** libvirtd replaces the file each time, so a link keeps one version. */
  function keep(name: string): void {
    const [, vmId] = /^roost-.*-([0-9a-f]{12})-g\d+\.xml$/.exec(name) ?? [];
    if (vmId === undefined || isStopped) return;
    const path = toKeptStatusPath(dirs, vmId);
    const replace = async (): Promise<void> => {
      await mkdir(dirs.kept, { recursive: true, mode: 0o700 });
      await unlink(`${path}.new`).catch(ignore("ENOENT"));
      await link(join(dirs.live, name), `${path}.new`);
      await rename(`${path}.new`, path);
    };
    runInBackground("keeping a domain's status", queue.run(replace).catch(ignore(ANY_ERRNO)));
  }

  function start(): void {
    watcher = ignoring(ANY_ERRNO, () => watch(dirs.live, { persistent: false }, (_event, name) => keep(name ?? "")));
    if (watcher === undefined) return void (timer = setTimeout(start, RETRY_MS).unref());
    watcher.on("error", start);
    runInBackground(
      "listing domains' statuses",
      readdir(dirs.live).then((names) => names.forEach(keep), ignore(ANY_ERRNO)),
    );
  }

  start();
  return () => {
    isStopped = true;
    clearTimeout(timer);
    watcher?.close();
    return queue.run(async () => {});
  };
}
