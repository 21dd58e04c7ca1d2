/** Reconciles this node's networks with the cluster state, and resyncs periodically, because other software also changes host networking. */
import type { Clock } from "../../base/clock.ts";
import { asRoostError, assert, unavailable } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { formatList } from "../../base/text/words.ts";
import { abortable, withTimeout } from "../../base/async/timeout.ts";
import { ignore, logFailure, runInBackground } from "../../base/failures.ts";
import type { Change, Store } from "../../cluster/store.ts";
import type { ControllerHandle, Controllers, Requeue } from "../../cluster/controller.ts";
import { EDGE_KINDS } from "../../model/edge/edge.ts";
import { parseIp } from "../../model/network/ipv4.ts";
import { isIpv6 } from "../../model/network/ipv6.ts";
import { networkBridgeName } from "../../model/network/network.ts";

import type { NetworkStatus } from "../../model/node/node.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { FIREWALL } from "../../model/resources/firewall.ts";
import { NETWORK } from "../../model/resources/network.ts";
import { PEERING } from "../../model/resources/peering.ts";
import { VDC } from "../../model/resources/vdc.ts";
import { POOL } from "../../model/resources/pool.ts";
import { PORT_FORWARD } from "../../model/resources/port-forward.ts";
import type { Fabric, Flows, HostChange, NodeNetworks } from "../../network/fabric.ts";
import type { Event } from "../../state/outcome.ts";
import { NetworkPlanCache } from "./plan-cache.ts";
import { describeIgnoredForwards } from "./reconcile.ts";
import { stringifyShared } from "../../base/shared-json.ts";

export interface NetworksDeps {
  nodeId: string;
  store: Store;
  fabric: Fabric;
  /** Returns all addresses of a host name, the preferred IPv4 address first. */
  resolve: (host: string) => Promise<string[]>;
  /** Why a host bridge is cut off from its LAN, or null. Absent if this node joins no LANs. */
  checkLink?: (bridge: string) => string | null;
  clock: Clock;
  log: Logger;
}

export type FlowCarrier = Pick<NetworkReconciler, "readFlows" | "addFlows">;

/** How often the host is checked even if the state has not changed. */
const RESYNC_MS = 30_000;
/** Initial retry delay after an error. It doubles with each failure. */
const RETRY_MS = 2_000;
const LINK_POLL_MS = 1_000;
/** A link must stay down, or up, for this many polls. Otherwise a renegotiation would move edges, and break their connections. */
const LINK_POLLS = 3;
const HITS_REUSE_FACTOR = 10;
const FIRST_LOOKUP_MS = 1_000;
const FLOWS_LOST = "failed to carry over a migrating VM's firewall state";

/** Any event of these resource kinds, and the events below, may change what the node's networks should be. */
const RELEVANT_KINDS = [FIREWALL, NETWORK, PEERING, POOL, PORT_FORWARD, VDC]
  .map(({ name }) => name)
  .concat("edge", EDGE_KINDS)
  .map((name) => `${name}.`);
const RELEVANT_EVENTS: ReadonlySet<Event["kind"]> = new Set<Event["kind"]>([
  "fencing.changed",
  "vm.created",
  "vm.changed",
  "vm.deleted",
  "vm.guest",
  "vm.placed",
  "vm.migration",
  "cluster.setting",
  "node.state",
  "node.edited",
]);

const isRelevant = ({ kind }: Event): boolean => RELEVANT_EVENTS.has(kind) || RELEVANT_KINDS.some((prefix) => kind.startsWith(prefix));

/** These come in thousands, and no traffic waits for them unless the VM is on this node. */
const BULK_EVENTS: ReadonlySet<Event["kind"]> = new Set<Event["kind"]>(["vm.created", "vm.deleted", "vm.placed"]);
/** They are collected for a time that grows as the cost of a whole plan does. */
const BULK_DELAY = { msPerLease: 0.5, maxMs: 1_000 };

/** What a pass has applied. */
interface Applied {
  plan: NodeNetworks;
  /** What the names resolved to, and the warnings. */
  surroundings: string;
  /** The whole plan. Absent if only its NICs were new, so that it was known to differ. */
  text: string | undefined;
}

export class NetworkReconciler {
  readonly #deps: NetworksDeps;
  #statuses: NetworkStatus[] = [];
  /** Networks that were set up once. Later errors are reported but do not block VMs: in a failover, a degraded VM beats none. */
  readonly #usable = new Set<string>();
  /** The last known addresses of each host name. */
  readonly #addresses = new Map<string, string[]>();
  /** When each restricted host name was last looked up, in monotonic ms. */
  readonly #lookedUpMs = new Map<string, number>();
  readonly #unresolved = new Set<string>();
  /** The last configuration that was applied without errors, or null. */
  #applied: Applied | null = null;
  readonly #plans: NetworkPlanCache;
  /** The revision of the state whose rules were last found to be in force. */
  #rulesRevision = 0;
  #loop: ControllerHandle | undefined;
  /** What each node last reported that affects this node's networks, by node id. */
  readonly #reports = new Map<string, string>();
  /** By network id: why its LAN link is down, and for how many polls the host has said otherwise. */
  #links = new Map<string, { problem: string | null; polls: number }>();
  #ownKey: string | undefined;
  #hits: { expiresMs: number; counts: Promise<ReadonlyMap<string, number>> } | null = null;
  #retryMs = RETRY_MS;
  /** The next pass also checks the host, even if the state has not changed. */
  #fullResync = false;
  /** When the host must be checked again, in monotonic ms. */
  #resyncAtMs = Infinity;
  readonly #stopping = new AbortController();
  #notifyChange = (): void => {};
  #notifyLinksChanged = (): void => {};

  constructor(deps: NetworksDeps) {
    this.#deps = deps;
    this.#plans = new NetworkPlanCache(deps.nodeId);
  }

  /** Calls the listener when `statuses` or `wireguardKey` changes. */
  onChange(listener: () => void): void {
    this.#notifyChange = listener;
  }

  /** Calls the listener when another program has taken an interface down, or out of its bridge. */
  onLinksChanged(listener: () => void): void {
    this.#notifyLinksChanged = listener;
  }

  /** Resolves once the networks in the local state exist. From then on, they follow the state. */
  async start(controllers: Controllers): Promise<void> {
    const { store, fabric, checkLink } = this.#deps;
    this.#loop = controllers.start({
      name: "network-reconciler",
      duringReview: "runs",
      watches: (change) => this.#isUrgent(change),
      retryMs: { first: RETRY_MS, max: RESYNC_MS },
      reconcile: () => this.#reconcile(),
    });
    const hasLans = (): boolean => this.#links.size > 0 || [...store.view().networks.values()].some(({ lan }) => lan !== undefined);
    if (checkLink !== undefined)
      controllers.start({
        name: "lan-link-monitor",
        duringReview: "runs",
        isActive: hasLans,
        resyncMs: LINK_POLL_MS,
        reconcile: () => this.#pollLinks(checkLink),
      });
    const resync = (what: HostChange): void => {
      this.#requestResync();
      if (what === "links") this.#notifyLinksChanged();
    };
    runInBackground("watching the host's network", fabric.watch?.(resync, this.#stopping.signal));
    await this.#loop.settled();
  }

  /** VMs keep their networks while the agent is stopped. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    this.#loop?.stop();
    await this.#loop?.settled();
  }

  /** Resolves once the host has been brought in line with the current state. */
  async applied(): Promise<void> {
    assert(this.#loop !== undefined, "the networks have been started");
    await this.#loop.reconcileNow();
  }

  /** Removes all networks from the host. Call it after `stop`. */
  async remove(): Promise<void> {
    await this.#deps.fabric.apply({ networks: [], nics: [], underlay: { own: "", others: [] } }, true);
  }

  /**
   * Resolves once the rules for the current state are in force, with false if this node filters no packets.
   * @throws RoostError if they could not be loaded
   */
  async applyRules(signal: AbortSignal): Promise<boolean> {
    await abortable(this.applied(), signal);
    const problem = this.#deps.fabric.rulesProblem ?? "";
    if (problem !== "") throw unavailable("firewall-failed", `cannot load the firewall rules: ${problem}`);
    return this.#deps.fabric.mode === "bridged";
  }

  /** The revision of the state whose rules are in force, after a try to reach `wanted`. */
  async confirmRules(wanted: number): Promise<number> {
    if (this.#rulesRevision < wanted) await this.applied();
    return this.#rulesRevision;
  }

  /** In the order of the networks' numbers. */
  statuses(): readonly NetworkStatus[] {
    return this.#statuses.map((status) => {
      const down = this.#links.get(status.networkId)?.problem ?? null;
      if (down === null) return status;
      // A bridge that was never there has a problem that says how to create it.
      const problem = this.#usable.has(status.networkId)
        ? `${down}; check the cable, the switch port and the host's network configuration`
        : status.problem;
      return { ...status, problem, isLinkDown: true };
    });
  }

  get wireguardKey(): string | undefined {
    return this.#ownKey;
  }

  /** nft reads the whole ruleset to list counters. So callers share a result for longer, the longer it took. */
  readFirewallHits(): Promise<ReadonlyMap<string, number>> {
    const { fabric, clock } = this.#deps;
    const startMs = clock.monotonicMs();
    if (this.#hits !== null && startMs < this.#hits.expiresMs) return this.#hits.counts;
    const counts = fabric.readFirewallHits?.() ?? Promise.resolve(new Map());
    const hits: { expiresMs: number; counts: typeof counts } = {
      expiresMs: Infinity,
      counts: counts.finally(() => (hits.expiresMs = startMs + HITS_REUSE_FACTOR * (clock.monotonicMs() - startMs))),
    };
    this.#hits = hits;
    return hits.counts;
  }

  /** Never rejects, like `addFlows`. Without its flows, a migrated VM only has to send first on each connection. */
  async readFlows({ definition }: Vm): Promise<Flows> {
    const reading = this.#deps.fabric.readFlows?.(definition.nics.map(({ mac }) => mac));
    return (await reading?.catch(logFailure(this.#deps.log, FLOWS_LOST, { vm: definition.name }))) ?? {};
  }

  async addFlows({ definition }: Vm, flows: Flows): Promise<void> {
    const macs = definition.nics.map(({ mac }) => mac);
    await this.#deps.fabric.addFlows?.(macs, flows).catch(logFailure(this.#deps.log, FLOWS_LOST, { vm: definition.name }));
  }

  /** Bridges of networks on which VMs can be started here. */
  bridges(): string[] {
    const { networks } = this.#deps.store.view();
    return this.#statuses.flatMap(({ networkId }) => {
      const network = networks.get(networkId);
      return network === undefined || !this.#usable.has(networkId) ? [] : [networkBridgeName(network)];
    });
  }

  /** Problem messages, each prefixed with its network's name. */
  problems(): string[] {
    const { networks } = this.#deps.store.view();
    return this.statuses().flatMap(({ networkId, problem }) =>
      problem === "" ? [] : [`network ${networks.get(networkId)?.name ?? networkId}: ${problem}`],
    );
  }

  /** Asks for a later pass if the change can wait. */
  #isUrgent(change: Change): boolean {
    const { view, events } = change;
    const relevant = events.filter(isRelevant);
    const claimed = view.claimsByNode.get(this.#deps.nodeId);
    if (this.#hasNewReports(change) || relevant.some(({ kind, subjectId }) => !BULK_EVENTS.has(kind) || claimed?.has(subjectId)))
      return true;
    if (relevant.length > 0) this.#loop?.wake(Math.min(Math.floor(view.leases.size * BULK_DELAY.msPerLease), BULK_DELAY.maxMs));
    return false;
  }

  /** No event announces a node's new WireGuard key, addresses or mounts. */
  #hasNewReports({ changedIds, view }: Change): boolean {
    let isNew = false;
    for (const id of changedIds) {
      const info = view.nodes.get(id)?.info;
      if (info === undefined || info === null) continue;
      const report = JSON.stringify([info.wireguardKey, info.addresses, info.pools.map(({ mount }) => mount)]);
      if (report === this.#reports.get(id)) continue;
      this.#reports.set(id, report);
      isNew = true;
    }
    return isNew;
  }

  #requestResync(): void {
    this.#fullResync = true;
    this.#loop?.wake();
  }

  async #reconcile(): Promise<Requeue> {
    const { clock, store, fabric } = this.#deps;
    this.#fullResync ||= clock.monotonicMs() >= this.#resyncAtMs;
    const { index } = store.view();
    await this.#apply();
    // After a failure, no revision holds: a label or a deletion changes the rules too, without any firewall's revision showing it.
    this.#rulesRevision = (fabric.rulesProblem ?? "") === "" ? index : 0;
    return { afterMs: Math.max(0, this.#resyncAtMs - clock.monotonicMs()) };
  }

  async #apply(): Promise<void> {
    const { store, nodeId, fabric, clock, log } = this.#deps;
    const { plan: named, isNew } = this.#plans.get(store.view());
    // This also resolves the labels in rules, before the state changes again.
    const text = isNew ? stringifyShared(named) : undefined;
    const { wanted, unknown } = await this.#resolveHosts(named);
    const names = (named.restricted ?? []).flatMap(({ addresses }) => addresses.filter((host) => this.#unresolved.has(host)));
    const unresolved =
      names.length === 0
        ? ""
        : `cannot block VMs from reaching ${formatList(names)}, because this node cannot resolve the name; add the name to DNS or /etc/hosts`;
    const ignored = describeIgnoredForwards(store.view(), nodeId);
    const surroundings = JSON.stringify([
      wanted.underlay,
      wanted.tunnel,
      wanted.restricted?.map(({ addresses }) => addresses),
      [...ignored],
      unresolved,
    ]);
    const fullResync = this.#fullResync || this.#applied === null;
    const last = this.#applied;
    const isSamePlan = last?.plan === named || (text !== undefined && last?.text === text);
    const applied = { plan: named, surroundings, text: isSamePlan ? last?.text : text };
    if (isSamePlan && last?.surroundings === surroundings && !fullResync) {
      this.#applied = applied;
      return;
    }
    this.#fullResync = false;
    const problems = await fabric.apply(wanted, fullResync);
    this.#applied = problems.size === 0 && unknown === "" ? applied : null;
    const statuses = wanted.networks.map(({ id, own, lan }): NetworkStatus => {
      const problem =
        problems.get(id) ??
        (own === null && lan === undefined && fabric.mode === "bridged" ? "the subnet has no free address for this node" : "");
      if (problem === "") this.#usable.add(id);
      return {
        networkId: id,
        mode: fabric.mode,
        problem: problem === "" ? (fabric.warnings?.get(id) ?? ignored.get(id) ?? (unknown || unresolved)) : problem,
      };
    });
    const dueMs = statuses.length === 0 ? Infinity : clock.monotonicMs() + (this.#applied === null ? this.#retryMs : RESYNC_MS);
    // Any other pass may not have looked at the host. If it postponed the next check, a busy cluster would never have one.
    this.#resyncAtMs = fullResync ? dueMs : Math.min(dueMs, this.#resyncAtMs);
    this.#retryMs = this.#applied === null ? Math.min(2 * this.#retryMs, RESYNC_MS) : RETRY_MS;
    if (JSON.stringify(statuses) === JSON.stringify(this.#statuses) && fabric.wireguardKey === this.#ownKey) return;
    this.#ownKey = fabric.wireguardKey;
    this.#statuses = statuses;
    for (const { networkId, problem } of statuses) if (problem !== "") log.warn("network has a problem", { networkId, problem });
    this.#notifyChange();
  }

  /** Nodes have host names or IP addresses. A node whose name does not resolve is omitted. */
  async #resolveHosts(wanted: NodeNetworks): Promise<{ wanted: NodeNetworks; unknown: string }> {
    // A joining node is not in the state yet, and needs no networks.
    if (wanted.networks.length === 0) return { wanted: { ...wanted, underlay: { own: "", others: [] } }, unknown: "" };
    const unknown: string[] = [];
    const ipOf = async (host: string): Promise<string[]> => {
      try {
        const found = await this.#deps.resolve(host);
        if (isIpv6(found[0] ?? "")) throw unavailable("no-address", "it has no IPv4 address");
        this.#addresses.set(host, found);
      } catch (thrown) {
        if (!this.#addresses.has(host)) unknown.push(`${host}: ${asRoostError(thrown).message}`);
      }
      return this.#addresses.get(host)?.slice(0, 1) ?? [];
    };
    const [own = ""] = await ipOf(wanted.underlay.own);
    const others = (await Promise.all(wanted.underlay.others.map(ipOf))).flat();
    const reason =
      unknown.length === 0
        ? ""
        : `VMs on other nodes may be unreachable, because the addresses of those nodes could not be resolved (${unknown.join("; ")})`;
    const peers = (wanted.tunnel?.peers ?? []).flatMap((peer) => {
      const host = this.#addresses.get(peer.host)?.[0];
      return host === undefined ? [] : [{ ...peer, host }];
    });
    const tunnel = wanted.tunnel === undefined ? {} : { tunnel: { ...wanted.tunnel, peers } };
    const restricted = await Promise.all(
      // Only bridged networks have rules that need the addresses.
      (this.#deps.fabric.mode === "bridged" ? (wanted.restricted ?? []) : []).map(async (group) => {
        const addresses = await Promise.all(group.addresses.map((host) => this.#resolveCached(host)));
        return { ...group, addresses: [...new Set(addresses.flat())].toSorted() };
      }),
    );
    return { wanted: { ...wanted, ...tunnel, restricted, underlay: { own, others } }, unknown: reason };
  }

  /** Returns the last known addresses and refreshes them in the background, because a slow DNS server must not delay a VM's rules. */
  async #resolveCached(host: string): Promise<string[]> {
    if (parseIp(host) !== null || isIpv6(host)) return [host];
    const { clock, resolve, log } = this.#deps;
    const known = this.#addresses.get(host) ?? [];
    if (clock.monotonicMs() - (this.#lookedUpMs.get(host) ?? -Infinity) < RESYNC_MS) return known;
    const isFirstLookup = !this.#lookedUpMs.has(host);
    this.#lookedUpMs.set(host, Infinity);
    const refresh = async (): Promise<void> => {
      const found = (await resolve(host).catch(logFailure(log, "failed to resolve a name", { host, level: "debug" }))) ?? known;
      this.#lookedUpMs.set(host, clock.monotonicMs());
      if (found.length > 0) this.#addresses.set(host, found);
      if (found.length === 0) this.#unresolved.add(host);
      else this.#unresolved.delete(host);
      this.#loop?.wake();
    };
    const refreshed = refresh();
    // Otherwise a restarted agent would briefly replace its predecessor's rules with ones that lack this host.
    if (isFirstLookup) await withTimeout(refreshed, FIRST_LOOKUP_MS, `resolving ${host}`, clock).catch(ignore("timeout"));
    return this.#addresses.get(host) ?? [];
  }

  #pollLinks(checkLink: (bridge: string) => string | null): void {
    const { store, log } = this.#deps;
    const before = this.#links;
    const lans = [...store.view().networks.values()].flatMap(({ id, lan }) => (lan === undefined ? [] : { id, bridge: lan.bridge }));
    const found = new Map([...new Set(lans.map(({ bridge }) => bridge))].map((bridge) => [bridge, checkLink(bridge)]));
    this.#links = new Map();
    for (const { id, bridge } of lans) {
      const problem = found.get(bridge) ?? null;
      const last = before.get(id);
      const isUnconfirmed = last !== undefined && (last.problem === null) !== (problem === null) && last.polls + 1 < LINK_POLLS;
      this.#links.set(id, isUnconfirmed ? { ...last, polls: last.polls + 1 } : { problem, polls: 0 });
    }
    const changed = [...this.#links].filter(([id, { problem }]) => problem !== (before.get(id)?.problem ?? null));
    for (const [networkId, { problem }] of changed) log.info("LAN link changed", { networkId, state: problem ?? "up" });
    // A bridge that was recreated has lost roost's port.
    if (changed.some(([, { problem }]) => problem === null)) this.#requestResync();
    if (changed.length > 0) this.#notifyChange();
  }
}
