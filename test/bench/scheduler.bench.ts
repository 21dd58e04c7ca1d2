/** The scheduler: decisions per CPU-second, packing of batches, consolidation, memory. Sections: speed quality nodes consolidate single memory. Ends with a table of goals, and the same as JSON. */
// @smoke single
import { seededRandom } from "../../src/base/random.ts";
import { computeUsage } from "../../src/model/placement/capacity.ts";
import { checkPlacement } from "../../src/model/placement/constraints.ts";
import { buildArena, adjustUsage } from "../../src/scheduler/arena.ts";
import type { Item } from "../../src/scheduler/items.ts";
import { pickNode } from "../../src/scheduler/scoring/pick.ts";
import { planPlacements } from "../../src/scheduler/plan.ts";
import { scoreStopped } from "../../src/scheduler/scoring/scorers.ts";
import { createPicker } from "../../src/scheduler/scoring/tree.ts";
import type { Plan } from "../../src/scheduler/types.ts";
import { testNode, testView, testVm } from "../support/cluster/builders.ts";
import { fragmented, plantedFlavours, plantedMemory, plantedPerfect, verify, viewOf } from "./scheduler/instances.ts";

const sections = process.argv.slice(2);
const wanted = (name: string): boolean => sections.length === 0 || sections.includes(name);

/** Clusters that can be filled to the last unit. */
const TIGHT = [
  ["2-D, 10 a node", (seed: number) => plantedPerfect(seed, 20, 10)],
  ["2-D, 5 a node", (seed: number) => plantedPerfect(seed, 20, 5)],
  ["2-D, 20 a node", (seed: number) => plantedPerfect(seed, 20, 20)],
  ["2-D, 50 nodes", (seed: number) => plantedPerfect(seed, 50, 8)],
  ["memory only, 10 a node", (seed: number) => plantedMemory(seed, 20, 10)],
  ["memory only, 4 a node", (seed: number) => plantedMemory(seed, 20, 4)],
  ["flavours", (seed: number) => plantedFlavours(seed, 20)],
  ["fragmented", (seed: number) => fragmented(seed, 20, 200)],
  ["fragmented, 50 nodes", (seed: number) => fragmented(seed, 50, 300)],
] as const;

/** What was measured against what is to be reached, by docs/explanation/scheduler.md and the issue. */
const goals: { what: string; goal: string; measured: string; ok: boolean }[] = [];

if (wanted("speed")) speed();
if (wanted("quality")) quality();
if (wanted("nodes")) fewestNodes();
if (wanted("consolidate")) consolidate();
if (wanted("single")) single();
if (wanted("memory")) memory();
summary();

function reach(what: string, goal: string, measured: string, ok: boolean): void {
  goals.push({ what, goal, measured, ok });
}

function summary(): void {
  console.log("\ngoal                                                         to reach       measured        ok");
  for (const { what, goal, measured, ok } of goals)
    console.log(`${what.padEnd(58)} ${goal.padStart(10)} ${measured.padStart(14)}        ${ok ? "yes" : "NO"}`);
  console.log(`JSON ${JSON.stringify(goals)}`);
}

function percent(part: number): string {
  return `${(part * 100).toFixed(2)} %`;
}

/** CPU seconds of this process spent in `run`. */
function cpuSeconds(run: () => void): number {
  const before = process.cpuUsage();
  run();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1e6;
}

/** One VM at a time on a cluster kept about half full: decide, commit, and let the oldest VM go. */
function speed(): void {
  console.log(
    "decisions per CPU-second: the balance score of stopped VMs, fixed filters by class, capacity compared, placed, oldest VM released",
  );
  console.log("nodes   classes  objects       scan       tree");
  for (const nodes of [100, 1_000, 10_000]) {
    for (const classes of [1, 8, 32, 64, 256]) {
      const random = seededRandom(nodes + classes);
      const view = testView(
        Array.from({ length: nodes }, (_, i) =>
          testNode(`node-${i}`, { memoryMib: 65_536 * (1 + random.below(4)), cpus: 32 * (1 + random.below(3)) }),
        ),
        [],
        [],
        { "scheduler.cpuRatio": 4 },
      );
      const all = { id: 0, eligible: Int32Array.from({ length: nodes }, (_, i) => i), tiers: null, refused: new Map() };
      const sizes = Array.from({ length: classes }, (_, size) => ({
        size,
        class: all,
        memory: 512 * (1 + random.below(32)),
        cpus: 1 + random.below(8),
      }));
      const vm = testVm("v", {});
      const items = Array.from({ length: 65_536 }, (): Item => ({
        ...sizes[random.below(classes)]!,
        vm,
        tie: random.below(2 ** 32),
        rank: 0,
        groupId: null,
        overlay: null,
        pinning: null,
        score: null,
      }));
      const rate = (decisions: number, picker: (arena: ReturnType<typeof buildArena>) => (item: Item) => number): number => {
        const arena = buildArena(view);
        const choose = picker(arena);
        const ring = new Int32Array(nodes * 8).fill(-1);
        const ringItem: Item[] = Array.from({ length: ring.length }, () => items[0]!);
        const run = (count: number, from: number): void => {
          for (let k = from; k < from + count; k++) {
            const slot = k % ring.length;
            const old = ringItem[slot]!;
            if (ring[slot] !== -1) adjustUsage(arena, ring[slot]!, old.memory, old.cpus, -1);
            const item = items[k & 65_535]!;
            const i = choose(item);
            ring[slot] = i;
            ringItem[slot] = item;
            if (i !== -1) adjustUsage(arena, i, item.memory, item.cpus, 1);
          }
        };
        run(Math.min(ring.length, decisions), 0);
        const seconds = cpuSeconds(() => run(decisions, ring.length));
        return decisions / seconds;
      };
      const objects = nodes > 1_000 || classes > 1 ? "         -" : objectRate(view, nodes);
      const scan = rate(Math.max(2_000, Math.round(4e7 / nodes)), (arena) => (item) => pickNode(arena, item, scoreStopped));
      const tree = rate(400_000, (arena) => {
        const choose = createPicker(arena);
        return (item) => choose(item, scoreStopped);
      });
      console.log(`${String(nodes).padStart(6)} ${String(classes).padStart(8)} ${objects} ${whole(scan)} ${whole(tree)}`);
      const goal = nodes === 100 ? 800_000 : classes <= 32 ? 200_000 : scan;
      const what = `one at a time, ${nodes.toLocaleString("en")} nodes, ${classes} classes`;
      reach(what, `${Math.round(goal).toLocaleString("en")}/s`, `${Math.round(tree).toLocaleString("en")}/s`, tree >= goal);
    }
  }
}

function whole(rate: number): string {
  return Math.round(rate).toLocaleString("en").padStart(10);
}

/** What it would be without columns: the state's own check on every node's row. */
function objectRate(view: ReturnType<typeof testView>, nodes: number): string {
  const usage = computeUsage(view);
  const vm = testVm("v", { memoryMib: 512 });
  const decisions = Math.round(400_000 / nodes);
  const list = [...view.nodes.values()];
  let found = 0;
  const seconds = cpuSeconds(() => {
    for (let k = 0; k < decisions; k++) for (const node of list) if (checkPlacement(view, vm, node, { usage }) === null) found++;
  });
  return found === 0
    ? "?"
    : Math.round(decisions / seconds)
        .toLocaleString("en")
        .padStart(10);
}

/** Whole batches whose optimum is to place all. */
function quality(): void {
  console.log("\nbatches of 1,000 VMs on 100 nodes, optimum 100 %; mean over 3 seeds");
  console.log("instance                    placed    memory   CPU s   method");
  const kinds = [
    (seed: number) => plantedPerfect(seed, 100, 10),
    (seed: number) => plantedMemory(seed, 100, 10),
    (seed: number) => plantedFlavours(seed, 100),
    (seed: number) => fragmented(seed, 100, 1_000),
    (seed: number) => plantedPerfect(seed, 100, 10, 0.02),
  ];
  for (const make of kinds) {
    let placed = 0;
    let memoryPart = 0;
    let seconds = 0;
    const methods = new Set<string>();
    let name = "";
    for (const seed of [1, 2, 3]) {
      const instance = make(seed);
      name = instance.name;
      const view = viewOf(instance);
      const request = { vms: [...view.vms.keys()], mode: "batch", kind: "start", scoring: "balance" } as const;
      let found = planPlacements(view, { ...request, vms: [] }, "");
      seconds += cpuSeconds(() => (found = planPlacements(view, request, `s${seed}`)));
      const worth = verify(instance, found.placements);
      placed += worth.placed;
      memoryPart += worth.memory;
      methods.add(found.method);
    }
    const least = name.includes("slack") ? 1 : 0.99;
    const a = placed / 3;
    const b = memoryPart / 3;
    reach(`batch, ${name}: VMs / memory`, percent(least), `${percent(a)}/${percent(b)}`, a >= least && b >= least);
    reach(`batch, ${name}: CPU time`, "1 s", `${(seconds / 3).toFixed(3)} s`, seconds / 3 <= 1);
    console.log(
      `${name.padEnd(24)} ${((placed / 3) * 100).toFixed(2).padStart(8)} % ${((memoryPart / 3) * 100).toFixed(2).padStart(7)} % ${(seconds / 3).toFixed(3).padStart(7)}   ${[...methods].join(", ")}`,
    );
  }
}

/** Packing batches on twice the nodes that are needed. */
function fewestNodes(): void {
  console.log("\npacking batches on twice the nodes that are needed; mean over 3 seeds");
  for (const [name, make] of [
    ["2-D, 10 a node", (seed: number) => plantedPerfect(seed, 100, 10)],
    ["memory only", (seed: number) => plantedMemory(seed, 100, 10)],
    ["flavours", (seed: number) => plantedFlavours(seed, 100)],
  ] as const) {
    let nodes = 0;
    let seconds = 0;
    for (const seed of [1, 2, 3]) {
      const instance = make(seed);
      const wide = { ...instance, nodes: [...instance.nodes, ...instance.nodes] };
      const view = viewOf(wide);
      const request = { vms: [...view.vms.keys()], mode: "batch", kind: "start", scoring: "consolidate" } as const;
      let found = planPlacements(view, { ...request, vms: [] }, "");
      seconds += cpuSeconds(() => (found = planPlacements(view, request, `s${seed}`))) / 3;
      const worth = verify(wide, found.placements);
      if (worth.placed < 1) throw new Error(`${name}: not all are placed`);
      nodes += worth.nodesUsed / instance.nodes.length / 3;
    }
    console.log(`${name.padEnd(24)} ${nodes.toFixed(3)} of the optimum, ${seconds.toFixed(3)} CPU s`);
    reach(`fewest nodes, ${name}`, "1.02", nodes.toFixed(3), nodes <= 1.02);
  }
}

/** One at a time in the order given, packing: one request of many VMs, which knows their sizes, or a request each. */
function consolidate(): void {
  packing("consolidate", 20, true, ({ view }, seed) =>
    planPlacements(view, { vms: [...view.vms.keys()], mode: "one-by-one", kind: "start", scoring: "consolidate" }, `s${seed}`),
  );
}

function single(): void {
  packing("consolidate, a request a VM", 3, false, ({ view }, seed) => {
    // Who is asked for later is not there yet: only the cluster's own sizes are known.
    const ids = [...view.vms.keys()].filter((id) => view.vms.get(id)!.claim === null);
    const vms = new Map([...view.vms].filter(([, vm]) => vm.claim !== null));
    const placements: Plan["placements"] = [];
    for (const id of ids) {
      const vm = view.vms.get(id)!;
      vms.set(id, vm);
      const now = { ...view, vms };
      const found = planPlacements(now, { vms: [id], mode: "one-by-one", kind: "start", scoring: "consolidate" }, `s${seed}`);
      placements.push(...found.placements);
      const nodeId = found.placements[0]?.nodeId;
      if (nodeId === undefined) vms.delete(id);
      else vms.set(id, { ...vm, state: "running", homeNodeId: nodeId, claim: { nodeId, generation: 1, deadline: true, sinceMs: 0 } });
    }
    return { placements };
  });
}

function packing(
  name: string,
  seeds: number,
  isGoal: boolean,
  placed: (given: { view: ReturnType<typeof viewOf> }, seed: number) => Pick<Plan, "placements">,
): void {
  console.log(`\n${name}, one at a time in the order given, optimum 100 %; mean over ${seeds} seeds`);
  for (const [kind, make] of TIGHT) {
    let vms = 0;
    let memoryPart = 0;
    for (let seed = 1; seed <= seeds; seed++) {
      const instance = make(seed);
      const worth = verify(instance, placed({ view: viewOf(instance) }, seed).placements);
      vms += worth.placed / seeds;
      memoryPart += worth.memory / seeds;
    }
    if (isGoal)
      reach(`${name}, ${kind}: VMs / memory`, "96 %/95 %", `${percent(vms)}/${percent(memoryPart)}`, vms >= 0.96 && memoryPart >= 0.95);
    console.log(`${kind.padEnd(24)} ${(vms * 100).toFixed(2).padStart(8)} % ${(memoryPart * 100).toFixed(2).padStart(7)} %`);
  }
}

function memory(): void {
  const view = testView(
    Array.from({ length: 10_000 }, (_, i) => testNode(`n${i}`, { memoryMib: 262_144, cpus: 64 })),
    Array.from({ length: 100_000 }, (_, i) => testVm(`v${i}`, { memoryMib: 2048 }, { claim: `n${i % 10_000}` })),
  );
  const before = process.memoryUsage();
  let usage = computeUsage(view);
  const sums = cpuSeconds(() => (usage = computeUsage(view)));
  let arena = buildArena(view, { usage });
  const columns = cpuSeconds(() => (arena = buildArena(view, { usage })));
  const after = process.memoryUsage();
  const grown = (after.heapUsed + after.arrayBuffers - before.heapUsed - before.arrayBuffers) / 2 ** 20;
  console.log(
    `\n10,000 nodes, 100,000 VMs: sums ${(sums * 1000).toFixed(1)} ms CPU, columns of ${arena.nodes.length} nodes ${(columns * 1000).toFixed(1)} ms CPU, about ${grown.toFixed(1)} MiB for two of each`,
  );
}
