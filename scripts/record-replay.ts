/**
 * Records the fixture for test/offline/replay.test.ts: `node scripts/record-replay.ts COMMIT`.
 *
 * It exports the commit, runs that commit's own tests, and captures every log that they apply. The commit's unmodified appliers then replay those
 * logs, and their results become the expected ones. Only logs that add a new kind of outcome or event are kept.
 */
import { execFileSync, spawnSync } from "node:child_process";
import { globSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { brotliCompressSync, constants } from "node:zlib";
import { type Entry, fixturePath, loadProgram, type RecordedLog, replayEntry, tableDigests } from "../test/support/replay.ts";

const ROOT = join(import.meta.dirname, "..");
const TESTS = [
  "test/{state,tasks,placing,alerts,ha}/**/*.test.ts",
  "test/cli/{golden,commands/*}.test.ts",
  "test/api/{vm/*,auth/tenants,auth/users,services/volumes}.test.ts",
  "test/agent/{networks/networks,vms/disks/wait-for-images,jobs/volumes}.test.ts",
  "test/cluster/secrets/secrets.test.ts",
];
const MAX_ENTRIES_PER_LOG = 700;
/** Randomized tests never stop producing new results. Beyond this much JSON, a test contributes only commands that no log has yet. */
const BUDGET_PER_TEST_BYTES = 1_500_000;

/** Wraps the appliers. Tests create clusters at various feature levels, so the wrapper raises them all to the binary's level. */
const CAPTURE = `
import { appendFileSync } from "node:fs";
import { encodeValue } from "../base/value-codec.ts";
import { PROGRAM_LEVEL } from "./feature-levels.ts";
const logs = new WeakMap();
let count = 0;
function capture(state, entry) {
  const log = logs.get(state);
  if (log !== undefined && log.size++ < ${MAX_ENTRIES_PER_LOG}) appendFileSync(log.path, JSON.stringify(entry) + "\\n");
}
export function apply(state, envelope, { index, term }) {
  const { command } = envelope;
  if (command.type === "cluster.init" && state.cluster === null) {
    command.level = PROGRAM_LEVEL;
    logs.set(state, { size: 0, path: process.env.CAPTURE_PREFIX + String(count++).padStart(4, "0") + ".capture" });
  }
  if (command.type === "node.join" && command.node) command.node.level = PROGRAM_LEVEL;
  if ((command.type === "node.hello" || command.type === "node.info") && command.info) command.info.level = PROGRAM_LEVEL;
  capture(state, { index, term, data: Buffer.from(encodeValue(envelope)).toString("latin1") });
  return originalApply(state, envelope, { index, term });
}
export function applyMembership(state, membership, { index, term }) {
  capture(state, { index, term, membership });
  return originalApplyMembership(state, membership, { index, term });
}`;

function captureLogs(tree: string): void {
  const path = join(tree, "src/state/apply.ts");
  const source = readFileSync(path, "utf8");
  writeFileSync(path, source.replaceAll(/export function apply(Membership)?\(/g, "function originalApply$1(") + CAPTURE);
  for (const test of globSync(TESTS, { cwd: tree }).filter((name) => !/\.(real|long)\./.test(name))) {
    const env = { ...process.env, CAPTURE_PREFIX: join(tree, `${test}#`) };
    spawnSync(process.execPath, [test], { cwd: tree, env, stdio: "ignore", timeout: 30_000 });
  }
  writeFileSync(path, source);
}

const tree = mkdtempSync(join(tmpdir(), "roost-record-"));
execFileSync("tar", ["-x", "-C", tree], { input: execFileSync("git", ["archive", process.argv[2] ?? ""], { maxBuffer: Infinity }) });
symlinkSync(join(ROOT, "node_modules"), join(tree, "node_modules"));
captureLogs(tree);

const program = await loadProgram(tree);
const seen = new Set<string>();
const logs: RecordedLog[] = [];
const spentBytes = new Map<string, number>();
for (const name of globSync("test/**/*.capture", { cwd: tree }).toSorted()) {
  const state = new program.State();
  const entries: RecordedLog["entries"] = [];
  const [test = ""] = name.split("#");
  let bytes = spentBytes.get(test) ?? 0;
  let usefulLength = 0;
  for (const line of readFileSync(join(tree, name), "utf8").trim().split("\n")) {
    const entry = JSON.parse(line) as Entry;
    let expected;
    try {
      expected = replayEntry(program, state, entry);
    } catch {
      break; // Some tests feed entries that stop a replica.
    }
    entries.push({ ...entry, expected });
    bytes += line.length + JSON.stringify(expected).length;
    // Names and numbers aside, an entry is new if its result has a new shape or text.
    const { type, outcome, rows } = expected;
    const shapes = Object.entries(rows).map(([key, row]) => [key.split("/")[0], Object.keys(row ?? {}).toSorted()]);
    const events = expected.events.map(({ kind, message }) => [kind, message.slice(0, 40)]);
    const details = bytes > BUDGET_PER_TEST_BYTES ? [] : [outcome?.ok === true ? null : outcome, ...shapes, ...events];
    for (const feature of [outcome?.ok, ...details]) {
      const text = `${type} ${JSON.stringify(feature)}`.replaceAll(/[\w-]*\d[\w-]*/g, "#");
      if (seen.has(text)) continue;
      seen.add(text);
      usefulLength = entries.length;
      spentBytes.set(test, bytes);
    }
  }
  if (usefulLength === 0) continue;
  const useful = entries.slice(0, usefulLength);
  const final = new program.State();
  for (const entry of useful) replayEntry(program, final, entry);
  logs.push({ name: name.replace(".capture", ""), entries: useful, digests: await tableDigests(program, final) });
}
const params = { [constants.BROTLI_PARAM_LGWIN]: 24, [constants.BROTLI_PARAM_QUALITY]: 9 };
writeFileSync(fixturePath(program.PROGRAM_LEVEL), brotliCompressSync(JSON.stringify(logs), { params }));
rmSync(tree, { recursive: true });
process.stdout.write(`Recorded ${logs.length} logs with ${logs.flatMap(({ entries }) => entries).length} entries.\n`);
