/** The records of a directory pool: one JSON file each, in a directory of their own. */
import { join } from "node:path";
import { forEachConcurrently } from "../../base/async/concurrency.ts";
import { nullIfMissing } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { listRegularFiles, mkdir, readFile, syncDirectory, unlinkIfExists, writeFile } from "../../base/files/no-follow.ts";
import { checkVolumeName } from "../names.ts";
import { MAX_RECORD_BYTES, type PoolRecords } from "../records.ts";
import { publish, TempFile } from "./atomic-files.ts";
import type { PoolDir } from "./downloads.ts";

export const RECORDS_NAME = ".roost-records";
/** Node has four threads for file operations, and the VMs need them too. */
const CONCURRENCY = 2;

export function createFileRecords(dir: PoolDir): PoolRecords {
  const toFile = (name: string): string => (checkVolumeName(name), join(RECORDS_NAME, name));

  async function write(name: string, text: string | null): Promise<void> {
    if (text === null) {
      if (await unlinkIfExists(join(dir.path, toFile(name)))) await syncDirectory(join(dir.path, RECORDS_NAME));
      return;
    }
    await mkdir(join(dir.path, RECORDS_NAME), 0o700);
    // In the pool's own directory, where the leftovers of a crash are swept up.
    using tempFile = new TempFile(dir.nodeId);
    const temp = await tempFile.createIn(dir.path);
    try {
      await writeFile(temp, text, "r+");
      await publish(temp, toFile(name), true);
    } finally {
      await tempFile.remove();
    }
  }

  return {
    list: () => dir.withPool("listing records", async () => (await nullIfMissing(listRegularFiles(join(dir.path, RECORDS_NAME)))) ?? []),
    read: (names) =>
      dir.withPool("reading records", async () => {
        const texts = new Map<string, string>();
        await forEachConcurrently(names, CONCURRENCY, async (name) => {
          const data = await nullIfMissing(readFile(join(dir.path, toFile(name)), MAX_RECORD_BYTES)).catch(ignore("denied", ""));
          if (data !== null) texts.set(name, data.toString());
        });
        return texts;
      }),
    write: (texts) =>
      forEachConcurrently([...texts], CONCURRENCY, ([name, text]) => dir.withPool("writing a record", () => write(name, text))),
  };
}
