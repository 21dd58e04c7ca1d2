/**
 * The network fails for all nodes, and the storage with it. The VMs cannot be frozen, because their writes do not end, and a killed one remains until
 * they do. So the guardians reset the hosts. Afterwards every VM runs again, and none ran twice.
 */
import { loadavg } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { run } from "../../../scripts/lab/run.ts";
import { seededRandom } from "../../../src/base/random.ts";
import type { DrillCluster } from "./cluster.ts";
import type { DrillOptions } from "./drill.ts";
import { heal, wasReset } from "./faults.ts";
import { type DrillResult, Judge } from "./judge.ts";

const LEAST_MS = 2_500;
const MOST_MS = 15_000;
const LOOK_MS = 500;

/** The times are from the end of the failure until all VMs run. */
export async function runStorage(cluster: DrillCluster, options: Omit<DrillOptions, "kind">): Promise<DrillResult> {
  const random = seededRandom(options.seed);
  const { nodes, sharedDir } = cluster.lab;
  await cluster.waitForHealthy();
  const judge = await Judge.create(cluster);
  const { result } = judge;
  while (result.trials < options.trials && options.signal?.aborted !== true) {
    const lastsMs = LEAST_MS + random.below(MOST_MS - LEAST_MS);
    // Writes wait, as for a server that does not answer.
    await run(["fsfreeze", "-f", sharedDir]);
    try {
      await Promise.all(nodes.map((node) => node.cut("both")));
      await sleep(lastsMs);
    } finally {
      await run(["fsfreeze", "-u", sharedDir]);
    }
    const healedMs = performance.now();
    await Promise.all(nodes.filter((node) => node.isOn()).map((node) => node.heal()));
    const resets = await wholeAgain(cluster);
    result.trials += 1;
    result.loads.push(loadavg()[0]!);
    result.timesMs.push(performance.now() - healedMs);
    await judge.check();
    options.log(
      `${String(result.trials).padStart(4)}  load ${loadavg()[0]!.toFixed(1)}  no network and no storage for ${(lastsMs / 1_000).toFixed(2)} s, ` +
        `${resets} nodes reset; all ran after ${(result.timesMs.at(-1)! / 1_000).toFixed(1)} s  (overlaps ${result.overlaps.length})`,
    );
  }
  await judge.end();
  return result;
}

/** Returns how many hosts their guardians had reset. Such a host may go off only now that its last processes can end. */
async function wholeAgain(cluster: DrillCluster): Promise<number> {
  let resets = 0;
  const whole = cluster.waitForHealthy();
  do {
    for (const node of cluster.lab.nodes) {
      if (node.isOn()) continue;
      if (wasReset(node)) resets++;
      await heal(node);
    }
  } while ((await Promise.race([whole, sleep(LOOK_MS, null)])) === null);
  return resets;
}
