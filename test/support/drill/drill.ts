/**
 * Failures done to a lab's nodes, one trial after the other on one cluster: how long until their VMs run elsewhere, whether any ran
 * twice by its guests' own records (run-overlap.ts), whether any moved that had no reason to.
 */
import { loadavg } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import type { LabNode } from "../../../scripts/lab/node.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { measureStall } from "../real/lab-storage.ts";
import type { DrillCluster, VmLocation } from "./cluster.ts";
import { type Fault, createFault, heal, type Kind, wasReset } from "./faults.ts";
import { type DrillResult, Judge } from "./judge.ts";

export interface DrillOptions {
  kind: Kind;
  trials: number;
  seed: number;
  log: (line: string) => void;
  /** No further trial begins after it. */
  signal?: AbortSignal;
}

export async function runDrill(cluster: DrillCluster, options: DrillOptions): Promise<DrillResult> {
  const random = seededRandom(options.seed);
  let before = await cluster.waitForHealthy();
  const judge = await Judge.create(cluster);
  const { result } = judge;
  while (result.trials < options.trials && options.signal?.aborted !== true) {
    const beganMs = performance.now();
    const fault = createFault(options.kind, random);
    const leader = await cluster.leader();
    const able = cluster.lab.nodes.filter((node) => (fault.victim === "leader") === (node.name === leader.name));
    if (able.every((node) => vmsOn(before, node).length === 0)) {
      // Its death would show nothing.
      await cluster.migrate(pick([...before.keys()], random), pick(able, random).name);
      before = await cluster.waitForHealthy();
    }
    const victim = pick(
      able.filter((node) => vmsOn(before, node).length > 0),
      random,
    );
    const took = await oneTrial(cluster, fault, victim, before);
    // What the fault may have moved, it did not move without a reason.
    judge.recordMoves(before, took.after, new Set(fault.expect === "nothing" ? [] : vmsOn(before, victim)));
    before = took.after;
    result.trials += 1;
    result.loads.push(loadavg()[0]!);
    result.timesMs.push(...took.timesMs);
    if (took.stallMs !== null) result.stallsMs.push(took.stallMs);
    await judge.check();
    const times = took.timesMs.length === 0 ? "" : `: ${took.timesMs.map((ms) => `${(ms / 1_000).toFixed(2)}`).join(" ")} s`;
    const who = `${victim.name}${victim.name === leader.name ? ", the leader," : ""} ${fault.what}${took.reset ? ", reset by its guardian" : ""}`;
    options.log(
      `${String(result.trials).padStart(4)}  load ${loadavg()[0]!.toFixed(1)}  ${who}${times}${took.stallMs === null ? "" : `, I/O stalled for ${(took.stallMs / 1_000).toFixed(2)} s`}` +
        `  (overlaps ${result.overlaps.length}, false failovers ${result.falseFailovers.length}; took ${((performance.now() - beganMs) / 1_000).toFixed(1)} s)`,
    );
    for (const text of took.waiting) options.log(`      meanwhile ${text}`);
  }
  await judge.end();
  return result;
}

/** Stalls of 2 s, one after the other, under load: nothing may move. */
export async function runSoak(
  cluster: DrillCluster,
  options: Omit<DrillOptions, "kind" | "trials"> & { minutes: number },
): Promise<DrillResult> {
  const random = seededRandom(options.seed);
  let before = await cluster.waitForHealthy();
  const judge = await Judge.create(cluster);
  const { result } = judge;
  const endMs = performance.now() + options.minutes * 60_000;
  const boots = await cluster.storage?.listBoots();
  const stopLoad = await cluster.storage?.startLoad();
  let longestMs = 0;
  while (performance.now() < endMs && options.signal?.aborted !== true) {
    const node = pick(cluster.lab.nodes, random);
    const target = random.below(3) === 0 ? "keeper" : "agent";
    longestMs = Math.max(longestMs, await node.stall(target, 2_000));
    await sleep(1_000 + random.below(4_000));
    result.trials += 1;
    result.loads.push(loadavg()[0]!);
    const moved = result.falseFailovers.length;
    const after = await cluster.waitForHealthy();
    judge.recordMoves(before, after, new Set());
    before = after;
    if (result.trials % 10 === 0 || result.falseFailovers.length > moved)
      options.log(
        `${result.trials} stalls of at most ${longestMs} ms, load ${loadavg()[0]!.toFixed(1)}, false failovers ${result.falseFailovers.length}`,
      );
  }
  await stopLoad?.();
  for (const [osd, epoch] of (await cluster.storage?.listBoots())?.entries() ?? [])
    if (epoch !== boots?.[osd]) result.falseFailovers.push(`osd.${osd} was marked down or restarted`);
  await judge.end();
  return result;
}

const vmsOn = (sights: ReadonlyMap<string, VmLocation>, node: LabNode): string[] =>
  [...sights].filter(([, sight]) => sight.node === node.name).map(([name]) => name);

function pick<T>(among: readonly T[], random: Random): T {
  return among[random.below(among.length)]!;
}

interface Took {
  timesMs: number[];
  stallMs: number | null;
  reset: boolean;
  waiting: string[];
  /** Where all VMs run when all is whole again. */
  after: Map<string, VmLocation>;
}

async function oneTrial(cluster: DrillCluster, fault: Fault, victim: LabNode, before: ReadonlyMap<string, VmLocation>): Promise<Took> {
  const hit = vmsOn(before, victim);
  const others = [...before].flatMap(([name, { node }]) =>
    node === victim.name ? [] : (cluster.lab.node(node).serialLogPath(name) ?? []),
  );
  const isMeasured = cluster.storage !== null && fault.expect === "failover" && others.length > 0;
  const stopMeasuring = isMeasured ? measureStall(others) : () => null;
  const struckMs = Date.now();
  await fault.inject(victim);
  let timesMs: number[] = [];
  let waiting: string[] = [];
  try {
    if (fault.expect === "failover") {
      const moved = await cluster.waitForRecovery(new Map(hit.map((name) => [name, victim.name])), struckMs);
      timesMs = moved.map((failover) => failover.runningMs - struckMs);
    } else {
      await sleep(fault.holdMs);
      // A node that stands still may answer this only after the time limit. A short fault would become a long one.
      if (fault.expect === "either") waiting = await waitingOf(cluster, hit);
    }
  } finally {
    // The power note is gone once it is on again.
    if (victim.isOn()) await victim.heal();
  }
  const reset = wasReset(victim);
  await heal(victim, fault.stops);
  const after = await cluster.waitForHealthy();
  return { timesMs, stallMs: stopMeasuring(), reset, waiting, after };
}

/** What the cluster says of the VMs that run nowhere just before the fault ends. */
async function waitingOf(cluster: DrillCluster, names: readonly string[]): Promise<string[]> {
  const vms = await cluster.vms().catch(() => []);
  return vms.filter((vm) => names.includes(vm.name) && vm.state !== "running").map((vm) => `${vm.name} ${vm.state}: ${vm.reason}`);
}
