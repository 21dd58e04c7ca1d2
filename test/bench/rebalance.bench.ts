/**
 * Automatic rebalancing under simulated loads, against doing nothing and against the best placement in hindsight. Seeds, days.
 *
 * `npm run bench -- rebalance [SEEDS] [DAYS]` prints the table in docs/explanation/scheduler.md#rebalancing.
 */
// @smoke 1 1
import { formatTable } from "../../src/cli/output/format.ts";
import { mean } from "../../src/model/placement/load.ts";
import {
  computeLowerBound,
  computeUnbalancedOverload,
  countReturns,
  createScenario,
  findBestFixed,
  simulate,
} from "../sim/rebalance/simulation.ts";

const [seeds = 10, days = 3] = process.argv.slice(2).map(Number);
console.log(`seeds 1 to ${seeds}, ${days} days each`);

const CASES = [
  ["steady", "balance", 70],
  ["daily", "balance", 70],
  ["bursty", "balance", 70],
  ["shifting", "balance", 70],
  ["steady", "consolidate", 30],
  ["daily", "consolidate", 30],
  ["bursty", "consolidate", 30],
] as const;

const rows = CASES.map(([pattern, scoring, peakPercent]) => {
  const runs = Array.from({ length: seeds }, (_, i) => {
    const scenario = createScenario(pattern, i + 1, days, peakPercent);
    const outcome = simulate(scenario, { "rebalance.mode": "automatic", "scheduler.scoring": scoring });
    const overloads = [computeUnbalancedOverload(scenario), outcome.overload, findBestFixed(scenario), computeLowerBound(scenario)];
    return { outcome, overloads };
  });
  const moves = runs.flatMap(({ outcome }) => outcome.moves);
  const measured = moves.filter(({ realGain }) => realGain !== undefined);
  return [
    `${pattern}, ${scoring}`,
    ...[0, 1, 2, 3].map((k) => mean(runs.map(({ overloads }) => overloads[k]!)).toFixed(2)),
    (moves.length / seeds / days).toFixed(1),
    `${runs.reduce((sum, { outcome }) => sum + countReturns(outcome, 360), 0)} of ${moves.length}`,
    mean(measured.map(({ gain }) => gain)).toFixed(1),
    mean(measured.map(({ realGain }) => realGain!)).toFixed(1),
    mean(runs.map(({ outcome }) => outcome.nodesInUse)).toFixed(1),
  ];
});
const head = ["LOAD", "NOTHING", "AUTOMATIC", "BEST FIXED", "BOUND", "MOVES A DAY", "BACK IN 6 H", "PREDICTED", "REAL", "NODES"];
console.log(formatTable(head, rows));
