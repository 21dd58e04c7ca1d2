/** Decides whether a node may continue alone, from what the other nodes report about themselves. Pure. */
import { precondition } from "../base/errors.ts";
import type { State } from "../state/state.ts";

/** What the agent of another node reports about itself. */
export interface PeerReport {
  name: string;
  generation: number;
  lastTerm: number;
  lastIndex: number;
  hasQuorum: boolean;
}

/** @throws RoostError `precondition` if the quorum is not lost, or if another node should continue */
export function requireRecoverable(
  state: State,
  name: string,
  mine: { lastIndex: number; lastTerm: number },
  seen: ReadonlyMap<string, PeerReport | null>,
  options: { acceptLoss: boolean },
): void {
  for (const other of seen.values()) {
    if (other === null) continue;
    if (other.generation > (state.cluster?.generation ?? 1)) {
      throw precondition(
        `the cluster was recovered without ${name} already: ${other.name} is of generation ${other.generation}`,
        `roost cluster rejoin brings this node back`,
      );
    }
    if (other.hasQuorum) {
      throw precondition(
        `${other.name} sees a leader: the quorum is not lost`,
        "a recover beside a working quorum would split the cluster; start this node instead (roost up)",
      );
    }
    const isFresher = other.lastTerm > mine.lastTerm || (other.lastTerm === mine.lastTerm && other.lastIndex > mine.lastIndex);
    if (isFresher && !options.acceptLoss) {
      throw precondition(
        `${other.name} has more: its log ends at ${other.lastIndex} of term ${other.lastTerm}, this one at ${mine.lastIndex} of term ${mine.lastTerm}`,
        `run it on ${other.name}; with --accept-loss this node continues, and what it does not have is lost`,
      );
    }
  }
}
