/** The random tester in a lab. The seed also chooses the kind of shared pool. A failure may not replay, so keep its transcript. */
import t from "tap";
import { seededRandom } from "../../../src/base/random.ts";
import { explore } from "../tester.ts";
import { describeOutcome, getSkipReason } from "./suite.ts";
import { openLab, type SharedPool } from "./testbed.ts";

const POOLS: readonly SharedPool[] = ["dir", "ceph", "cluster", "block"];
const STEPS = 100;

const seed = Number(process.env["ROOST_SEED"] ?? 1);

const pool = POOLS[seededRandom(seed).below(POOLS.length)]!;

t.comment(`seed ${seed}`);
await t.test(`a random script breaks no promise, with a ${pool} pool`, { skip: await getSkipReason(pool) }, async (t) => {
  const outcome = await explore(openLab(pool), seed, STEPS);
  t.equal(outcome.violation, null, "no promise is broken", describeOutcome(outcome));
});
