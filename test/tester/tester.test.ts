// @lane background
/** The random tester's share of every test run. Its seeds are fixed, so it fails only after a change. Fresh ones: `node scripts/tester.ts`. */
import "./platform/loader.ts";
import { globSync } from "node:fs";
import { basename, join } from "node:path";
import t, { type Test } from "tap";
import type { Outcome } from "./tester.ts";

const { explore, formatOutcome, listMutatingMethods, readScript, replay } = await import("./tester.ts");
const { openSimulation, openVariedSimulation } = await import("./simulated/testbed.ts");
const { openFastTier } = await import("./fast/testbed.ts");
const { NOT_COVERED } = await import("./operations.ts");
const { listProcedures, PROCEDURE_NAMES } = await import("./procedures.ts");

const STEPS = 150;
const FAST_SEED = 2;
const MAX_NOT_COVERED = 15;
const MAX_COVERAGE_RUNS = 24;

const accepted = new Set<string>();

function judge(t: Test, outcome: Outcome): void {
  // What has run before in this process can change the order of events, so the script alone may pass.
  const evidence = { script: formatOutcome(outcome), transcript: outcome.transcript.join("\n") };
  t.equal(outcome.violation, null, "if a promise is broken, shrink the script with scripts/tester.ts", evidence);
  for (const method of outcome.accepted) accepted.add(method);
}

async function exploreSafely(t: Test, seed: number, missing?: ReadonlySet<string>): Promise<void> {
  t.comment(`seed ${seed}${missing ? `, to reach ${[...missing].join(" ")}` : ""}`);
  judge(t, await explore(missing ? openVariedSimulation : openSimulation, seed, STEPS, missing));
}

// It is the first run of this process, as when a failure is replayed.
await t.test("a script replays exactly", async (t) => {
  const first = await explore(openSimulation, 1, 30);
  const second = await replay(openSimulation, first.seed, first.script);
  // Keys differ, and so do the tokens that contain their fingerprints.
  const mask = ({ transcript }: typeof first): string[] => transcript.map((line) => line.replaceAll(/roost1\.\S+|\b[\da-f]{64}\b/g, "KEY"));
  t.same(mask(second), mask(first));
});

// They come before the random scripts, which would need luck to reach the methods that they call.
for (const path of globSync(join(import.meta.dirname, "tours/*.txt")).toSorted())
  await t.test(`tour: ${basename(path, ".txt")}`, async (t) => {
    const { seed, script } = readScript(path);
    const outcome = await replay(openSimulation, seed, script);
    judge(t, outcome);
    const skipped = listProcedures(script).filter((name) => !outcome.checked.has(name));
    t.same(skipped, [], "each of its procedures has reached a verdict");
  });

await t.test("every procedure is part of a tour or a regression script, which must reach its verdict", async (t) => {
  const paths = globSync(join(import.meta.dirname, "{tours,regressions}/*.txt"));
  const scripted = new Set<string>(paths.flatMap((path) => listProcedures(readScript(path).script)));
  t.same(
    PROCEDURE_NAMES.filter((name) => !scripted.has(name)),
    [],
  );
});

await t.test("random scripts reach every API method that changes something", async (t) => {
  const excused = Object.values(NOT_COVERED).flat();
  const listMissing = (): string[] => listMutatingMethods().filter((method) => !excused.includes(method) && !accepted.has(method));
  for (let seed = 1; listMissing().length > 0 && seed <= MAX_COVERAGE_RUNS; seed++) await exploreSafely(t, seed, new Set(listMissing()));
  t.same(listMissing(), [], "every method is accepted, or listed in NOT_COVERED (operations.ts)");
  t.ok(excused.length <= MAX_NOT_COVERED, "NOT_COVERED does not grow: let the tester call a new method");
  t.same(
    excused.filter((method) => accepted.has(method)),
    [],
    "NOT_COVERED lists nothing that is covered",
  );
});

await t.test("a random script passes in the fast tier, and replays exactly", async (t) => {
  t.comment(`seed ${FAST_SEED}`);
  const first = await explore(openFastTier, FAST_SEED, STEPS);
  t.equal(first.violation, null, "no promise is broken", { script: formatOutcome(first) });
  t.same((await replay(openFastTier, first.seed, first.script)).transcript, first.transcript);
});
