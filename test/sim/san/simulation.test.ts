// @lane background
import t from "tap";
import { simulateContention } from "./contention.ts";
import { MUTATIONS, simulate } from "./simulation.ts";

const FIRST = Number(process.env["ROOST_SEED"] ?? 1);
const SEEDS = Number(process.env["ROOST_SEEDS"] ?? 30);
t.comment(`seed ${FIRST}`);

t.test("only one node changes the metadata at a time", async (t) => {
  const total = { changes: 0, refusedWrites: 0, violations: [] as string[] };
  for (let seed = FIRST; seed < FIRST + SEEDS; seed++) {
    const { violation, changes, refusedWrites } = await simulate(seed);
    total.changes += changes;
    total.refusedWrites += refusedWrites;
    if (violation !== null) total.violations.push(`seed ${seed}: ${violation}`);
  }
  t.same(total.violations, []);
  t.ok(
    total.refusedWrites > SEEDS / 2,
    `beside ${total.changes} changes, the LUN refused ${total.refusedWrites} of nodes that had lost the lock`,
  );
});

for (const [name, mutate] of Object.entries(MUTATIONS))
  t.test(`mutation: ${name}`, async (t) => {
    let violation = "";
    for (let seed = 1; seed <= 100 && !violation.includes("overwrote"); seed++) violation = (await simulate(seed, mutate)).violation ?? "";
    t.match(violation, "overwrote");
  });

for (const load of [
  { nodes: 32, startsPerNode: 10 },
  { nodes: 8, startsPerNode: 10, crashedNodes: 3 },
])
  t.test(`${load.nodes} nodes take turns, beside ${load.crashedNodes ?? 0} that crashed while waiting`, async (t) => {
    const { workMs, elapsedMs, longestWaitMs, mostOvertakes, timeouts, evictions } = await simulateContention(load);
    t.same({ timeouts, evictions }, { timeouts: 0, evictions: 0 });
    t.ok(elapsedMs < 1.5 * workMs, `${Math.round(workMs / 1000)} s of work take ${Math.round(elapsedMs / 1000)} s`);
    // A node that is just taking its ticket can miss another's.
    t.ok(mostOvertakes <= load.nodes + 2, `a node waits for at most ${mostOvertakes} others, and ${Math.round(longestWaitMs / 1000)} s`);
  });
