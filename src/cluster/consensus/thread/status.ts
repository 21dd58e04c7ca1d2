/** Tells the main thread about leader changes. The freshness of that information is in memory that both threads share. */
import type { Clock } from "../../../base/clock.ts";
import type { Membership } from "../../../model/cluster/membership.ts";
import type { FromConsensus } from "./protocol.ts";

export interface RoleStatus {
  term: number;
  leading: boolean;
  /** Only used to detect changes: a new role matters even if the leader is the same. */
  role: string;
  lead: number;
  membership: Membership;
}

export class StatusPublisher {
  readonly #clock: Clock;
  readonly #leadsAloneMs: number;
  readonly #post: (message: FromConsensus) => void;
  #last: RoleStatus | null = null;
  #leadingTerm = 0;
  #leadingSinceMs = 0;
  /**
   * Two times that the main thread reads directly, monotonic ms, NaN if never: when another leader was last heard (`leaderHeardMs`), and up
   * to when the state is known to be complete. They change ten times a second and are read seldom, so no message wakes the main thread for
   * them.
   */
  readonly freshness = new SharedArrayBuffer(2 * Float64Array.BYTES_PER_ELEMENT);
  readonly #freshness = new Float64Array(this.freshness).fill(NaN);
  /** The highest commit index that a leader has reported. */
  #leaderCommit = 0;
  /** Once the state has applied `index`, it has everything that was committed at time `ms`, as far as a leader told. */
  #goal: { index: number; ms: number } | null = null;
  #reachable: number[] = [];

  /** @param effects `leadsAloneMs`: a leader that hears no other voter steps down within this time. */
  constructor(effects: { clock: Clock; leadsAloneMs: number; post: (message: FromConsensus) => void }) {
    this.#leadsAloneMs = effects.leadsAloneMs;
    this.#clock = effects.clock;
    this.#post = effects.post;
  }

  /** When another node was last heard as leader, monotonic ms; null: never. */
  get leaderHeardMs(): number | null {
    const ms = this.#freshness[0]!;
    return Number.isNaN(ms) ? null : ms;
  }

  /**
   * Call this when the leader was heard.
   *
   * @param appliedIndex of the state.
   * @param committed commit index that the leader told. null: it told none, as in a heartbeat to a peer, which names no index that the peer
   *   may lack. Then the state is known to be complete only up to the message before: the answer to that one would have brought what was
   *   missing.
   * @param atMs when any node heard the leader.
   */
  onLeaderContact(appliedIndex: number, committed: number | null, atMs = this.#clock.monotonicMs()): void {
    const before = this.#freshness[0]!;
    this.#freshness[0] = Number.isNaN(before) ? atMs : Math.max(before, atMs);
    this.#leaderCommit = Math.max(this.#leaderCommit, committed ?? 0);
    if (this.#goal !== null && appliedIndex >= this.#goal.index) {
      // This node may have led since: `#completeAt` keeps the later time.
      this.#completeAt(this.#goal.ms);
      this.#goal = null;
    }
    const ms = committed === null ? before : atMs;
    if (!Number.isNaN(ms)) this.#goal ??= { index: this.#leaderCommit, ms };
  }

  #completeAt(ms: number): void {
    const before = this.#freshness[1]!;
    this.#freshness[1] = Number.isNaN(before) ? ms : Math.max(before, ms);
  }

  update({ term, leading, role, lead, membership }: RoleStatus): void {
    const last = this.#last;
    if (last?.term === term && last.role === role && last.lead === lead && last.membership === membership) return;
    this.#last = { term, leading, role, lead, membership };
    const nowMs = this.#clock.monotonicMs();
    // While it led, this node had everything that was committed. But the others may have elected a new leader up to `leadsAloneMs` before
    // this one noticed.
    if (last?.leading === true && !leading) this.#completeAt(nowMs - this.#leadsAloneMs);
    if (!leading || this.#leadingTerm !== term) {
      this.#leadingTerm = leading ? term : 0;
      this.#leadingSinceMs = leading ? nowMs : 0;
    }
    const status = {
      term,
      leading,
      leadingSinceMs: this.#leadingSinceMs,
      leaderPeerId: lead,
      formerLeaderHeardMs: leading ? this.leaderHeardMs : null,
      membership,
    };
    this.#post({ kind: "status", status });
  }

  /** @param ids peer IDs of the nodes that were heard from recently. */
  setReachable(ids: number[]): void {
    if (ids.length === this.#reachable.length && ids.every((id) => this.#reachable.includes(id))) return;
    this.#reachable = ids;
    this.#post({ kind: "reachable", ids });
  }
}
