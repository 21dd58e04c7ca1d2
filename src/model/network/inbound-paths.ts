/** The paths from outside the cluster to a VM, hop by hop: the entry point, the firewalls, and the VM's NIC. Pure. */
import { capitalize, formatList } from "../../base/text/words.ts";
import type { InboundPath__Output as Path, PathHop__Output as Hop } from "../../gen/roost/v1/firewall.ts";
import { listCertificates } from "../edge/certificate.ts";
import { describeEdge } from "../edge/info.ts";
import { isSelected, listListeners, type LoadBalancer, toMember } from "../edge/load-balancer.ts";
import { findHeldAddress } from "../edge/nat.ts";
import type { View } from "../view.ts";
import { formatVmState } from "../vm/lifecycle.ts";
import type { Vm } from "../vm/vm.ts";
import { ConnectionExplainer, listEndpoints, parseTraffic } from "./explain-connection.ts";
import { combineFirewalls, describeFilter, type Firewall, listAllowedSources, listVmFirewalls } from "./firewall.ts";
import { judgePortForward } from "./forward-status.ts";
import { isInCidr } from "./ipv4.ts";
import { isIpv6 } from "./ipv6.ts";
import type { Network } from "./network.ts";
import { formatRef } from "../object-ref.ts";

/** Worst first. */
export const PATH_STATES = ["blocked", "unknown", "limited", "open"] as const;

/** Only rules for all sources match this address. */
const ANY_CLIENT = "0.0.0.0";

/** An IPv4 address, and a protocol with its port, such as `tcp/443`. Each is empty for any. */
interface Client {
  source: string;
  traffic: string;
}

interface Entry {
  hop: Hop;
  /** What the client connects to. */
  address: string;
  traffic: string;
  /** The VM's address, or null if it has none that the entry point can reach. */
  ip: string | null;
  /** The connection as the VM sees it. */
  seen: Client;
  /** What a load balancer reports about the VM. */
  health?: string;
}

function toHop(kind: string, name: string, state: Hop["state"], reason: string): Hop {
  return { kind, name, state, reason, fix: null };
}

export class PathTracer {
  readonly #view: View;
  readonly #visible: View;
  readonly #explainer: ConnectionExplainer;
  readonly #nowMs: number;
  readonly #balancerHops = new Map<string, Hop>();
  readonly #firewalls = new Map<Vm, Firewall[]>();

  /** @param visible what the caller may see; nothing else is named */
  constructor(view: View, visible: View, nowMs: number) {
    this.#view = view;
    this.#visible = visible;
    this.#nowMs = nowMs;
    this.#explainer = new ConnectionExplainer(view, visible);
  }

  /** Each entry point and port that leads to the VM, as a function that traces the path. @param via only this entry point, as `KIND/NAME` */
  listPaths(vm: Vm, client: Client, via: string): (() => Path)[] {
    const isWanted = ({ hop, traffic }: Entry): boolean =>
      (client.traffic === "" || traffic === client.traffic) && (via === "" || formatRef(hop) === via);
    return [...this.#listEntries(vm, client, via)].filter(isWanted).map((entry) => () => {
      const firewall = this.#checkFirewalls(vm, entry);
      const hops = [entry.hop, firewall, checkVm(vm, entry, firewall)];
      const state = PATH_STATES.find((one) => hops.some((hop) => hop.state === one))!;
      return { vm: vm.definition.name, address: entry.address, traffic: entry.traffic, state, hops };
    });
  }

  *#listEntries(vm: Vm, client: Client, via: string): Generator<Entry> {
    const view = this.#visible;
    const { source, traffic } = client;
    for (const { id, name, networkId, target } of view.floatingIps.values()) {
      if (target?.vmId !== vm.id) continue;
      const hop = this.#checkEdge("floating-ip", name, id);
      yield { hop, address: findHeldAddress(view, id, networkId), traffic, ip: target.ip, seen: client };
    }
    for (const balancer of view.loadBalancers.values()) {
      if ((via !== "" && via !== formatRef({ kind: "load-balancer", name: balancer.name })) || !isSelected(balancer, vm)) continue;
      const { id, name, networkId, memberNetworkId } = balancer;
      const hop =
        this.#balancerHops.get(`${id} ${source}`) ??
        restrictSources(this.#checkEdge("load-balancer", name, id), balancer, view.networks.get(networkId), source);
      this.#balancerHops.set(`${id} ${source}`, hop);
      const address = findHeldAddress(view, id, networkId);
      const inner = findHeldAddress(view, id, memberNetworkId);
      const member = { ip: toMember(view, balancer, vm).ip, health: describeEdge(view, id)?.members[vm.definition.name] ?? "unknown" };
      const expiries = listCertificates(view, balancer).flatMap(({ issued }) => issued?.expiresAtMs ?? []);
      const hasCertificate = expiries.some((atMs) => atMs > this.#nowMs);
      const problem = `Its certificate has ${expiries.length > 0 ? "expired" : "not been issued yet"}.`;
      for (const { port, memberPort, role } of listListeners(balancer)) {
        const own = role === "tls" && !hasCertificate ? toHop(hop.kind, name, "blocked", problem) : hop;
        yield { hop: own, address, traffic: `tcp/${port}`, seen: { source: inner, traffic: `tcp/${memberPort}` }, ...member };
      }
    }
    for (const forward of view.portForwards.values()) {
      const { name, vmId, protocol, port, vmPort, ip } = forward;
      if (vmId !== vm.id) continue;
      const { state, reason } = judgePortForward(this.#view, forward);
      const hop = toHop("port-forward", name, state, `${capitalize(reason)}.`);
      yield { hop, address: "", traffic: `${protocol}/${port}`, ip, seen: { source, traffic: `${protocol}/${vmPort}` } };
    }
    for (const { address, network } of listEndpoints(view, vm)) {
      if (isIpv6(address) || !isExposed(network)) continue;
      const reason = network.lan === undefined ? "It is routed. Your router needs a route to it." : "The VM is directly on this LAN.";
      const links = this.#view.nodes.get(vm.claim?.nodeId ?? "")?.info?.networks ?? [];
      const hop = links.some(({ networkId, isLinkDown }) => networkId === network.id && isLinkDown === true)
        ? toHop("network", network.name, "blocked", "The VM's node has no link to it.")
        : toHop("network", network.name, "open", reason);
      yield { hop, address, traffic, ip: address, seen: client };
    }
  }

  #checkEdge(kind: string, name: string, id: string): Hop {
    const { state = "pending", problem = "", node = "" } = describeEdge(this.#visible, id) ?? {};
    if (state === "active") return toHop(kind, name, "open", `It is active on ${node}.`);
    return toHop(kind, name, state === "unknown" ? "unknown" : "blocked", `${capitalize(problem) || `Its state is ${state}`}.`);
  }

  #checkFirewalls(vm: Vm, { ip, seen: { source, traffic } }: Entry): Hop {
    const firewalls = this.#firewalls.get(vm) ?? listVmFirewalls(this.#view, vm.definition);
    this.#firewalls.set(vm, firewalls);
    const shown = firewalls.filter(({ name }) => this.#visible.firewalls.has(name));
    const summarize = (state: Hop["state"], allowed: string): Hop =>
      toHop(
        "firewall",
        shown[0]?.name ?? "",
        state,
        shown.length < firewalls.length ? "A cluster-wide firewall applies." : `Allows ${allowed}.`,
      );
    if (firewalls.length === 0) return toHop("firewall", "", "open", "No firewall applies.");
    if (traffic === "") {
      if (combineFirewalls(firewalls, "outbound").deny.some(({ rule }) => rule === "any")) return summarize("blocked", "no replies");
      const allowed = describeFilter(combineFirewalls(firewalls, "inbound"));
      return summarize(allowed === "nothing" ? "blocked" : allowed === "all traffic" ? "open" : "limited", allowed);
    }
    const packet = { ...parseTraffic(traffic, false), peer: source || ANY_CLIENT };
    // A port that is open to some clients is meant to be that way, so nobody is invited to open it to all.
    const sources = source === "" ? (listAllowedSources(firewalls, String(packet.protocol), packet.port) ?? []) : [];
    if (sources.length > 0) return summarize("limited", `${traffic} from ${formatList(sources)}`);
    const network = listEndpoints(this.#view, vm).find(({ address }) => address === ip)?.network;
    const checks = this.#explainer.explainArrival({ address: ip ?? "", vm, network }, packet);
    const { allowed, firewall, rule, reason, stage } = checks.find((check) => !check.allowed) ?? checks.at(-1)!;
    const hop = toHop("firewall", firewall, allowed ? "open" : "blocked", reason);
    if (allowed || firewall === "") return hop;
    if (rule !== "") return { ...hop, fix: { action: "deny", direction: stage === "reply" ? "outbound" : "inbound", rule } };
    return { ...hop, fix: { action: "allow", direction: "inbound", rule: source === "" ? traffic : `${traffic}@${source}` } };
  }
}

function restrictSources(hop: Hop, { allowedSources: blocks }: LoadBalancer, network: Network | undefined, source: string): Hop {
  if (hop.state !== "open") return hop;
  if (blocks?.some((block) => isInCidr(source || ANY_CLIENT, block)) === false)
    return { ...hop, state: source === "" ? "limited" : "blocked", reason: `It accepts only clients in ${formatList(blocks)}.` };
  return isExposed(network)
    ? hop
    : { ...hop, state: "limited", reason: "Its address is not on a LAN, so only VMs and VPN peers reach it." };
}

function isExposed(network: Network | undefined): network is Network {
  return network?.lan !== undefined || network?.routed === true;
}

function checkVm({ state, definition: { name } }: Vm, { ip, health }: Entry, firewall: Hop): Hop {
  if (ip === null) return toHop("vm", name, "blocked", "It has no NIC in the load balancer's member network.");
  if (state === "unknown") return toHop("vm", name, "unknown", "Its node is unreachable.");
  if (state !== "running" && state !== "migrating") return toHop("vm", name, "blocked", `It is ${formatVmState(state)}.`);
  // Health checks that the firewall drops say nothing about the guest.
  if (health === undefined || firewall.state === "blocked") return toHop("vm", name, "open", `It is running, with a NIC at ${ip}.`);
  if (health === "healthy") return toHop("vm", name, "open", `It passes its health checks at ${ip}.`);
  if (health !== "unhealthy") return toHop("vm", name, "unknown", `There is no recent health check of ${ip}.`);
  return toHop("vm", name, "blocked", `It fails a health check. Check that the guest serves every member port at ${ip}.`);
}
