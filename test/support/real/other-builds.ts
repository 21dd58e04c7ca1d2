/** Builds roost from a copy of this checkout, as someone else would, or as its next version. */
import { cp, readFile, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { CHECKOUT } from "../../../scripts/lab/paths.ts";
import { run } from "../../../scripts/lab/run.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";

export const NEXT_VERSION = "99.0.0";
/** The next version gives every VM this description when the cluster reaches its feature level. */
export const MIGRATED = "migrated by the next version";

const INPUTS = "src scripts proto docs examples package.json pkg.config.json tsconfig.json CHANGELOG.md LICENSE".split(" ");

export async function copyCheckout(directory: string): Promise<void> {
  for (const name of INPUTS) await cp(join(CHECKOUT, name), join(directory, name), { recursive: true });
  await symlink(join(CHECKOUT, "node_modules"), join(directory, "node_modules"));
}

/** Builds a version with one more feature level, which adds a field to the table of VMs and rewrites another. Returns the path of its binary. */
export async function buildNextVersion(directory: string): Promise<string> {
  await copyCheckout(directory);
  const patch = async (path: string, before: string, after: string): Promise<void> => {
    const source = await readFile(join(directory, path), "utf8");
    if (!source.includes(before)) throw new Error(`${path} no longer contains ${before}`);
    await writeFile(join(directory, path), source.replace(before, after));
  };
  await patch("src/state/feature-levels.ts", `PROGRAM_LEVEL: number = ${PROGRAM_LEVEL}`, `PROGRAM_LEVEL = ${PROGRAM_LEVEL + 1}`);
  const announcement = 'tx.emit("cluster.level"';
  await patch(
    "src/state/cluster/cluster.ts",
    announcement,
    `for (const [id, vm] of [...tx.state.vms].sort(([a], [b]) => (a < b ? -1 : 1)))
       tx.put("vms", id, { ...vm, level: command.level, definition: { ...vm.definition, description: "${MIGRATED}" } });
     ${announcement}`,
  );
  await run([process.execPath, join(directory, "scripts/bundle.ts"), "--version", NEXT_VERSION], { timeoutMs: 300_000 });
  return join(directory, "dist/roost");
}
