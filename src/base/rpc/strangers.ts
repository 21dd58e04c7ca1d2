/**
 * Limits connections that have shown no certificate yet (SEC-8): how many are served at once, from each address and in total, and for how long.
 * Further ones wait without being read, which costs next to nothing. So a hundred clients that start together all get in.
 */
import type { Socket } from "node:net";
import type { Clock } from "../clock.ts";

export const STRANGERS = {
  perAddress: 16,
  most: 128,
  /** So many more may wait. Beyond that, connections are closed at once. */
  waitingMost: 2_048,
  /** So one address cannot fill the line, which would keep out everybody else, also the nodes. */
  waitingPerAddress: 256,
  /** Time for the TLS handshake, ms. A client that has shown a certificate by then no longer counts as a stranger. */
  handshakeMs: 5_000,
  /** Time for everything that a client without a certificate may do, which is to join, ms. */
  stayMs: 30_000,
  /** After this time it must give up its place if others wait for one, ms. */
  yieldMs: 2_000,
  /** Calls at the same time, and in total. */
  callsAtOnce: 4,
  calls: 256,
  requestBytes: 16 * 1024,
} as const;

const LOOK_MS = 250;

interface Stranger {
  socket: Socket;
  serve: () => void;
  from: string;
  sinceMs: number;
}

export class Strangers {
  /** By address and port, the oldest first. */
  readonly #served = new Map<string, Stranger>();
  readonly #waiting = new Map<string, Stranger>();
  readonly #clock: Clock;
  #looking = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Takes a new connection.
   * @param socket just accepted, and paused
   * @param serve called when the connection is admitted
   */
  take(socket: Socket, serve: () => void): void {
    const key = keyOf(socket);
    // Whoever serves the socket later listens for its errors too. Until then only this does.
    socket.on("error", () => {});
    socket.once("close", () => this.#leave(key));
    const from = networkOf(socket.remoteAddress ?? "");
    const before = [...this.#waiting.values()].filter((other) => other.from === from).length;
    if (this.#waiting.size >= STRANGERS.waitingMost || before >= STRANGERS.waitingPerAddress) return void socket.destroy();
    this.#waiting.set(key, { socket, serve, from, sinceMs: 0 });
    this.#admit();
  }

  /** The client has shown a certificate, so it is no longer counted here. */
  known(socket: Pick<Socket, "remoteAddress" | "remotePort">): void {
    this.#leave(keyOf(socket));
  }

  close(): void {
    for (const { socket } of [...this.#waiting.values(), ...this.#served.values()]) socket.destroy();
  }

  #leave(key: string): void {
    const wasThere = this.#served.delete(key);
    this.#waiting.delete(key);
    if (wasThere) this.#admit();
  }

  #admit(): void {
    const counts = new Map<string, number>();
    for (const { from } of this.#served.values()) counts.set(from, (counts.get(from) ?? 0) + 1);
    for (const [key, stranger] of this.#waiting) {
      const count = counts.get(stranger.from) ?? 0;
      if (this.#served.size >= STRANGERS.most) break;
      if (count >= STRANGERS.perAddress) continue;
      counts.set(stranger.from, count + 1);
      this.#waiting.delete(key);
      this.#served.set(key, { ...stranger, sinceMs: this.#clock.monotonicMs() });
      stranger.serve();
    }
    if (this.#looking || this.#served.size === 0) return;
    this.#looking = true;
    this.#clock.after(LOOK_MS, () => this.#sweep());
  }

  /** Closes connections that are here for too long, or long enough while others wait for their place. */
  #sweep(): void {
    this.#looking = false;
    const nowMs = this.#clock.monotonicMs();
    const awaited = new Set([...this.#waiting.values()].map(({ from }) => from));
    const isFull = this.#served.size >= STRANGERS.most && awaited.size > 0;
    for (const { socket, from, sinceMs } of this.#served.values()) {
      const limitMs = isFull || awaited.has(from) ? STRANGERS.yieldMs : STRANGERS.stayMs;
      if (nowMs - sinceMs >= limitMs) socket.destroy();
    }
    this.#admit();
  }
}

function keyOf({ remoteAddress = "", remotePort = 0 }: Pick<Socket, "remoteAddress" | "remotePort">): string {
  return `${remoteAddress} ${remotePort}`;
}

/** Counts IPv6 addresses by their /64 network, because whoever has one such address has 2^64 of them. */
export function networkOf(address: string): string {
  if (!address.includes(":") || address.startsWith("::ffff:")) return address;
  const [front = [], back = []] = address.split("::").map((part) => (part === "" ? [] : part.split(":")));
  const zeros = Array.from({ length: 8 - front.length - back.length }, () => "0");
  return [...front, ...zeros, ...back].slice(0, 4).join(":");
}
