/** Embeds a script and its assets in Node. The same inputs give the same bytes, in any directory. */
import { execFileSync } from "node:child_process";
import { copyFileSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

const POSTJECT = fileURLToPath(import.meta.resolve("postject/dist/cli.js"));

/** From https://nodejs.org/api/single-executable-applications.html. */
const RESOURCE = "NODE_SEA_BLOB";
const FUSE = "NODE_SEA_FUSE_fce680ab2cc467b6e072b8b5df1996b2";

/** Leaves its intermediate files beside `main`. */
export function createExecutable(path: string, { node, main, config }: { node: string; main: string; config: object }): void {
  const cwd = dirname(main);
  // The binary contains the script's path, so it must be relative.
  writeFileSync(join(cwd, "sea.json"), JSON.stringify({ ...config, main: basename(main), output: "sea.blob" }));
  // The code cache contains hashes of strings. The seed applies only here: V8 hashes them again when it loads the cache.
  execFileSync(node, ["--random-seed=1", "--experimental-sea-config", "sea.json"], { cwd, stdio: "pipe" });
  copyFileSync(node, path);
  execFileSync(process.execPath, [POSTJECT, path, RESOURCE, "sea.blob", "--sentinel-fuse", FUSE], { cwd, stdio: "pipe" });
}
