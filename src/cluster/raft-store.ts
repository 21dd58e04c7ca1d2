/**
 * The main thread's half of replication: applies the entries that the consensus thread hands out, answers proposals and reads, and tells
 * listeners what changed. Implements the Store that all upper layers use.
 */
import { assert, damaged, precondition, type RoostError } from "../base/errors.ts";
import { markHandled, runInBackground } from "../base/failures.ts";
import type { Clock } from "../base/clock.ts";
import type { Logger } from "../base/log.ts";
import type { View } from "../model/view.ts";
import { decodeCheckpointHeader } from "../state/codec.ts";
import type { Command, Envelope } from "../state/commands.ts";
import type { CommandResult, Event } from "../state/outcome.ts";
import { findCachedOutcome, checkRequestAge } from "../state/requests/deduplication.ts";
import { nodeIdSuffix } from "../state/requests/request-id.ts";
import { authorizeProposal } from "../state/authorization.ts";
import { changedObjects, State, type Position } from "../state/state.ts";
import {
  type AckingStopped,
  type CommittedEntry,
  type ConsensusStatus,
  type FormerLeader,
  type FromConsensus,
  type MembershipChange,
  type NodeBeat,
  type PeerContact,
  type ToConsensus,
  NO_LEADER_STATUS,
} from "./consensus/thread/protocol.ts";
import type { ConsensusPort } from "./consensus/thread/port.ts";
import { applyBatch } from "./apply-batch.ts";
import { ClaimFeed } from "./claim-feed.ts";
import { ConsensusOutbox } from "./consensus-outbox.ts";
import { PendingProposals } from "./pending-proposals.ts";
import { PendingReads, PendingRequests } from "./pending-reads.ts";
import { Availability } from "./availability.ts";
import { DigestReporter, snapshotTables, type TableSnapshot } from "./persistence/digest.ts";
import { CheckpointRegistry } from "./persistence/checkpoint.ts";
import { replayOutcome, OUTCOME_LOST, REMOVED_MESSAGE, stoppingError, overloadedError } from "./errors.ts";
import type { StateDb } from "./persistence/state-db.ts";
import type { Change, Leadership, ProposeOptions, Store } from "./store.ts";
import { loadCheckpointRows } from "./persistence/install-checkpoint.ts";

/** Maximum number of pending proposals, and of pending reads. Further callers are rejected. */
const MAX_PENDING = 20_000;

const RETRY_MS = 50;
/** Larger batches are reported at once: Raft hands out nothing more while 4 MiB are not reported as applied. */
const APPLIED_BYTES = 256 * 1024;
const DEFAULT_TIMEOUT_MS = 10_000;

export interface RaftStoreEffects {
  worker: ConsensusPort;
  db: StateDb;
  /** The chunks of a received checkpoint's file, each checked. */
  readCheckpoint(path: string): AsyncIterable<Uint8Array>;
  clock: Clock;
  log: Logger;
  newId(): string;
  /** A subscriber has thrown, and so missed a change. */
  onListenerError?(thrown: unknown): void;
  /** This machine's boot. Absent: the node never counts as one that was off. */
  boot?: {
    id: string;
    /** Records that the cluster was recovered without this node, which stays out until it rejoins. */
    staysOut(generation: number): void;
  };
  /** Runs something at the end of this turn of the event loop; absent: at once. */
  soon?: (run: () => void) => void;
  /** Receives the commit latency of each proposal of this node, in seconds. */
  onCommit?: (seconds: number) => void;
  fatal(error: unknown): void;
}

export class RaftStore implements Store {
  readonly nodeId: string;
  readonly #effects: RaftStoreEffects;
  readonly #listeners = new Set<(change: Change) => void>();
  readonly #proposals: PendingProposals;
  readonly #reads = new PendingReads((id) => this.#post({ kind: "read", id }));
  readonly #outbox: ConsensusOutbox;
  readonly #stopAckRequests = new PendingRequests<AckingStopped>();
  readonly #inspections = new PendingRequests<{ lastIndex: number; lastTerm: number }>();
  readonly #digests: DigestReporter;
  readonly #claimFeed: ClaimFeed;
  readonly #availability: Availability;
  readonly #checkpoints = new CheckpointRegistry();
  /** Index of the last checkpoint that was installed; 0: none. */
  #installedIndex = 0;
  #diskStuck = false;
  #state: State;
  #position: Position;
  #status: ConsensusStatus;
  #beats: NodeBeat[] = [];
  #grantingMs = 0;
  #formerLeader: FormerLeader | null = null;
  #peers: PeerContact | null = null;
  /** The thread may be ready long before `start` is called. */
  readonly #serving = Promise.withResolvers<void>();
  #stopped: () => void = () => {};
  #cancelSweep: () => void = () => {};
  #sweeping = false;
  #halted = false;
  #hasPostedClaims = false;
  #changeRefusal: RoostError | null = null;

  constructor(nodeId: string, loaded: { state: State; position: Position }, effects: RaftStoreEffects) {
    this.nodeId = nodeId;
    this.#effects = effects;
    this.#claimFeed = new ClaimFeed(nodeId);
    this.#availability = new Availability(nodeId, effects.clock);
    this.#state = loaded.state;
    this.#position = loaded.position;
    this.#outbox = new ConsensusOutbox({
      clock: effects.clock,
      post: (message) => this.#post(message),
      soon: effects.soon,
      pendingCount: () => this.#pendingCount,
      onFlush: () => this.#reads.flush(),
    });
    this.#proposals = new PendingProposals({
      clock: effects.clock,
      // Random, to tell apart this node's processes that propose at one revision. Short, because the key of each kept answer contains it.
      session: `${nodeIdSuffix(nodeId)}${effects.newId().slice(-6)}`,
      revision: () => this.#state.index,
      onCommit: effects.onCommit,
      send: (data) => {
        this.#outbox.add(data);
        this.#flushSoon();
      },
    });
    this.#digests = new DigestReporter(nodeId, { store: this, clock: effects.clock, log: effects.log });
    this.#status = { ...NO_LEADER_STATUS, membership: loaded.position.membership };
    // `start` may be called later, and reports the failure then.
    markHandled(this.#serving.promise);
    effects.worker.on("message", (message: FromConsensus) => this.#onMessage(message));
  }

  /** Resolves when the consensus thread serves. */
  async start(): Promise<void> {
    this.#postClaims();
    await this.#serving.promise;
  }

  async stop(): Promise<void> {
    const stopped = new Promise<void>((resolve) => (this.#stopped = resolve));
    this.#post({ kind: "stop" });
    await stopped;
    this.halt();
    await this.#checkpoints.releaseAll();
    await this.#effects.db.sync(this.#position);
    await this.#effects.db.close();
  }

  /** Fails all waiting callers, because the consensus thread is gone. */
  halt(): void {
    this.#halted = true;
    this.#outbox.close();
    this.#digests.stop();
    this.#cancelSweep();
    const gone = stoppingError();
    this.#proposals.fail(gone);
    this.#reads.fail(gone);
  }

  // ---- Store -----------------------------------------------------------------------------------------------------

  view(): View {
    return this.#state;
  }

  read(limits: { timeoutMs: number }): Promise<View> {
    if (this.#halted) return Promise.reject(stoppingError());
    if (this.#reads.size >= MAX_PENDING) return Promise.reject(overloadedError(MAX_PENDING, "reads"));
    const refusal = this.#checkAvailable();
    if (refusal !== null) return Promise.reject(refusal);
    const read = this.#reads.join(this.#effects.clock.monotonicMs() + limits.timeoutMs);
    this.#flushSoon();
    return read;
  }

  propose(command: Command, options: ProposeOptions): Promise<CommandResult> {
    if (this.#halted) return Promise.reject(stoppingError());
    if (this.#proposals.size >= MAX_PENDING) return Promise.reject(overloadedError(MAX_PENDING, "proposals"));
    const { requestId, asked, via, acceptedLosses, authorizedAt, readAt } = options;
    const envelope: Envelope = {
      requestId: requestId ?? this.#proposals.newRequestId(),
      ...(asked === undefined ? {} : { asked }),
      ...(via === undefined ? {} : { via }),
      ...(acceptedLosses === undefined ? {} : { acceptedLosses }),
      ...(authorizedAt === undefined ? {} : { authorizedAt }),
      ...(readAt === undefined ? {} : { readAt }),
      origin: this.nodeId,
      atMs: this.#effects.clock.wallMs(),
      actor: options.actor,
      term: options.term ?? 0,
      command,
    };
    const known = requestId === undefined ? undefined : findCachedOutcome(this.#state, envelope);
    if (known !== undefined) return replayOutcome(known);
    const refusal = this.#changeRefusal ?? authorizeProposal(this.#state, envelope) ?? this.#checkAvailable();
    if (refusal !== null) return Promise.reject(refusal);
    return this.#proposals.propose(envelope, options.timeoutMs ?? DEFAULT_TIMEOUT_MS);
  }

  subscribe(listener: (change: Change) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  eventsSince(revision: number, limit?: number): Event[] {
    return this.#state.events.since(revision, limit ?? Infinity);
  }

  leadership(): Leadership {
    const { leading, term, leaderPeerId } = this.#status;
    const leader = [...this.#state.nodes.values()].find((node) => node.peerId === leaderPeerId);
    const ages = leading ? { silentMs: 0, ageMs: 0 } : this.#availability.ages();
    return { leading: leading && this.#position.term === term, leaderNodeId: leader?.id ?? null, term, ...ages };
  }

  // ---- For the leader's own services -----------------------------------------------------------------------------

  /** Monotonic ms at which this leadership began; 0 if this node does not lead. */
  leadingSinceMs(): number {
    return this.#status.leadingSinceMs;
  }

  formerLeaderHeardMs(): number | null {
    return this.#status.formerLeaderHeardMs;
  }

  beats(): readonly NodeBeat[] {
    return this.#beats;
  }

  formerLeader(): FormerLeader | null {
    return this.#formerLeader;
  }

  grantingMs(): number {
    return this.#grantingMs;
  }

  /** Writes of the Raft log hang: this node neither leads nor votes until they end. */
  get diskStuck(): boolean {
    return this.#diskStuck;
  }

  membership(): ConsensusStatus["membership"] {
    return this.#status.membership;
  }

  /** What the leader knows of its peers; null elsewhere. */
  peerContact(): PeerContact | null {
    return this.#peers;
  }

  /** The cluster generation that excluded this node; null until a node of that generation was seen. */
  excludedInGeneration(): number | null {
    return this.#availability.leftOut;
  }

  lastEntry(): Promise<{ lastIndex: number; lastTerm: number }> {
    return this.#inspections.send((id) => this.#post({ kind: "inspect", id }));
  }

  getPosition(): Position {
    return this.#position;
  }

  /** Rejects all further proposals of this node, so that the log comes to rest before the agent exits. */
  refuseChanges(error: RoostError): void {
    this.#changeRefusal = error;
  }

  snapshotTables(): TableSnapshot[] {
    return snapshotTables(this.#state);
  }

  changeMembership(changes: MembershipChange[]): void {
    this.#post({ kind: "change-membership", changes });
  }

  /** @param among peer IDs of the candidates; null for any voter. */
  transferLeadership(among: number[] | null = null): void {
    this.#post({ kind: "transfer-leadership", among });
  }

  /** While they are withheld, this node's claims are not renewed. */
  withholdHeartbeats(isWithheld: boolean): void {
    this.#post({ kind: "withhold-heartbeats", isWithheld });
  }

  /** Resolves when no acknowledgement to the node can leave any more in this term. */
  stopAcking(nodeId: string, term: number): Promise<AckingStopped> {
    return this.#stopAckRequests.send((id) => this.#post({ kind: "stop-acking", id, nodeId, term }));
  }

  resumeAcking(nodeId: string): void {
    this.#post({ kind: "resume-acking", nodeId });
  }

  // ---- From the consensus thread ---------------------------------------------------------------------------------

  #onMessage(message: FromConsensus): void {
    try {
      this.#handle(message);
    } catch (thrown) {
      this.#effects.fatal(thrown);
    }
  }

  /**
   * This machine has been off since its last hello. An operator may have confirmed that, so its VMs may be running elsewhere. Together with
   * other old nodes it could form a quorum again, and start them a second time (docs/design/never-twice.md, rule 20).
   */
  #checkExclusion(generation: number): void {
    const { boot } = this.#effects;
    const own = this.#state.nodes.get(this.nodeId);
    if (boot === undefined || own === undefined || own.info?.bootId === boot.id) return;
    boot.staysOut(generation);
    this.#post({ kind: "stay-out" });
  }

  #handle(message: FromConsensus): void {
    switch (message.kind) {
      case "started":
        this.#availability.onStarted(message.electionMs, message.leaderHeard);
        return this.#serving.resolve();
      case "removed":
        if (this.#availability.markRemoved(message.by)) this.#effects.log.error(REMOVED_MESSAGE, { by: message.by });
        return;
      case "apply":
        return this.#apply(message.batch, message.entries);
      case "install":
        this.#install(message.path, message.index).catch((thrown: unknown) => {
          // At a stop, the database closes while a checkpoint may still be written to it.
          if (!this.#halted) this.#effects.fatal(thrown);
        });
        return;
      case "read-ready":
        this.#reads.onReadIndex(message.id, message.index);
        return this.#reads.wake(this.#state);
      case "status":
        return this.#setStatus(message.status);
      case "reachable":
        return this.#availability.setReachable(message.ids);
      case "beats":
        if (message.term !== this.#status.term) return;
        this.#beats = message.beats;
        this.#grantingMs = message.grantingMs;
        this.#formerLeader = message.formerLeader;
        this.#peers = message.peers;
        return;
      case "ping":
        if (!this.#hasPostedClaims) this.#postClaims();
        return this.#post({ kind: "pong", appliedIndex: this.#position.index });
      case "taking-over":
        return this.#effects.log.warn("taking over from a leader whose main thread has stalled", { from: this.#getPeerName(message.from) });
      case "inspected":
        return this.#inspections.resolve(message.id, message);
      case "left-out":
        if (this.#availability.leftOut !== null) return;
        this.#effects.log.error("the cluster was recovered without this node", { generation: message.generation });
        this.#availability.leftOut = message.generation;
        return this.#checkExclusion(message.generation);
      case "acking-stopped":
        return this.#stopAckRequests.resolve(message.id, message.stopped);
      case "disk":
        this.#diskStuck = message.stuck;
        return this.#notify();
      case "need-checkpoint":
        this.#createCheckpoint().catch((thrown: unknown) => this.#effects.fatal(thrown));
        return;
      case "read-checkpoint":
        this.#readCheckpoint(message.readId, message.id, message.chunk).catch((thrown: unknown) => this.#effects.fatal(thrown));
        return;
      case "release-checkpoint":
        this.#checkpoints.release(message.id).catch((thrown: unknown) => this.#effects.fatal(thrown));
        return;
      case "need-durable":
        this.#sendDurable().catch((thrown: unknown) => this.#effects.fatal(thrown));
        return;
      case "failed":
        return this.#serving.reject(precondition("proposal-rejected", message.message, message.hint || undefined));
      case "stopped":
        return this.#stopped();
      // The daemon listens for these.
      case "fsyncs":
      case "link-failures":
      case "placed":
    }
  }

  #setStatus(status: ConsensusStatus): void {
    const { leaderPeerId, term } = this.#status;
    // Heartbeats belong to a term and its leader.
    if (!status.leading || status.term !== term) {
      this.#beats = [];
      this.#grantingMs = 0;
      this.#formerLeader = null;
      this.#peers = null;
    }
    this.#status = status;
    this.#availability.setLeaderKnown(status.leaderPeerId !== 0);
    if (status.leaderPeerId !== leaderPeerId || (status.leaderPeerId !== 0 && status.term !== term)) this.#onLeaderChange(status);
    this.#notify();
  }

  #onLeaderChange({ leaderPeerId, term }: ConsensusStatus): void {
    if (leaderPeerId === 0) return this.#effects.log.info("no leader", { term });
    this.#effects.log.info("leader elected", { leader: this.#getPeerName(leaderPeerId), term });
    this.#proposals.retryAll();
  }

  #getPeerName(peerId: number): string | number {
    return [...this.#state.nodes.values()].find((node) => node.peerId === peerId)?.name ?? peerId;
  }

  #apply(batch: number, entries: readonly CommittedEntry[]): void {
    // The installed checkpoint contains what came before it.
    const following = entries.filter(({ index }) => index > this.#installedIndex);
    const { position, changes, events, outcomes, bytes } = applyBatch(this.#state, this.#position, following, {
      onDigestRequest: (index) => this.#digests.report(this.#state, index),
      log: this.#effects.log,
    });
    this.#position = position;
    const { db } = this.#effects;
    db.write(changes, position, bytes);
    if (db.failure !== null) throw db.failure;
    // Claims first, then the batch's acknowledgement: a leader must not acknowledge heartbeats with claims from before its term.
    const tables = new Set(changes.map(({ table }) => table));
    if (tables.has("nodes") || tables.has("vms") || tables.has("cluster")) this.#postClaims();
    // If the disk does not keep up, report the batch later: Raft hands out only so much that is not reported as applied.
    const capacity = db.waitForCapacity();
    // A leader's first entry, or a change of membership: Raft waits until it is applied.
    const isTurn = entries.some(({ data }) => data === null);
    if (capacity === null) this.#outbox.applied(batch, isTurn || bytes >= APPLIED_BYTES);
    else
      runInBackground(
        "waiting for the state database",
        capacity.then(() => this.#outbox.applied(batch, true)),
      );
    for (const [envelope, outcome] of outcomes) this.#proposals.resolve(envelope, outcome);
    this.#reads.wake(this.#state);
    const changed = changedObjects(changes);
    // Skip the listeners if only bookkeeping rows changed. But a leader's first entry always calls them: its controllers begin with it.
    // And `roost cluster verify` waits for the digests.
    if (changed.size > 0 || events.length > 0 || isTurn || tables.has("digests")) this.#notify({ events, changedIds: changed, tables });
  }

  /**
   * Replaces the state with a checkpoint's, slice by slice; until the last one the old state is served. It is no faster than sending
   * checkpoints may be: others need the disk and the cores as well.
   */
  async #install(path: string, index: number): Promise<void> {
    const chunks = this.#effects.readCheckpoint(path)[Symbol.asyncIterator]();
    const head = await chunks.next();
    if (head.done === true) throw damaged(`the checkpoint ${path}`);
    const position = decodeCheckpointHeader(head.value);
    assert(position.index === index, `a checkpoint at ${position.index} was offered as one at ${index}`);
    const state = new State();
    let before = this.#state;
    await this.#effects.db.replace(position, loadCheckpointRows(chunks, state, this.#effects.clock), () => {
      before = this.#state;
      state.setPosition(position);
      this.#state = state;
      this.#position = position;
      this.#installedIndex = position.index;
    });
    for (const envelope of this.#proposals.envelopes()) {
      const isExpired = checkRequestAge(state, { ...envelope, atMs: Infinity }) !== null;
      const known = findCachedOutcome(state, envelope) ?? (isExpired ? OUTCOME_LOST : undefined);
      if (known !== undefined) this.#proposals.resolve(envelope, known);
    }
    this.#postClaims();
    this.#post({ kind: "installed", index: position.index });
    this.#reads.wake(this.#state);
    // Rows that only the old state had have changed as well.
    this.notifyAll(before);
  }

  /** Freezes the present state for other nodes. The consensus thread says when it is not needed any more. */
  async #createCheckpoint(): Promise<void> {
    const state = await this.#effects.db.snapshot();
    const { index, term, membership } = state.position;
    const id = this.#effects.newId();
    this.#checkpoints.add(id, state);
    this.#post({ kind: "checkpoint", id, index, term, membership });
  }

  async #readCheckpoint(readId: number, id: string, number: number): Promise<void> {
    const { chunk, error } = await this.#checkpoints.read(id, number);
    const answer = { kind: "checkpoint-chunk", readId, chunk, error } satisfies ToConsensus;
    this.#effects.worker.postMessage(answer, chunk === null ? [] : [chunk.bytes.buffer]);
  }

  async #sendDurable(): Promise<void> {
    const position = this.#position;
    await this.#effects.db.sync(position);
    this.#post({ kind: "durable", ...position });
  }

  // ---- Waiting callers -------------------------------------------------------------------------------------------

  /** Proposes again what may be lost, and fails callers that have waited too long. */
  #sweep(): void {
    const inVain = this.#checkAvailable() !== null;
    this.#proposals.sweep({ inVain, leaderless: this.#status.leaderPeerId === 0 }, () =>
      this.#unavailableError("the change was not confirmed in time; it may still take effect"),
    );
    const nowMs = inVain ? Infinity : this.#effects.clock.monotonicMs();
    this.#reads.sweep(nowMs, () => this.#unavailableError("this node could not reach a quorum to confirm that its state is up to date"));
  }

  #unavailableError(what: string): RoostError {
    return this.#availability.unavailableError(what, this.#state.nodes, this.#position.membership);
  }

  /** Why no call can succeed now, as far as this node knows; null: callers may wait. */
  #checkAvailable(): RoostError | null {
    return this.#availability.checkAvailable(this.#state.nodes, this.#position.membership);
  }

  // ---- Telling others --------------------------------------------------------------------------------------------

  /** Calls the listeners as if every row had changed. @param before a state whose rows count too */
  notifyAll(before: View = this.#state): void {
    const ids = [before, this.#state].flatMap(({ nodes, vms, tasks }) => [...nodes.keys(), ...vms.keys(), ...tasks.keys()]);
    this.#notify({ changedIds: new Set(ids), isReset: true });
  }

  #notify(changed: Partial<Change> = {}): void {
    const change: Change = { view: this.#state, events: [], changedIds: new Set(), tables: new Set(), ...changed };
    for (const listener of this.#listeners) {
      try {
        listener(change);
      } catch (thrown) {
        // Other nodes write to the state. A row that makes a listener throw would otherwise crash every agent, again after each restart.
        this.#effects.log.error("state listener failed", { stack: thrown instanceof Error ? thrown.stack : String(thrown) });
        this.#effects.onListenerError?.(thrown);
      }
    }
  }

  /** Sends the consensus thread the claim sets, settings and peers that changed since the last time. */
  #postClaims(): void {
    this.#hasPostedClaims = true;
    const { sets, settings, peers } = this.#claimFeed.changes(this.#state);
    if (sets.length > 0 || settings !== null) this.#post({ kind: "claims", sets, settings: settings ?? this.#claimFeed.settings });
    if (peers !== null) this.#post({ kind: "peers", ...peers });
  }

  /** Calls that wait for an answer. */
  get #pendingCount(): number {
    return this.#proposals.size + this.#reads.size;
  }

  #flushSoon(): void {
    this.#sweepSoon();
    this.#outbox.flushSoon();
  }

  #post(message: ToConsensus): void {
    this.#effects.worker.postMessage(message);
  }

  /** Sweeps only while callers wait, so that an idle node sleeps. */
  #sweepSoon(): void {
    if (this.#sweeping) return;
    this.#sweeping = true;
    this.#cancelSweep = this.#effects.clock.after(RETRY_MS, () => {
      this.#sweeping = false;
      this.#sweep();
      if (this.#pendingCount > 0) this.#sweepSoon();
    });
  }
}
