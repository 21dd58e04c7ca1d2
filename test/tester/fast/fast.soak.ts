/** The random tester in the tier without daemons. */
// @lane background
import "../platform/loader.ts";
import t from "tap";

const { explore, formatOutcome } = await import("../tester.ts");
const { openFastTier } = await import("./testbed.ts");

const FIRST_SEED = Number(process.env["ROOST_SEED"] ?? 1);
const SEEDS = 50;
const STEPS = 300;

t.comment(`from seed ${FIRST_SEED}`);
for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++)
  await t.test(`seed ${seed}`, async (t) => {
    const outcome = await explore(openFastTier, seed, STEPS);
    t.equal(outcome.violation, null, "no promise is broken", { script: formatOutcome(outcome) });
  });
