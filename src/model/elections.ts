/**
 * Checks whether an election fits into a claim. While there is no leader, no heartbeat is acknowledged. If that lasts longer than the time that the
 * claims have left, each death of a leader ends the HA VMs of the whole cluster.
 */
import { formatList } from "../base/some-of.ts";
import { isResponsive, type Node } from "./node.ts";
import type { Settings } from "./settings.ts";
import type { View } from "./view.ts";

/** Raft starts an election after 10 to 20 ticks without a leader's heartbeat. */
export const ELECTION_TICKS = 10;

export function maxElectionMs(tickMs: number): number {
  return 2 * ELECTION_TICKS * tickMs;
}

/**
 * Time from the death of a leader until the keepers begin to kill, ms. In the worst
 * case the leader dies right before it would have acknowledged a heartbeat.
 */
export function electionBudgetMs(settings: Settings): number {
  return settings["ha.claimMs"] - settings["ha.killLeadMs"] - settings["ha.heartbeatMs"];
}

/** The answering nodes whose elections may last longer than the claims allow. A node that has not reported its time counts as quick enough. */
export function listSlowElectionNodes(view: View, settings: Settings): Node[] {
  const roomMs = electionBudgetMs(settings);
  return [...view.nodes.values()]
    .filter((node) => isResponsive(node) && (node.info?.electionMs ?? 0) > roomMs)
    .toSorted((a, b) => (a.name < b.name ? -1 : 1));
}

/** What is wrong with these nodes, and what to do about it; null if there are none. */
export function checkElectionTiming(view: View, settings: Settings): { reason: string; todo: string } | null {
  const slow = listSlowElectionNodes(view, settings);
  if (slow.length === 0) return null;
  const roomMs = electionBudgetMs(settings);
  const longestMs = Math.max(...slow.map((node) => node.info?.electionMs ?? 0));
  // Round down to tens, because they are easier to remember.
  const tickMs = Math.floor(roomMs / maxElectionMs(1) / 10) * 10;
  return {
    reason:
      `an election may last ${longestMs} ms on ${formatList(slow.map(({ name }) => name))}, and claims of ${settings["ha.claimMs"]} ms leave ${roomMs} ms for it: ` +
      "each death of a leader would end the HA VMs of all nodes",
    todo: tickMs >= 10 ? `restart them one after the other: roost down, then roost up --raft-tick-ms ${tickMs}` : "give ha.claimMs more",
  };
}
