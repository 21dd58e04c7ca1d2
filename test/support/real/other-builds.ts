/** Builds roost from a copy of this checkout, as someone else would, or as its next version. Or builds a release from the history. */
import { existsSync } from "node:fs";
import { appendFile, cp, mkdir, readFile, rename, rm, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { CHECKOUT } from "../../../scripts/lab/paths.ts";
import { run } from "../../../scripts/lab/run.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";

export const NEXT_VERSION = "99.0.0";
/** The next version's migration gives every VM this description. */
export const MIGRATED = "migrated by the next version";

const INPUTS = "src scripts proto docs examples package.json pkg.config.json tsconfig.json CHANGELOG.md LICENSE".split(" ");

export async function copyCheckout(directory: string): Promise<void> {
  for (const name of INPUTS) await cp(join(CHECKOUT, name), join(directory, name), { recursive: true });
  await symlink(join(CHECKOUT, "node_modules"), join(directory, "node_modules"));
}

/** Builds a version with one more feature level, whose migration rewrites the table of VMs. Returns the path of its binary. */
export async function buildNextVersion(directory: string): Promise<string> {
  await copyCheckout(directory);
  const levels = join(directory, "src/state/feature-levels.ts");
  const next = PROGRAM_LEVEL + 1;
  await writeFile(levels, (await readFile(levels, "utf8")).replace(`PROGRAM_LEVEL: number = ${PROGRAM_LEVEL}`, `PROGRAM_LEVEL = ${next}`));
  await appendFile(
    join(directory, "src/state/migrations/migrations.ts"),
    `MIGRATIONS.push({ from: ${PROGRAM_LEVEL}, to: ${next}, migrateTables: (tables) =>
       mapRows(tables, "vms", (vm) => ({ ...vm, definition: { ...vm.definition, description: "${MIGRATED}" } })) });`,
  );
  await run([process.execPath, join(directory, "scripts/bundle.ts"), "--version", NEXT_VERSION], { timeoutMs: 300_000 });
  return join(directory, "dist/roost");
}

/** Builds roost 0.1.0 with its own dependencies and scripts, once for each checkout. */
export async function buildFirstRelease(): Promise<{ binary: string; debianPackage: string }> {
  const kept = join(CHECKOUT, ".lab", "releases", "0.1.0");
  if (!existsSync(kept)) {
    const work = `${kept}.build`;
    await rm(work, { recursive: true, force: true });
    await mkdir(work, { recursive: true });
    const script = `git clone -q --shared "$1" . && git checkout -q ec5ac019e && npm ci && PATH=$PWD/node_modules/.bin:$PATH node scripts/package.ts --quick`;
    await run(["sh", "-c", `cd "$2" && ${script} && mv dist/roost_*.deb dist/roost.deb && rm -r dist/build`, "sh", CHECKOUT, work], {
      timeoutMs: 900_000,
    });
    await rename(join(work, "dist"), kept);
    await rm(work, { recursive: true });
  }
  return { binary: join(kept, "roost"), debianPackage: join(kept, "roost.deb") };
}
