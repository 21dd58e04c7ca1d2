/** The speed of the random tester's two tiers, in steps for each second of CPU time: `npm run bench -- tester [RUNS]`. */
// @smoke 1
import "../tester/platform/loader.ts";
import type { OpenTestbed } from "../tester/testbed.ts";

const { explore } = await import("../tester/tester.ts");
const { openSimulation } = await import("../tester/simulated/testbed.ts");
const { openFastTier } = await import("../tester/fast/testbed.ts");

const STEPS = 150;
const runs = Number(process.argv[2] ?? 10);

/** Includes each run's setup and ending. */
async function measureStepsPerSecond(openTestbed: OpenTestbed): Promise<number> {
  // Until its code has been compiled, the first run is several times slower.
  await explore(openTestbed, 0, 10);
  const before = process.cpuUsage();
  let steps = 0;
  for (let seed = 1; seed <= runs; seed++) steps += (await explore(openTestbed, seed, STEPS)).script.length;
  const { user, system } = process.cpuUsage(before);
  return steps / ((user + system) / 1e6);
}

const full = await measureStepsPerSecond(openSimulation);
const fast = await measureStepsPerSecond(openFastTier);
console.log(`steps per CPU second: full ${full.toFixed(1)}, fast ${fast.toFixed(1)} (${(fast / full).toFixed(1)} times as many)`);
