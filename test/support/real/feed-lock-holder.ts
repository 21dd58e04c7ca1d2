/** Somebody who holds the lock on a keeper's feed file, as a host's init that polls it does. It resets nothing: whoever kills a node in a test is sure. */
import { type ChildProcess, spawn } from "node:child_process";
import { mkdirSync } from "node:fs";
import { keeperPaths } from "../../../src/agent/keeper/process.ts";

/** Begins before the keeper or while it runs; resolves once the lock is held. */
export async function pollFeed(dataDir: string): Promise<ChildProcess> {
  const { runDir, feed } = keeperPaths(dataDir);
  mkdirSync(runDir, { recursive: true, mode: 0o700 });
  const child = spawn("flock", ["--shared", "--no-fork", feed, "sh", "-c", "echo held; exec sleep infinity"], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  await new Promise<void>((resolve, reject) => {
    child.once("error", reject);
    child.once("exit", (code) => reject(new Error(`flock ended with ${code}`)));
    child.stdout.once("data", () => resolve());
  });
  return child;
}
