/**
 * The leader's side of claims: takes the nodes' heartbeats and acknowledges them. An acknowledgement is sent only by a leader that
 * has applied all entries of earlier terms, and only after a quorum round that began after the heartbeat arrived. A node whose expiry is being
 * proposed gets none.
 */
import type { Acknowledgement, Heartbeat } from "../../../model/ha/heartbeat.ts";
import { GrantTracker } from "./grant-tracking.ts";
import type { AckingStopped, BeatSettings, ClaimSet, NodeBeat } from "../thread/protocol.ts";

export interface AckEffects {
  nowMs(): number;
  /** This node leads, has applied all entries of earlier terms, and no transfer of leadership is pending. */
  canAcknowledge(): boolean;
  term(): number;
  /** Calls `end` when a quorum round that began after this call has ended. */
  afterQuorumRound(end: () => void): void;
  send(nodeId: string, ack: Acknowledgement): void;
}

interface NodeAckState {
  lastBeatMs: number;
  lastAckedMs: number | null;
  grants: GrantTracker;
  /** The longest granted duration that may still be in force, ms, and when it was last granted. */
  grantedMs: number;
  longestAckMs: number;
}

/** After the grant duration is lowered, the old one is kept for this multiple of itself, which outlasts any clock drift margin. */
const GRANT_RETENTION_FACTOR = 2;

/**
 * A node has this part of a heartbeat interval to confirm a grant. The next regular heartbeat comes later than that, so it must confirm it.
 * Heartbeats that arrive together after a pause come sooner, and are all acknowledged.
 */
const CONFIRM_RATIO = 0.5;

const NO_CLAIMS: ClaimSet = { revision: 0, items: [] };

export class AckTracker {
  readonly #effects: AckEffects;
  readonly #stopped = new Set<string>();
  readonly #nodes = new Map<string, NodeAckState>();
  readonly #claims = new Map<string, ClaimSet>();
  #settings: BeatSettings = { heartbeatMs: 500, claimMs: 4_000, checkpointMbps: 400 };
  #term = 0;

  constructor(effects: AckEffects) {
    this.#effects = effects;
  }

  updateClaims(sets: readonly { nodeId: string; set: ClaimSet }[], settings: BeatSettings): void {
    this.#settings = settings;
    for (const { nodeId, set } of sets) this.#claims.set(nodeId, set);
  }

  /** Duration granted with each acknowledgement from now on, ms. */
  get grantingMs(): number {
    return this.#settings.claimMs;
  }

  claimRevision(nodeId: string): number {
    return (this.#claims.get(nodeId) ?? NO_CLAIMS).revision;
  }

  beat(nodeId: string, beat: Heartbeat): void {
    const effects = this.#effects;
    this.#enterTerm();
    const arrivedMs = effects.nowMs();
    const seen = this.#nodes.get(nodeId) ?? {
      lastBeatMs: 0,
      lastAckedMs: null,
      grantedMs: 0,
      longestAckMs: 0,
      grants: new GrantTracker(),
    };
    const hears = seen.grants.onHeartbeat(beat, arrivedMs, CONFIRM_RATIO * this.#settings.heartbeatMs);
    // A node that does not receive this leader's replies counts as unreachable.
    if (hears) seen.lastBeatMs = arrivedMs;
    this.#nodes.set(nodeId, seen);
    if (!effects.canAcknowledge() || this.#stopped.has(nodeId)) return;
    const term = this.#term;
    effects.afterQuorumRound(() => {
      // Check again: the leader may have decided to expire the node during the quorum round.
      if (effects.term() !== term || !effects.canAcknowledge() || this.#stopped.has(nodeId)) return;
      const nowMs = effects.nowMs();
      const grantedMs = hears ? this.#settings.claimMs : 0;
      if (hears) {
        seen.lastAckedMs = Math.max(seen.lastAckedMs ?? -Infinity, arrivedMs);
        if (grantedMs >= seen.grantedMs || nowMs - seen.longestAckMs >= GRANT_RETENTION_FACTOR * seen.grantedMs) {
          seen.grantedMs = grantedMs;
          seen.longestAckMs = nowMs;
        }
        seen.grants.recordGrant(beat, nowMs);
      }
      const claims = this.#claims.get(nodeId) ?? NO_CLAIMS;
      effects.send(nodeId, {
        bootId: beat.bootId,
        nonce: beat.nonce,
        seq: beat.seq,
        grantedMs,
        claimRevision: claims.revision,
        claims: beat.claimRevision >= claims.revision ? null : claims.items,
      });
    });
  }

  /** Acknowledges nothing more to the node in this term, until `resume`. */
  stop(nodeId: string, term: number): AckingStopped {
    this.#enterTerm();
    if (term !== this.#term) return { ok: false };
    this.#stopped.add(nodeId);
    return { ok: true, lastAckedMs: this.#nodes.get(nodeId)?.lastAckedMs ?? null };
  }

  resume(nodeId: string): void {
    this.#stopped.delete(nodeId);
  }

  beats(): NodeBeat[] {
    this.#enterTerm();
    return [...this.#nodes].map(([nodeId, { lastBeatMs, lastAckedMs, grantedMs }]) => ({ nodeId, lastBeatMs, lastAckedMs, grantedMs }));
  }

  /** Forgets what was seen and decided in an older term: a new leader knows no history. */
  #enterTerm(): void {
    const term = this.#effects.term();
    if (term === this.#term) return;
    this.#term = term;
    this.#nodes.clear();
    this.#stopped.clear();
  }
}
