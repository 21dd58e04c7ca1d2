/** The resource kind `load-balancer`. */
import { invalid, type Violation } from "../../base/errors.ts";
import { flag, list, object, objectSchema, oneOf, optional, record, text, wholeNumber } from "../../base/schema.ts";
import { formatList } from "../../base/text/words.ts";
import { formatDurationExact } from "../../base/units.ts";
import { msg } from "../messages/message.ts";
import type { LoadBalancer__Output, LoadBalancerMember__Output } from "../../gen/roost/v1/load_balancer.ts";
import { getVdcName } from "../access/vdc.ts";
import { type Certificate, CHALLENGE_PORT, isIssuedFor, listChallengeDomains, listCertificates } from "../edge/certificate.ts";
import { describeEdge, EDGE_COLUMNS, edgeDetails } from "../edge/info.ts";
import { judgePacket, PolicyResolver } from "../network/firewall-policy.ts";
import { parseCidr } from "../network/ipv4.ts";
import { parseCidr6 } from "../network/ipv6.ts";
import { ALGORITHMS, HTTPS_PORT, listBackends, listListeners, type LoadBalancer, type Member, selectVms } from "../edge/load-balancer.ts";
import { validateNetworkUse } from "../edge/nat.ts";
import { DEFAULT_NETWORK, DNS_DOMAIN, toIpv6 } from "../network/network.ts";
import { findEdgeAddress, validatePort } from "../network/service-networks.ts";
import { findDefaultNetwork } from "../network/tenancy.ts";
import { formatSelector, VDC_FIELD } from "../resource-fields.ts";
import type { ResourceKind, SpecContext } from "../resource.ts";
import type { View } from "../view.ts";
import type { NameListStatus } from "../vm/name-lists.ts";
import { isValidName } from "../vm/validator.ts";
import { validateLabels } from "../vm/validate.ts";

type Spec = Omit<LoadBalancer, "revision" | keyof NameListStatus>;

const DRAIN_TIMEOUT_MS = { default: 300_000, max: 86_400_000 };
const MAX_NAMED_VMS = 1_000;
const MAX_EXTRA_PORTS = 16;
const MAX_CERTIFICATES = 25;
const PROXY_PROTOCOLS = ["v1", "v2"];
const MAX_SOURCES = 200;
/** The path is written to HAProxy's configuration, so it may contain no spaces, quotes, backslashes, `#` or `$`. */
const CHECK_PATH = /^(\/[\w.~/?=&%+:,-]{0,200})?$/;

export const LOAD_BALANCER: ResourceKind<LoadBalancer, LoadBalancer__Output, Spec> = {
  name: "load-balancer",
  plural: "load-balancers",
  command: "lb",
  description: "Load balancers spread TCP connections or HTTP requests over the healthy VMs of a group.",
  table: { prefix: "72" },
  onRecovery: "keep",
  // Each one is a HAProxy process.
  limit: 200,
  scope: { vdc: ({ vdc }) => vdc },
  permissions: { write: "operator" },
  fields: {
    port: { type: "integer", label: "Port", help: "port that clients connect to", required: true, example: "80" },
    protocol: { type: "text", label: "Protocol", help: "what to balance", choices: ["tcp", "http"], default: "tcp" },
    labels: {
      type: "labels",
      picks: "vm-labels",
      label: "Labels",
      help: "use the VMs that have all these labels as members",
      flag: "-l, --selector",
      example: "role=web",
      refersToVms: true,
    },
    vms: { type: "list", picks: "vms", label: "VMs", help: "names of VMs to use as members", example: "web1, web2", refersToVms: true },
    memberPort: { type: "integer", label: "Member port", help: "port on the members; defaults to the load balancer's port" },
    checkPath: { type: "text", label: "Health check path", help: "check this HTTP path instead of only the TCP port", example: "/healthz" },
    certificates: { type: "list", picks: "certificates", label: "Certificates", help: "terminate TLS with these certificates" },
    redirectHttp: { type: "boolean", label: "Redirect to HTTPS", help: "answer plain HTTP requests with a redirect" },
    tlsPort: { type: "integer", label: "TLS port", help: "port for TLS, if it has certificates; defaults to 443" },
    extraPorts: { type: "list", label: "Extra ports", help: "further TCP ports, as PORT or PORT:MEMBER_PORT", example: "25, 2222:22" },
    proxyProtocol: { type: "text", label: "PROXY protocol", help: "send the client's address to members", choices: PROXY_PROTOCOLS },
    allowedSources: {
      type: "list",
      label: "Allowed sources",
      help: "CIDR blocks from which clients may connect; defaults to anywhere",
      example: "192.0.2.0/24",
    },
    network: {
      type: "text",
      picks: "networks",
      label: "Network",
      help: "network or LAN for its address; defaults to the members' network",
      immutable: true,
    },
    address: {
      type: "text",
      label: "IP address",
      flag: "--ip",
      help: "address in that network; defaults to any free one",
      immutable: true,
    },
    memberNetwork: {
      type: "text",
      picks: "networks",
      label: "Member network",
      help: "network in which it reaches the members, if its address is on a LAN",
      immutable: true,
    },
    algorithm: { type: "text", label: "Algorithm", help: "how to choose a member", choices: ALGORITHMS, default: "round-robin" },
    drainTimeoutMs: { type: "duration", label: "Drain timeout", help: "how long a removed member keeps its connections", default: "5m" },
    vdc: VDC_FIELD,
  },
  advancedFields: [
    "tlsPort",
    "extraPorts",
    "proxyProtocol",
    "allowedSources",
    "address",
    "memberNetwork",
    "algorithm",
    "drainTimeoutMs",
    "vdc",
  ],
  columns: [
    { label: "Address", cell: formatAddress },
    { label: "Protocol", cell: ({ protocol }) => protocol },
    { label: "Selects", cell: ({ vms, labels }) => formatSelector(vms, labels) || "no VMs" },
    { label: "Health", cell: formatHealth },
    ...EDGE_COLUMNS,
    { label: "Network", cell: ({ network }) => network, wide: true },
    { label: "VDC", cell: ({ vdc }) => vdc, wide: true },
  ],
  details: ({
    address6,
    dnsName,
    allowedSources,
    algorithm,
    checkPath,
    drainTimeoutMs = 0,
    members,
    memberPort,
    warnings,
    edge,
    ...more
  }) => [
    ["Certificates", more.certificates.join(", ")],
    ["PROXY protocol", more.proxyProtocol],
    ["IPv6 address", address6],
    ["DNS name", dnsName],
    ["Allowed sources", allowedSources.join(", ")],
    ["Algorithm", algorithm],
    ["Health check", checkPath === "" ? "TCP connection" : `GET ${checkPath}`],
    ["Drain timeout", formatDurationExact(drainTimeoutMs)],
    ...members.map(({ vm, ip, health }): [string, string] => ["Member", `${vm} ${ip === "" ? "" : `(${ip}:${memberPort}) `}is ${health}`]),
    ...warnings.map((warning): [string, string] => ["Warning", warning]),
    ...edgeDetails(edge),
  ],
  example: "web --port 80 -l role=web",
  deleteWarning: "Its connections will be closed and its address released.",

  schema: objectSchema<Spec>({
    id: text,
    name: text,
    vdc: text,
    protocol: oneOf("tcp", "http"),
    port: wholeNumber,
    memberPort: wholeNumber,
    extraPorts: optional(list(object({ port: wholeNumber, memberPort: wholeNumber }))),
    certificates: optional(list(text)),
    tlsPort: optional(wholeNumber),
    redirectHttp: optional(flag),
    proxyProtocol: optional(text),
    vms: list(text),
    labels: record(text),
    checkPath: text,
    allowedSources: optional(list(text)),
    algorithm: oneOf(...ALGORITHMS),
    drainTimeoutMs: wholeNumber,
    networkId: text,
    ip: optional(text),
    memberNetworkId: text,
  }),
  toSpec(input, context) {
    const { name, port, labels, checkPath, drainTimeoutMs = DRAIN_TIMEOUT_MS.default } = input;
    if (!["", "tcp", "http"].includes(input.protocol)) throw invalid("protocol", "expected tcp or http");
    const algorithm = ALGORITHMS.find((one) => one === (input.algorithm || "round-robin"));
    if (algorithm === undefined) throw invalid("algorithm", `expected one of ${ALGORITHMS.join(", ")}`);
    const selector = { vdc: input.vdc, vms: [...new Set(input.vms)].toSorted(), labels };
    const { id, networkId, memberNetworkId, ip } = context.before ?? {
      id: context.newId(),
      ip: input.address || undefined,
      ...chooseNetworks(input, selector, context),
    };
    return {
      id,
      name,
      ...selector,
      protocol: input.protocol === "http" ? "http" : "tcp",
      port,
      memberPort: input.memberPort || port,
      ...(input.extraPorts.length > 0 && { extraPorts: input.extraPorts.map(parsePortMapping) }),
      ...(input.certificates.length > 0 && { certificates: [...new Set(input.certificates)] }),
      ...(input.tlsPort !== 0 && { tlsPort: input.tlsPort }),
      ...(input.redirectHttp && { redirectHttp: true }),
      ...(input.proxyProtocol !== "" && { proxyProtocol: input.proxyProtocol }),
      checkPath,
      ...(input.allowedSources.length > 0 && { allowedSources: [...new Set(input.allowedSources)] }),
      algorithm,
      drainTimeoutMs,
      networkId,
      memberNetworkId,
      ...(ip !== undefined && { ip }),
    };
  },
  toMessage(balancer, view) {
    const { id, name, vdc, protocol, port, memberPort, vms, labels, checkPath, algorithm, drainTimeoutMs, revision = 0 } = balancer;
    const network = view.networks.get(balancer.networkId);
    const memberNetwork = view.networks.get(balancer.memberNetworkId);
    const address = findEdgeAddress(view, id, balancer.networkId);
    const members = listBackends(view, balancer);
    const edge = describeEdge(view, id);
    return {
      id,
      name,
      vdc,
      protocol,
      port,
      memberPort,
      vms,
      labels,
      checkPath,
      algorithm,
      drainTimeoutMs,
      revision,
      allowedSources: balancer.allowedSources ?? [],
      extraPorts: (balancer.extraPorts ?? []).map((one) => [...new Set([one.port, one.memberPort])].join(":")),
      certificates: balancer.certificates ?? [],
      tlsPort: balancer.tlsPort ?? 0,
      redirectHttp: balancer.redirectHttp ?? false,
      proxyProtocol: balancer.proxyProtocol ?? "",
      edge: edge ?? null,
      address,
      address6: (network && toIpv6(network, address)) ?? "",
      network: network?.name ?? "",
      memberNetwork: memberNetwork?.name ?? "",
      dnsName: memberNetwork?.lan === undefined ? `${name}.${DNS_DOMAIN}` : "",
      members: describeMembers(members, edge?.members ?? {}),
      warnings: listWarnings(view, balancer, members),
    };
  },
  warnings: ({ warnings }) => warnings,
  validate,
  addresses: ({ networkId, ip, memberNetworkId }) => [
    { networkId, field: "address", ...(ip !== undefined && { ip }) },
    ...(memberNetworkId === networkId ? [] : [{ networkId: memberNetworkId, field: "memberNetwork" }]),
  ],
  isAppliedLast: ({ network, memberNetwork }) => network !== memberNetwork,
  edge: () => ({}),
  summarize: ({ protocol, port, vms, labels }) => msg("load-balancer", { protocol, port, vms, labels }),
};

/** `192.0.2.1:80,443` */
function formatAddress({ address, port, certificates, tlsPort, extraPorts }: LoadBalancer__Output): string {
  const tls = certificates.length === 0 ? [] : [tlsPort || HTTPS_PORT];
  return `${address}:${[...new Set([port, ...tls, ...extraPorts.map((one) => parsePortMapping(one).port)])].join(",")}`;
}

function parsePortMapping(mapping: string): Pick<Spec, "port" | "memberPort"> {
  const [, port, memberPort = port] = /^(\d{1,5})(?::(\d{1,5}))?$/.exec(mapping) ?? [];
  if (port === undefined) throw invalid("extraPorts", `expected ports such as 25 or 2222:22, not ${JSON.stringify(mapping.slice(0, 40))}`);
  return { port: Number(port), memberPort: Number(memberPort) };
}

function chooseNetworks(
  input: LoadBalancer__Output,
  selector: Pick<Spec, "vdc" | "vms" | "labels">,
  { view, findNetwork }: SpecContext<LoadBalancer>,
): Pick<Spec, "networkId" | "memberNetworkId"> {
  const front = input.network === "" ? undefined : view.networks.get(findNetwork(input.network).id);
  const attached = selectVms(view, selector).map(({ definition }) => definition.nics.flatMap(({ network }) => network ?? []));
  const isOwnNetwork = front !== undefined && (front.lan === undefined || attached[0]?.includes(front.name) === true);
  const common = attached.flat().find((name) => attached.every((names) => names.includes(name))) ?? attached.flat()[0];
  const memberNetworkId = findNetwork(
    input.memberNetwork || (isOwnNetwork ? front.name : (common ?? findDefaultNetwork(view, selector.vdc) ?? DEFAULT_NETWORK)),
  ).id;
  return { networkId: front?.id ?? memberNetworkId, memberNetworkId };
}

function validate(balancer: Spec, view: View, before: LoadBalancer | undefined): Violation[] {
  const { vdc, vms, labels, networkId, memberNetworkId, drainTimeoutMs, allowedSources = [] } = balancer;
  const violations = [...validatePort("port", balancer.port), ...validateLabels(labels, "labels"), ...validateListeners(balancer, view)];
  const check = (isValid: boolean, field: string, message: string): unknown => isValid || violations.push({ field, message });
  if (balancer.memberPort !== balancer.port) violations.push(...validatePort("memberPort", balancer.memberPort));
  // The last VM that it named may have been deleted.
  const mayBeEmpty = before !== undefined && !hasSelector(before);
  check(hasSelector(balancer) || mayBeEmpty, "labels", "expected labels or VM names that select the members");
  check(vms.length <= MAX_NAMED_VMS && vms.every(isValidName), "vms", `expected at most ${MAX_NAMED_VMS} VM names`);
  check(CHECK_PATH.test(balancer.checkPath), "checkPath", "expected a URL path such as /healthz");
  check(allowedSources.length <= MAX_SOURCES, "allowedSources", `expected at most ${MAX_SOURCES} CIDR blocks`);
  const wrong = allowedSources.find((source) => !isSource(source));
  check(wrong === undefined, "allowedSources", `expected a CIDR block such as 192.0.2.0/24 or 192.0.2.7/32, not ${JSON.stringify(wrong)}`);
  check(drainTimeoutMs >= 1_000 && drainTimeoutMs <= DRAIN_TIMEOUT_MS.max, "drainTimeoutMs", "expected 1s to 1d");
  if (before !== undefined) return [...violations, ...validateReplacement(balancer, before, view)];
  violations.push(...validateNetworkUse(view, vdc, networkId, "network"));
  if (memberNetworkId === networkId) return violations;
  check(view.networks.get(networkId)?.lan !== undefined, "memberNetwork", "can differ from the network only if that is a LAN");
  return [...violations, ...validateNetworkUse(view, vdc, memberNetworkId, "memberNetwork")];
}

function hasSelector({ vms, labels }: Spec): boolean {
  return vms.length > 0 || Object.keys(labels).length > 0;
}

/** An order can fail for hours, and the clients of the old certificate would have none meanwhile. */
function validateReplacement(balancer: Spec, before: LoadBalancer, view: View): Violation[] {
  const wanted = listCertificates(view, balancer);
  const current = listCertificates(view, before);
  const loses = (serves: (one: Certificate) => boolean): boolean => current.some(serves) && !wanted.some(serves);
  const losesTls = loses(({ issued }) => issued !== undefined);
  const pending = wanted.find(({ acme }) => acme?.domains.some((domain) => losesTls || loses((one) => isIssuedFor(one, domain))));
  if (pending === undefined) return [];
  return [{ field: "certificates", message: `${pending.name} has not been issued yet; until it is, list the old certificate after it` }];
}

function validateListeners(balancer: Spec, view: View): Violation[] {
  const { vdc, protocol, port, extraPorts = [], certificates = [], tlsPort = HTTPS_PORT, proxyProtocol = "v1" } = balancer;
  const violations = extraPorts
    .flatMap((one) => [...new Set([one.port, one.memberPort])])
    .flatMap((one) => validatePort("extraPorts", one));
  const check = (isValid: boolean, field: string, message: string): unknown => isValid || violations.push({ field, message });
  const ports = listListeners(balancer).map((listener) => listener.port);
  check(extraPorts.length <= MAX_EXTRA_PORTS, "extraPorts", `expected at most ${MAX_EXTRA_PORTS} ports`);
  check(new Set(ports).size === ports.length, "extraPorts", "expected ports that the load balancer does not already use");
  check(PROXY_PROTOCOLS.includes(proxyProtocol), "proxyProtocol", "expected v1 or v2");
  check(certificates.length <= MAX_CERTIFICATES, "certificates", `expected at most ${MAX_CERTIFICATES} certificates`);
  const usable = listCertificates(view, balancer);
  const missing = certificates.find((name) => !usable.some((one) => one.name === name));
  check(missing === undefined, "certificates", `vdc ${vdc} has no certificate ${missing} for load balancers`);
  const canRedirect = protocol === "http" && certificates.length > 0 && port !== tlsPort;
  check(canRedirect || balancer.redirectHttp !== true, "redirectHttp", "needs the protocol http, a certificate, and a port for plain HTTP");
  const canAnswer = listListeners(balancer).every((one) => one.port !== CHALLENGE_PORT || (one.role === "plain" && protocol === "http"));
  check(
    canAnswer || usable.flatMap(listChallengeDomains).length === 0,
    "protocol",
    "for an ACME certificate, port 80 must be unused or have the protocol http",
  );
  return [...violations, ...validatePort("tlsPort", tlsPort)];
}

/** It is written to HAProxy's configuration, so nothing may follow the prefix length. */
function isSource(source: string): boolean {
  return /^[\da-f.:]+\/\d+$/i.test(source) && (parseCidr(source) ?? parseCidr6(source)) !== null;
}

/** @param reported by name. It also lists former members, while they are draining. */
function describeMembers(members: readonly Member[], reported: Record<string, string>): LoadBalancerMember__Output[] {
  const health = new Map(Object.entries(reported));
  const former = [...health.keys()].filter((vm) => health.get(vm) === "draining" && !members.some(({ name }) => name === vm));
  return [
    ...members.map(({ name, ip, isActive }) => ({
      vm: name,
      ip: ip ?? "",
      health: health.get(name) ?? (isActive ? "unknown" : "inactive"),
    })),
    ...former.map((vm) => ({ vm, ip: "", health: "draining" })),
  ] as LoadBalancerMember__Output[];
}

/** `2 of 3 healthy; web3 unhealthy` */
function formatHealth({ members, edge }: LoadBalancer__Output): string {
  if (edge?.state === "unknown") return "unknown";
  const listVms = (state: string): string[] => members.filter(({ health }) => health === state).map(({ vm }) => vm);
  const others = ["unhealthy", "draining"].flatMap((state) =>
    listVms(state).length === 0 ? [] : `${formatList(listVms(state))} ${state}`,
  );
  return [`${listVms("healthy").length} of ${members.length} healthy`, ...others].join("; ");
}

function listWarnings(view: View, balancer: LoadBalancer, members: readonly Member[]): string[] {
  const { id, name, vdc, memberNetworkId } = balancer;
  const source = findEdgeAddress(view, id, memberNetworkId);
  const detached = members.filter(({ ip }) => ip === null).map((member) => member.name);
  const groups = new PolicyResolver(view).groupByPolicy(members.map(({ vmId }) => view.vms.get(vmId)!));
  const blocked = [...new Set(listListeners(balancer).map(({ memberPort }) => memberPort))].map((port) => {
    const closed = groups.filter(
      ({ policy }) => policy && !judgePacket(policy.inbound, { protocol: 6, port, peer: source, isLoadBalancer: true }).isAllowed,
    );
    const ids = new Set(closed.flatMap(({ vms }) => vms.map((vm) => vm.id)));
    const names = members.filter(({ vmId }) => ids.has(vmId)).map((member) => member.name);
    return names.length > 0 && `a firewall blocks this load balancer from ${formatList(names)}; allow \`tcp/${port}@${source}\``;
  });
  const namesake = view.vms.get(view.vmIdByName.get(name) ?? "");
  return [
    members.length === 0 && `no VM in vdc ${vdc} matches this load balancer yet`,
    detached.length > 0 && `${formatList(detached)} cannot be reached without a NIC in network ${view.networks.get(memberNetworkId)?.name}`,
    ...blocked,
    namesake !== undefined && getVdcName(namesake.definition) === vdc && `VM ${name} has the same DNS name; rename the VM`,
  ].filter((warning) => warning !== false);
}
