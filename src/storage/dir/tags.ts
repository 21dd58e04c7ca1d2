/** The file that says which VM each file of a directory pool belongs to. Node cannot set extended attributes, and many NFS servers have none. */
import { join } from "node:path";
import { nullIfMissing } from "../../base/errors.ts";
import { ignoring } from "../../base/failures.ts";
import { readdir, readFile, unlinkIfExists } from "../../base/files/no-follow.ts";
import { parseJsonAs } from "../../base/text/json.ts";
import type { VolumeTags } from "../../model/volume/tags.ts";
import { tagIndexSchema, updateTagIndex } from "../tag-index.ts";
import { writeAtomically } from "./atomic-files.ts";
import type { PoolDir } from "./downloads.ts";

export const TAGS_NAME = ".roost-tags";
/** Enough for 40,000 volumes. */
const MAX_BYTES = 8 * 2 ** 20;

export function writeTags(dir: PoolDir, tags: ReadonlyMap<string, VolumeTags>): Promise<void> {
  return dir.withPool("tagging volumes", async () => {
    const path = join(dir.path, TAGS_NAME);
    const before = (await nullIfMissing(readFile(path, MAX_BYTES)))?.toString() ?? "{}";
    // A damaged file is replaced.
    const old = ignoring("RoostError", () => parseJsonAs(tagIndexSchema, before, path)) ?? null;
    const index = updateTagIndex(old, tags, await readdir(dir.path));
    const after = `${JSON.stringify(index, null, 2)}\n`;
    if (index === null) await unlinkIfExists(path);
    else if (after !== before) await writeAtomically(path, after, dir.nodeId, { replace: true });
  });
}
