/** Unpacks packages from another Debian release into a separate directory, without installing them. */
import { hash } from "node:crypto";
import { existsSync } from "node:fs";
import { mkdir, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { CHECKOUT, type Progress } from "./paths.ts";
import { run } from "./run.ts";

/**
 * Returns a cached directory with the packages and their dependencies.
 * @param release such as `trixie`
 */
export async function ensureUnpacked(name: string, release: string, packages: readonly string[], progress: Progress): Promise<string> {
  if (!/^[a-z]+$/.test(release)) throw new Error(`${release} is not the name of a Debian release, such as trixie`);
  const root = join(CHECKOUT, ".lab", `${name.toLowerCase()}-${release}-${hash("sha256", packages.join()).slice(0, 8)}`);
  if (existsSync(root)) return root;
  progress(`unpacking ${name} from Debian ${release} (first run only)`);
  const partial = `${root}.tmp`;
  await rm(partial, { recursive: true, force: true });
  await mkdir(partial, { recursive: true });
  // The index of unstable expires after a week, which a mirror may lag behind. Its signature is still checked.
  const options = release === "sid" ? ["--aptopt=Acquire::Check-Valid-Until false"] : [];
  await run(["mmdebstrap", "--variant=extract", ...options, `--include=${packages.join(",")}`, release, partial], { timeoutMs: 590_000 });
  await rename(partial, root);
  return root;
}
