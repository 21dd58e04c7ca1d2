/**
 * Guests that migrate while somebody dies: at a random moment of each migration an agent, a libvirtd, a QEMU or a whole node is killed, on
 * either side or of the leader. The VM must end running, where it was, where it went, or recovered, and never have run twice.
 */
import { loadavg } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import type { LabNode } from "../../../scripts/lab/node.ts";
import { seededRandom } from "../../../src/base/random.ts";
import type { DrillCluster, VmLocation } from "./cluster.ts";
import type { DrillOptions } from "./drill.ts";
import { heal } from "./faults.ts";
import { type DrillResult, Judge } from "./judge.ts";

const SIDES = ["source", "target", "leader"] as const;
const PARTS = ["agent", "libvirtd", "qemu", "all"] as const;
/** Of what a migration took without a fault; one that is hit after its end is a trial, too. */
const SPREAD = 1.1;
/** Whole nodes stay away until their claims are over, or a little less. */
const AWAY_MS = 7_000;

export async function runMigrations(cluster: DrillCluster, options: Omit<DrillOptions, "kind">): Promise<DrillResult> {
  const random = seededRandom(options.seed);
  const pick = <T>(among: readonly T[]): T => among[random.below(among.length)]!;
  let before = await cluster.waitForHealthy();
  const judge = await Judge.create(cluster);
  const { result } = judge;
  const ended = { moved: 0, stayed: 0, recovered: 0 };
  const tookMs = await undisturbed(cluster, before);
  before = await cluster.waitForHealthy();
  while (result.trials < options.trials && options.signal?.aborted !== true) {
    const [name, { node: from }] = pick([...before]);
    const to = pick(othersThan(cluster, from)).name;
    const leader = (await cluster.leader()).name;
    const side = pick(SIDES);
    // A leader's libvirtd decides nothing.
    const part = pick(side === "leader" ? (["agent", "all"] as const) : PARTS);
    const struck = cluster.lab.node({ source: from, target: to, leader }[side]);
    const id = await cluster.idOf(name);
    const delayMs = random.below(tookMs * SPREAD);
    const awayMs = part === "all" ? random.below(AWAY_MS) : random.below(500);
    cluster.sampler.migrating.add(id);
    await cluster.beginMigration(name, to);
    await sleep(delayMs);
    const stage = stageOf(cluster, id, from, to);
    const died = part === "qemu" ? killQemu(struck, id) : await struck.kill(part);
    await sleep(awayMs);
    await heal(struck);
    const after = await cluster.waitForHealthy();
    cluster.sampler.migrating.delete(id);
    // What ran beside it on the node that was struck had a reason to move.
    const excused = [...before].filter(([, sight]) => sight.node === struck.name).map(([vm]) => vm);
    judge.recordMoves(before, after, new Set([name, ...excused]));
    const now = after.get(name);
    const fate = now?.pid === before.get(name)?.pid ? "stayed" : cameLive(cluster, now) ? "moved" : "recovered";
    ended[fate] += 1;
    before = after;
    result.trials += 1;
    result.loads.push(loadavg()[0]!);
    await judge.check();
    const what = died === 0 ? `nothing (no ${part})` : part === "all" ? "all of it" : part;
    options.log(
      `${String(result.trials).padStart(4)}  load ${loadavg()[0]!.toFixed(1)}  ${name} ${from} → ${to}, after ${delayMs} ms, ${stage}: killed ${what} at the ${side} ${struck.name}; ` +
        `${name} ${fate}${fate === "recovered" ? ` on ${now?.node}` : ""}  (overlaps ${result.overlaps.length}, false failovers ${result.falseFailovers.length})`,
    );
  }
  await judge.end();
  options.log(`${ended.moved} moved, ${ended.stayed} stayed, ${ended.recovered} were recovered`);
  return result;
}

const othersThan = (cluster: DrillCluster, node: string): LabNode[] => cluster.lab.nodes.filter((one) => one.name !== node);

/** How long one migration takes when nobody dies, ms. */
async function undisturbed(cluster: DrillCluster, sights: ReadonlyMap<string, VmLocation>): Promise<number> {
  const [name, sight] = [...sights][0]!;
  const beganMs = performance.now();
  await cluster.migrate(name, othersThan(cluster, sight.node)[0]!.name);
  return performance.now() - beganMs;
}

/** True if its process took in a guest that ran elsewhere; false if it was started. */
function cameLive(cluster: DrillCluster, sight: VmLocation | undefined): boolean {
  const processes = sight === undefined ? [] : cluster.lab.node(sight.node).qemuProcesses();
  return processes.some(({ pid, argv }) => pid === sight?.pid && argv.includes("-incoming"));
}

/** How far it was, by the processes. */
function stageOf(cluster: DrillCluster, id: string, from: string, to: string): string {
  const isOn = (name: string): boolean =>
    cluster.lab
      .node(name)
      .qemuProcesses()
      .some((qemu) => qemu.uuid === id);
  if (!isOn(to)) return "not yet begun at the target";
  return isOn(from) ? "under way" : "over at the source";
}

function killQemu(node: LabNode, id: string): number {
  const mine = node.qemuProcesses().filter((qemu) => qemu.uuid === id);
  for (const { pid } of mine) process.kill(pid, "SIGKILL");
  return mine.length;
}
