/** Keeps this node's networks as the cluster's state says, and looks again from time to time: other programs change a host's network, too. */
import type { Clock } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { Change, Store } from "../../cluster/store.ts";
import { bridgeOf } from "../../model/network/bridge.ts";

import type { NetworkStatus } from "../../model/node.ts";
import type { Fabric, NodeNetworks } from "../../network/fabric.ts";
import type { Event } from "../../state/outcome.ts";
import { wantedNetworks } from "./reconcile.ts";

export interface NetworksDeps {
  nodeId: string;
  store: Store;
  fabric: Fabric;
  /** The IPv4 address of a host that is called by its name. */
  resolve: (host: string) => Promise<string>;
  clock: Clock;
  log: Logger;
}

/** So often the host is looked at although the state says nothing new. */
const LOOK_MS = 30_000;
/** So long after something went wrong; twice as long each time that it is still wrong. */
const AGAIN_MS = 2_000;

/** Events after which the node's networks may have to be others. */
const ABOUT: ReadonlySet<Event["kind"]> = new Set<Event["kind"]>([
  "network.created",
  "network.changed",
  "network.deleted",
  "network.forward",
  "firewall.changed",
  "vm.created",
  "vm.changed",
  "vm.deleted",
  "vm.placed",
  "vm.migration",
  "cluster.setting",
  "node.state",
  "node.edited",
]);

export class Networks {
  readonly #deps: NetworksDeps;
  #statuses: NetworkStatus[] = [];
  /**
   * Networks that were as they should be once. What goes wrong later is told, and keeps no VM from this node: in an emergency a VM that has to be
   * looked after is better than none.
   */
  readonly #usable = new Set<string>();
  /** Addresses of hosts by name, as they were known last. */
  readonly #addresses = new Map<string, string>();
  /** What was applied last, without fault; null: nothing, or it had one. */
  #applied: string | null = null;
  #running: Promise<void> | null = null;
  /** WireGuard keys by node id, as the state had them last. */
  readonly #keys = new Map<string, string>();
  #ownKey: string | undefined;
  #againMs = AGAIN_MS;
  #again = false;
  /** The next pass compares the host, too, even if the state says nothing new. */
  #looksAnew = false;
  readonly #ending = new AbortController();
  #changed = (): void => {};
  #stop = (): void => {};
  #cancelLook = (): void => {};

  constructor(deps: NetworksDeps) {
    this.#deps = deps;
  }

  /** Calls back when `statuses` or `wireguardKey` says something else. */
  onChange(listener: () => void): void {
    this.#changed = listener;
  }

  /** Resolves when the networks that the local state knows are there. From then on they follow the state. */
  async start(): Promise<void> {
    this.#stop = this.#deps.store.subscribe((change) => {
      if (this.#hasNewKeys(change) || change.events.some(({ kind }) => ABOUT.has(kind))) void this.#follow();
    });
    void this.#deps.fabric.watch?.(() => this.#look(), this.#ending.signal);
    await this.#follow();
  }

  /** VMs keep their networks while no agent is there. */
  async stop(): Promise<void> {
    this.#ending.abort();
    this.#stop();
    this.#cancelLook();
    await this.#running;
  }

  /** Takes all of them off the host, after `stop`. */
  async remove(): Promise<void> {
    await this.#deps.fabric.apply({ networks: [], nics: [], underlay: { own: "", others: [] } }, true);
  }

  /** In the order of the networks' numbers. */
  statuses(): readonly NetworkStatus[] {
    return this.#statuses;
  }

  get wireguardKey(): string | undefined {
    return this.#ownKey;
  }

  /** Bridges of networks on which VMs can be started here. */
  bridges(): string[] {
    const { networks } = this.#deps.store.view();
    return this.#statuses.flatMap(({ networkId }) => {
      const network = networks?.get(networkId);
      return network === undefined || !this.#usable.has(networkId) ? [] : [bridgeOf(network)];
    });
  }

  /** What is wrong, each with its network's name, for people. */
  problems(): string[] {
    const { networks } = this.#deps.store.view();
    return this.#statuses.flatMap(({ networkId, problem }) =>
      problem === "" ? [] : [`network ${networks?.get(networkId)?.name ?? networkId}: ${problem}`],
    );
  }

  /** A node has another key after each boot, and no event tells of it. */
  #hasNewKeys({ changedIds, view }: Change): boolean {
    let isNew = false;
    for (const id of changedIds) {
      const key = view.nodes.get(id)?.info?.wireguardKey;
      if (key === undefined || key === this.#keys.get(id)) continue;
      this.#keys.set(id, key);
      isNew = true;
    }
    return isNew;
  }

  /** One pass at a time; what comes meanwhile is looked at in one more. */
  async #follow(): Promise<void> {
    this.#again = true;
    await (this.#running ??= this.#passes());
  }

  async #passes(): Promise<void> {
    // Whoever calls in this turn of the event loop finds it running.
    await Promise.resolve();
    while (this.#again && !this.#ending.signal.aborted) {
      this.#again = false;
      await this.#pass();
    }
    this.#running = null;
  }

  async #pass(): Promise<void> {
    const { store, nodeId, fabric, log } = this.#deps;
    const { wanted, unknown } = await this.#resolved(wantedNetworks(store.view(), nodeId));
    const text = JSON.stringify(wanted);
    const looksAnew = this.#looksAnew || this.#applied === null;
    if (text === this.#applied && !looksAnew) return;
    this.#looksAnew = false;
    const problems = await fabric.apply(wanted, looksAnew);
    this.#applied = problems.size === 0 && unknown === "" ? text : null;
    const statuses = wanted.networks.map(({ id, own, lan }): NetworkStatus => {
      const problem =
        problems.get(id) ??
        (own === null && lan === undefined && fabric.mode === "bridged" ? "the subnet has no address left for this node" : "");
      if (problem === "") this.#usable.add(id);
      return { networkId: id, mode: fabric.mode, problem: problem === "" ? (fabric.warnings?.get(id) ?? unknown) : problem };
    });
    if (statuses.length > 0) this.#lookAgain(this.#applied === null ? this.#againMs : LOOK_MS);
    this.#againMs = this.#applied === null ? Math.min(2 * this.#againMs, LOOK_MS) : AGAIN_MS;
    if (JSON.stringify(statuses) === JSON.stringify(this.#statuses) && fabric.wireguardKey === this.#ownKey) return;
    this.#ownKey = fabric.wireguardKey;
    this.#statuses = statuses;
    for (const { networkId, problem } of statuses) if (problem !== "") log.warn("a network is not as it should be", { networkId, problem });
    this.#changed();
  }

  /** Nodes are called by name or address; a name that nobody knows leaves its node out. */
  async #resolved(wanted: NodeNetworks): Promise<{ wanted: NodeNetworks; unknown: string }> {
    // As long as a node joins, it is not in the state, and nothing is asked of it.
    if (wanted.networks.length === 0) return { wanted: { ...wanted, underlay: { own: "", others: [] } }, unknown: "" };
    const unknown: string[] = [];
    const ipOf = async (host: string): Promise<string[]> => {
      try {
        const ip = await this.#deps.resolve(host);
        this.#addresses.set(host, ip);
      } catch (thrown) {
        if (!this.#addresses.has(host)) unknown.push(`${host}: ${asRoostError(thrown).message}`);
      }
      const known = this.#addresses.get(host);
      return known === undefined ? [] : [known];
    };
    const [own = ""] = await ipOf(wanted.underlay.own);
    const others = (await Promise.all(wanted.underlay.others.map(ipOf))).flat();
    const why =
      unknown.length === 0 ? "" : `VMs on other nodes may not be reached, for their addresses are not known (${unknown.join("; ")})`;
    const peers = (wanted.tunnel?.peers ?? []).flatMap((peer) => {
      const host = this.#addresses.get(peer.host);
      return host === undefined ? [] : [{ ...peer, host }];
    });
    const tunnel = wanted.tunnel === undefined ? {} : { tunnel: { ...wanted.tunnel, peers } };
    return { wanted: { ...wanted, ...tunnel, underlay: { own, others } }, unknown: why };
  }

  #lookAgain(afterMs: number): void {
    this.#cancelLook();
    if (this.#ending.signal.aborted) return;
    this.#cancelLook = this.#deps.clock.after(afterMs, () => this.#look());
  }

  #look(): void {
    this.#looksAnew = true;
    void this.#follow();
  }
}
