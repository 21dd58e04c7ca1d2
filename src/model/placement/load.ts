/** Measured load, and how far it exceeds the thresholds of rebalancing (docs/explanation/scheduler.md#rebalancing). Pure. */
import { MIB } from "../../base/units.ts";
import type { UsagePoint } from "../health/usage.ts";
import type { Node } from "../node/node.ts";
import type { Settings } from "../settings.ts";
import type { View } from "../view.ts";
import { getVmSize } from "../vm/vm.ts";
import { computeUsage, nodeUsage } from "./capacity.ts";

/** Busy logical CPUs, and MiB in use. */
export interface Load {
  cpu: number;
  memory: number;
}

/** The same as percentages of a node. */
export type Pressure = Load;

/** The load of nodes and VMs by id, each for the same intervals. The load of one that is missing is unknown. */
export interface Loads {
  nodes: Map<string, readonly Load[]>;
  vms: Map<string, readonly Load[]>;
}

const WINDOW_PARTS = 6;
/** The parts of the window, and its last moments. */
export const INTERVALS = WINDOW_PARTS + 1;

/** The last moments of the window. They show a change long before an average does. */
export function getRecentMs(settings: Settings): number {
  return Math.max(settings["rebalance.windowMs"] / 30, 3 * settings["usage.everyMs"], 10_000);
}

export function getThresholds(settings: Settings): Pressure {
  return { cpu: settings["rebalance.cpuPercent"], memory: settings["rebalance.memoryPercent"] };
}

export type Sample = Pick<UsagePoint, "cpuPercent" | "memoryBytes">;

/** What one node has measured, as `averageIntervals` returns it. */
export interface LoadAverages {
  /** 0 before the first measurement. */
  memoryTotalBytes: number;
  intervals: Sample[];
  vms: { vmId: string; cpus: number; intervals: Sample[] }[];
}

/** Averages each sixth of the window, and then its last moments. Empty if any of them has no samples. */
export function averageIntervals(since: (fromMs: number) => readonly UsagePoint[], nowMs: number, settings: Settings): Sample[] {
  const windowMs = settings["rebalance.windowMs"];
  const fromMs = nowMs - windowMs;
  const parts = Map.groupBy(since(fromMs), ({ atMs }) => Math.floor((WINDOW_PARTS * (atMs - fromMs)) / windowMs));
  const intervals = [...Array.from({ length: WINDOW_PARTS }, (_, i) => parts.get(i) ?? []), since(nowMs - getRecentMs(settings))];
  if (intervals.some((points) => points.length === 0)) return [];
  return intervals.map((points) => ({
    cpuPercent: mean(points.map(({ cpuPercent }) => cpuPercent)),
    memoryBytes: Math.round(mean(points.map(({ memoryBytes }) => memoryBytes))),
  }));
}

export function toLoad({ cpuPercent, memoryBytes }: Sample, cpus: number): Load {
  return { cpu: (cpuPercent / 100) * cpus, memory: memoryBytes / MIB };
}

/** The load if every VM used all of its memory and vCPUs. */
export function getAllocatedLoads(view: View): Loads {
  const usage = view.usage ?? computeUsage(view);
  const toLoads = ({ cpus, memoryMib }: { cpus: number; memoryMib: number }): Load[] => [{ cpu: cpus, memory: memoryMib }];
  return {
    nodes: new Map([...view.nodes.keys()].map((id) => [id, toLoads(nodeUsage(usage, id))])),
    vms: new Map([...view.vms].map(([id, vm]) => [id, toLoads(getVmSize(vm))])),
  };
}

/** Huge pages are set aside whether or not a VM uses them, so no migration changes them, and they cause no pressure. */
export function getCapacity({ info }: Node): Load {
  return { cpu: info?.cpus ?? 0, memory: (info?.memoryMib ?? 0) - (info?.hugePagesMib ?? 0) };
}

/** A node with its load in each interval. */
export class NodeLoad {
  readonly node: Node;
  readonly #capacity: Load;
  #loads: readonly Load[];
  #pressures: Pressure[] | undefined;

  private constructor(node: Node, capacity: Load, loads: readonly Load[]) {
    this.node = node;
    this.#capacity = capacity;
    this.#loads = loads;
  }

  /** The nodes whose capacity and load are known, by id. */
  static list(view: View, loads: Loads): Map<string, NodeLoad> {
    const known = [...view.nodes.values()].flatMap((node) => {
      const own = loads.nodes.get(node.id);
      const { cpu, memory } = getCapacity(node);
      return own === undefined || cpu === 0 || memory <= 0 ? [] : [[node.id, new NodeLoad(node, { cpu, memory }, own)] as const];
    });
    return new Map(known.toSorted(([a], [b]) => (a < b ? -1 : 1)));
  }

  toPressure({ cpu, memory }: Load): Pressure {
    return { cpu: (100 * cpu) / this.#capacity.cpu, memory: (100 * memory) / this.#capacity.memory };
  }

  /** In each interval, with the VM added (1) or removed (-1). */
  pressures(vm?: readonly Load[], sign: 1 | -1 = 1): readonly Pressure[] {
    if (vm === undefined) return (this.#pressures ??= this.#loads.map((load) => this.toPressure(load)));
    return addLoads(this.#loads, vm, sign).map((load) => this.toPressure(load));
  }

  /** Moves the load of a VM from here to there. */
  shift(vm: readonly Load[], target: NodeLoad): void {
    this.#loads = addLoads(this.#loads, vm, -1);
    target.#loads = addLoads(target.#loads, vm, 1);
    this.#pressures = target.#pressures = undefined;
  }
}

function addLoads(loads: readonly Load[], vm: readonly Load[], sign: 1 | -1): Load[] {
  return loads.map(({ cpu, memory }, i) => ({ cpu: cpu + sign * (vm[i]?.cpu ?? 0), memory: memory + sign * (vm[i]?.memory ?? 0) }));
}

/**
 * The percentage points by which nodes exceed the thresholds. The excesses are combined as the root of their squares, so one large excess weighs
 * more than two small ones. Lowering it for two nodes lowers it for the whole cluster, so moves under a steady load cannot form a cycle.
 */
export function computeOverload(thresholds: Pressure, ...nodes: readonly Pressure[]): number {
  let squares = 0;
  for (const { cpu, memory } of nodes) squares += Math.max(0, cpu - thresholds.cpu) ** 2 + Math.max(0, memory - thresholds.memory) ** 2;
  return Math.sqrt(squares);
}

/** By how much moving the VM lowers the overload of the two nodes, in each interval. */
export function computeGains(thresholds: Pressure, vm: readonly Load[], source: NodeLoad, target: NodeLoad): number[] {
  const sourceBefore = source.pressures();
  const sourceAfter = source.pressures(vm, -1);
  const targetBefore = target.pressures();
  const targetAfter = target.pressures(vm, 1);
  return vm.map(
    (_, i) =>
      computeOverload(thresholds, sourceBefore[i]!, targetBefore[i]!) - computeOverload(thresholds, sourceAfter[i]!, targetAfter[i]!),
  );
}

/** The gain of a move that empties a node: the percentage points of the node's CPU or memory that the VM uses. */
export function computeShare(vm: readonly Load[], source: NodeLoad): number {
  const { cpu, memory } = source.toPressure(averageLoads(vm));
  return Math.max(cpu, memory);
}

export function averageLoads(loads: readonly Load[]): Load {
  return { cpu: mean(loads.map(({ cpu }) => cpu)), memory: mean(loads.map(({ memory }) => memory)) };
}

export function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}
