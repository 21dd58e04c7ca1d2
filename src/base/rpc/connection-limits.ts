/**
 * Limits connections that have not authenticated yet: how many are served at once, per address and in total, and for how long. The rest wait unread,
 * which costs almost nothing, so a hundred clients that start together all get in.
 *
 * There are three pools with separate limits: for the addresses of cluster members, for addresses from which someone authenticated recently, and for
 * everyone else. A flood from any number of unknown addresses can exhaust only the last.
 */
import type { Socket } from "node:net";
import type { Clock } from "../clock.ts";

/** The limits of each pool, and of each unauthenticated connection. */
export const UNAUTHENTICATED = {
  perAddress: 16,
  most: 128,
  waitingMost: 2_048,
  waitingPerAddress: 256,
  /** Time for the TLS handshake, ms. */
  handshakeMs: 5_000,
  /** Time for everything that a client may do without credentials, which is to join or to log in, ms. */
  stayMs: 30_000,
  /** After this time a connection loses its slot if others are waiting for one, ms. */
  yieldMs: 2_000,
  /** Calls at the same time, and in total. */
  callsAtOnce: 4,
  calls: 256,
  requestBytes: 16 * 1024,
} as const;

const SWEEP_MS = 250;
const MAX_RECENT_NETWORKS = 4_096;

type Remote = Pick<Socket, "remoteAddress" | "remotePort">;

export class ConnectionLimits {
  readonly #pools: { members: Pool; recent: Pool; others: Pool };
  readonly #isMember: (address: string) => boolean;
  /** Networks from which someone has authenticated, least recent first. */
  readonly #recent = new Set<string>();

  /** @param isMember whether a node of the cluster has this IP address */
  constructor(clock: Clock, isMember: (address: string) => boolean = () => false) {
    this.#pools = { members: new Pool(clock), recent: new Pool(clock), others: new Pool(clock) };
    this.#isMember = isMember;
  }

  /**
   * Takes a new connection.
   * @param socket just accepted, and paused
   * @param serve called when the connection is admitted
   */
  accept(socket: Socket, serve: () => void): void {
    const address = (socket.remoteAddress ?? "").replace(/^::ffff:/, "");
    const { members, recent, others } = this.#pools;
    // Members often share an IPv6 /64, so they are counted by address.
    if (this.#isMember(address)) return members.accept({ socket, serve, from: address });
    const from = addressNetwork(socket.remoteAddress ?? "");
    (this.#recent.has(from) ? recent : others).accept({ socket, serve, from });
  }

  /** Frees the connection's slot, and gives later connections from its network the reserved pool. */
  markAuthenticated(socket: Remote): void {
    const network = addressNetwork(socket.remoteAddress ?? "");
    this.#recent.delete(network);
    this.#recent.add(network);
    if (this.#recent.size > MAX_RECENT_NETWORKS) this.#recent.delete(this.#recent.values().next().value ?? "");
    this.release(socket);
  }

  /** Frees the slot of a connection that is limited elsewhere from now on. */
  release(socket: Remote): void {
    for (const pool of Object.values(this.#pools)) pool.release(connectionKey(socket));
  }

  close(): void {
    for (const pool of Object.values(this.#pools)) pool.close();
  }
}

interface Connection {
  socket: Socket;
  serve: () => void;
  /** The address or network that the per-address limits count. */
  from: string;
}

class Pool {
  readonly #served = new Map<string, Connection & { sinceMs: number }>();
  /** A queue for each address, by connection key. Addresses take turns, in the order of this map. */
  readonly #waiting = new Map<string, Map<string, Connection>>();
  readonly #clock: Clock;
  #isSweepScheduled = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  accept(connection: Connection): void {
    const { socket, from } = connection;
    const key = connectionKey(socket);
    // Until the connection is served, nobody else handles its errors.
    socket.on("error", () => {});
    socket.once("close", () => {
      this.#dequeue(from, key);
      this.release(key);
    });
    this.#waiting.set(from, (this.#waiting.get(from) ?? new Map<string, Connection>()).set(key, connection));
    this.#shed();
    this.#admit();
  }

  release(key: string): void {
    if (this.#served.delete(key)) this.#admit();
  }

  close(): void {
    const waiting = [...this.#waiting.values()].flatMap((queue) => [...queue.values()]);
    this.#waiting.clear();
    for (const { socket } of [...waiting, ...this.#served.values()]) socket.destroy();
  }

  #dequeue(from: string, key: string): void {
    const queue = this.#waiting.get(from);
    if (queue?.delete(key) === true && queue.size === 0) this.#waiting.delete(from);
  }

  /** Over a limit, drops the oldest connection of the longest queue. Refusing the newcomer instead would let a full queue lock everyone out. */
  #shed(): void {
    let total = 0;
    let longest = new Map<string, Connection>();
    for (const queue of this.#waiting.values()) {
      total += queue.size;
      if (queue.size > longest.size) longest = queue;
    }
    const [oldest] = longest;
    if (oldest === undefined || (total <= UNAUTHENTICATED.waitingMost && longest.size <= UNAUTHENTICATED.waitingPerAddress)) return;
    const [key, { socket, from }] = oldest;
    this.#dequeue(from, key);
    socket.destroy();
  }

  #admit(): void {
    const counts = new Map<string, number>();
    for (const { from } of this.#served.values()) counts.set(from, (counts.get(from) ?? 0) + 1);
    // An address that gets a slot moves to the end of the map, where this loop reaches it again.
    for (const [from, queue] of this.#waiting) {
      if (this.#served.size >= UNAUTHENTICATED.most) break;
      const count = counts.get(from) ?? 0;
      const [next] = queue;
      if (next === undefined || count >= UNAUTHENTICATED.perAddress) continue;
      const [key, connection] = next;
      queue.delete(key);
      this.#waiting.delete(from);
      if (queue.size > 0) this.#waiting.set(from, queue);
      counts.set(from, count + 1);
      this.#served.set(key, { ...connection, sinceMs: this.#clock.monotonicMs() });
      connection.serve();
    }
    if (this.#isSweepScheduled || this.#served.size === 0) return;
    this.#isSweepScheduled = true;
    this.#clock.after(SWEEP_MS, () => this.#sweep());
  }

  /** Closes connections that have stayed too long, or long enough while others wait for their slot. */
  #sweep(): void {
    this.#isSweepScheduled = false;
    const nowMs = this.#clock.monotonicMs();
    const isFull = this.#served.size >= UNAUTHENTICATED.most && this.#waiting.size > 0;
    for (const { socket, from, sinceMs } of this.#served.values()) {
      const limitMs = isFull || this.#waiting.has(from) ? UNAUTHENTICATED.yieldMs : UNAUTHENTICATED.stayMs;
      if (nowMs - sinceMs >= limitMs) socket.destroy();
    }
    this.#admit();
  }
}

function connectionKey({ remoteAddress = "", remotePort = 0 }: Remote): string {
  return `${remoteAddress} ${remotePort}`;
}

/** Counts IPv6 addresses by their /64 network, because whoever has one such address has 2^64 of them. */
export function addressNetwork(address: string): string {
  if (!address.includes(":") || address.startsWith("::ffff:")) return address;
  const [front = [], back = []] = address.split("::").map((part) => (part === "" ? [] : part.split(":")));
  const zeros = Array.from({ length: 8 - front.length - back.length }, () => "0");
  return [...front, ...zeros, ...back].slice(0, 4).join(":");
}
