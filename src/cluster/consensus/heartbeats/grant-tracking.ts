/**
 * Detects whether a node receives the leader's replies. With a one-way link the node keeps sending heartbeats, and granting time for each
 * would delay the expiry of claims that the node is not actually renewing.
 */
import type { Heartbeat } from "../../../model/ha/heartbeat.ts";

interface Grant {
  /** Number of the heartbeat that was answered. */
  seq: number;
  atMs: number;
}

/** The grants to one node in one term. */
export class GrantTracker {
  /** Boot id and nonce of the node's keeper. A new keeper numbers its heartbeats from the beginning. */
  #keeper = "";
  #confirmed = 0;
  /** The oldest and newest unconfirmed grants, or null. A node confirms a grant by reporting it, or a later one, as heard. */
  #oldest: Grant | null = null;
  #newest: Grant | null = null;

  /** Takes a heartbeat. Returns false if a grant has been open for longer than `patienceMs`: then the node does not hear this leader. */
  onHeartbeat({ bootId, nonce, seq, heard }: Heartbeat, nowMs: number, patienceMs: number): boolean {
    const keeper = `${bootId} ${nonce}`;
    if (keeper !== this.#keeper) {
      this.#keeper = keeper;
      this.#confirmed = 0;
      // Keep an open grant's time: a keeper or machine that restarts behind a link that works in one direction only still hears nothing.
      this.#oldest = this.#newest = this.#oldest === null ? null : { seq, atMs: this.#oldest.atMs };
    }
    this.#confirmed = Math.max(this.#confirmed, heard);
    if (this.#oldest !== null && this.#oldest.seq <= this.#confirmed) this.#oldest = this.#newest;
    if (this.#newest !== null && this.#newest.seq <= this.#confirmed) this.#oldest = this.#newest = null;
    return this.#oldest === null || nowMs - this.#oldest.atMs <= patienceMs;
  }

  recordGrant({ bootId, nonce, seq }: Heartbeat, nowMs: number): void {
    if (`${bootId} ${nonce}` !== this.#keeper || seq <= Math.max(this.#confirmed, this.#newest?.seq ?? 0)) return;
    this.#newest = { seq, atMs: nowMs };
    this.#oldest ??= this.#newest;
  }
}
