/**
 * The rules of a switch: all nodes leave one feature level and begin the next, from one state. docs/design/upgrades.md has the protocol and
 * its safety argument. Pure.
 */
import { flag, type Infer, list, nullable, object, objectSchema, oneOf, readonlyList, text, wholeNumber } from "../../base/schema.ts";
import { formatList } from "../../base/text/words.ts";
import type { Membership } from "../cluster/membership.ts";
import type { Node } from "../node/node.ts";
import type { View } from "../view.ts";

/**
 * How long HA VMs wait for their agent. It is also how long the VMs of a node that fails during the switch wait for their failover. It covers
 * the old agent's exit (16 s), `SUPERVISE_MS`, and the old agent's return.
 */
export const SWITCH_PARK_MS = 120_000;
/** A watcher waits this long after the plan for its agent to stop. The command stops agents only in the first half. */
export const PLAN_VALID_MS = 45_000;
/** From the start of the new agent: until when a voter may switch. It ends early, so that none switches just as the others give up. */
export const DECIDE_MS = 35_000;
export const GIVE_UP_MS = 45_000;
/** After this long, a new agent that has neither switched nor given up is killed. */
export const SUPERVISE_MS = 60_000;
/** An old agent that still answers after this long was not stopped, or has returned. */
const OLD_AGENT_MS = 10_000;

/** The command of one release writes it, and the watcher of a later one reads it. So fields can only be added. */
export const switchPlanSchema = object({
  switchId: text,
  /** Every node that takes part. Other nodes catch up later. */
  nodes: list(object({ id: text, name: text, apiAddress: text, isVoter: flag })),
});

export type SwitchPlan = Infer<typeof switchPlanSchema>;
export type SwitchNode = SwitchPlan["nodes"][number];

/** @param nodes as the API lists them */
export function planSwitch(switchId: string, nodes: readonly { id: string; name: string; apiAddress: string; role: string }[]): SwitchPlan {
  return {
    switchId,
    nodes: nodes.map(({ id, name, apiAddress, role }) => ({ id, name, apiAddress, isVoter: role === "voter" || role === "witness" })),
  };
}

/** What the old agent has left on a node's disk. */
export interface StopReport {
  nodeId: string;
  peerId: number;
  /** The last entry that its state has applied, and the membership there. */
  appliedIndex: number;
  membership: Membership;
  /** The last entry of its log, and the last one that is not empty. */
  lastIndex: number;
  lastTerm: number;
  lastChangeIndex: number;
  /** The highest term that it has seen. */
  term: number;
}

/**
 * - `stopped`: the old agent has exited, and the node has its report.
 * - `prepared`: the migrated state is on its disk, beside the old one.
 * - `switched`: it has recorded that it belongs to the new level, and never returns by itself.
 * - `in-use`: it has applied a commit at the new level.
 * - `failed`: it is returning to the old level.
 */
export type SwitchPhase = "stopped" | "prepared" | "switched" | "in-use" | "failed";

/** What a node of the new level answers. */
export interface SwitchStatus {
  switchId: string;
  /** The cluster generation; 0 until it has a state. */
  generation: number;
  phase: SwitchPhase;
  report: StopReport | null;
  /** Why it has failed. */
  reason: string;
}

const peerIds = readonlyList(wholeNumber);
export const membershipSchema = objectSchema<Membership>({
  voters: peerIds,
  outgoing: peerIds,
  learners: peerIds,
  learnersNext: peerIds,
  autoLeave: flag,
});

export const switchStatusSchema = objectSchema<SwitchStatus>({
  switchId: text,
  generation: wholeNumber,
  phase: oneOf("stopped", "prepared", "switched", "in-use", "failed"),
  report: nullable(
    objectSchema<StopReport>({
      nodeId: text,
      peerId: wholeNumber,
      appliedIndex: wholeNumber,
      membership: membershipSchema,
      lastIndex: wholeNumber,
      lastTerm: wholeNumber,
      lastChangeIndex: wholeNumber,
      term: wholeNumber,
    }),
  ),
  reason: text,
});

/** `old`: an agent of another level, or of another switch, has answered. */
export type Observation = SwitchStatus | "old" | "unreachable";

/** The state from which the new level begins. */
export interface SwitchBase {
  /** The node that migrates its state for all. */
  sourceId: string;
  index: number;
  term: number;
}

/**
 * Chooses a state that has applied every committed entry. Only the old level can apply an entry, so if no state has, it returns the reason.
 * @param reports of the voters that have stopped; every node passes the same ones, and so gets the same result
 */
export function chooseBase(reports: readonly StopReport[]): SwitchBase | { problem: string } {
  const [source] = reports.toSorted((a, b) => b.appliedIndex - a.appliedIndex || (a.nodeId < b.nodeId ? -1 : 1));
  if (source === undefined) return { problem: "no voter has stopped" };
  const { voters, outgoing } = source.membership;
  if (outgoing.length > 0) return { problem: "the voters were being changed" };
  const stopped = reports.filter(({ peerId }) => voters.includes(peerId));
  const isQuorum = (count: number): boolean => count > voters.length / 2;
  if (!isQuorum(stopped.length)) return { problem: `only ${stopped.length} of ${voters.length} voters have stopped` };
  // An entry is committed only if a quorum has it. A voter that has not reported may have any entry.
  const lacking = stopped.filter(({ lastChangeIndex }) => lastChangeIndex <= source.appliedIndex);
  if (isQuorum(voters.length - lacking.length)) return { problem: "the log has changes that no node has applied" };
  return { sourceId: source.nodeId, index: source.appliedIndex + 1, term: Math.max(...reports.map(({ term }) => term)) + 1 };
}

export function hasSwitched(seen: Observation | undefined): boolean {
  return hasPhase(seen, "switched", "in-use");
}

export function hasPhase(seen: Observation | undefined, ...phases: SwitchPhase[]): boolean {
  return typeof seen === "object" && phases.includes(seen.phase);
}

/** One round of questions to the other nodes, with this node's own status. Non-voters ask only the voters. */
export interface SwitchRound {
  nodes: readonly SwitchNode[];
  seen: ReadonlyMap<string, Observation>;
  elapsedMs: number;
}

/** Whether a prepared node leaves the old level for good. A non-voter decides nothing, so it waits until the new level is certain. */
export function maySwitch({ nodes, seen, elapsedMs }: SwitchRound, isVoter: boolean): boolean {
  const voters = nodes.filter((node) => node.isVoter).map(({ id }) => seen.get(id));
  if (!isVoter) return voters.some((one) => hasPhase(one, "in-use"));
  return voters.some(hasSwitched) || (elapsedMs < DECIDE_MS && nodes.every(({ id }) => hasPhase(seen.get(id), "prepared")));
}

/** Why a node that has not switched returns to the old level; null if it keeps waiting. */
export function findReasonToGiveUp({ nodes, seen, elapsedMs }: SwitchRound): string | null {
  const isLate = elapsedMs > GIVE_UP_MS;
  if (nodes.some(({ id, isVoter }) => isVoter && hasSwitched(seen.get(id))))
    return isLate ? "the voters have not begun the new level in time" : null;
  for (const { id, name } of nodes) {
    const one = seen.get(id);
    if (typeof one === "object" && one.phase === "failed") return one.reason;
    if (one === "old" && elapsedMs > OLD_AGENT_MS) return `${name} is running the previous version`;
  }
  if (!isLate) return null;
  const unreachable = nodes.filter(({ id }) => seen.get(id) === "unreachable");
  return unreachable.length > 0
    ? `lost contact with ${formatList(unreachable.map(({ name }) => name))}`
    : "the nodes were not ready in time";
}

/** The nodes that have not reported since the cluster switched. */
export function listOutdatedNodes({ cluster, nodes }: Pick<View, "cluster" | "nodes">): Node[] {
  return [...nodes.values()].filter(({ state, info }) => state !== "removed" && info !== null && info.level < (cluster?.level ?? 0));
}
