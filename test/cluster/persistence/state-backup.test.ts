/** A state backup reads back unchanged, or is rejected with the position of the damage. */
// @slow
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { seededRandom } from "../../../src/base/random.ts";
import { STATE_BACKUP_MAGIC, FrameReader, FrameWriter } from "../../../src/base/files/framed-file.ts";
import { asRoostError } from "../../../src/base/errors.ts";
import { encodeStateBackup, readStateBackup } from "../../../src/cluster/persistence/state-backup.ts";
import { computeDigests, snapshotTables } from "../../../src/cluster/persistence/digest.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { checkpointText, CommandLog } from "../../state/log.ts";
import { createToken } from "../../support/cluster/commands.ts";

const root = await mkdtemp(join(tmpdir(), "roost-backup-"));
t.teardown(() => rm(root, { recursive: true, force: true }));

const log = CommandLog.withNodes(3);
log.running("v", "n2");
for (let i = 0; i < 900; i++) log.ok(createToken(`t${i}`, { secretHash: "x".repeat(600), ttlMs: 1 }));
const { state } = log;
const head = {
  clusterId: "c",
  name: "lab",
  generation: 1,
  level: PROGRAM_LEVEL,
  index: state.index,
  term: state.term,
  createdAtMs: 1,
  version: "1",
};
const bytes = Buffer.concat([...encodeStateBackup(head, snapshotTables(state))]);

t.test("a state backup round-trips", async (t) => {
  const path = join(root, "whole");
  await writeFile(path, bytes);
  const read = await readStateBackup(path);
  t.same(read.head, head);
  t.equal(checkpointText(read.state), checkpointText(state));
  t.ok(bytes.length > 512 * 1024, "several pieces");
  const { signal } = new AbortController();
  t.same(
    await computeDigests(snapshotTables(read.state), systemClock, signal),
    await computeDigests(snapshotTables(state), systemClock, signal),
  );
});

t.test("a backup from an older build is refused, and not reported as damaged", async (t) => {
  const path = join(root, "older");
  await writeFile(path, Buffer.concat([...encodeStateBackup({ ...head, level: 6 }, snapshotTables(state))]));
  await t.rejects(readStateBackup(path), /backup .*older was written by an older build/);
});

t.test("a backup reads the same in pieces of any size", (t) => {
  const reader = new FrameReader("it", STATE_BACKUP_MAGIC);
  let payload = 0;
  for (let at = 0; at < bytes.length; at += 1_009)
    payload += reader.push(bytes.subarray(at, at + 1_009)).reduce((sum, one) => sum + one.length, 0);
  reader.finish();
  t.ok(payload > 512 * 1024 && payload < bytes.length);
  t.end();
});

t.test("a bit flip, truncation, missing piece or trailing data is rejected with its position", async (t) => {
  const seed = Number(process.env["ROOST_SEED"] ?? 1);
  t.comment(`seed ${seed}`);
  const random = seededRandom(seed);
  const path = join(root, "damaged");
  const refusal = async (content: Uint8Array): Promise<string> => {
    await writeFile(path, content);
    return await readStateBackup(path).then(
      () => "read",
      (thrown: unknown) => `${asRoostError(thrown).fault.kind}: ${asRoostError(thrown).message}`,
    );
  };
  const places = [
    0,
    3,
    STATE_BACKUP_MAGIC.length + 1,
    STATE_BACKUP_MAGIC.length + 6,
    bytes.length - 1,
    bytes.length - 33,
    bytes.length - 36,
  ];
  while (places.length < 60) places.push(random.below(bytes.length));
  for (const at of places) {
    const flipped = Buffer.from(bytes);
    flipped[at] = (flipped[at] ?? 0) ^ (1 << random.below(8));
    const said = await refusal(flipped);
    if (!/^damaged: backup .*damaged is damaged \(.* at byte \d+\)$/.test(said)) t.fail(`bit flipped at ${at}: ${said}`);
  }
  for (const length of [0, 5, 100, bytes.length >> 1, bytes.length - 1])
    t.match(await refusal(bytes.subarray(0, length)), /unexpected end of file/);
  t.match(await refusal(Buffer.from("hello\n")), /invalid header at byte 0/, "shorter than its first line, and something else");
  t.match(await refusal(Buffer.concat([bytes, Buffer.from("x")])), /unexpected trailing data/);
  const first = STATE_BACKUP_MAGIC.length + 1;
  const length = 8 + bytes.readUInt32BE(first);
  t.match(await refusal(Buffer.concat([bytes.subarray(0, first), bytes.subarray(first + length)])), /checksum/, "the head is gone");
  for (const frames of [[], [Buffer.from("no head")]]) {
    const writer = new FrameWriter();
    const whole = [writer.begin(STATE_BACKUP_MAGIC), ...frames.map((frame) => writer.frame(frame)), writer.end()];
    t.match(await refusal(Buffer.concat(whole)), /^damaged: backup /, "whole, and nothing is in it that says what it is");
  }
  t.equal(await refusal(await readFile(join(root, "whole"))), "read");
});
