/** What each release leaves in test/fixtures/releases, so that later versions stay compatible with it (docs/reference/compatibility.md). */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

export const RELEASES_DIR = join(import.meta.dirname, "../../fixtures/releases");

export const RELEASE_FILES = {
  /** An image of proto/, for `buf breaking`. */
  api: "api.binpb.gz",
  /** Its feature level. */
  level: "level.txt",
  /** The lines of `listPublicNames`. */
  names: "names.txt",
  /** The commands that its manual shows. */
  commands: "commands.txt",
  /** The lines of `listJsonFields`. */
  json: "cli-json.txt",
  /** The data directory, state backup and backup store of a sample cluster, with its throwaway keys. */
  host: "host.tar.gz",
} as const;

export const MANUAL_PAGES = ["README.md", "docs/*.md", "docs/{first-week,how-to,explanation,reference}/*.md", "examples/*/README.md"];

export function listReleases(): { version: string; directory: string }[] {
  return readdirSync(RELEASES_DIR).map((version) => ({ version, directory: join(RELEASES_DIR, version) }));
}

/** Returns the lines of a recorded file that this version no longer has. */
export function findMissingLines(path: string, lines: readonly string[]): string[] {
  const recorded = readFileSync(path, "utf8").trim().split("\n");
  return recorded.filter((line) => !lines.includes(line));
}
