import { readFile } from "node:fs/promises";
import { run } from "./run.ts";

/** Call it before you delete a test's directory. An agent mounts a shared pool onto itself, and some drills give the nodes file systems of their own. */
export async function unmountBelow(dir: string): Promise<void> {
  const mountPoints = (await readFile("/proc/self/mounts", "utf8")).split("\n").map((line) => line.split(" ")[1] ?? "");
  for (const path of mountPoints.toReversed()) if (path.startsWith(`${dir}/`)) await run(["umount", "--lazy", path]);
}
