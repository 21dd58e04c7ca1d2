import { assert, AssertionError } from "../../base/errors.ts";
import { RaftLog } from "./log.ts";
import { newMessage, NO_DATA } from "./message.ts";
import { ReadQueue } from "./reads.ts";
import { payloadSize } from "./sizes.ts";
import { Tracker } from "./tracker.ts";
import type { Entry, HardState, Message, PeerId, RaftConfig, ReadState, Role, SoftState } from "./types.ts";
import { NO_LIMIT, NONE } from "./types.ts";

/** The configuration with every default filled in and checked. */
export type Settings = Required<Omit<RaftConfig, "log">> & Pick<RaftConfig, "log">;

function resolveSettings(config: RaftConfig): Settings {
  const settings: Settings = {
    ...config,
    applied: config.applied ?? 0,
    asyncStorageWrites: config.asyncStorageWrites ?? false,
    maxCommittedSizePerReady: config.maxCommittedSizePerReady || config.maxSizePerMessage,
    maxUncommittedSize: config.maxUncommittedSize || NO_LIMIT,
    maxInflightBytes: config.maxInflightBytes || NO_LIMIT,
    checkQuorum: config.checkQuorum ?? false,
    preVote: config.preVote ?? false,
    reads: config.reads ?? "safe",
    hastySingleReads: config.hastySingleReads ?? false,
    disableProposalForwarding: config.disableProposalForwarding ?? false,
    disableConfChangeValidation: config.disableConfChangeValidation ?? false,
    stepDownOnRemoval: config.stepDownOnRemoval ?? false,
  };
  assert(Number.isSafeInteger(config.id) && config.id > 0, "a peer id is a positive integer");
  assert(config.heartbeatTicks > 0, "heartbeatTicks must be greater than 0");
  assert(config.electionTicks > config.heartbeatTicks, "electionTicks must be greater than heartbeatTicks");
  assert(config.maxInflightMessages > 0, "maxInflightMessages must be greater than 0");
  assert(settings.maxInflightBytes >= config.maxSizePerMessage, "maxInflightBytes must not be less than maxSizePerMessage");
  assert(settings.reads === "safe" || settings.checkQuorum, "lease reads need checkQuorum");
  return settings;
}

/**
 * The state of one Raft peer, and its changes of role. How it handles messages is in step.ts and roles/; this class only has the rules that
 * hold for all of them. It does no I/O: outgoing messages are kept in `messages` and `messagesAfterAppend` until ready.ts hands them out.
 */
export class Raft {
  readonly id: PeerId;
  readonly settings: Settings;
  readonly log: RaftLog;
  tracker: Tracker;

  term = 0;
  vote: PeerId = NONE;
  role: Role = "follower";
  lead: PeerId = NONE;

  /** May be sent at once, with one exception (see `Ready`). */
  messages: Message[] = [];
  /** Promises about the durable state (acknowledged appends, votes): sent only when everything unstable is durable. */
  messagesAfterAppend: Message[] = [];
  readStates: ReadState[] = [];

  /** Peer that the leader is handing over to. */
  transferee: PeerId = NONE;
  /** Leader: no new membership change before this index is applied. */
  pendingConfIndex = 0;
  /** Leader: payload bytes of its entries that are not applied yet. */
  uncommittedSize = 0;
  reads = new ReadQueue();
  /** Leader: reads that came before the first commit of its term; it cannot know the commit index yet (thesis 6.4). */
  pendingReads: Message[] = [];

  /** Ticks since the leader was last heard (follower), the last quorum check (leader), or the last campaign (candidate). */
  electionElapsed = 0;
  heartbeatElapsed = 0;
  /** The election time of this peer, chosen at random so that votes rarely split (paper section 5.2). */
  randomizedElectionTicks = 0;

  constructor(config: RaftConfig) {
    this.settings = resolveSettings(config);
    this.id = config.id;
    this.log = new RaftLog(config.storage, this.settings.maxCommittedSizePerReady);
    this.tracker = new Tracker(this.settings.maxInflightMessages, this.settings.maxInflightBytes);
  }

  /** Restores the durable state after a restart. */
  load(state: HardState): void {
    const last = this.log.lastIndex();
    assert(
      state.commit >= this.log.committed && state.commit <= last,
      `the stored commit index ${state.commit} is outside of the log [${this.log.committed}, ${last}]`,
    );
    this.log.committed = state.commit;
    this.term = state.term;
    this.vote = state.vote;
  }

  hardState(): HardState {
    return { term: this.term, vote: this.vote, commit: this.log.committed };
  }

  hasHardState({ term, vote, commit }: HardState): boolean {
    return this.log.committed === commit && this.term === term && this.vote === vote;
  }

  softState(): SoftState {
    return { lead: this.lead, role: this.role };
  }

  logEvent(level: "debug" | "info" | "warn", text: string): void {
    this.settings.log?.(level, `raft ${this.id} (term ${this.term}): ${text}`);
  }

  /**
   * Queues a message and sets its term. Election messages carry a term of their own. Proposals and reads carry none, because they may pass
   * through several peers. All others carry this peer's term.
   */
  send(m: Message): void {
    if (m.from === NONE) m.from = this.id;
    switch (m.type) {
      case "vote-reply":
      case "pre-vote-reply":
      case "vote":
      case "pre-vote":
        if (m.term === 0) throw new AssertionError(`${m.type} needs a term`);
        break;
      case "propose":
      case "read-index":
        if (m.term !== 0) throw new AssertionError(`${m.type} must not have a term`);
        break;
      default:
        if (m.term !== 0) throw new AssertionError(`${m.type} must not have a term before it is sent`);
        m.term = this.term;
    }
    if (m.type === "append-reply" || m.type === "vote-reply" || m.type === "pre-vote-reply") {
      // These messages promise something that must be durable first (paper figure 2). That includes messages to ourselves: we count only
      // what we have stored.
      this.messagesAfterAppend.push(m);
      return;
    }
    if (m.to === this.id) throw new AssertionError(`${m.type} is addressed to its sender`);
    this.messages.push(m);
  }

  /** True if this peer may become leader: a voter, and not about to be replaced by a checkpoint. */
  promotable(): boolean {
    const self = this.tracker.progress.get(this.id);
    return self !== undefined && !self.isLearner && !this.log.hasCheckpoint();
  }

  becomeFollower(term: number, lead: PeerId): void {
    this.reset(term);
    this.lead = lead;
    this.role = "follower";
    this.logEvent("info", lead === NONE ? "follower, no leader known" : `follower of ${lead}`);
  }

  becomeCandidate(): void {
    assert(this.role !== "leader", "a leader does not campaign");
    this.reset(this.term + 1);
    this.vote = this.id;
    this.role = "candidate";
    this.logEvent("info", "candidate");
  }

  /** Asks who would vote for us, without changing term or vote, so that the other peers are not disturbed (thesis 9.6). */
  becomePreCandidate(): void {
    assert(this.role !== "leader", "a leader does not campaign");
    this.tracker.resetVotes();
    this.lead = NONE;
    this.role = "pre-candidate";
    this.logEvent("info", "pre-candidate");
  }

  becomeLeader(): void {
    assert(this.role !== "follower", "a follower must campaign first");
    this.reset(this.term);
    this.lead = this.id;
    this.role = "leader";
    const self = this.tracker.progress.get(this.id);
    assert(self !== undefined, "an untracked peer became leader");
    self.becomeReplicate();
    self.recentActive = true;
    // The log may have an unapplied membership change anywhere after the commit index. Waiting for the whole log is cheaper than searching
    // it (etcd 7625, thesis 4.1 erratum).
    this.pendingConfIndex = this.log.lastIndex();
    // A leader can commit only entries of its own term by counting (paper section 5.4.2), and reads wait for that. So it begins with an
    // empty entry.
    const accepted = this.appendEntries([{ term: 0, index: 0, kind: "empty", data: NO_DATA }]);
    assert(accepted, "the first entry of a term has no payload and cannot be over quota");
    this.logEvent("info", "leader");
  }

  /** Leader: adds entries to its log with its term and the next indexes; false if that would break the quota of uncommitted bytes. */
  appendEntries(entries: readonly Entry[]): boolean {
    const last = this.log.lastIndex();
    const own = entries.map(({ kind, data }, i): Entry => ({ term: this.term, index: last + 1 + i, kind, data }));
    if (!this.growUncommitted(payloadSize(own))) {
      this.logEvent("warn", "too many uncommitted bytes: proposal dropped");
      return false;
    }
    const reply = newMessage("append-reply", this.id);
    reply.index = this.log.append(own);
    this.send(reply);
    return true;
  }

  /** Leader: entries of this payload size were applied. */
  shrinkUncommitted(size: number): void {
    this.uncommittedSize = Math.max(this.uncommittedSize - size, 0);
  }

  /** Leader: commits the entries that are durable at a quorum, if the last of them is of our term. */
  maybeCommit(): boolean {
    return this.log.maybeCommit(this.tracker.committed(), this.term);
  }

  /** Leader: true once an entry of its own term is committed. Only then does it know the true commit index. */
  hasCommittedInTerm(): boolean {
    return this.log.termOrZero(this.log.committed) === this.term;
  }

  pastElectionTime(): boolean {
    return this.electionElapsed >= this.randomizedElectionTicks;
  }

  private growUncommitted(size: number): boolean {
    // The first proposal is always accepted. Otherwise one larger than the quota could never be made.
    if (this.uncommittedSize > 0 && size > 0 && this.uncommittedSize + size > this.settings.maxUncommittedSize) return false;
    this.uncommittedSize += size;
    return true;
  }

  private reset(term: number): void {
    if (this.term !== term) {
      this.term = term;
      this.vote = NONE;
    }
    this.lead = NONE;
    this.electionElapsed = 0;
    this.heartbeatElapsed = 0;
    this.randomizedElectionTicks = this.settings.electionTicks + this.settings.random(this.settings.electionTicks);
    this.transferee = NONE;
    this.tracker.resetVotes();
    const last = this.log.lastIndex();
    for (const [id, progress] of this.tracker.progress) {
      progress.restart(id === this.id ? last : 0, last + 1, this.tracker.newInflights());
    }
    this.pendingConfIndex = 0;
    this.uncommittedSize = 0;
    this.reads = new ReadQueue();
  }
}
