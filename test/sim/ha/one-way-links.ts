/**
 * Acknowledging only who hears: a node that is heard and hears nobody loses its claims as soon as one that is silent, and nobody
 * who hears late or with pauses loses any. Here what one direction carries arrives for ever; TCP's window would end it after a second.
 */
import { beginHistory, type History, checkLiveness } from "./simulation.ts";
import { CLAIM_MS, HEARTBEAT_MS, RATE_ERROR, type SimHost } from "./node.ts";
import type { Mutation } from "./mutations.ts";

export const LINK_FAULTS = ["deaf", "deaf-leader", "slow", "pauses", "leader-pauses"] as const;
type Hardship = (typeof LINK_FAULTS)[number];

const MARGIN_MS = 250;
const SLACK_MS = 600;
/** When all run, whatever the first election took. */
const BEGIN_MS = 25_000;
/** Plan, jobs and start elsewhere; here some steps hang for seconds. */
const START_MS = 12_000;
const ELECTION_MS = 2_100;
const LASTS_MS = 40_000;
const ONE_WAY_MS = 300;
const PAUSE_MS = 2_000;

/** What went wrong, or null. */
export function runHearingSeed(seed: number, hardship: Hardship, mutation: Mutation = null): string | null {
  const history = beginHistory(seed, mutation, { moving: false, witnesses: false, placesFromMs: 6_000 });
  const { world, leaders, hosts } = history;
  const isOver = (): boolean => history.violation !== null;
  world.runUntil(BEGIN_MS, isOver);
  const calm = history.violation ?? checkLiveness(leaders);
  if (calm !== null) return `before anything happened: ${calm}`;
  const victim = chosen(history, hardship.includes("leader"));
  if (victim === null) return null;
  if (!hardship.startsWith("deaf")) return stays(history, victim, hardship);

  const { id, nodeId } = victim.peer;
  const had = [...victim.domains.keys()];
  for (const other of hosts) if (other !== victim) world.cut.add(`${other.peer.id}>${id}`);
  const untilMs =
    BEGIN_MS + (CLAIM_MS + MARGIN_MS + 1.1 * HEARTBEAT_MS + (hardship === "deaf-leader" ? ELECTION_MS : 0)) / (1 - RATE_ERROR) + SLACK_MS;
  world.runUntil(untilMs, isOver);
  if (history.violation !== null) return history.violation;
  const { state } = hosts.reduce((best, { peer }) => (peer.applied > best.applied ? peer : best), victim.peer);
  const held = had.filter((vmId) => state.vms.get(vmId)?.claim?.nodeId === nodeId);
  if (held.length > 0) return `${nodeId} hears nobody since ${Math.round(untilMs - BEGIN_MS)} ms and holds ${held.join(" ")}`;
  world.runUntil(untilMs + START_MS, isOver);
  const missing = had.filter((vmId) => !hosts.some((host) => host !== victim && host.domains.get(vmId)?.running === true));
  if (missing.length > 0) return `${missing.join(" ")} of ${nodeId} run nowhere ${START_MS} ms after its claims had ended`;
  world.cut.clear();
  world.runUntil(world.nowMs + 10_000, isOver);
  return history.violation ?? checkLiveness(leaders);
}

/** Nothing ends and nothing moves. */
function stays(history: History, victim: SimHost, hardship: Hardship): string | null {
  const { world, leaders, hosts, starts } = history;
  const { id } = victim.peer;
  if (hardship === "slow") {
    for (const { peer } of hosts) {
      if (peer.id === id) continue;
      world.delayed.set(`${id}>${peer.id}`, ONE_WAY_MS);
      world.delayed.set(`${peer.id}>${id}`, ONE_WAY_MS);
    }
  }
  const pauses = hardship === "slow" ? 0 : 5;
  for (let i = 0; i < pauses; i++) {
    world.after(i * 7_000 + world.between(0, 1_000), () => {
      const { process } = (hardship === "leader-pauses" ? chosen(history, true) : victim)?.peer ?? victim.peer;
      process.pause();
      world.after(PAUSE_MS, () => process.unpause());
    });
  }
  world.runUntil(BEGIN_MS + LASTS_MS, () => history.violation !== null);
  if (history.violation !== null) return history.violation;
  const expiries = leaders.reduce((sum, leader) => sum + leader.expiries, 0);
  if (expiries > 0 || history.starts > starts) return `${victim.describe()}: ${expiries} expiries, ${history.starts - starts} more starts`;
  return checkLiveness(leaders);
}

/** One that runs VMs. */
function chosen({ world, hosts }: History, leading: boolean): SimHost | null {
  const able = hosts.filter(({ peer, domains }) => peer.leading === leading && domains.size > 0);
  return able[world.random.below(Math.max(1, able.length))] ?? null;
}
