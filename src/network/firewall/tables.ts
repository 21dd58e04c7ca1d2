/**
 * The tables that enforce firewalls (docs/design/networks.md). NICs with the same firewalls share their chains.
 * Replies are recognized by the sets of flows.ts, except a VM's TCP replies, which are checked without state.
 */
import { type Direction, type Filter, formatRuleKey } from "../../model/network/firewall.ts";
import type { FirewallPolicy, ResolvedRule } from "../../model/network/firewall-policy.ts";
import { isUla } from "../../model/network/ipv6.ts";
import type { GuestNic, LocalNetwork, NodeNetworks } from "../fabric.ts";
import { bridgeAddress, listBridgeAddresses6 } from "../interface-names.ts";
import { matchService } from "../rules/firewall.ts";
import { acceptReplies, declareFlowSet, type FlowSet, listFlowSets, rememberFlow } from "./flows.ts";
import { digest, NamedObjects } from "./named-objects.ts";
import { HOST_MARK, type IpFamily, IPV4, IPV6, quote, DROP_TINY_FRAGMENTS } from "../rules/syntax.ts";

export const FIREWALL_TABLE = "roost_firewall";

const VRRP_GROUP = "224.0.0.18";
const FAMILIES = [IPV4, IPV6];
const OPPOSITE = { inbound: "outbound", outbound: "inbound" } as const;
const PEER_FIELD = { inbound: "saddr", outbound: "daddr" } as const;

const TCP_FOLLOW_UP = "tcp flags & (syn | ack) != syn";
const PING_REPLIES = ["icmp type echo-reply", "icmpv6 type echo-reply"];
const LATER_FRAGMENTS = ["ip frag-off & 0x1fff != 0", "ether type ip6 frag frag-off != 0"];
const ICMP_ERRORS = [
  "icmp type { destination-unreachable, time-exceeded, parameter-problem }",
  "icmpv6 type { destination-unreachable, packet-too-big, time-exceeded, parameter-problem }",
];
const NEIGHBOR_DISCOVERY = "icmpv6 type 133-136 ip6 hoplimit 255";
const MULTICAST_LISTENERS = "ip6 daddr ff02::/16 icmpv6 type { 130, 131, 132, 143 }";

type Match = Pick<ResolvedRule, "protocol" | "ports" | "peers">;
type FirewalledNic = GuestNic & Required<Pick<GuestNic, "firewall">>;

export function getCounterName(ruleKey: string): string {
  return `hits_${digest(ruleKey)}`;
}

export function buildFirewallTables({ networks, nics }: NodeNetworks): NamedObjects[] {
  const firewalled = nics.filter((nic): nic is FirewalledNic => nic.firewall !== undefined);
  return [new BridgeTable(networks, firewalled).objects, new InetTable(networks, firewalled).objects];
}

abstract class FirewallTable {
  readonly objects: NamedObjects;
  readonly #peerMatches = new Map<readonly string[], [ip: string, value: string][]>();

  constructor(family: string) {
    this.objects = new NamedObjects(`${family} ${FIREWALL_TABLE}`);
  }

  /** Returns one match for each IP version that the addresses have. Only a list of one can be a CIDR block. */
  protected matchAddresses(field: string, addresses: readonly string[]): string[] {
    const values =
      this.#peerMatches.get(addresses) ??
      FAMILIES.flatMap(({ ip, type, pick }): [string, string][] => {
        const [first, ...rest] = new Set(pick(addresses).toSorted());
        if (first === undefined) return [];
        return [
          [ip, rest.length === 0 ? first : `@${this.objects.add("set", `type ${type}; elements = { ${[first, ...rest].join(", ")} }`)}`],
        ];
      });
    this.#peerMatches.set(addresses, values);
    return values.map(([ip, value]) => `${ip} ${field} ${value} `);
  }

  protected matchRule(rule: Match, direction: Direction, port: "dport" | "sport" | null): string[] {
    const peers = rule.peers === null ? [""] : this.matchAddresses(PEER_FIELD[direction], rule.peers);
    return matchService(rule, port).flatMap((service) => peers.map((peer) => service + peer));
  }

  protected countRules(rules: readonly ResolvedRule[], verdict: string): string[] {
    return rules.flatMap((rule) => {
      const counter = this.objects.add("counter", "", getCounterName(formatRuleKey(rule)));
      return this.matchRule(rule, rule.direction, "dport").map((match) => `${match}counter name ${quote(counter)} ${verdict}`);
    });
  }

  /** Each layer's chain returns only what it allows. */
  protected checkLayers({ layers }: Filter<ResolvedRule>, otherwise: readonly string[]): string[] {
    return layers.map(({ allow }) => `jump ${this.objects.addChain([...this.countRules(allow, "return"), ...otherwise])}`);
  }
}

/** Filters at each NIC's bridge port, which all its traffic passes, whether it is bridged, routed or from an edge. */
class BridgeTable extends FirewallTable {
  readonly #networks: readonly LocalNetwork[];
  readonly #shared = new Map<Filter<ResolvedRule>, { screen: string; layers: string[] }>();
  /** By the inbound filter: the rule that accepts what its servers send. */
  readonly #serverReplies = new Map<Filter<ResolvedRule>, string>();
  /** By the VRRP peers: the same with the multicast group. A list is turned into a set only once. */
  readonly #vrrpTargets = new Map<readonly string[], string[]>();
  readonly #essentials = new Map<Direction, string>();

  constructor(networks: readonly LocalNetwork[], nics: readonly FirewalledNic[]) {
    super("bridge");
    this.#networks = networks;
    const dispatch = (direction: Direction, port: string, build = (nic: FirewalledNic) => this.#filterNic(nic, direction)): string[] => {
      const entries = nics.flatMap((nic) => {
        const rules = build(nic);
        const byAddress = [`${port} . ip ${PEER_FIELD[OPPOSITE[direction]]}`, `${quote(nic.port)} . ${nic.ip}`];
        const [key, value] = nic.isBehindGateway === true ? byAddress : [port, quote(nic.port)];
        return rules.length === 0 ? [] : [{ key, verdict: `${value} : goto ${this.objects.addChain(rules)}` }];
      });
      return [...Map.groupBy(entries, ({ key }) => key)].map(
        ([key, all]) => `${key} vmap { ${all.map(({ verdict }) => verdict).join(", ")} }`,
      );
    };
    const outbound = dispatch("outbound", "iifname");
    const learnHost = this.#essentials.has("outbound") ? [`meta mark ${HOST_MARK} jump ${this.#learnHostAddresses()}`] : [];
    // After anti-spoofing, and before the mark for the guard table replaces the host's.
    this.objects.addHook("prerouting", -290, outbound);
    // Only what the first hook has accepted arrives here.
    const opened = dispatch("outbound", "iifname", (nic) => this.#rememberOutbound(nic));
    this.objects.addHook("prerouting", -289, opened, "remember");
    this.objects.addHook("postrouting", -300, [...learnHost, ...dispatch("inbound", "oifname")]);
  }

  #filterNic(nic: FirewalledNic, direction: Direction): string[] {
    const { policy, forwarded } = nic.firewall;
    const filter = policy[direction];
    const remember = direction === "inbound" ? this.#addFlowSets(nic, direction).flatMap((set) => rememberFlow(set, direction)) : [];
    if (filter.deny.length + filter.layers.length === 0) return remember;
    const shared = this.#shared.get(filter) ?? this.#buildSharedChains(policy, direction);
    this.#shared.set(filter, shared);
    const accept = remember.length === 0 ? "accept" : `goto ${this.objects.addChain([...remember, "accept"])}`;
    // The forwarding node has already checked the original sender, whom this node does not see.
    const forwards = forwarded.flatMap(({ from, ...service }) =>
      direction === "inbound"
        ? this.matchRule({ ...service, peers: from }, direction, "dport").map((match) => `${match}accept`)
        : this.matchRule({ ...service, peers: from }, direction, "sport").map((match) =>
            service.protocol === "tcp" ? `${match}${TCP_FOLLOW_UP} accept` : `${match}accept`,
          ),
    );
    const replies = this.#addFlowSets(nic, OPPOSITE[direction]).flatMap((set) => acceptReplies(set, direction));
    return [
      ...(direction === "inbound" ? [`meta mark ${HOST_MARK} ${accept}`] : []),
      `jump ${this.#acceptEssentials(direction)}`,
      ...forwards,
      ...this.#acceptOwnProtocols(nic, direction),
      `jump ${shared.screen}`,
      ...replies,
      ...shared.layers,
      ...remember,
    ];
  }

  /** Without these, a group that shares a floating IP would split, and a VM could not renew its lease with a LAN's DHCP server. */
  #acceptOwnProtocols({ extra }: GuestNic, direction: Direction): string[] {
    const { vrrpPeers = [], isDhcpClient = false } = extra ?? {};
    if (vrrpPeers.length > 0 && !this.#vrrpTargets.has(vrrpPeers)) this.#vrrpTargets.set(vrrpPeers, [VRRP_GROUP, ...vrrpPeers]);
    const peers = direction === "outbound" ? (this.#vrrpTargets.get(vrrpPeers) ?? []) : vrrpPeers;
    const dhcp = direction === "outbound" && isDhcpClient ? ["ether type ip udp sport 68 udp dport 67 "] : [];
    return [...this.matchRule({ protocol: "vrrp", ports: null, peers }, direction, null), ...dhcp].map((match) => `${match}accept`);
  }

  /** Leaves out what the VM's servers send. The rules admit their clients anyway, who could otherwise fill the sets. */
  #rememberOutbound(nic: FirewalledNic): string[] {
    const sets = this.#addFlowSets(nic, "outbound");
    if (sets.length === 0) return [];
    const { policy, forwarded } = nic.firewall;
    const matchAny = (rules: readonly Match[], verdict: string): string[] =>
      rules.flatMap((rule) => this.matchRule(rule, "outbound", "sport")).map((match) => match + verdict);
    const isAllowedByAll =
      this.#serverReplies.get(policy.inbound) ??
      policy.inbound.layers.reduceRight((next, { allow }) => `jump ${this.objects.addChain(matchAny(allow, next))}`, "accept");
    this.#serverReplies.set(policy.inbound, isAllowedByAll);
    const forwards = forwarded.map(({ from, ...service }) => ({ ...service, peers: from }));
    return [...matchAny(forwards, "accept"), isAllowedByAll, ...sets.flatMap((set) => rememberFlow(set, "outbound"))];
  }

  /** None if the replies pass anyway. */
  #addFlowSets(nic: FirewalledNic, openedIn: Direction): FlowSet[] {
    const sets = nic.firewall.policy[OPPOSITE[openedIn]].layers.length === 0 ? [] : listFlowSets(nic, openedIn);
    for (const set of sets) this.objects.add("set", declareFlowSet(set), set.name);
    return sets;
  }

  /** `screen` drops what a deny rule matches, decides on the replies that need no flow, and returns the rest. */
  #buildSharedChains(policy: FirewallPolicy, direction: Direction): { screen: string; layers: string[] } {
    const filter = policy[direction];
    const { plain = [], withPorts = [] } = Object.groupBy(filter.deny, ({ ports }) => (ports === null ? "plain" : "withPorts"));
    const isClosed = filter.layers.length > 0;
    const fragments = this.objects.addChain([
      ...DROP_TINY_FRAGMENTS,
      ...(isClosed ? this.#checkFollowUps(policy, direction, false) : ["accept"]),
    ]);
    // No rule matches a packet whose headers are cut short.
    const readable = ["meta l4proto != { tcp, udp, sctp } return", "th dport 0-65535 return", "drop"];
    const replies = isClosed ? this.objects.addChain(this.#checkFollowUps(policy, direction, true)) : null;
    const stateless = direction === "inbound" ? PING_REPLIES : [TCP_FOLLOW_UP, ...PING_REPLIES];
    const screen = this.objects.addChain([
      ...this.countRules(plain, "drop"),
      ...LATER_FRAGMENTS.map((match) => `${match} goto ${fragments}`),
      ...(filter.deny.length === 0 ? [] : [`jump ${this.objects.addChain(readable)}`]),
      ...this.countRules(withPorts, "drop"),
      ...(replies === null ? [] : stateless.map((match) => `${match} goto ${replies}`)),
      ...(direction === "inbound" ? [`jump ${this.objects.addChain(ICMP_ERRORS.map((match) => `${match} accept`))}`] : []),
    ]);
    const followUps = direction === "inbound" && isClosed ? [`${TCP_FOLLOW_UP} goto ${this.#checkWithoutCounting(filter)}`] : [];
    return { screen, layers: [...followUps, ...this.checkLayers(filter, ["drop"])] };
  }

  /** Hits count only the packets that open a connection. */
  #checkWithoutCounting({ layers }: Filter<ResolvedRule>): string {
    const allowed = layers.map(({ allow }) => allow.flatMap((rule) => this.matchRule(rule, "inbound", "dport")));
    const jumps = allowed.map((matches) => `jump ${this.objects.addChain([...matches.map((match) => `${match}return`), "drop"])}`);
    return this.objects.addChain([...jumps, "accept"]);
  }

  /** A packet that claims to belong to a connection passes only if the rules would let one of the two sides open that connection. */
  #checkFollowUps(policy: FirewallPolicy, direction: Direction, hasPorts: boolean): string[] {
    const { deny, layers } = policy[OPPOSITE[direction]];
    if (deny.length + layers.length === 0) return ["accept"];
    const decide = (rules: readonly ResolvedRule[], port: "dport" | "sport", verdict: string): string[] =>
      rules.flatMap((rule) => this.matchRule(rule, direction, hasPorts ? port : null).map((match) => match + verdict));
    // The first layer is enough: it is the one that the VM's owner cannot change.
    return [
      ...decide(policy[direction].layers[0]?.allow ?? [], "dport", "accept"),
      ...decide(
        deny.filter(({ ports }) => hasPorts || ports === null),
        "sport",
        "drop",
      ),
      ...(layers[0] === undefined ? ["accept"] : [...decide(layers[0].allow, "sport", "accept"), "drop"]),
    ];
  }

  /** What a guest needs in order to be on the network at all, and its replies to its own node. */
  #acceptEssentials(direction: Direction): string {
    const known = this.#essentials.get(direction);
    if (known !== undefined) return known;
    const routed = this.#networks.filter(({ lan }) => lan === undefined);
    const gateways = this.matchAddresses("daddr", [...routed.map(bridgeAddress), ...routed.flatMap(listBridgeAddresses6)]);
    const onLink = ["ff02::/16", "fe80::/10", ...routed.flatMap(({ subnet6 }) => subnet6 ?? [])].join(", ");
    const matches = {
      inbound: () => [NEIGHBOR_DISCOVERY, "ether type ip udp sport 67 udp dport 68", "ip6 saddr fe80::/10 udp sport 547 udp dport 546"],
      outbound: () => [
        `${NEIGHBOR_DISCOVERY} ip6 daddr { ${onLink} }`,
        "ip daddr 255.255.255.255 udp dport 67",
        "ip6 daddr ff02::1:2 udp dport 547",
        ...gateways.flatMap((gateway) => [`${gateway}udp dport { 53, 67, 547 }`, `${gateway}tcp dport 53`]),
        ...FAMILIES.flatMap((family) =>
          [TCP_FOLLOW_UP, `${family.icmp} type echo-reply`].map((reply) => `${reply} ${family.ip} daddr @${this.#addHostSet(family)}`),
        ),
      ],
    };
    const rules = ["ether type { arp, 0x8035 }", MULTICAST_LISTENERS, ...matches[direction]()].map((match) => `${match} accept`);
    const chain = this.objects.addChain(rules);
    this.#essentials.set(direction, chain);
    return chain;
  }

  /** The host's routes decide from which address it connects to a guest, so the addresses are learned. */
  #learnHostAddresses(): string {
    const learn = (family: IpFamily, match: string): string => `${match} update @${this.#addHostSet(family)} { ${family.ip} saddr }`;
    return this.objects.addChain(
      FAMILIES.flatMap((family) =>
        ["tcp flags & (syn | ack) == syn", `${family.icmp} type echo-request`].map((match) => learn(family, match)),
      ),
    );
  }

  #addHostSet({ ip, type }: IpFamily): string {
    return this.objects.add("set", `type ${type}; flags dynamic;`, `host_${ip}`);
  }
}

/** What only the host's IP stack knows: which packets are its own, and what NAT does to a connection. */
class InetTable extends FirewallTable {
  constructor(networks: readonly LocalNetwork[], nics: readonly FirewalledNic[]) {
    super("inet");
    const forwards = networks.flatMap(({ forwards: all = [] }) =>
      all.flatMap(({ protocol, vmPort, ip, filter }) => {
        if (filter === undefined) return [];
        const refuse = `goto ${this.objects.addChain(["meta l4proto tcp reject with tcp reset", "reject"])}`;
        const check = [...this.countRules(filter.deny, refuse), "ct state established return", ...this.checkLayers(filter, [refuse])];
        return [`ip daddr ${ip} ${protocol} dport ${vmPort} ct status dnat ct direction original jump ${this.objects.addChain(check)}`];
      }),
    );
    const guests = this.matchAddresses(
      "daddr",
      nics.flatMap(({ ip, ip6 }) => [ip, ...(ip6 === undefined ? [] : [ip6])]),
    );
    this.objects.addHook("output", 300, [...new Set(forwards), ...guests.map((match) => `${match}meta mark set ${HOST_MARK}`)]);
    this.objects.addHook("forward", -9, [...new Set(forwards), ...this.#dropForgedReplies(networks, nics)]);
  }

  /** Masqueraded connections begin and end on this node, so conntrack can tell a real reply from a forged one. */
  #dropForgedReplies(networks: readonly LocalNetwork[], nics: readonly FirewalledNic[]): string[] {
    const addresses = nics.flatMap(({ number, ip, ip6, firewall }) => {
      const network = networks.find((one) => one.number === number);
      if (network === undefined || network.lan !== undefined || firewall.policy.outbound.layers.length === 0) return [];
      return [...(network.routed === true ? [] : [ip]), ...(ip6 !== undefined && isUla(network.subnet6 ?? "") ? [ip6] : [])];
    });
    return this.matchAddresses("saddr", addresses).flatMap((match) =>
      ["ct state invalid", `ct state new ${TCP_FOLLOW_UP}`].map((forged) => `${match}oifname != "roost*" ${forged} drop`),
    );
  }
}
