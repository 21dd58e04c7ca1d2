import { Inflights } from "./inflights.ts";
import type { Progress } from "./progress.ts";
import { jointCommittedIndex, jointVoteResult, type VoteResult } from "./quorum.ts";
import type { ConfState, PeerId } from "./types.ts";

/** The active membership as sets. `outgoing` is empty unless joint; learners and voters of either half never overlap. */
export interface PeerSets {
  incoming: Set<PeerId>;
  outgoing: Set<PeerId>;
  learners: Set<PeerId>;
  learnersNext: Set<PeerId>;
  autoLeave: boolean;
}

/** A whole membership: who is in it, and what is known of each. */
export interface Membership {
  readonly sets: PeerSets;
  readonly progress: Map<PeerId, Progress>;
}

function sortIds(ids: Iterable<PeerId>): PeerId[] {
  return [...ids].toSorted((a, b) => a - b);
}

/** Peers, their progress (meaningful at the leader) and the votes of the current election. */
export class Tracker {
  sets: PeerSets = { incoming: new Set(), outgoing: new Set(), learners: new Set(), learnersNext: new Set(), autoLeave: false };
  progress = new Map<PeerId, Progress>();
  readonly maxInflightMessages: number;
  readonly maxInflightBytes: number;
  private votes = new Map<PeerId, boolean>();
  /** Everybody tracked, ascending: messages go out in this order. */
  private ids: PeerId[] = [];
  private readonly matchIndex = (id: PeerId): number | undefined => this.progress.get(id)?.match;

  constructor(maxInflightMessages: number, maxInflightBytes: number) {
    this.maxInflightMessages = maxInflightMessages;
    this.maxInflightBytes = maxInflightBytes;
  }

  newInflights(): Inflights {
    return new Inflights(this.maxInflightMessages, this.maxInflightBytes);
  }

  /** Takes over a membership that confchange.ts has built. */
  adopt({ sets, progress }: Membership): void {
    this.sets = sets;
    this.progress = progress;
    this.ids = sortIds(progress.keys());
  }

  confState(): ConfState {
    return {
      voters: sortIds(this.sets.incoming),
      outgoing: sortIds(this.sets.outgoing),
      learners: sortIds(this.sets.learners),
      learnersNext: sortIds(this.sets.learnersNext),
      autoLeave: this.sets.autoLeave,
    };
  }

  /** True if this is the only voter and no change is under way. */
  isSingleton(): boolean {
    return this.sets.incoming.size === 1 && this.sets.outgoing.size === 0;
  }

  isJoint(): boolean {
    return this.sets.outgoing.size > 0;
  }

  isVoter(id: PeerId): boolean {
    return this.sets.incoming.has(id) || this.sets.outgoing.has(id);
  }

  /** Voters of both halves, ascending. */
  voters(): PeerId[] {
    return sortIds(new Set([...this.sets.incoming, ...this.sets.outgoing]));
  }

  /** Everybody tracked, ascending. */
  peers(): readonly PeerId[] {
    return this.ids;
  }

  /** Highest index that is durable at a quorum. */
  committed(): number {
    return jointCommittedIndex(this.sets.incoming, this.sets.outgoing, this.matchIndex);
  }

  /** True if a quorum was heard from since the flags were last cleared. */
  quorumActive(): boolean {
    const active = new Map<PeerId, boolean>();
    for (const [id, progress] of this.progress) active.set(id, progress.recentActive);
    return jointVoteResult(this.sets.incoming, this.sets.outgoing, active) === "won";
  }

  resetVotes(): void {
    this.votes = new Map();
  }

  /** The first answer of a voter counts; a repeated or changed one does not. */
  recordVote(id: PeerId, granted: boolean): VoteResult {
    if (!this.votes.has(id)) this.votes.set(id, granted);
    return jointVoteResult(this.sets.incoming, this.sets.outgoing, this.votes);
  }
}
