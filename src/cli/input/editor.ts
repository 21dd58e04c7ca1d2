/** Lets the user edit text in their editor. */
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runInteractiveWith } from "../../base/process/interactive.ts";
import type { Draft } from "../io.ts";

/** Creates a private temporary file. It stays until it is discarded, so that edits survive a failure. */
export async function openDraft(name: string, text: string): Promise<Draft> {
  const dir = await mkdtemp(join(tmpdir(), "roost-edit-"));
  const path = join(dir, name);
  await writeFile(path, text, { mode: 0o600 });
  return {
    path,
    async edit() {
      await runInteractiveWith(process.env["VISUAL"] || process.env["EDITOR"] || "vi", path);
      return await readFile(path, "utf8");
    },
    discard: () => rm(dir, { recursive: true, force: true }),
  };
}
