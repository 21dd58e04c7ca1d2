/** The random tester on simulated hosts. Each seed chooses the pool drivers. */
// @lane background
import "./platform/loader.ts";
import t from "tap";

const { explore, formatOutcome } = await import("./tester.ts");
const { openVariedSimulation } = await import("./simulated/testbed.ts");

const FIRST_SEED = Number(process.env["ROOST_SEED"] ?? 1);
const SEEDS = 15;
const STEPS = 150;

t.comment(`from seed ${FIRST_SEED}`);
for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++)
  await t.test(`seed ${seed}`, async (t) => {
    const outcome = await explore(openVariedSimulation, seed, STEPS);
    t.equal(outcome.violation, null, "no promise is broken", { script: formatOutcome(outcome) });
  });
