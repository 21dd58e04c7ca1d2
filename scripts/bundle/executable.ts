/** Embeds a script and its assets in Node. The same inputs give the same bytes, in any directory. */
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";

/** Leaves its intermediate files beside `main`. */
export function createExecutable(path: string, { node, main, config }: { node: string; main: string; config: object }): void {
  const cwd = dirname(main);
  // The binary contains the script's path, so it must be relative.
  writeFileSync(join(cwd, "sea.json"), JSON.stringify({ ...config, main: basename(main), output: path }));
  // The code cache contains hashes of strings. The seed applies only here: V8 hashes them again when it loads the cache.
  execFileSync(node, ["--random-seed=1", "--build-sea", "sea.json"], { cwd, stdio: "pipe" });
}
