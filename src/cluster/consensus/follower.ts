/**
 * This node as a follower, which is no Raft peer. It takes committed entries from one voter, and sends proposals and questions directly to
 * the leader. It has the same methods as a peer (peer.ts), so the main thread sees no difference. docs/design/006-who-follows.md.
 */
import type { Clock } from "../../base/clock.ts";
import { RoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { isPeer } from "../../model/membership.ts";
import { confStateAfter } from "../../raft/core/membership.ts";
import { message } from "../../raft/core/message.ts";
import { type Checkpoint, type Entry, type EntryId, type Message, NONE } from "../../raft/core/types.ts";
import type { Lane, Peer } from "../../raft/transport/links.ts";
import type { Applying } from "./applying.ts";
import { Lifetime } from "./effects.ts";
import type { CheckpointReceiver } from "./checkpoint-receiver.ts";
import type { Feed, Hint } from "./follow-frames.ts";
import type { PeerFrame } from "./frames.ts";
import type { CommittedEntry, ConsensusConfig } from "./protocol.ts";
import { type RoundEnd, Rounds } from "./rounds.ts";
import { refusalOf } from "./sender-check.ts";
import type { Status } from "./status.ts";
import type { VoterTrust } from "./voter-trust.ts";

/** If fetching a checkpoint takes longer than this, the fetch is no reason any more to stay with its voter. */
const FETCH_LIMIT_MS = 60_000;

/** A follower that is fed by the leader looks for another voter after this many election times, because the leader has the most work. */
const SPARE_LEADER_AFTER = 10;

export interface FollowerEffects {
  log: Logger;
  clock: Clock;
  applying: Applying;
  checkpointReceiver: CheckpointReceiver;
  status: Status;
  trust: VoterTrust;
  /** The thread's common rhythm, see `Lifetime.rhythmMs`. */
  rhythmMs: number;
  random: (limit: number) => number;
  send: (to: number, lane: Lane, frame: PeerFrame) => boolean;
  /** All known nodes except this one. */
  peers: () => Iterable<Peer>;
  /** This node's zone. */
  zone: () => string;
  /** Makes nodes known that others named: frames may be sent to them and taken from them. */
  meet: (peers: readonly Peer[]) => void;
  leaderIs: (lead: number) => void;
  /** The committed membership has this node: it must become a peer. This follower hands out nothing from here on. */
  chosen: () => void;
  fatal: (error: unknown) => void;
}

export class Follower {
  readonly #config: Pick<ConsensusConfig, "peerId" | "tickMs" | "electionTicks">;
  readonly #effects: FollowerEffects;
  readonly #lifetime: Lifetime;
  readonly #rounds: Rounds;
  readonly #electionMs: number;
  /** At this index the membership did not have this node. An older membership that has it does not make it a peer. */
  readonly #outAt: number;
  /** Voters that did not serve this node, and until when others are preferred to them, monotonic ms. */
  readonly #avoided = new Map<number, number>();
  #source: Peer | null = null;
  #session: number;
  #sourceHeardMs = 0;
  #movedMs = 0;
  #chosenMs = 0;
  #lead = NONE;
  #term = 0;
  /** The highest commit index that the leader has confirmed to this node. */
  #confirmedIndex = 0;
  /** How many entries the state lacked up to `#confirmedIndex` at the last look. */
  #behind = 0;
  #installing = false;
  /** The checkpoint that was offered last, and since when it is being fetched. */
  #offer: { id: string; sinceMs: number } | null = null;
  #over = false;

  constructor(config: Pick<ConsensusConfig, "peerId" | "tickMs" | "electionTicks">, outAt: number, effects: FollowerEffects) {
    this.#config = config;
    this.#outAt = outAt;
    this.#effects = effects;
    this.#lifetime = new Lifetime(effects.clock, effects.rhythmMs);
    this.#electionMs = config.electionTicks * config.tickMs;
    this.#session = effects.random(2 ** 20) * 2 ** 20;
    this.#rounds = new Rounds((context) => this.#askLeader(context), effects.random(2 ** 20));
  }

  start(): void {
    const { clock } = this.#effects;
    this.#lifetime.every(this.#config.tickMs, () => this.#rounds.tick(clock.monotonicMs()));
    this.#lifetime.every(this.#electionMs / 4, () => this.#look());
    this.#standing();
    this.#look();
  }

  stop(): void {
    this.#over = true;
    this.#lifetime.end();
  }

  /** Returns the callers that wait for a quorum round, so that this node's next role can ask for them. */
  leaveRounds(): RoundEnd[] {
    return this.#rounds.leave();
  }

  /** Does nothing: a follower carries out everything at once. A peer needs the call. */
  pump(): void {}

  // ---- The same methods as a peer's ------------------------------------------------------------------------------

  propose(data: readonly Uint8Array[]): void {
    const m = message("propose", this.#lead, this.#config.peerId);
    m.entries = data.map((bytes): Entry => ({ term: 0, index: 0, kind: "normal", data: bytes }));
    this.#toLeader("log", m);
  }

  round(end: RoundEnd): void {
    this.#rounds.join(this.#effects.clock.monotonicMs(), end);
  }

  /**
   * Takes another node's Raft message: the leader's answer to a question, or a checkpoint that the source offers.
   * @throws RoostError `damaged` if a proposal in it cannot be decoded.
   */
  step(from: Peer, m: Message): void {
    const { applying, clock } = this.#effects;
    if (refusalOf(from, m) !== null || this.#over) return;
    const [request] = m.entries;
    if (m.type === "read-index-reply" && request !== undefined && this.#mayServe(from)) {
      this.#confirmedIndex = Math.max(this.#confirmedIndex, m.index);
      this.#rounds.confirmed(clock.monotonicMs(), request.data, m.index);
    } else if (m.type === "checkpoint" && m.checkpoint !== null && from.peerId === this.#source?.peerId && this.#mayServe(from)) {
      this.#sourceHeardMs = clock.monotonicMs();
      if (m.checkpoint.index <= applying.handed.index || this.#installing) return;
      // Take no checkpoint from the leader if another voter can give one: the leader has the most work. A new node may learn only now that
      // its source leads.
      const isSpared = from.peerId === this.#lead && this.#offer === null && this.#hasOther();
      if (isSpared) return this.#leave("it leads, and would give a checkpoint", [], this.#electionMs);
      this.#fetch(from, m.checkpoint);
    }
  }

  unreachable(peerId: number): void {
    if (peerId === this.#source?.peerId) this.#leave("its link broke");
  }

  onFeed(from: Peer, feed: Feed): void {
    const { applying, clock } = this.#effects;
    if (this.#over || from.peerId !== this.#source?.peerId || feed.session !== this.#session) return;
    // Accept news about the leader from trusted nodes only. The leader gets this node's heartbeats, and a false one could keep VMs alive
    // here that were started elsewhere long ago.
    if (!this.#mayServe(from)) {
      // It may have become a voter while this node was away. Its answer then has the proof.
      this.#effects.send(from.peerId, "beat", { kind: "ask" });
      this.#effects.trust.warnUnproven(from);
      return this.#leave("it does not vote, as far as is known");
    }
    this.#sourceHeardMs = clock.monotonicMs();
    this.#hear(feed);
    const { index, logTerm, entries } = feed.append;
    const { handed } = applying;
    if (this.#installing || entries.length === 0 || index + entries.length <= handed.index) return;
    // Entries in between were lost on the way.
    if (index > handed.index) return this.#begin();
    // After a new session began, the feed may repeat entries that were handed out already.
    const own = handed.index - index;
    const term = own === 0 ? logTerm : entries[own - 1]!.term;
    if (term !== handed.term) return this.#effects.fatal(otherHistory(handed, from));
    this.#handOut(entries.slice(own));
  }

  onHint(from: Peer, hint: Hint): void {
    if (this.#over || from.peerId !== this.#source?.peerId || hint.refusal === null) return;
    if (hint.refusal === "other-history" && this.#mayServe(from))
      return this.#effects.fatal(otherHistory(this.#effects.applying.handed, from));
    if (hint.refusal === "not-a-voter") this.#avoided.set(from.peerId, this.#effects.clock.monotonicMs() + 10 * this.#electionMs);
    this.#leave(hint.refusal, this.#mayServe(from) ? hint.voters : []);
  }

  // ---- What this follower knows -----------------------------------------------------------------------------------

  get lead(): number {
    return this.#lead;
  }

  get term(): number {
    return this.#term;
  }

  // ---- The stream ------------------------------------------------------------------------------------------------

  /** Checks whether the source still serves this node, and tells it the cursor again, as the last message may have been lost. */
  #look(): void {
    const { clock, applying } = this.#effects;
    const nowMs = clock.monotonicMs();
    // If all voters are gone, nobody says so. Callers that wait for a leader must learn that there is none.
    if (this.#lead !== NONE && !this.#heardLately()) this.#leaderIs(NONE);
    if (this.#source !== null) {
      const fetches = this.#offer !== null && nowMs - this.#offer.sinceMs < FETCH_LIMIT_MS;
      // As long as the gap shrinks, the source serves well. Catching up after a checkpoint takes time, and another voter's log may not
      // reach back so far.
      const behind = this.#confirmedIndex - applying.appliedIndex;
      if (behind <= 0 || behind < this.#behind || fetches) this.#movedMs = nowMs;
      this.#behind = behind;
      const leaderSilentMs = nowMs - (this.#effects.status.leaderHeardMs ?? -Infinity);
      const takesCheckpoint = fetches || this.#installing;
      if (nowMs - this.#sourceHeardMs > this.#electionMs && !this.#installing) this.#leave("it is silent");
      else if (nowMs - this.#movedMs > 2 * this.#electionMs && !this.#installing) this.#leave("it is behind what the leader has confirmed");
      else if (this.#lead === NONE && leaderSilentMs > 2 * this.#electionMs) this.#leave("it hears no leader");
      // Do not leave the leader during a checkpoint: another voter would begin with one of its own.
      else if (this.#source.peerId === this.#lead && nowMs - this.#chosenMs > SPARE_LEADER_AFTER * this.#electionMs && !takesCheckpoint)
        this.#choose(true);
      else this.#say();
    }
    if (this.#source === null) this.#choose(true);
  }

  /**
   * Chooses a voter to follow.
   * @param orAvoided if there is no other, takes one that lately did not serve. Set only at the regular looks: such a voter may refuse
   *   again at once.
   * @param preferred voters that the last source named.
   */
  #choose(orAvoided: boolean, preferred: readonly Peer[] = []): void {
    const { clock, peers, trust, zone, log } = this.#effects;
    const nowMs = clock.monotonicMs();
    const told = new Set(preferred.map((peer) => peer.peerId));
    // Sorted by these in turn, 0 first: did not fail lately, is a voter, does not lead, is in the same zone. The last number gives each
    // follower its own order, which spreads them over the voters.
    const cost = (peer: Peer): number[] => [
      this.#isAvoided(peer.peerId) ? 1 : 0,
      trust.isVoter(peer.peerId) || told.has(peer.peerId) ? 0 : 1,
      peer.peerId === this.#lead ? 1 : 0,
      (peer.zone ?? "") === zone() ? 0 : 1,
      Math.imul(peer.peerId ^ Math.imul(this.#config.peerId, 0x9e3779b1), 0x85ebca6b) >>> 0,
    ];
    const [best] = [...peers()].map((peer) => ({ peer, cost: cost(peer) })).toSorted((a, b) => byCost(a.cost, b.cost));
    if (best === undefined || (best.cost[0] === 1 && !orAvoided)) return;
    log.debug("following", { node: best.peer.nodeId });
    this.#source = best.peer;
    this.#sourceHeardMs = this.#movedMs = this.#chosenMs = nowMs;
    this.#begin();
  }

  /** Whether another voter could serve as well as the source, as far as is known. */
  #hasOther(): boolean {
    const { applying, peers } = this.#effects;
    const { voters } = applying.membership;
    const mayServe = ({ peerId }: Peer): boolean =>
      peerId !== this.#source?.peerId && (voters.length === 0 || voters.includes(peerId)) && !this.#isAvoided(peerId);
    return [...peers()].some(mayServe);
  }

  /** Whether this voter lately did not serve. */
  #isAvoided(peerId: number): boolean {
    return (this.#avoided.get(peerId) ?? 0) > this.#effects.clock.monotonicMs();
  }

  #leave(why: string, preferred: readonly Peer[] = [], avoidedMs = 4 * this.#electionMs): void {
    const { log, clock } = this.#effects;
    const { peerId, nodeId } = this.#source!;
    log.debug("leaving the voter that was followed", { node: nodeId, why });
    const until = clock.monotonicMs() + avoidedMs;
    this.#avoided.set(peerId, Math.max(until, this.#avoided.get(peerId) ?? 0));
    this.#source = null;
    this.#choose(false, preferred);
  }

  /** Starts a new session at the cursor. */
  #begin(): void {
    this.#session += 1;
    this.#say(this.#effects.applying.handed);
  }

  #say(cursor?: EntryId): void {
    if (this.#source === null || this.#over) return;
    const { send, applying } = this.#effects;
    cursor ??= { index: applying.appliedIndex, term: applying.appliedTerm };
    send(this.#source.peerId, "beat", { kind: "follow", follow: { session: this.#session, cursor } });
  }

  #handOut(entries: readonly Entry[]): void {
    const { applying, fatal } = this.#effects;
    const committed: CommittedEntry[] = [];
    let { membership } = applying;
    try {
      for (const entry of entries) {
        const { index, term, kind, data } = entry;
        const changes = kind === "conf" || kind === "conf-v1";
        if (changes) membership = confStateAfter(membership, entry);
        committed.push({ index, term, data: kind === "normal" ? data : null, membership: changes ? membership : null });
        // The entries after this one reach this node as a peer.
        if (changes && this.#isChosen(membership, index)) break;
      }
    } catch (thrown) {
      return fatal(thrown);
    }
    applying.handOut(committed, () => this.#say());
    this.#lookAtMembership();
  }

  /** Fetches the offered checkpoint, then installs it. The fetch may take long, and the voter repeats its offer meanwhile. */
  #fetch(from: Peer, checkpoint: Checkpoint): void {
    const id = new TextDecoder().decode(checkpoint.data);
    const nowMs = this.#effects.clock.monotonicMs();
    if (this.#offer?.id !== id) this.#offer = { id, sinceMs: nowMs };
    this.#effects.checkpointReceiver.offer(from.peerId, id, (path) => {
      if (this.#over || this.#installing || checkpoint.index <= this.#effects.applying.handed.index) return;
      void this.#install({ ...checkpoint, data: new TextEncoder().encode(path) });
    });
  }

  async #install(checkpoint: Checkpoint): Promise<void> {
    const { applying, log, fatal } = this.#effects;
    this.#installing = true;
    log.info("installing a checkpoint", { index: checkpoint.index });
    try {
      await applying.install(checkpoint);
      log.info("checkpoint taken over", { index: checkpoint.index });
    } catch (thrown) {
      return fatal(thrown);
    } finally {
      this.#installing = false;
    }
    if (this.#over) return;
    // Stay with this voter for now: it keeps its log back to the checkpoint that it gave. Another voter's log may begin later, and that
    // voter would send a checkpoint of its own.
    this.#sourceHeardMs = this.#movedMs = this.#chosenMs = this.#effects.clock.monotonicMs();
    this.#lookAtMembership();
    this.#offer = null;
    this.#begin();
  }

  #lookAtMembership(): void {
    const { applying, chosen } = this.#effects;
    this.#standing();
    if (!this.#isChosen(applying.membership, applying.handed.index)) return;
    this.stop();
    chosen();
  }

  #isChosen(membership: Applying["membership"], index: number): boolean {
    return index >= this.#outAt && isPeer(membership, this.#config.peerId);
  }

  // ---- The leader ------------------------------------------------------------------------------------------------

  #hear({ leader, term, heardAgoMs, append }: Feed): void {
    const { applying, clock, status, meet } = this.#effects;
    if (term < this.#term) return;
    if (leader !== null) meet([leader]);
    if (heardAgoMs !== null) status.leaderHeard(applying.appliedIndex, append.commit, clock.monotonicMs() - heardAgoMs);
    const lead = leader !== null && this.#heardLately() ? leader.peerId : NONE;
    if (term === this.#term && lead === this.#lead) return;
    this.#term = term;
    this.#leaderIs(lead);
  }

  #heardLately(): boolean {
    const { clock, status } = this.#effects;
    return clock.monotonicMs() - (status.leaderHeardMs ?? -Infinity) <= 2 * this.#electionMs;
  }

  #leaderIs(lead: number): void {
    this.#lead = lead;
    this.#effects.leaderIs(lead);
    this.#standing();
  }

  #standing(): void {
    const { status, applying } = this.#effects;
    status.update({ term: this.#term, leading: false, role: "none", lead: this.#lead, membership: applying.membership });
  }

  #askLeader(context: Uint8Array): void {
    const m = message("read-index", this.#lead, this.#config.peerId);
    m.entries = [{ term: 0, index: 0, kind: "normal", data: context }];
    this.#toLeader("beat", m);
  }

  /** Returns false if there is no leader, or if the frame was dropped at once. */
  #toLeader(lane: Lane, m: Message): boolean {
    return this.#lead !== NONE && this.#effects.send(this.#lead, lane, { kind: "raft", message: m });
  }

  /** Whether `from` may serve this node: a trusted voter, or the leader that one named. */
  #mayServe(from: Peer): boolean {
    return this.#effects.trust.isVoter(from.peerId) || from.peerId === this.#lead;
  }
}

function byCost(a: readonly number[], b: readonly number[]): number {
  const at = a.findIndex((value, i) => value !== b[i]);
  return at < 0 ? 0 : a[at]! - b[at]!;
}

function otherHistory(cursor: EntryId, from: Peer): RoostError {
  return new RoostError(
    {
      kind: "damaged",
      what: `this node's state at index ${cursor.index} (term ${cursor.term}) is not of the history that node ${from.nodeId} has`,
    },
    "the cluster was recovered or restored without this node: move its data folder away and join again with a new token",
  );
}
