// Automatic rebalancing settles. test/bench/rebalance.bench.ts has the numbers for more seeds and days.
import t from "tap";
import { computeUnbalancedOverload, countReturns, createScenario, DAY, simulate } from "./simulation.ts";

const seed = Number(process.env["ROOST_SEED"] ?? 1);
t.comment(`seed ${seed}`);

const AUTOMATIC = { "rebalance.mode": "automatic" } as const;

t.test("under a steady load, it lowers the overload and then stops", async (t) => {
  const scenario = createScenario("steady", seed, 1, 70);
  const outcome = simulate(scenario, AUTOMATIC);
  t.ok(outcome.overload < computeUnbalancedOverload(scenario) / 2, `overload ${outcome.overload}`);
  t.equal(countReturns(outcome, DAY), 0);
  t.same(
    outcome.moves.filter(({ minute }) => minute > DAY / 2),
    [],
  );
  t.same(simulate({ ...scenario, minutes: 60 }, {}).moves, [], "by default, it only recommends");
});

for (const pattern of ["daily", "bursty"] as const) {
  t.test(`under a ${pattern} load, it moves few VMs, and none back and forth`, async (t) => {
    const scenario = createScenario(pattern, seed, 1, 70);
    const outcome = simulate(scenario, AUTOMATIC);
    t.ok(outcome.overload <= computeUnbalancedOverload(scenario), `overload ${outcome.overload}`);
    t.ok(outcome.moves.length <= 15, `${outcome.moves.length} moves`);
    t.equal(countReturns(outcome, 360), 0);
  });
}

t.test("consolidation empties nodes without overloading the others", async (t) => {
  const outcome = simulate(createScenario("steady", seed, 0.5, 30), { ...AUTOMATIC, "scheduler.scoring": "consolidate" });
  t.ok(outcome.nodesInUse < 4.5, `${outcome.nodesInUse} of 6 nodes`);
  t.equal(outcome.overload, 0);
  t.equal(countReturns(outcome, DAY), 0);
});
