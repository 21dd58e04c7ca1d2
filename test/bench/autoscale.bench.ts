/** The time from a change of a guest's metric to the committed scaling decision. The goal is 15 s. Needs root. `--quick` runs two rounds. */
// @smoke --quick
import { QueueService } from "../support/real/queue-service.ts";
import { setTimeout } from "node:timers/promises";

const ROUNDS = process.argv.includes("--quick") ? 2 : 10;
const GOAL_MS = 15_000;
const SAMPLE_MS = 5_000;

const ends: (() => unknown)[] = [];
try {
  const grid = await QueueService.start({ teardown: (end) => void ends.push(end) });
  grid.failing.clear();
  await grid.waitForExplanation(/metric: 0 from 1 member/);
  const delaysMs: number[] = [];
  for (let workers = 1; workers <= ROUNDS; workers++) {
    // Spreads the changes over the sampling period.
    await setTimeout((workers * SAMPLE_MS) / ROUNDS);
    const changedMs = Date.now();
    grid.jobs = 2 * workers;
    await grid.waitForExplanation(new RegExp(`${workers - 1} → ${workers} +autoscaler`));
    const { scalings } = JSON.parse(await grid.host.must("explain", "grid", "-o", "json")) as { scalings: { atMs: number | string }[] };
    delaysMs.push(Number(scalings.at(-1)!.atMs) - changedMs);
  }
  delaysMs.sort((a, b) => a - b);
  console.log(`decision after: median ${delaysMs[ROUNDS >> 1]} ms, longest ${delaysMs.at(-1)} ms (goal: ${GOAL_MS} ms)`);
} finally {
  for (const end of ends.toReversed()) await end();
}
