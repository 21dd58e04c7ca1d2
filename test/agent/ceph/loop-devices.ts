/** Loop devices on sparse files. */
import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Test } from "tap";

export const loopMissing = (process.getuid?.() !== 0 || !existsSync("/dev/loop-control")) && "needs root and loop devices";

export function shell(line: string): string {
  return execFileSync("sh", ["-ec", line], { encoding: "utf8", stdio: "pipe" }).trim();
}

/** Teardowns run in reverse order, so create it before whatever uses it. */
export function createLoopDevice(t: Test, size = "2G"): string {
  const dir = mkdtempSync(join(tmpdir(), "roost-loop-"));
  const path = shell(`truncate -s ${size} ${dir}/disk; losetup --find --show ${dir}/disk`);
  t.teardown(() => {
    shell(`chown root:disk ${path}; losetup --detach ${path}`);
    rmSync(dir, { recursive: true });
  });
  return path;
}
