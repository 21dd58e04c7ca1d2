/**
 * The lock of a volume group that several nodes write to. It needs no clock and no cluster, only the LUN (docs/design/block-storage.md).
 *
 * 1. The LUN accepts writes only from nodes whose keys are registered with it. Any of them can remove another's key, which also aborts that
 *    node's writes in flight.
 * 2. Each node has a flag on the LUN. It raises its own, and has the lock if it then sees no other registered node's flag raised. Of two nodes,
 *    the one that raises its flag later sees the other's.
 * 3. A node lowers its flag, or registers again, only when nothing that it began under the lock can still write.
 *
 * So the lock is taken from a node in the same step as its ability to write. Timeouts only decide when that is done, and
 * ./lock-queue.ts only decides when a node tries.
 */
import { hash } from "node:crypto";
import { type Clock, delay } from "../../base/clock.ts";
import { isExpected, settled } from "../../base/failures.ts";
import type { Sharing } from "../block/store.ts";
import { evictedError, PoolStalledError } from "../errors.ts";
import type { PoolMembers } from "../pool.ts";
import { countAhead, RENEW_TICKET_MS, type Rival, takeTicket } from "./lock-queue.ts";

export const MAX_FLAGS = 4096;
/** An eviction pauses the node's VMs until it has joined again, so a node that seems healthy or has guests gets this long. */
const MAX_HOLD_MS = 60_000;
/** Not zero, because a node counts as failed until it has rejoined, for which it needs the lock. */
const MAX_FAILED_HOLD_MS = 5_000;
const MAX_WAIT_MS = 80_000;
/** A waiting node reads the flags again after this long for each node ahead of it. */
const POLL_MS = 15;
/** Starts the value of a flag that is lowered, but shows a ticket. */
const WAITING = "waiting";

/** Persistent reservations, as in SCSI and NVMe. Keys have 16 hex digits. */
export interface Reservations {
  listKeys(): Promise<string[]>;
  /** Registers this node's key on all of its paths. */
  register(): Promise<void>;
  /** Makes the LUN refuse writes from unregistered nodes, unless it does already. */
  reserve(): Promise<void>;
  /** Removes the key, and aborts its commands. Fails unless this node is registered. */
  preempt(key: string): Promise<void>;
}

export interface LockEffects {
  key: string;
  reservations: Reservations;
  /** One for each key. A flag that was never written is empty. */
  readFlags(keys: readonly string[]): Promise<string[]>;
  writeFlag(value: string): Promise<void>;
  /** Resolves once no command that this node has begun can still write, including those of an earlier agent. */
  drain(): Promise<void>;
  members: Pick<PoolMembers, "listFailed" | "hasGuestsToSpare">;
  clock: Pick<Clock, "after" | "monotonicMs">;
  random(): number;
}

/** It ends with the number of the node's flag. */
export function toKey(nodeId: string, flag: number): string {
  return hash("sha256", nodeId).slice(0, 13) + flag.toString(16).padStart(3, "0");
}

export function parseFlagNumber(key: string): number {
  return Number.parseInt(key.slice(13), 16);
}

export function isKeyOf(nodeId: string, key: string): boolean {
  return key === toKey(nodeId, parseFlagNumber(key));
}

export class SanLock implements Sharing {
  readonly #effects: LockEffects;
  readonly #countAhead: typeof countAhead;
  #lastKeys: string[] = [];
  /** This node's flag is lowered, and it has no command in flight. */
  #isIdle = false;
  /** By key: the last value of another node's flag, and since when it has had that. */
  readonly #seen = new Map<string, { value: string; sinceMs: number }>();

  /** @param advise lets the simulation show that bad advice does no harm */
  constructor(effects: LockEffects, advise = countAhead) {
    this.#effects = effects;
    this.#countAhead = advise;
  }

  async join(disconnect: () => Promise<void>): Promise<void> {
    const { key, reservations } = this.#effects;
    const resume = async (keys: string[]): Promise<void> => {
      await reservations.reserve();
      await this.#recover(keys);
    };
    try {
      const keys = await reservations.listKeys();
      if (keys.includes(key)) return await resume(keys);
    } catch (error) {
      // The key is registered on only some of the paths.
      if (!isExpected(error, "pool-evicted")) throw error;
    }
    this.#isIdle = false;
    await disconnect();
    await this.#effects.drain();
    await reservations.register();
    await resume(await reservations.listKeys());
  }

  async lock<T>(work: () => Promise<T>): Promise<T> {
    if (!this.#isIdle) await this.#recover(await this.#effects.reservations.listKeys());
    this.#isIdle = false;
    try {
      await this.#acquire();
      return await work();
    } finally {
      // If this fails, the next call repeats it, or another node evicts this one.
      await settled(this.#release());
    }
  }

  async evict(nodeId: string): Promise<void> {
    const { reservations } = this.#effects;
    await reservations.reserve();
    for (const key of await reservations.listKeys()) if (isKeyOf(nodeId, key)) await this.#preempt(key);
  }

  async #preempt(key: string): Promise<void> {
    const { reservations } = this.#effects;
    await reservations.preempt(key).catch(async (error: unknown) => {
      // Another node may have been faster.
      if ((await reservations.listKeys()).includes(key)) throw error;
    });
  }

  async #recover(keys: string[]): Promise<void> {
    const own = this.#effects.key;
    this.#lastKeys = keys.filter((key) => key !== own);
    // After a restore of the cluster's state, a forgotten node can have the same flag as this one.
    for (const key of keys) if (key !== own && parseFlagNumber(key) === parseFlagNumber(own)) await this.#preempt(key);
    await this.#release();
  }

  async #release(): Promise<void> {
    await this.#effects.drain();
    await this.#effects.writeFlag("");
    this.#isIdle = true;
  }

  /** Rule 2, and the only way to get the lock. */
  async #tryLock(ticket: number): Promise<boolean> {
    await this.#writeFlag("raised", ticket);
    const rivals = await this.#readRivals(await this.#listKeys());
    if (!rivals.some(({ isRaised }) => isRaised)) return true;
    await this.#writeFlag(WAITING, ticket);
    return false;
  }

  /** Decides only when to try. So it may go by an old list of keys, which is slower to get than the flags. */
  async #acquire(): Promise<void> {
    const { key, clock } = this.#effects;
    let ticket: number | undefined;
    let renewedAtMs = -Infinity;
    for (const deadlineMs = clock.monotonicMs() + MAX_WAIT_MS; clock.monotonicMs() < deadlineMs;) {
      const rivals = await this.#readRivals(this.#lastKeys);
      ticket ??= takeTicket(rivals);
      const ahead = this.#countAhead({ key, ticket }, rivals);
      if (ahead === 0 && (await this.#tryLock(ticket))) return;
      if (clock.monotonicMs() - renewedAtMs > RENEW_TICKET_MS) {
        await this.#writeFlag(WAITING, ticket);
        await this.#evictStuck(rivals, await this.#listKeys());
        renewedAtMs = clock.monotonicMs();
      }
      await delay(clock, Math.min((ahead + this.#effects.random()) * POLL_MS, RENEW_TICKET_MS));
    }
    throw new PoolStalledError({ kind: "timeout", what: "waiting for the lock of the volume group", afterMs: MAX_WAIT_MS });
  }

  async #evictStuck(rivals: readonly Rival[], keys: readonly string[]): Promise<void> {
    const { members, reservations } = this.#effects;
    if (!rivals.some(({ isRaised, unchangedMs }) => isRaised && unchangedMs > MAX_FAILED_HOLD_MS)) return;
    // An agent that has crashed is back within seconds, and then lowers its flag. Its guests need not notice.
    const failed = members.listFailed().filter((nodeId) => members.hasGuestsToSpare?.(nodeId) !== true);
    for (const { key, isRaised, unchangedMs } of rivals) {
      const limitMs = failed.some((nodeId) => isKeyOf(nodeId, key)) ? MAX_FAILED_HOLD_MS : MAX_HOLD_MS;
      if (!isRaised || unchangedMs <= limitMs || !keys.includes(key)) continue;
      await reservations.reserve();
      await this.#preempt(key);
    }
  }

  /** Those of the other nodes. Throws if this one has been evicted. */
  async #listKeys(): Promise<string[]> {
    const { key: own, reservations } = this.#effects;
    const keys = await reservations.listKeys();
    if (!keys.includes(own)) throw evictedError();
    return (this.#lastKeys = keys.filter((key) => key !== own));
  }

  /** The random part lets others tell one write from the next. */
  #writeFlag(state: "raised" | typeof WAITING, ticket: number): Promise<void> {
    return this.#effects.writeFlag(`${state} ${ticket} ${this.#effects.random()}`);
  }

  async #readRivals(keys: readonly string[]): Promise<Rival[]> {
    const values = keys.length === 0 ? [] : await this.#effects.readFlags(keys);
    const nowMs = this.#effects.clock.monotonicMs();
    return keys.map((key, i) => {
      const value = values[i]!;
      if (this.#seen.get(key)?.value !== value) this.#seen.set(key, { value, sinceMs: nowMs });
      const [state, ticket] = value.split(" ");
      const isRaised = value !== "" && state !== WAITING;
      return { key, isRaised, ticket: Number(ticket) || 0, unchangedMs: nowMs - this.#seen.get(key)!.sinceMs };
    });
  }
}
