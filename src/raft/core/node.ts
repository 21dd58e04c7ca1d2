import { assert } from "../../base/errors.ts";
import { decodeConfChange, encodeConfChange } from "./confdata.ts";
import { learnCommitted } from "./election.ts";
import { applyConfChange, restoreConfState } from "./membership.ts";
import { isLocal, isReply, isLocalThread, newMessage, NO_DATA } from "./message.ts";
import { Raft } from "./raft.ts";
import { NO_HARD_STATE, storageAppend, storageAppendReply, storageApply, storageApplyReply } from "./ready.ts";
import { entriesSize } from "./sizes.ts";
import { step, tick } from "./step.ts";
import {
  type ConfChange,
  type ConfState,
  type Entry,
  type EntryId,
  type HardState,
  type Message,
  NONE,
  type PeerId,
  type RaftConfig,
  type RaftStatus,
  type ReadState,
  type Ready,
  type SoftState,
  type StepError,
} from "./types.ts";

/** What `advance` has to do after one Ready in synchronous mode: the promises this peer made to itself, and the storage's acknowledgements. */
interface Accepted {
  promises: readonly Message[];
  appended: Message | null;
  applied: Message | null;
}

const NO_READS: readonly ReadState[] = [];

/**
 * One Raft peer, as a pure state machine: messages and ticks go in, `Ready` comes out. The caller does all I/O, in the order that `Ready`
 * states. Not re-entrant. Behaves like etcd-io/raft's RawNode, message for message.
 */
export class RaftNode {
  private readonly raft: Raft;
  private readonly async: boolean;
  private lastSoft: SoftState;
  private lastHard: HardState;
  /** Synchronous mode: what `advance` has to do for the last Ready; null: nothing. */
  private accepted: Accepted | null = null;

  /** Starts from what `config.storage` holds; the first Ready contains only what is not stored yet. */
  constructor(config: RaftConfig) {
    const raft = new Raft(config);
    const { hardState, confState } = config.storage.initialState();
    restoreConfState(raft, confState);
    if (hardState.term !== 0 || hardState.vote !== NONE || hardState.commit !== 0) raft.load(hardState);
    if (raft.settings.applied > 0) raft.log.appliedTo(raft.settings.applied, 0);
    raft.becomeFollower(raft.term, NONE);
    this.raft = raft;
    this.async = raft.settings.asyncStorageWrites;
    this.lastSoft = raft.softState();
    this.lastHard = raft.hardState();
  }

  get id(): PeerId {
    return this.raft.id;
  }

  /** Advances the logical clock by one tick. */
  tick(): void {
    tick(this.raft);
  }

  /** Advances the election clock without starting an election, for a group that sleeps. */
  tickQuiesced(): void {
    this.raft.electionElapsed++;
  }

  /** Starts an election now. */
  campaign(): StepError | null {
    return step(this.raft, newMessage("campaign"));
  }

  /** Proposes one entry. null means that it was taken or passed on to the leader, not that it is committed. */
  propose(data: Uint8Array): StepError | null {
    return this.proposeAll([data]);
  }

  /** Proposes entries that are appended together or not at all. */
  proposeAll(data: readonly Uint8Array[]): StepError | null {
    const m = newMessage("propose", NONE, this.raft.id);
    m.entries = data.map((bytes): Entry => ({ term: 0, index: 0, kind: "normal", data: bytes }));
    return step(this.raft, m);
  }

  /** Proposes a membership change; `null` leaves a joint configuration. If the leader refuses it, the log has a `refused` entry in its place. */
  proposeConfChange(change: ConfChange | null): StepError | null {
    const m = newMessage("propose");
    m.entries = [
      {
        term: 0,
        index: 0,
        kind: change?.v1 === true ? "conf-v1" : "conf",
        data: change === null ? NO_DATA : encodeConfChange(change),
      },
    ];
    return step(this.raft, m);
  }

  /** Call this when a committed `conf` or `conf-v1` entry is applied (see decodeConfChange). Returns the membership from there on. */
  applyConfChange(change: ConfChange): ConfState {
    return applyConfChange(this.raft, change);
  }

  /**
   * Applies the membership change in a committed entry. Returns null if a checkpoint that the core has accepted meanwhile already contains
   * it, as asynchronous applying may lag behind. Then the entry must have no effect anywhere.
   */
  applyConfEntry(entry: Entry): ConfState | null {
    const { log } = this.raft;
    if (entry.index <= Math.max(log.applied, log.unstable.checkpoint?.index ?? 0)) return null;
    return applyConfChange(this.raft, decodeConfChange(entry));
  }

  /** Processes a message from a peer, or in asynchronous mode from the storage threads. */
  step(m: Message): StepError | null {
    if (!isLocalThread(m.from)) {
      if (isLocal(m.type)) return "local-message";
      if (!this.raft.tracker.progress.has(m.from) && isReply(m.type)) return "unknown-peer";
    }
    return step(this.raft, m);
  }

  /**
   * Call this when another node has applied the entry `id`, so it is committed. This helps a peer that has no leader to tell it the
   * commit index. (raft-rs sends the same in vote messages; etcd has nothing like it.)
   */
  learnCommitted(id: EntryId): void {
    learnCommitted(this.raft, id);
  }

  hasReady(): boolean {
    const { raft } = this;
    const { log } = raft;
    if (raft.lead !== this.lastSoft.lead || raft.role !== this.lastSoft.role) return true;
    if (raft.messages.length > 0 || raft.messagesAfterAppend.length > 0 || raft.readStates.length > 0) return true;
    if (log.unstable.hasNextEntries() || log.unstable.nextCheckpoint() !== null || log.hasNextCommitted(!this.async)) return true;
    return !raft.hasHardState(NO_HARD_STATE) && !raft.hasHardState(this.lastHard);
  }

  /** Returns all waiting work, which the caller must do. In synchronous mode `advance()` must follow before the next call. */
  ready(): Ready {
    const { raft, lastSoft, lastHard } = this;
    const { log } = raft;
    const entries = log.unstable.nextEntries();
    const messages = raft.messages;
    const ready: Ready = {
      soft: raft.lead === lastSoft.lead && raft.role === lastSoft.role ? null : raft.softState(),
      hard: raft.hasHardState(lastHard) ? null : raft.hardState(),
      entries,
      checkpoint: log.unstable.nextCheckpoint(),
      committed: log.nextCommitted(!this.async),
      messages,
      readStates: raft.readStates.length === 0 ? NO_READS : raft.readStates,
      mustSync: entries.length > 0 || raft.vote !== lastHard.vote || raft.term !== lastHard.term,
    };
    if (this.async) {
      for (const work of [storageAppend(raft, ready), storageApply(raft, ready)]) if (work !== null) messages.push(work);
    } else {
      for (const m of raft.messagesAfterAppend) if (m.to !== raft.id) messages.push(m);
    }
    this.accept(ready);
    return ready;
  }

  /** Synchronous mode: everything in the last Ready is durable, sent and applied. */
  advance(): void {
    assert(!this.async, "advance has no place in asynchronous mode");
    const { accepted, raft } = this;
    this.accepted = null;
    if (accepted === null) return;
    for (const m of accepted.promises) if (m.to === raft.id) step(raft, m);
    if (accepted.appended !== null) step(raft, accepted.appended);
    if (accepted.applied !== null) step(raft, accepted.applied);
  }

  /** Asks for a read index (thesis 6.4); the answer comes in a later Ready as a ReadState with the same context, or never. */
  readIndex(context: Uint8Array): void {
    const m = newMessage("read-index");
    m.entries = [{ term: 0, index: 0, kind: "normal", data: context }];
    step(this.raft, m);
  }

  /** Asks the leader (this or another peer) to hand over to `to`. */
  transferLeader(to: PeerId): void {
    step(this.raft, newMessage("transfer-leader", NONE, to));
  }

  /** Follower: forgets its leader, so that it may vote for another peer at once. */
  forgetLeader(): void {
    step(this.raft, newMessage("forget-leader"));
  }

  /** Call this when messages to `id` are being lost. */
  reportUnreachable(id: PeerId): void {
    step(this.raft, newMessage("unreachable", NONE, id));
  }

  /** Must be called once the checkpoint message to `id` has arrived or failed. Until then nothing more is sent to that peer. */
  reportCheckpoint(id: PeerId, arrived: boolean): void {
    const m = newMessage("checkpoint-status", NONE, id);
    m.reject = !arrived;
    step(this.raft, m);
  }

  /** Sets after how many ticks this peer campaigns, until its next change of role. For tests and transcripts. */
  setRandomizedElectionTicks(ticks: number): void {
    this.raft.randomizedElectionTicks = ticks;
  }

  /** The parts of the status that are cheap to read after every message. */
  get soft(): SoftState {
    return this.raft.softState();
  }

  get term(): number {
    return this.raft.term;
  }

  get committed(): number {
    return this.raft.log.committed;
  }

  status(): RaftStatus {
    const { raft } = this;
    const leads = raft.role === "leader";
    return {
      id: raft.id,
      hard: raft.hardState(),
      soft: raft.softState(),
      applied: raft.log.applied,
      firstIndex: raft.log.firstIndex(),
      lastIndex: raft.log.lastIndex(),
      transferee: raft.transferee,
      confState: raft.tracker.confState(),
      progress: leads ? raft.tracker.peers().map((id) => raft.tracker.progress.get(id)!.status(id)) : [],
    };
  }

  private accept(ready: Ready): void {
    const { raft } = this;
    if (ready.soft !== null) this.lastSoft = ready.soft;
    if (ready.hard !== null) this.lastHard = ready.hard;
    if (ready.readStates.length > 0) raft.readStates = [];
    if (!this.async) {
      assert(this.accepted === null, "ready was called twice without advance");
      const promises = raft.messagesAfterAppend;
      const appended = storageAppendReply(raft, ready);
      const applied = storageApplyReply(raft, ready);
      if (appended !== null || applied !== null || promises.some((m) => m.to === raft.id)) this.accepted = { promises, appended, applied };
    }
    raft.messages = [];
    raft.messagesAfterAppend = [];
    raft.log.unstable.acceptInProgress();
    const last = ready.committed.at(-1);
    if (last !== undefined) raft.log.acceptApplying(last.index, entriesSize(ready.committed), !this.async);
  }
}
