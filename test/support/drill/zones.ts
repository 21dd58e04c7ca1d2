/** The whole primary zone dies at once, with all VMs and now and then the leader: they come up in the other. */
import { loadavg } from "node:os";
import type { DrillCluster } from "./cluster.ts";
import type { DrillOptions } from "./drill.ts";
import { heal } from "./faults.ts";
import { type DrillResult, Judge } from "./judge.ts";

export async function runZones(cluster: DrillCluster, options: Omit<DrillOptions, "kind">): Promise<DrillResult> {
  const { nodes } = cluster.lab;
  // What may die and leave a majority.
  const east = nodes.slice(0, Math.floor((nodes.length - 1) / 2));
  const isEast = (name: string): boolean => east.some((node) => node.name === name);
  await cluster.zones(east);
  let before = await cluster.waitForHealthy();
  const judge = await Judge.create(cluster);
  const { result } = judge;
  while (result.trials < options.trials && options.signal?.aborted !== true) {
    // Back from where the trial before has left them.
    let next = 0;
    for (const [name, { node }] of before) if (!isEast(node)) await cluster.migrate(name, east[next++ % east.length]!.name);
    before = await cluster.waitForHealthy();
    const leader = (await cluster.leader()).name;
    const struckMs = Date.now();
    await Promise.all(east.map((node) => node.kill("all")));
    const moved = await cluster.waitForRecovery(new Map([...before].map(([name, { node }]) => [name, node])), struckMs);
    const timesMs = moved.map(({ runningMs }) => runningMs - struckMs);
    await Promise.all(east.map((node) => heal(node)));
    before = await cluster.waitForHealthy();
    result.trials += 1;
    result.loads.push(loadavg()[0]!);
    result.timesMs.push(...timesMs);
    await judge.check();
    const times = timesMs.map((ms) => (ms / 1_000).toFixed(2)).join(" ");
    options.log(
      `${String(result.trials).padStart(4)}  load ${loadavg()[0]!.toFixed(1)}  zone of ${east.map(({ name }) => name).join(", ")}` +
        `${isEast(leader) ? `, ${leader} the leader,` : ""} dies: ${times} s  (overlaps ${result.overlaps.length})`,
    );
  }
  await judge.end();
  await cluster.zones(null);
  return result;
}
