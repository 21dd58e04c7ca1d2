/**
 * This node as a Raft peer. It feeds ticks and messages to the Raft core and gives what the core returns to the parts around it: log,
 * links, state. The core runs in asynchronous-storage mode, so that disk, network and the main thread's applying overlap.
 */
import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/log.ts";
import { RaftNode } from "../../raft/core/node.ts";
import { isPeer } from "../../model/membership.ts";
import { message as raftMessage } from "../../raft/core/message.ts";
import { APPEND_THREAD, APPLY_THREAD, type Checkpoint, type Message, NONE } from "../../raft/core/types.ts";
import type { LevelLog } from "../../raft/storage/level.ts";
import type { CheckpointRequest, Lane, Peer, WireChunk } from "../../raft/transport/links.ts";
import type { Position } from "../../state/state.ts";
import type { Applying } from "./applying.ts";
import { LeaderDiscovery } from "./leader-discovery.ts";
import type { CheckpointSource } from "./checkpoint-source.ts";
import { DiskWatch } from "./disk-watch.ts";
import { type DriverEffects, Lifetime, type LogLimits } from "./effects.ts";
import { Feeds } from "./feeds.ts";
import type { CheckpointReceiver } from "./checkpoint-receiver.ts";
import type { Follow, Hint, LeaderNews } from "./follow-frames.ts";
import type { PeerFrame } from "./frames.ts";
import { ApplyQueue } from "./apply-queue.ts";
import { LogView } from "./log-view.ts";
import { CheckpointSender } from "./checkpoint-sender.ts";
import { Outbox } from "./outbox.ts";
import type { ConsensusConfig, FromConsensus, MembershipChange, PeersHeard } from "./protocol.ts";
import { type RoundEnd, Rounds } from "./rounds.ts";
import { isQuestion, refusalOf } from "./sender-check.ts";
import type { Status } from "./status.ts";
import { FastElection } from "./fast-election.ts";
import type { VoterTrust } from "./voter-trust.ts";
import { Writing } from "./writing.ts";

/** A peer starts as if this part of the election time had passed already. */
const HEAD_START = 0.9;
/** A learner may become a voter when it lacks no more than this many of the leader's entries. */
const CAUGHT_UP_ENTRIES = 1_000;

/** Limit of the proposals that wait for the leader's disk: the same as the core's limit of uncommitted entries. */
const HELD_MAX_BYTES = 64 << 20;

/** Messages that must not queue behind appends. */
const BEAT_LANE: ReadonlySet<Message["type"]> = new Set([
  "heartbeat",
  "heartbeat-reply",
  "vote",
  "vote-reply",
  "pre-vote",
  "pre-vote-reply",
  "timeout-now",
  "read-index",
  "read-index-reply",
]);

export interface PeerEffects {
  log: Logger;
  clock: Clock;
  raftLog: LevelLog;
  logLimits?: Partial<LogLimits>;
  applying: Applying;
  source: CheckpointSource;
  checkpointReceiver: CheckpointReceiver;
  status: Status;
  /** The thread's common rhythm, see `Lifetime.rhythmMs`. */
  rhythmMs: number;
  random: (limit: number) => number;
  post: (message: FromConsensus) => void;
  soon: DriverEffects["soon"];
  hurry: () => void;
  send: (to: number, lane: Lane, frame: PeerFrame) => boolean;
  leaderIs: (lead: number) => void;
  /** All nodes that are known. */
  peers: () => Iterable<Peer>;
  trust: VoterTrust;
  news: () => LeaderNews;
  /** The membership at `index` does not have this node: it must become a follower. */
  out: (index: number) => void;
  fatal: (error: unknown) => void;
}

export class RaftPeer {
  readonly #config: ConsensusConfig;
  readonly #effects: PeerEffects;
  readonly #log: LogView;
  readonly #node: RaftNode;
  readonly #rounds: Rounds;
  readonly #writing: Writing;
  readonly #outbox: Outbox;
  readonly #applyQueue: ApplyQueue;
  readonly #feeds: Feeds;
  readonly #leaderDiscovery: LeaderDiscovery;
  readonly #fastElection: FastElection;
  readonly #lifetime: Lifetime;
  /** Proposals that wait until the leader's write under way has ended. */
  readonly #held: (readonly Uint8Array[])[] = [];
  #heldBytes = 0;
  /**
   * A new leader's appends, which wait until its own term is on disk. They are few: one per peer and heartbeat, until a disk that hangs
   * costs it the leadership.
   */
  readonly #early: Message[] = [];
  readonly #checkpointSender: CheckpointSender;
  /** When each peer last said something, monotonic ms. Kept while this peer leads, for one term. */
  readonly #heardMs = new Map<number, number>();
  #heardTerm = 0;
  readonly #disk: DiskWatch;
  #diskStuck = false;
  /** This leader's disk hangs: it drops all Raft messages, in and out, so that the others elect another. */
  #silent = false;

  /** @param position where the state is; the log holds what comes after, or begins there. */
  constructor(config: ConsensusConfig, position: Position, effects: PeerEffects) {
    const { applying, clock, log, random, raftLog } = effects;
    this.#config = config;
    this.#effects = effects;
    this.#lifetime = new Lifetime(clock, effects.rhythmMs);
    this.#checkpointSender = new CheckpointSender({
      clock,
      log,
      lifetime: this.#lifetime,
      source: effects.source,
      report: (peerId, arrived) => {
        this.#node.reportCheckpoint(peerId, arrived);
        this.pump();
      },
    });
    this.#log = new LogView(raftLog, position, {
      source: effects.source,
      post: effects.post,
      ...(effects.logLimits === undefined ? {} : { limits: effects.logLimits }),
    });
    this.#node = new RaftNode({
      id: config.peerId,
      electionTicks: config.electionTicks,
      heartbeatTicks: config.heartbeatTicks,
      storage: this.#log,
      random,
      applied: position.index,
      asyncStorageWrites: true,
      maxSizePerMessage: 1 << 20,
      maxCommittedSizePerReady: 4 << 20,
      maxUncommittedSize: 64 << 20,
      maxInflightMessages: 256,
      maxInflightBytes: 32 << 20,
      checkQuorum: true,
      preVote: true,
      stepDownOnRemoval: true,
      log: (level, text) => log[level === "warn" ? "warn" : "debug"](text),
    });
    this.#rounds = new Rounds((context) => this.#node.readIndex(context), random(2 ** 20));
    const over = (): boolean => this.#lifetime.over;
    const failed = (thrown: unknown): void => {
      // Writes under way when the log closes are refused: nobody waits for them any more.
      if (!over()) effects.fatal(thrown);
    };
    this.#outbox = new Outbox({
      lifetime: this.#lifetime,
      nowMs: () => clock.monotonicMs(),
      without: (index) => {
        const { progress } = this.#node.status();
        return progress.filter(({ match }) => match < index).map(({ id }) => id);
      },
      send: (message) => this.#sendOut(message),
    });
    this.#disk = new DiskWatch(() => clock.monotonicMs(), config.electionTicks * config.tickMs);
    this.#writing = new Writing({
      raftLog,
      disk: this.#disk,
      install: async (checkpoint) => {
        log.info("installing a checkpoint", { index: checkpoint.index });
        await applying.install(checkpoint);
        log.info("checkpoint taken over", { index: checkpoint.index });
      },
      written: (responses) => this.#written(responses),
      failed,
      over,
    });
    this.#applyQueue = new ApplyQueue({
      node: this.#node,
      applying,
      lifetime: this.#lifetime,
      nowMs: () => clock.monotonicMs(),
      inHurry: () => this.leadingTerm !== 0 || this.#feeds.any,
      commitTo: (index) => raftLog.commitTo(index),
      membershipAt: (index) => (this.#log.membershipIndex = index),
      applied: (messages) => {
        if (over()) return;
        if (!isPeer(applying.membership, config.peerId)) return effects.out(applying.appliedIndex);
        for (const { responses } of messages) this.#routeAll(responses);
      },
      failed,
    });
    const electionMs = config.electionTicks * config.tickMs;
    this.#feeds = new Feeds({
      peerId: config.peerId,
      clock,
      log: this.#log,
      applying,
      silenceMs: electionMs,
      news: effects.news,
      send: effects.send,
      sendCheckpoint: (to, checkpoint) => this.#sendCheckpoint(to, checkpoint),
    });
    this.#leaderDiscovery = new LeaderDiscovery({
      peerId: config.peerId,
      electionMs,
      clock,
      applying,
      peers: effects.peers,
      ask: (peerId) => effects.send(peerId, "beat", { kind: "ask" }),
      learnCommitted: (id) => this.#node.learnCommitted(id),
      trust: effects.trust,
      out: effects.out,
    });
    this.#fastElection = new FastElection({
      peerId: config.peerId,
      clock,
      lifetime: this.#lifetime,
      gapMs: config.tickMs,
      electionMs,
      node: this.#node,
      voters: () => [...applying.membership.voters, ...applying.membership.outgoing],
      mayLead: () => !this.#disk.stuck,
      hurry: effects.hurry,
      pump: () => this.pump(),
    });
  }

  start(): void {
    this.#lifetime.every(this.#config.tickMs, () => {
      this.#tick();
      this.#rounds.tick(this.#effects.clock.monotonicMs());
      this.#leaderDiscovery.look(this.lead, this.#effects.status.leaderHeardMs);
      this.pump();
      this.#log.keepShort(this.#effects.applying.appliedIndex);
    });
    // When all agents restart at once, claims run on while there is no leader. So the first election comes early: after 0.1 to 1.1 election
    // times. This does not disturb a living leader: its followers refuse the pre-vote.
    for (let ticks = Math.floor(this.#config.electionTicks * HEAD_START); ticks > 0; ticks--) this.#node.tickQuiesced();
    // A single voter elects itself at once.
    const { voters } = this.#effects.applying.membership;
    if (voters.length === 1 && voters[0] === this.#config.peerId) this.#node.campaign();
    this.pump();
  }

  stop(): void {
    this.#lifetime.end();
  }

  /** Returns the callers that wait for a quorum round, so that this node's next role can ask for them. */
  leaveRounds(): RoundEnd[] {
    return this.#rounds.leave();
  }

  /** The last entry of the log, committed or not. */
  get lastEntry(): { lastIndex: number; lastTerm: number } {
    const lastIndex = this.#effects.raftLog.lastIndex();
    const lastTerm = this.#effects.raftLog.term(lastIndex);
    return { lastIndex, lastTerm: typeof lastTerm === "number" ? lastTerm : 0 };
  }

  #tick(): void {
    const { applying, log, post } = this.#effects;
    const disk = this.#disk;
    disk.tick();
    if (disk.stuck !== this.#diskStuck) {
      this.#diskStuck = disk.stuck;
      const text = disk.stuck ? "the disk of the Raft log does not answer" : "the disk of the Raft log answers again";
      log.warn(text, { path: this.#config.logPath, waitedMs: Math.round(disk.waitedMs) });
      post({ kind: "disk", stuck: disk.stuck });
    }
    const alone = applying.membership.voters.length === 1;
    const step = disk.step(this.leadingTerm !== 0 && !alone);
    if (step === "hand-over" && this.#node.status().transferee === NONE) this.transferLeadership(null);
    // The hand-over did not help. Drop all messages: the others then elect a new leader, and this one steps down by CheckQuorum.
    this.#silent = step === "silence";
    // Do not let a follower with a stuck disk campaign: it could win without its own vote, and lead without a disk.
    if (step !== "wait" || alone) this.#node.tick();
    // This peer no longer leads: pass the proposals that waited for its disk on to the new leader.
    if (this.leadingTerm === 0) this.#proposeHeld();
  }

  /** Carries out what the core returns, until it returns nothing more. */
  pump(): void {
    if (this.#lifetime.over) return;
    const { applying, clock, fatal, leaderIs, status } = this.#effects;
    try {
      while (this.#node.hasReady()) {
        const ready = this.#node.ready();
        if (ready.soft !== null) {
          leaderIs(ready.soft.lead);
          // A new leader can serve only after it has applied all committed entries: do not delay them.
          this.#applyQueue.asked();
        }
        for (const message of ready.messages) this.#route(message, ready.mustSync);
        for (const read of ready.readStates) this.#rounds.confirmed(clock.monotonicMs(), read.context, read.index);
      }
      this.#feeds.pump();
      const { lead, role } = this.#node.soft;
      if (role === "leader") this.#outbox.committed(this.#node.committed);
      status.update({ term: this.#node.term, leading: role === "leader", role, lead, membership: applying.membership });
    } catch (thrown) {
      fatal(thrown);
    }
  }

  // ---- In --------------------------------------------------------------------------------------------------------

  /** Proposes commands. Those that can neither be taken nor passed to a leader now are dropped; the main thread proposes them again. */
  propose(data: readonly Uint8Array[]): void {
    if (this.#lifetime.over) return;
    this.#applyQueue.asked();
    // While the leader's disk writes, gather proposals and append them together: they could not be committed earlier, and one write costs
    // less.
    if (this.leadingTerm === 0 || !this.#writing.busy) return void this.#node.proposeAll(data);
    // Drop what exceeds the limit. If the disk of a single voter hangs, its callers propose the same commands again and again.
    const bytes = data.reduce((sum, { length }) => sum + length, 0);
    if (this.#heldBytes + bytes > HELD_MAX_BYTES) return;
    this.#held.push(data);
    this.#heldBytes += bytes;
  }

  #proposeHeld(): void {
    this.#heldBytes = 0;
    for (const data of this.#held.splice(0)) this.#node.proposeAll(data);
  }

  /**
   * Calls `end` after a quorum round that begins now or later.
   * @throws RoostError `exhausted` if too many callers wait.
   */
  round(end: RoundEnd): void {
    this.#applyQueue.asked();
    this.#rounds.join(this.#effects.clock.monotonicMs(), end);
  }

  changeMembership(changes: readonly MembershipChange[]): void {
    const refusal = this.#node.proposeConfChange({
      v1: false,
      transition: "auto",
      changes: changes.map((change) => ({ kind: change.kind, peer: change.peerId })),
      context: null,
    });
    if (refusal !== null) this.#effects.log.debug("membership change not taken", { refusal });
  }

  transferLeadership(among: readonly number[] | null): void {
    const { progress } = this.#node.status();
    const target = progress
      .filter((peer) => peer.id !== this.#config.peerId && !peer.learner && peer.recentActive)
      .filter((peer) => among === null || among.includes(peer.id))
      .toSorted((a, b) => b.match - a.match)[0];
    if (target === undefined) return;
    // The target campaigns at once. Send it first what waits in the outbox, so that it knows the newest commit index.
    this.#outbox.asked();
    this.#node.transferLeader(target.id);
  }

  /** Deletes all entries before this index, which must be applied. Returns false if Raft does not know yet that they are. */
  async forget(position: Position, before: number): Promise<boolean> {
    await this.#log.cut(position, this.#node.status().applied, before);
    return this.#log.firstIndex() >= before;
  }

  durable(position: Position): void {
    this.#log.cut(position, this.#node.status().applied).catch((thrown: unknown) => {
      if (!this.#lifetime.over) this.#effects.fatal(thrown);
    });
  }

  /**
   * Takes another node's Raft message.
   * @throws RoostError `damaged` if a proposal in it cannot be decoded.
   */
  step(from: Peer, message: Message): void {
    if (this.#lifetime.over) return;
    if (this.#silent || (message.type === "append" && this.#writing.full)) return;
    // A peer whose disk is stuck cannot write its own vote, so it must not take the leadership over.
    if (message.type === "timeout-now" && this.#disk.stuck) return;
    const refusal = refusalOf(from, message);
    if (refusal !== null) return this.#effects.log.warn(refusal, { from: from.nodeId, claimed: message.from });
    const isAsking = isQuestion(message);
    // Only a leader takes questions. The core would forward this one under the asking node's name, and a leader refuses messages under
    // another's name. The asking node will soon hear who leads.
    if (isAsking && this.leadingTerm === 0) return;
    if (!isAsking && !this.#leaderDiscovery.accepts(from, message)) return;
    if (message.type === "append" || message.type === "heartbeat" || message.type === "checkpoint")
      this.#effects.status.leaderHeard(this.#effects.applying.appliedIndex, message.type === "append" ? message.commit : null);
    if (this.leadingTerm !== 0) this.#heardMs.set(from.peerId, this.#effects.clock.monotonicMs());
    if (isAsking) this.#outbox.asked();
    if (!this.#fastElection.hears(message)) return;
    if (message.type === "checkpoint" && message.checkpoint !== null && this.#needs(message.checkpoint))
      this.#fetch(from, message, message.checkpoint);
    else this.#node.step(message);
  }

  /** Sends the chunks of a checkpoint to a node, see `CheckpointSender.serve`. */
  serve(peerId: number, request: CheckpointRequest): AsyncIterable<WireChunk> {
    return this.#checkpointSender.serve(peerId, request);
  }

  set checkpointMbps(mbps: number) {
    this.#checkpointSender.mbps = mbps;
  }

  /** Takes a follower's request for committed entries. Returns null, or why this node does not serve it. */
  follow(from: Peer, follow: Follow): Hint["refusal"] {
    const { applying } = this.#effects;
    if (this.#lifetime.over || !applying.membership.voters.includes(this.#config.peerId)) return "not-a-voter";
    return this.#feeds.follow(from, follow);
  }

  onHint(from: Peer, hint: Hint): void {
    if (!this.#lifetime.over) this.#leaderDiscovery.onHint(from, hint);
  }

  unreachable(peerId: number): void {
    this.#node.reportUnreachable(peerId);
    this.pump();
  }

  gone(peerId: number): void {
    this.#fastElection.gone(peerId);
    this.pump();
  }

  // ---- What this peer knows ---------------------------------------------------------------------------------------

  /** Peer id of the leader; NONE if unknown. */
  get lead(): number {
    return this.#node.soft.lead;
  }

  get term(): number {
    return this.#node.term;
  }

  /** 0 unless this peer leads. */
  get leadingTerm(): number {
    return this.#node.soft.role === "leader" ? this.#node.term : 0;
  }

  /**
   * Whether heartbeats may be acknowledged (HA-2): this peer leads, has applied an entry of its own term, and no transfer of leadership is
   * pending.
   */
  mayAcknowledge(): boolean {
    if (this.#disk.stuck) return false;
    return this.leadingTerm !== 0 && this.#effects.applying.appliedTerm === this.leadingTerm && this.#node.status().transferee === NONE;
  }

  /** When this leader last heard each peer, and which learners have caught up; null unless it leads. */
  peersHeard(): PeersHeard | null {
    if (this.leadingTerm === 0) return null;
    const { progress, lastIndex } = this.#node.status();
    const nowMs = this.#effects.clock.monotonicMs();
    if (this.#heardTerm !== this.leadingTerm) this.#heardMs.clear();
    this.#heardTerm = this.leadingTerm;
    const others = progress.filter((peer) => peer.id !== this.#config.peerId);
    for (const { id } of others) if (!this.#heardMs.has(id)) this.#heardMs.set(id, nowMs);
    return {
      caughtUp: others
        .filter((peer) => peer.learner && peer.state === "replicate" && peer.match + CAUGHT_UP_ENTRIES >= lastIndex)
        .map((peer) => peer.id),
      lastHeardMs: others.map(({ id }) => [id, this.#heardMs.get(id) ?? nowMs]),
    };
  }

  // ---- Out -------------------------------------------------------------------------------------------------------

  #written(responses: readonly Message[]): void {
    if (this.#lifetime.over) return;
    for (const message of [...responses, ...this.#early.splice(0)]) this.#route(message, false);
    this.#proposeHeld();
    this.pump();
  }

  #routeAll(messages: readonly Message[]): void {
    if (this.#lifetime.over) return;
    for (const message of messages) this.#route(message, false);
    this.pump();
  }

  #route(message: Message, sync: boolean): void {
    if (message.to === APPEND_THREAD) {
      // A leader writes to its own disk only after its appends have left: its followers need network and disk, and so take longer (thesis
      // 10.2.1).
      this.#writing.add(message, sync, this.leadingTerm === 0 ? undefined : this.#effects.soon);
    } else if (message.to === APPLY_THREAD) {
      this.#applyQueue.add(message);
    } else if (message.to === this.#config.peerId) {
      this.#node.step(message);
    } else if (message.type === "append") {
      // The votes of others can make this peer the leader before its own vote is on disk. Hold its appends until then. Otherwise it could
      // forget the term in a power cut, lead the same term again, and put other entries at the same indexes.
      if (message.term > this.#writing.term) this.#early.push(message);
      else this.#outbox.add(message);
    } else {
      this.#sendOut(message);
    }
  }

  #sendOut(message: Message): void {
    if (this.#silent) return;
    this.#fastElection.says(message);
    const lane: Lane = BEAT_LANE.has(message.type) ? "beat" : "log";
    const sent = this.#effects.send(message.to, lane, { kind: "raft", message });
    if (message.type === "checkpoint") this.#checkpointSender.offered(message.to, sent);
    else if (!sent && message.type === "append") this.#node.reportUnreachable(message.to);
  }

  /** Offers a checkpoint to a follower, with the same message that a leader sends to a peer. */
  #sendCheckpoint(to: number, checkpoint: Checkpoint): void {
    const message = { ...raftMessage("checkpoint", to, this.#config.peerId), term: this.#node.term, checkpoint };
    this.#effects.send(to, "log", { kind: "raft", message });
  }

  /**
   * Whether this peer must fetch the checkpoint: false if its entries are committed here already, or the log has the checkpoint's last
   * entry.
   */
  #needs({ index, term }: Checkpoint): boolean {
    return index > this.#node.committed && this.#log.term(index) !== term;
  }

  /** Fetches the offered checkpoint, and gives the message to the core only when the whole file is here. */
  #fetch(from: Peer, message: Message, checkpoint: Checkpoint): void {
    this.#effects.checkpointReceiver.offer(from.peerId, new TextDecoder().decode(checkpoint.data), (path) => {
      if (this.#lifetime.over) return;
      this.#node.step({ ...message, checkpoint: { ...checkpoint, data: new TextEncoder().encode(path) } });
      this.pump();
    });
  }
}
