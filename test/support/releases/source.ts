/** The source of 0.1.0, from this repository's history. Its keeper runs without a build. */
import { execFileSync, spawnSync } from "node:child_process";
import { symlinkSync } from "node:fs";
import { join } from "node:path";
import { CHECKOUT } from "../../../scripts/lab/paths.ts";

const RELEASE_COMMIT = "ec5ac019e";

export function releasedSourceSkipReason(): string | false {
  const isPresent = spawnSync("git", ["-C", CHECKOUT, "cat-file", "-e", RELEASE_COMMIT]).status === 0;
  return !isPresent && `the checkout does not have commit ${RELEASE_COMMIT}`;
}

/** Returns the path of its entry script. */
export function unpackReleasedSource(directory: string): string {
  execFileSync("git", ["-C", CHECKOUT, "archive", "-o", join(directory, "release.tar"), RELEASE_COMMIT, "src", "package.json"]);
  execFileSync("tar", ["-xf", "release.tar"], { cwd: directory });
  symlinkSync(join(CHECKOUT, "node_modules"), join(directory, "node_modules"));
  return join(directory, "src/main.ts");
}
