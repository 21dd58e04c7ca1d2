/**
 * Carries frames over whichever way works: any network that two nodes share, or a voter that reaches both (docs/design/consensus.md). It has no
 * I/O of its own, so the simulators run it too.
 *
 * A peer is *silent* when a question to it has had no direct answer for `lateMs`. It is then probed on every link and through the relays, and its
 * connections are redialed. A probe is an empty frame, which this layer answers itself.
 */
import { NO_DATA } from "../core/message.ts";
import { NONE } from "../core/types.ts";
import { CLUSTER_LINK, type Lane, type LinkedPeer, type Peer, type PeerLinks, PLAIN_ROUTE, type Route } from "./links.ts";
import { Path } from "./path.ts";

/** How a link is doing with the peers that this node hears. */
export interface LinkStatus {
  /** Its subnet, or `CLUSTER_LINK`. */
  link: string;
  isUp: boolean;
  /** Node IDs, sorted. */
  downTo: string[];
}

export interface PathsEffects {
  peerId: number;
  /** Differs between the runs of an agent. */
  run: number;
  /** How long a copy or an answer may take. */
  lateMs: number;
  nowMs: () => number;
  links: Pick<PeerLinks, "send" | "redial">;
  isVoter: (peerId: number) => boolean;
  /** The voters that may relay for this node. With several links it also probes them, to tell its own failures from a peer's. */
  listRelays: () => readonly number[];
  onFrame: (from: Peer, payload: Uint8Array) => void;
  /** Frames to the peer were being lost, and a way has been found. */
  onReached: (peerId: number) => void;
  /** The links that are down to some peer have changed. */
  onFailures: (failures: LinkStatus[]) => void;
}

/** A peer counts for the status of the links for this many times `lateMs` after it was heard. */
const HEARD_FACTOR = 6;

/** Far more than a heartbeat or a question to the leader. */
const MAX_BEAT_BYTES = 4_096;

export class Paths {
  readonly #effects: PathsEffects;
  #peers = new Map<number, LinkedPeer>();
  /** Only for the peers with which frames were exchanged, because a node talks to few of a thousand. */
  readonly #paths = new Map<number, Path>();
  #hasSeveralLinks = false;
  #failures = { text: "[]", sinceMs: 0, reported: "[]" };

  constructor(effects: PathsEffects) {
    this.#effects = effects;
  }

  setPeers(peers: readonly LinkedPeer[]): void {
    this.#peers = new Map(peers.map((peer) => [peer.peerId, peer]));
    this.#hasSeveralLinks = peers.some(({ links = [] }) => links.length > 0);
    for (const [peerId, path] of this.#paths) {
      const peer = this.#peers.get(peerId);
      if (peer === undefined) this.#paths.delete(peerId);
      else path.setLinks(peer);
    }
  }

  /**
   * Returns false if the frame was dropped at once.
   * @param isQuestion the peer normally answers it at once, on the `beat` lane
   */
  send(to: number, lane: Lane, payload: Uint8Array, isQuestion: boolean): boolean {
    const path = this.#findPath(to);
    if (path === undefined) return false;
    const nowMs = this.#effects.nowMs();
    if (isQuestion) path.onAsked(nowMs);
    const relay = path.findRelay(nowMs);
    if (relay === NONE) return this.#sendDirect(to, lane, payload, PLAIN_ROUTE);
    // The links still carry the small frames, to show when they work again.
    if (lane === "beat") this.#sendDirect(to, lane, payload, PLAIN_ROUTE);
    return this.#sendDirect(relay, lane, payload, { ...PLAIN_ROUTE, target: to });
  }

  chooseLink(to: number): string {
    return this.#findPath(to)?.chooseLink(this.#effects.nowMs()) ?? CLUSTER_LINK;
  }

  onFrame(from: Peer, payload: Uint8Array, route: Route): void {
    const effects = this.#effects;
    const path = this.#findPath(from.peerId);
    if (path === undefined) return;
    const nowMs = effects.nowMs();
    const lane = route.seq === 0 ? "log" : "beat";
    if (lane === "beat") {
      const wasLost = path.isSilent(nowMs) && path.findRelay(nowMs) === NONE;
      const isNew = path.onDirect(route, nowMs);
      if (wasLost && !path.isSilent(nowMs)) effects.onReached(from.peerId);
      if (!isNew) return;
    }
    if (route.target !== NONE) {
      if (this.#mayRelay(from.peerId, path, lane, route.target, payload.length))
        this.#sendDirect(route.target, lane, payload, { ...PLAIN_ROUTE, isProbe: route.isProbe, origin: from.peerId });
    } else if (route.origin !== NONE) this.#onRelayed(from, payload, route);
    else if (route.isProbe) this.#sendDirect(from.peerId, "beat", NO_DATA, PLAIN_ROUTE);
    else if (payload.length > 0) effects.onFrame(from, payload);
  }

  /** Returns true if frames of the `log` lane may have been lost with that stream. */
  onBroken(peerId: number, link: string): boolean {
    const path = this.#findPath(peerId);
    if (path === undefined) return false;
    const nowMs = this.#effects.nowMs();
    const wasUsed = path.findRelay(nowMs) === NONE && path.chooseLink(nowMs) === link;
    path.onBroken(link, nowMs);
    return wasUsed;
  }

  /** Returns true if the peer's process has evidently exited. */
  onRefused(peerId: number, link: string): boolean {
    return this.#findPath(peerId)?.onRefused(link, this.#effects.nowMs()) === true;
  }

  /** Call this several times in `lateMs`. */
  tick(): void {
    const { lateMs, links, listRelays } = this.#effects;
    const nowMs = this.#effects.nowMs();
    for (const [peerId, path] of this.#paths) {
      path.tick(nowMs);
      if (!path.isSilent(nowMs) || nowMs - path.probedMs < lateMs / 3) continue;
      links.redial(peerId);
      this.#probe(peerId, path);
      for (const relay of listRelays())
        if (relay !== peerId) this.#sendDirect(relay, "beat", NO_DATA, { ...PLAIN_ROUTE, isProbe: true, target: peerId });
    }
    for (const peerId of this.#hasSeveralLinks ? listRelays() : []) {
      const path = this.#findPath(peerId);
      if (path === undefined || nowMs - Math.max(path.heardMs, path.probedMs) < lateMs) continue;
      path.onAsked(nowMs);
      this.#probe(peerId, path);
    }
    this.#reportFailures(nowMs);
  }

  /** Reports only what has lasted. After a stall or an outage, the links come back a few milliseconds apart. */
  #reportFailures(nowMs: number): void {
    const failures = this.#listFailures(nowMs);
    const text = JSON.stringify(failures);
    if (text !== this.#failures.text) this.#failures = { ...this.#failures, text, sinceMs: nowMs };
    if (text === this.#failures.reported || nowMs - this.#failures.sinceMs < this.#effects.lateMs) return;
    this.#failures.reported = text;
    this.#effects.onFailures(failures);
  }

  /** A peer that is not heard at all says nothing about the links. */
  #listFailures(nowMs: number): LinkStatus[] {
    const statuses = new Map<string, LinkStatus>();
    for (const [peerId, path] of this.#paths) {
      if (nowMs - path.heardMs > HEARD_FACTOR * this.#effects.lateMs) continue;
      for (const link of path.links) {
        const status = statuses.getOrInsertComputed(link, () => ({ link, isUp: false, downTo: [] }));
        if (path.isDown(link, nowMs)) status.downTo.push(this.#peers.get(peerId)!.nodeId);
        else status.isUp = true;
      }
    }
    return [...statuses.values()].flatMap((status) => (status.downTo.length === 0 ? [] : { ...status, downTo: status.downTo.toSorted() }));
  }

  /** Relayed frames share this node's own queues. So a non-voter gets only what its heartbeats and proposals to a leader need. */
  #mayRelay(origin: number, path: Path, lane: Lane, target: number, bytes: number): boolean {
    const effects = this.#effects;
    if (!effects.isVoter(effects.peerId)) return false;
    return (
      effects.isVoter(origin) || (effects.isVoter(target) && (lane === "log" || bytes <= MAX_BEAT_BYTES) && path.takeRelayBudget(bytes))
    );
  }

  /** Only a voter is believed about who has sent a frame (docs/design/never-twice.md, rule 37). */
  #onRelayed(relay: Peer, payload: Uint8Array, { origin, isProbe }: Route): void {
    const effects = this.#effects;
    const path = effects.isVoter(relay.peerId) ? this.#findPath(origin) : undefined;
    if (path === undefined) return;
    const nowMs = effects.nowMs();
    const before = path.findRelay(nowMs);
    path.onRelayed(relay.peerId, isProbe, nowMs);
    if (path.findRelay(nowMs) !== before) effects.onReached(origin);
    if (isProbe) this.#sendDirect(relay.peerId, "beat", NO_DATA, { ...PLAIN_ROUTE, target: origin });
    else if (payload.length > 0) effects.onFrame(this.#peers.get(origin)!, payload);
  }

  #probe(peerId: number, path: Path): void {
    path.probedMs = this.#effects.nowMs();
    this.#sendDirect(peerId, "beat", NO_DATA, { ...PLAIN_ROUTE, isProbe: true });
  }

  #sendDirect(to: number, lane: Lane, payload: Uint8Array, route: Route): boolean {
    const { links, run } = this.#effects;
    const path = this.#findPath(to);
    if (path === undefined) return false;
    const nowMs = this.#effects.nowMs();
    if (lane === "log") return links.send(to, lane, payload, { ...route, link: path.chooseLink(nowMs) });
    const seq = path.nextSeq();
    let isSent = false;
    for (const link of path.links)
      isSent = links.send(to, lane, payload, { ...route, link, run, seq, isLate: path.isLate(link, nowMs) }) || isSent;
    return isSent;
  }

  #findPath(peerId: number): Path | undefined {
    const peer = this.#peers.get(peerId);
    if (peer === undefined) return undefined;
    return this.#paths.getOrInsertComputed(peerId, () => {
      const path = new Path(this.#effects.lateMs);
      path.setLinks(peer);
      return path;
    });
  }
}
