/** The random tester's speed, in steps for each second of CPU time: `npm run bench -- tester [RUNS]`. */
// @smoke 1
import "../tester/platform/loader.ts";

const { explore } = await import("../tester/tester.ts");
const { openSimulation } = await import("../tester/simulated/testbed.ts");

const STEPS = 150;
const runs = Number(process.argv[2] ?? 10);

// Until its code has been compiled, the first run is several times slower.
await explore(openSimulation, 0, 10);
const before = process.cpuUsage();
let steps = 0;
for (let seed = 1; seed <= runs; seed++) steps += (await explore(openSimulation, seed, STEPS)).script.length;
const { user, system } = process.cpuUsage(before);
const seconds = (user + system) / 1e6;
console.log(
  `${steps} steps in ${seconds.toFixed(1)} CPU seconds, with each run's set-up and ending: ${(steps / seconds).toFixed(0)} a second`,
);
