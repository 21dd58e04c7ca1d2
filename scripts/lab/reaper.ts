/**
 * Removes a lab whose owner has ended without doing so. Lab nodes are detached from the process that created them, so after a `kill -9`, a
 * timeout or Ctrl-C they would keep running, and take CPU time from every later test.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { rm } from "node:fs/promises";
import type { Socket } from "node:net";
import { join } from "node:path";
import { unmountBelow } from "./mounts.ts";
import { kill, listDirProcesses } from "./processes.ts";

/** `daemons` are processes without namespaces that name the directory in their command line, such as keepers and Ceph's daemons. */
export type LabKind = "lab" | "debian-hosts" | "daemons";

const MAIN = join(import.meta.dirname, "reaper-main.ts");

const reapersByBase = new Map<string, ChildProcess>();

/** The lab in `base` is removed when this process ends, in whatever way. `ROOST_E2E_KEEP=1` turns that off. */
export function startReaper(kind: LabKind, base: string): void {
  if (process.env["ROOST_E2E_KEEP"] === "1") return;
  // The kernel closes the pipe when this process ends. A session of its own keeps the reaper out of reach of a signal to the process group.
  const words = ["-c", 'read -r _; exec "$@"', "reaper", process.execPath, MAIN, kind];
  const env = { PATH: process.env["PATH"], ROOST_LAB_BASE: base };
  const reaper = spawn("sh", words, { detached: true, stdio: ["pipe", "ignore", "ignore"], env });
  reaper.unref();
  (reaper.stdin as Socket).unref();
  reapersByBase.set(base, reaper);
}

/** Kills the processes that name the directory, and deletes it. */
export async function removeDaemons(base: string): Promise<void> {
  for (const { pid } of listDirProcesses(base)) kill(pid);
  await unmountBelow(base);
  await rm(base, { recursive: true, force: true, maxRetries: 5 });
  stopReaper(base);
}

/** Call it when the lab has been removed, because another process may reuse the directory. */
export function stopReaper(base: string): void {
  reapersByBase.get(base)?.kill("SIGKILL");
  reapersByBase.delete(base);
}
