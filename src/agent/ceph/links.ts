/** Watches this node's links in the storage network, and isolates it if `planIsolation` chooses it (docs/design/network-storage.md). */
import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/log.ts";
import type { Store } from "../../cluster/store.ts";
import { findCeph, listDaemonHosts } from "../../model/ceph/ceph.ts";
import { isIsolated, planIsolation } from "../../model/ceph/links.ts";
import type { NodeCeph } from "../../model/ceph/node-info.ts";
import { listNodes } from "../../model/node/choose.ts";
import { type LinkProbe, probeLink as probeWithTcp } from "./link-probe.ts";

export interface LinkEffects {
  nodeId: string;
  store: Pick<Store, "view" | "leadership">;
  clock: Clock;
  log: Logger;
  /** Replaced in tests. */
  probeLink?: (address: string) => Promise<LinkProbe>;
}

/** In a row. */
const FAILED_PROBES = 3;
/** A probe has eight packets, so this is a loss of about 1%. A link counts as lossy until a whole window has had no loss. */
const LOSS = { probes: 4, window: 60 };
const DOWN: LinkProbe = { state: "down", hasLoss: false };
/** After a failure of the whole network, the first report blames one node. This is longer than the others take to follow. */
const CHOSEN_MS = 6_000;
/** A switch port that is only renegotiating should not cost a VM its memory. */
const STRANDED_MS = 15_000;
/** A link that flaps faster than this stalls the other nodes only once. */
const STABLE_MS = 60_000;
/** The prediction can be wrong. If the storage stays blocked this long without the node, it returns, and does not leave again for a while. */
const HARM_MS = 60_000;
const HOLD_MS = 10 * 60_000;

interface Link {
  /** The last `LOSS.window` probes, oldest first. */
  probes: LinkProbe[];
  isLossy: boolean;
}

export class LinkMonitor {
  readonly #effects: LinkEffects;
  /** By node. */
  #links = new Map<string, Link>();
  #chosenSinceMs: number | null = null;
  #isolatedUntilMs = -Infinity;
  #harmlessMs = 0;
  #heldUntilMs = -Infinity;

  constructor(effects: LinkEffects) {
    this.#effects = effects;
  }

  describe(): Pick<NodeCeph, "unreachable" | "dropsLargePackets" | "lossy" | "isolated"> {
    const list = (matches: (link: Link) => boolean): string[] => [...this.#links].flatMap(([id, link]) => (matches(link) ? id : []));
    const unreachable = list((link) => keepsFailing(link, ({ state }) => state !== "up"));
    const dropsLargePackets = list((link) => keepsFailing(link, ({ state }) => state === "drops-large-packets"));
    const lossy = list(({ isLossy }) => isLossy);
    const isolated = this.#effects.clock.monotonicMs() < this.#isolatedUntilMs;
    return {
      ...(unreachable.length > 0 && { unreachable }),
      ...(dropsLargePackets.length > 0 && { dropsLargePackets }),
      ...(lossy.length > 0 && { lossy }),
      ...(isolated && { isolated }),
    };
  }

  /** True if this node's VMs have waited long enough for a storage that has provably continued without it. */
  isStranded(): boolean {
    const { store, nodeId, clock } = this.#effects;
    const status = findCeph(store.view())?.status ?? null;
    if (clock.monotonicMs() - (this.#chosenSinceMs ?? Infinity) < CHOSEN_MS + STRANDED_MS || status === null) return false;
    const isServing = status.problem === undefined && status.unsettled !== true && status.groups.inactive === 0;
    const serving = new Set(status.disks.flatMap(({ id, isUp }) => (isUp ? (store.view().cephDisks.get(id)?.nodeId ?? []) : [])));
    // A monitor that is out of reach blocks no I/O.
    const isBlocked = this.describe().unreachable?.some((id) => serving.has(id)) === true;
    return isServing && !serving.has(nodeId) && isBlocked && isIsolated(store.view(), nodeId);
  }

  async check(): Promise<void> {
    const { store, nodeId, clock, log, probeLink = probeWithTcp } = this.#effects;
    const hosts = listDaemonHosts(store.view());
    const peers = listNodes(store.view().nodes.values(), { state: "responsive" }).filter(
      ({ id, info }) => id !== nodeId && info?.ceph !== undefined && hosts.has(id),
    );
    // A node has no address while its interface has no carrier.
    const probes = await Promise.all(
      peers.map(async ({ info }) => (info!.ceph!.address === null ? DOWN : await probeLink(info!.ceph!.address))),
    );
    // Without a leader, the cluster network has failed too, which is the keeper's business.
    const judged = store.leadership().leaderNodeId === null ? [] : peers;
    this.#links = new Map(judged.map(({ id }, index) => [id, addProbe(this.#links.get(id), probes[index]!)]));
    const { nodes, obstacle } = planIsolation(store.view());
    const nowMs = clock.monotonicMs();
    const wasIsolated = nowMs < this.#isolatedUntilMs;
    const status = findCeph(store.view())?.status;
    if (!wasIsolated || (status?.problem === undefined && status?.groups.inactive === 0)) this.#harmlessMs = nowMs;
    else if (nowMs - this.#harmlessMs > HARM_MS) this.#heldUntilMs = nowMs + HOLD_MS;
    const isAllowed = obstacle === null && nowMs >= this.#heldUntilMs;
    const isChosen = isAllowed && nodes.some(({ id }) => id === nodeId);
    this.#chosenSinceMs = isChosen ? (this.#chosenSinceMs ?? nowMs) : null;
    if (!isAllowed) this.#isolatedUntilMs = -Infinity;
    else if (isChosen && (wasIsolated || nowMs - this.#chosenSinceMs! >= CHOSEN_MS)) this.#isolatedUntilMs = nowMs + STABLE_MS;
    if (!wasIsolated && nowMs < this.#isolatedUntilMs) log.warn("leaving the cluster storage until this node's links work again");
  }
}

function addProbe(link: Link | undefined, probe: LinkProbe): Link {
  const probes = [...(link?.probes ?? []), probe].slice(-LOSS.window);
  const losses = probes.filter(({ hasLoss }) => hasLoss).length;
  return { probes, isLossy: losses >= (link?.isLossy === true ? 1 : LOSS.probes) };
}

function keepsFailing({ probes }: Link, hasFailed: (probe: LinkProbe) => boolean): boolean {
  return probes.slice(-FAILED_PROBES).filter(hasFailed).length === FAILED_PROBES;
}
