/** LevelDB's journals are preallocated, and never truncated (src/raft/storage/preallocate.ts). */
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { ignoring } from "../../../src/base/failures.ts";
import type { Entry } from "../../../src/raft/core/types.ts";
import { withPreallocation } from "../../../src/raft/storage/preallocate.ts";
import type { LogDatabase, LogOperation } from "../../../src/raft/storage/database.ts";
import { LevelLog } from "../../../src/raft/storage/leveldb.ts";

const MIB = 2 ** 20;

/** What a kill would leave. LevelDB compacts in the background, so the copy is repeated until no file has changed during it. */
function copyAtOneMoment(from: string, to: string): void {
  const describe = (): string =>
    readdirSync(from)
      .map((name) => `${name} ${statSync(join(from, name), { throwIfNoEntry: false })?.size}`)
      .join();
  for (let before = ""; before !== describe();) {
    before = describe();
    rmSync(to, { recursive: true, force: true });
    ignoring("ENOENT", () => cpSync(from, to, { recursive: true }));
  }
}

t.test("each LevelDB journal is preallocated, and the whole log survives a kill", async (t) => {
  const dir = t.testdir();
  const path = join(dir, "log");
  const log = await LevelLog.open(path);
  const seen = new Set<string>();
  const count = 30;
  for (let index = 1; index <= count; index++) {
    const entry: Entry = { term: 1, index, kind: "normal", data: new Uint8Array(MIB).fill(index) };
    await log.append({ entries: [entry], hardState: null, checkpoint: null }, true);
    const newest = readdirSync(path)
      .filter((name) => name.endsWith(".log"))
      .toSorted()
      .at(-1)!;
    seen.add(newest);
    t.ok(statSync(join(path, newest)).size >= 8 * MIB, `${newest} after ${index} MiB`);
  }
  t.ok(seen.size >= 3, `${seen.size} files`);
  copyAtOneMoment(path, join(dir, "copy"));
  await log.close();
  const copy = await LevelLog.open(join(dir, "copy"));
  const found = copy.entries(1, count + 1, Infinity) as Entry[];
  t.strictSame(
    found.map(({ index, data }) => [index, data.length, data[0], data.at(-1)]),
    Array.from({ length: count }, (_, i) => [i + 1, MIB, i + 1, i + 1]),
  );
  await copy.close();
});

t.test("preallocation touches only the newest journal, and never shrinks it", async (t) => {
  const dir = join(t.testdir(), "db");
  mkdirSync(dir);
  writeFileSync(join(dir, "000009.log"), "old");
  writeFileSync(join(dir, "000010.log"), "n".repeat(300));
  const db: LogDatabase = {
    batch: () => Promise.resolve(),
    iterator: async function* () {},
    close: () => Promise.resolve(),
  };
  const ahead = withPreallocation(db, dir, 200);
  t.equal(readFileSync(join(dir, "000010.log"), "utf8"), "n".repeat(300));
  t.equal(readFileSync(join(dir, "000009.log"), "utf8"), "old");
  writeFileSync(join(dir, "1000000.log"), "newest");
  const put: LogOperation = { type: "put", key: new Uint8Array(1), value: new Uint8Array(MIB) };
  await ahead.batch([put], { sync: true });
  t.equal(readFileSync(join(dir, "1000000.log"), "latin1"), `newest${"\0".repeat(194)}`);
});
