/** What the API does for networks, firewalls and VPNs besides the standard methods. */
import { parseIp } from "../../model/network/ipv4.ts";
import { toIpv6 } from "../../model/network/network.ts";
import { type ApiHandlers, type CallContext, readState, serveRead, callLimits } from "../context.ts";
import { listObservedLeases } from "../../model/network/vm-addresses.ts";
import { findNetwork, findVm, paginateByKey } from "../lookup.ts";
import { invalid, notFound } from "../../base/errors.ts";
import { ConnectionExplainer, parseTraffic, resolveConnection } from "../../model/network/explain-connection.ts";
import { formatRuleKey, listRules } from "../../model/network/firewall.ts";
import { normalizeIp6 } from "../../model/network/ipv6.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { getCounterName } from "../../network/firewall/tables.ts";
import { unfiltered } from "../auth/vdc-scope.ts";
import { formatPeerConfig, KEY_PLACEHOLDER, type Vpn, type VpnPeer } from "../../model/edge/vpn.ts";
import type { View } from "../../model/view.ts";
import { generateKeys } from "../../network/wireguard.ts";
import { describePath } from "../../model/network/format-paths.ts";
import { PATH_STATES, PathTracer } from "../../model/network/inbound-paths.ts";
import { mapSliced } from "../../base/async/time-slicing.ts";
import { listClusterNodes, queryNodes } from "../../cluster/node-calls.ts";
import { findFirewallsRevision } from "../../model/health/applied.ts";
import { waitForRules } from "./firewall-rollout.ts";

const MAX_PATHS = 50;
/** Each port of each load balancer is a path to each of its members, so a vdc can have millions. */
const MAX_TRACED_PATHS = 20_000;

export const networkService: ApiHandlers<"NetworkService"> = {
  ListLeases: serveRead((view, request) => {
    const only = request.network === "" ? null : findNetwork(view, request.network).id;
    const observed = new Set([...view.networks.values()].flatMap((network) => listObservedLeases(view, network)));
    const all = [...view.leases.values(), ...observed].filter(({ networkId }) => only === null || networkId === only);
    const { rows, nextPageToken } = paginateByKey(all, ({ ip, mac }) => `${String(parseIp(ip) ?? 0).padStart(10, "0")} ${mac}`, request);
    const leases = rows.map((lease) => {
      const { ip, mac, networkId, vmId } = lease;
      const network = view.networks.get(networkId);
      return {
        ip,
        ip6: toIpv6(network ?? {}, ip) ?? "",
        mac,
        network: network?.name ?? networkId,
        vm: view.vms.get(vmId)?.definition.name ?? vmId,
        vmId,
        observed: observed.has(lease),
      };
    });
    return { leases, nextPageToken };
  }),
};

export async function readLocalHits({ subsystems }: CallContext, counters: readonly string[]): Promise<{ hits: number[] }> {
  const hitsByCounter = await subsystems.host.readFirewallHits();
  return { hits: counters.map((counter) => hitsByCounter.get(counter) ?? 0) };
}

/** Hit counters, which each node keeps for itself, and connection tests. */
export const firewallService: ApiHandlers<"FirewallService"> = {
  async GetFirewallHits({ name }, context) {
    // A stale read, because counters do not depend on quorum.
    const view = context.store.view();
    const firewall = view.firewalls.get(name);
    if (firewall === undefined) throw notFound("firewall", name, "list firewalls with `roost firewall list`");
    const rules = listRules(firewall);
    const counters = rules.map((ref) => getCounterName(formatRuleKey(ref)));
    const hosts = listClusterNodes(view).filter(({ witness }) => witness !== true);
    const answers = await queryNodes(context, hosts, async (client) => {
      if (client === null) return await readLocalHits(context, counters);
      return await client.call("InternalHostService", "GetRuleCounters", { counters }, callLimits(context));
    });
    return {
      rules: rules.map((ref, i) => {
        const hits = answers.reduce((sum, { answer }) => sum + Math.max(0, answer?.hits[i] ?? 0), 0);
        return { direction: ref.direction, action: ref.action, rule: ref.rule, hits };
      }),
      unreachableNodes: answers.flatMap(({ node, why }) => (why === "" ? [] : [{ node: node.name, reason: why }])),
    };
  },

  async ExplainConnection(request, context) {
    const { view: visible } = await readState(context, request.consistency);
    const find = (text: string): Vm | string => (parseIp(text) === null ? (normalizeIp6(text) ?? findVm(visible, text)) : text);
    // Cluster-wide firewalls and other vdcs' networks also decide on a tenant's traffic.
    const view = unfiltered(visible);
    const ends = [find(request.source), find(request.destination)] as const;
    const connection = resolveConnection(view, [...ends], request.traffic, request.ipv6);
    const checks = new ConnectionExplainer(view, visible).explain(connection);
    const sourceAddress = connection.source.address;
    const destinationAddress = connection.destination.address;
    const vmIds = ends.flatMap((end) => (typeof end === "string" ? [] : end.id));
    const warnings = await waitForRules(context, vmIds, findFirewallsRevision(view));
    return { allowed: checks.every(({ allowed }) => allowed), sourceAddress, destinationAddress, checks, warnings };
  },

  ListInboundPaths: serveRead(async (view, { vm, via, source, traffic: typed }, context) => {
    const traffic = /^\d+$/.test(typed) ? `tcp/${typed}` : typed;
    if (traffic !== "") parseTraffic(traffic, false);
    if (source !== "" && parseIp(source) === null) throw invalid("source", "expected an IPv4 address, such as 203.0.113.7");
    const tracer = new PathTracer(unfiltered(view), view, context.nowMs());
    const vms =
      vm === ""
        ? [...view.vms.values()].filter(({ desired }) => !desired.deleted && (via !== "" || desired.power === "on"))
        : [findVm(view, vm)];
    let total = 0;
    const traces = await mapSliced(context, vms, (one) => {
      const found = total > MAX_TRACED_PATHS ? [] : tracer.listPaths(one, { source, traffic }, via);
      total += found.length;
      return found;
    });
    const ranked = await mapSliced(context, traces.flat().slice(0, MAX_TRACED_PATHS), (trace) => {
      const path = trace();
      return { path, rank: `${PATH_STATES.indexOf(path.state)} ${describePath(path)}` };
    });
    const worst = ranked.toSorted((a, b) => a.rank.localeCompare(b.rank)).slice(0, MAX_PATHS);
    return { paths: worst.map(({ path }) => path), total: ranked.length, truncated: total > MAX_TRACED_PATHS };
  }),
};

/** A peer's private key exists only for the duration of the call that creates the peer. */
const peerKeys = new WeakMap<CallContext, string>();

/** Generates the WireGuard keys of a new VPN. */
export async function addVpnKeys(vpn: Vpn, before: Vpn | undefined): Promise<Vpn> {
  return before === undefined ? { ...vpn, ...generateKeys() } : vpn;
}

export async function addPeerKey(peer: VpnPeer, _before: unknown, _view: View, context: CallContext): Promise<VpnPeer> {
  if (peer.publicKey !== "") return peer;
  const { publicKey, privateKey } = generateKeys();
  peerKeys.set(context, privateKey);
  return { ...peer, publicKey };
}

export function revealPeerKey(peer: VpnPeer, _request: unknown, context: CallContext): { config?: string } {
  const view = context.store.view();
  const vpn = view.vpns.get(peer.vpnId);
  const key = peerKeys.get(context);
  return vpn === undefined || key === undefined ? {} : { config: formatPeerConfig(view, vpn, peer).replace(KEY_PLACEHOLDER, key) };
}
