// @area tester cluster
// @lane background
/** Each of these faults hits a switch to a new feature level at each of its stages. */
import "./platform/loader.ts";
import t from "tap";

const { formatOutcome, replay } = await import("./tester.ts");
const { openSimulation } = await import("./simulated/testbed.ts");
const { SWITCH_STAGES } = await import("./testbed.ts");

const CREATE_VMS = "root@n1$ roost vm create web --count 3 --memory 128M --pool shared --disk 4M --wait";
/** roost gives up on a VM that loses its host six times in quick succession. */
const SWITCHES_PER_RUN = 4;
const FAULTS = [
  "power-off all, wait 200",
  "power-off A, wait 3000",
  "kill-watcher A, kill-agent A, wait 3000",
  "kill-agent all, wait 3000",
  "kill-command all, wait 3000",
  "fill-system A, wait 5000",
  "partition A, wait 50000",
  "stall-system A 40000",
];

for (const [i, fault] of FAULTS.entries())
  await t.test(fault, async (t) => {
    for (let first = 0; first < SWITCH_STAGES.length; first += SWITCHES_PER_RUN) {
      const stages = SWITCH_STAGES.slice(first, first + SWITCHES_PER_RUN);
      const switches = stages.map((stage) => `disturb-switch n1 reach ${stage} any, ${fault}`);
      const outcome = await replay(openSimulation, i + 1, [CREATE_VMS, ...switches]);
      t.equal(outcome.violation, null, "no promise is broken", { script: formatOutcome(outcome) });
      for (const stage of stages) t.ok(outcome.checked.has(`stage ${stage}`), `it has hit the stage ${stage}`);
    }
  });
