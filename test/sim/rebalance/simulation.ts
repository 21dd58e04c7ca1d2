/**
 * A cluster under a seeded load, minute by minute, with the real averaging, planner and controller decisions. A migration takes one minute. A node
 * whose VMs demand more CPU than it has throttles them all alike, and measures only what they get.
 */
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { MIB, MINUTE_MS } from "../../../src/base/units.ts";
import { decideRebalance, needsLoads } from "../../../src/controllers/placement/rebalance.ts";
import type { UsagePoint } from "../../../src/model/health/usage.ts";
import { getSettings } from "../../../src/model/placement/constraints.ts";
import { averageIntervals, type Loads, toLoad } from "../../../src/model/placement/load.ts";
import { REBALANCER, type RebalanceMove } from "../../../src/model/placement/rebalance.ts";
import type { Settings } from "../../../src/model/settings.ts";
import type { View } from "../../../src/model/view.ts";
import { testNode, testView, testVm } from "../../support/cluster/builders.ts";

export const DAY = 1_440;
export const NODE = { count: 6, cpus: 32, memoryMib: 262_144 };
const VM_COUNT = 60;
const THRESHOLD = 75;

/** Each returns the share of its vCPUs that one VM demands at a minute. They are called for each minute in order. */
export const PATTERNS = {
  steady(random: Random) {
    const level = 0.05 + 0.75 * random.unit();
    return () => level;
  },
  /** Two thirds peak in the afternoon, and the others at night. */
  daily(random: Random) {
    const peak = (random.below(3) === 0 ? 120 : 840) + random.below(120);
    const height = 0.3 + 0.7 * random.unit();
    return (minute: number) => 0.08 + height * 0.92 * ((1 + Math.cos((2 * Math.PI * (minute - peak)) / DAY)) / 2) ** 1.5;
  },
  /** All vCPUs are busy for 2 to 10 minutes, about once an hour. */
  bursty(random: Random) {
    const level = 0.05 + 0.55 * random.unit();
    let until = 0;
    return (minute: number) => {
      if (random.below(60) === 0) until = minute + 2 + random.below(9);
      return minute < until ? 1 : level;
    };
  },
  /** A new level about every 12 hours. */
  shifting(random: Random) {
    let level = 0;
    return (minute: number) => (level = minute === 0 || random.below(720) === 0 ? 0.05 + 0.75 * random.unit() : level);
  },
};

export interface Scenario {
  minutes: number;
  vms: { cpus: number; memoryMib: number; demand: Float64Array }[];
  /** The index of each VM's first node. As the scheduler would, it spreads the vCPUs evenly. */
  start: number[];
}

/** @param peakPercent of the CPUs of all nodes that the VMs demand in the busiest hour */
export function createScenario(pattern: keyof typeof PATTERNS, seed: number, days: number, peakPercent: number): Scenario {
  const random = seededRandom(seed);
  const minutes = days * DAY;
  const vms = Array.from({ length: VM_COUNT }, () => {
    const cpus = [2, 2, 4, 4, 8, 8][random.below(6)]!;
    const getShare = PATTERNS[pattern](random);
    const demand = Float64Array.from({ length: minutes }, (_, i) => cpus * getShare(i) * (0.85 + 0.3 * random.unit()));
    return { cpus, memoryMib: cpus * 2_048, demand };
  });
  const hours = Array.from({ length: minutes / 60 }, () => 0);
  for (const { demand } of vms) for (const [i, cpus] of demand.entries()) hours[Math.floor(i / 60)]! += cpus / 60;
  const scale = ((peakPercent / 100) * NODE.count * NODE.cpus) / Math.max(...hours);
  for (const { demand, cpus } of vms) demand.set(demand.map((one) => Math.min(cpus, one * scale)));
  const allocated = Array.from({ length: NODE.count }, () => 0);
  const start = vms.map(({ cpus }) => {
    const node = allocated.indexOf(Math.min(...allocated));
    allocated[node]! += cpus;
    return node;
  });
  return { minutes, vms, start };
}

export interface Outcome {
  /** The percentage points by which a node's CPU demand exceeds the threshold, averaged over nodes and minutes. */
  overload: number;
  moves: (RebalanceMove & { minute: number })[];
  /** Averaged over the minutes. */
  nodesInUse: number;
}

function sumDemand({ vms }: Scenario, where: readonly number[], minute: number): number[] {
  const sums = Array.from({ length: NODE.count }, () => 0);
  for (const [i, { demand }] of vms.entries()) sums[where[i]!]! += demand[minute]!;
  return sums;
}

const toExcess = (cpus: number): number => Math.max(0, (100 * cpus) / NODE.cpus - THRESHOLD);

export function simulate(scenario: Scenario, settings: Partial<Settings>): Outcome {
  const where = [...scenario.start];
  const arrivedMs = where.map(() => 0);
  const nodes = Array.from({ length: NODE.count }, (_, i) => testNode(String(i), { ...NODE, actions: ["migrate"] }));
  const moves = new Map<string, Outcome["moves"][number]>();
  const buildView = (): View => {
    const vms = scenario.vms.map(({ cpus, memoryMib }, i) => {
      const vm = testVm(`v${i}`, { cpus, memoryMib }, { claim: String(where[i]), number: i });
      return { ...vm, claim: { ...vm.claim!, sinceMs: arrivedMs[i]! } };
    });
    return { ...testView(nodes, vms, [], settings), rebalanceMoves: moves };
  };
  let view = buildView();
  /** By node, and by node and VM. */
  const samples = new Map<string, UsagePoint[]>();
  const record = (key: string, atMs: number, cpuPercent: number, memoryMib: number): void => {
    const point = { atMs, cpuPercent, memoryBytes: memoryMib * MIB, diskReadRate: 0, diskWriteRate: 0, netRxRate: 0, netTxRate: 0 };
    const points = samples.get(key) ?? samples.set(key, []).get(key)!;
    if (points.push(point) > 31) points.shift();
  };
  const measure = (nowMs: number): Loads => {
    const average = (id: string, key: string, cpus: number) => {
      const found = averageIntervals((fromMs) => (samples.get(key) ?? []).filter(({ atMs }) => atMs >= fromMs), nowMs, getSettings(view));
      return found.length === 0 ? [] : [[id, found.map((one) => toLoad(one, cpus))] as const];
    };
    return {
      nodes: new Map(nodes.flatMap(({ id }) => average(id, id, NODE.cpus))),
      vms: new Map(scenario.vms.flatMap(({ cpus }, i) => average(`v${i}`, `${where[i]}/v${i}`, cpus))),
    };
  };
  const update = (number: number, change: Partial<Outcome["moves"][number]>): void =>
    void moves.set(String(number), { ...moves.get(String(number))!, ...change });

  let overload = 0;
  let nodesInUse = 0;
  for (let minute = 0; minute < scenario.minutes; minute++) {
    const nowMs = (minute + 1) * MINUTE_MS;
    const demand = sumDemand(scenario, where, minute);
    const memoryMib = nodes.map(() => 4_096);
    for (const [i, vm] of scenario.vms.entries()) {
      const served = vm.demand[minute]! * Math.min(1, NODE.cpus / demand[where[i]!]!);
      record(`${where[i]}/v${i}`, nowMs - MINUTE_MS / 2, (100 * served) / vm.cpus, vm.memoryMib);
      memoryMib[where[i]!]! += vm.memoryMib;
    }
    for (const [n, cpus] of demand.entries()) {
      record(String(n), nowMs - MINUTE_MS / 2, Math.min(100, (100 * cpus) / NODE.cpus), memoryMib[n]!);
      overload += toExcess(cpus) / NODE.count / scenario.minutes;
    }
    nodesInUse += new Set(where).size / scenario.minutes;

    const command = decideRebalance(view, nowMs, minute % 3 === 0 && needsLoads(view, nowMs) ? measure(nowMs) : null);
    if (command?.type === "rebalance.queue") {
      for (const step of command.steps) {
        const number = moves.size + 1;
        moves.set(String(number), { ...step, number, vmName: step.vmId, state: "queued", atMs: nowMs, actor: REBALANCER, minute });
      }
    } else if (command?.type === "rebalance.start") {
      const { vmId, toNodeId } = moves.get(String(command.number))!;
      where[Number(vmId.slice(1))] = Number(toNodeId);
      arrivedMs[Number(vmId.slice(1))] = nowMs;
      update(command.number, { state: "measuring", atMs: nowMs, minute });
      view = buildView();
    } else if (command?.type === "rebalance.measure") {
      for (const result of command.moves) update(result.number, { ...result, state: "done" });
    } else if (command !== null) throw new Error(`unexpected command: ${JSON.stringify(command)}`);
  }
  return { overload, moves: [...moves.values()], nodesInUse };
}

/** The moves that take a VM back to a node which it left less than this many minutes before. */
export function countReturns({ moves }: Outcome, withinMinutes: number): number {
  const isUndoneBy = (earlier: Outcome["moves"][number], move: Outcome["moves"][number]): boolean =>
    earlier.vmId === move.vmId && earlier.fromNodeId === move.toNodeId && move.minute - earlier.minute < withinMinutes;
  return moves.filter((move, i) => moves.slice(0, i).some((earlier) => isUndoneBy(earlier, move))).length;
}

/** The overload of the best fixed placement that moves and swaps can find when they know the whole load in advance. */
export function findBestFixed({ vms, start, minutes }: Scenario): number {
  const where = [...start];
  const sums = Array.from({ length: NODE.count }, () => new Float64Array(minutes));
  const none = new Float64Array(minutes);
  const exchange = (node: number, plus: Float64Array, minus: Float64Array): void =>
    sums[node]!.forEach((sum, t) => (sums[node]![t] = sum + plus[t]! - minus[t]!));
  const rate = (node: number, plus = none, minus = none): number => {
    let total = 0;
    for (let t = 0; t < minutes; t++) total += toExcess(sums[node]![t]! + plus[t]! - minus[t]!);
    return total;
  };
  for (const [i, { demand }] of vms.entries()) exchange(where[i]!, demand, none);
  const rates = sums.map((_, node) => rate(node));
  for (let improved = true; improved;) {
    improved = false;
    // The indexes after the VMs stand for a plain move to each node.
    for (const [i, { demand }] of vms.entries()) {
      for (let j = 0; j < vms.length + NODE.count; j++) {
        const from = where[i]!;
        const to = where[j] ?? j - vms.length;
        const other = (vms[j]?.demand ?? none) as typeof none;
        const own = demand as typeof none;
        if (from === to || rates[from] === 0 || (j < i && rates[to] !== 0)) continue;
        const after = [rate(from, other, own), rate(to, own, other)] as const;
        if (after[0] + after[1] >= rates[from]! + rates[to]! - 1e-6) continue;
        [rates[from], rates[to]] = after;
        exchange(from, other, own);
        exchange(to, own, other);
        where[i] = to;
        if (j < vms.length) where[j] = from;
        improved = true;
      }
    }
  }
  return rates.reduce((total, one) => total + one) / NODE.count / minutes;
}

export function computeUnbalancedOverload(scenario: Scenario): number {
  let total = 0;
  for (let minute = 0; minute < scenario.minutes; minute++)
    for (const cpus of sumDemand(scenario, scenario.start, minute)) total += toExcess(cpus);
  return total / NODE.count / scenario.minutes;
}

/** No placement has less overload than the nodes would have if they were one machine. */
export function computeLowerBound(scenario: Scenario): number {
  let total = 0;
  for (let minute = 0; minute < scenario.minutes; minute++)
    total += toExcess(scenario.vms.reduce((sum, { demand }) => sum + demand[minute]!, 0) / NODE.count);
  return total / scenario.minutes;
}
