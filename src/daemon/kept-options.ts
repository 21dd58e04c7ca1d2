/** Options that were once given to `roost up` or `roost join`. They are stored in the data folder and used again (SAVED_KEYS). */
import { readFile } from "node:fs/promises";
import { type SavedOptions, savedOptionsPath } from "../base/config.ts";
import { writeDurably } from "../base/durable-file.ts";
import { precondition, RoostError } from "../base/errors.ts";

export async function loadSavedOptions(data: string): Promise<Record<string, unknown>> {
  const path = savedOptionsPath(data);
  let text: string;
  try {
    text = await readFile(path, "utf8");
  } catch (thrown) {
    if ((thrown as NodeJS.ErrnoException).code === "ENOENT") return {};
    throw precondition(`cannot read ${path}: ${(thrown as Error).message}`);
  }
  try {
    const value: unknown = JSON.parse(text);
    if (typeof value === "object" && value !== null && !Array.isArray(value)) return value as Record<string, unknown>;
  } catch {
    // below
  }
  throw new RoostError({ kind: "damaged", what: path }, "delete it, and give the options of this node again");
}

export async function saveOptions(data: string, kept: SavedOptions): Promise<void> {
  if (JSON.stringify(await loadSavedOptions(data)) === JSON.stringify(kept)) return;
  await writeDurably(savedOptionsPath(data), `${JSON.stringify(kept, null, 2)}\n`);
}
