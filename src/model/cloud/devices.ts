/** What roost's firewalls, floating IPs and load balancers mean for a VM in a public cloud (docs/design/clouds.md). Pure. */
import { isUnregistered } from "../network/devices.ts";
import { combineFirewalls, type Firewall, listVmFirewalls, type RuleRef } from "../network/firewall.ts";
import { type FirewallRule, getProtocolNumbers, parseFirewallRule } from "../network/firewall-rule.ts";
import { parseCidr } from "../network/ipv4.ts";
import { isSelected, type LoadBalancer, takesTraffic } from "../edge/load-balancer.ts";
import { sortedRows } from "../resource.ts";
import { DEVICE_KINDS, type DeviceKind } from "../task/device-jobs.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { type Cloud, type CloudDevice, findCloud } from "./cloud.ts";

const COUNTERPARTS: Record<DeviceKind, CloudDevice> = { firewall: "security-group", nat: "elastic-ip", "load-balancer": "load-balancer" };

/** Traffic that may reach an instance outside its tunnel. */
export interface IngressRule {
  /** An IANA protocol number, or `any`. */
  protocol: string;
  ports: readonly [first: number, last: number] | null;
  /** An IPv4 CIDR block. */
  source: string;
}

/** `isActive`: the VM gets new connections from it. */
export type CloudBalancer = Pick<LoadBalancer, "id" | "name" | "port" | "memberPort" | "checkPath"> & { isActive: boolean };

/** What the cloud should provide for one instance. */
export interface VmDevices {
  vmId: string;
  name: string;
  instanceId: string;
  ingress: IngressRule[];
  hasAddress: boolean;
  balancers: CloudBalancer[];
}

export function computeVmDevices(view: View, cloud: Cloud, vm: Vm): VmDevices {
  const { id: vmId, definition, instance } = vm;
  const isOn = (device: DeviceKind): boolean => cloud.devices?.includes(COUNTERPARTS[device]) === true;
  const isOpen = (device: DeviceKind): boolean => isOn(device) && !isUnregistered(view, vmId, device);
  const isActive = isOpen("load-balancer") && takesTraffic(vm);
  // The cloud's counterpart would admit any client, on one port, without TLS or the PROXY protocol.
  const isMirrored = (balancer: LoadBalancer): boolean =>
    !(balancer.allowedSources ?? balancer.extraPorts ?? balancer.certificates ?? balancer.proxyProtocol) && isSelected(balancer, vm);
  const balancers = isOn("load-balancer") ? sortedRows(view.loadBalancers).filter(isMirrored) : [];
  return {
    vmId,
    name: definition.name,
    instanceId: instance?.id ?? "",
    ingress: isOpen("firewall") ? listIngressRules(listVmFirewalls(view, definition)) : [],
    // An address that is released is lost for good, so a start that is rolled back keeps it.
    hasAddress: isOn("nat") && [...view.floatingIps.values()].some(({ target }) => target?.vmId === vmId),
    balancers: balancers.map(({ id, name, port, memberPort, checkPath }) => ({ id, name, port, memberPort, checkPath, isActive })),
  };
}

/** The devices on which the VM's cloud provides something for it. */
export function listCloudDevices(view: View, vm: Vm): DeviceKind[] {
  const cloud = findCloud(view, vm);
  if (cloud?.devices === undefined) return [];
  const { ingress, hasAddress, balancers } = computeVmDevices(view, cloud, vm);
  const isUsed = { firewall: ingress.length > 0, nat: hasAddress, "load-balancer": balancers.length > 0 };
  return DEVICE_KINDS.filter((device) => isUsed[device]);
}

/**
 * A rule without a source was written for a private network, so only those that name an IPv4 block open an instance to the internet. A security
 * group cannot deny, so a rule is left out unless the firewalls allow all of its traffic.
 */
export function listIngressRules(firewalls: readonly Firewall[]): IngressRule[] {
  const parse = (refs: readonly RuleRef[]): FirewallRule[] => refs.flatMap(({ rule }) => parseFirewallRule(rule) ?? []);
  const { deny, layers } = combineFirewalls(firewalls, "inbound");
  return [...new Set(firewalls.flatMap(({ allow }) => allow))].flatMap((text) => {
    const rule = parseFirewallRule(text);
    if (rule === null || rule.peer === null || !("block" in rule.peer) || parseCidr(rule.peer.block) === null) return [];
    const isWithin = (other: FirewallRule): boolean => compare(rule, other, (a, b) => b[0] <= a[0] && a[1] <= b[1]);
    const overlaps = (other: FirewallRule): boolean => compare(rule, other, (a, b) => a[0] <= b[1] && b[0] <= a[1]);
    if (parse(deny).some(overlaps) || !layers.every(({ allow }) => parse(allow).some(isWithin))) return [];
    return { protocol: String(getProtocolNumbers(rule.protocol)?.[0] ?? "any"), ports: rule.ports, source: rule.peer.block };
  });
}

type Range = readonly [first: number, last: number];

function compare(a: FirewallRule, b: FirewallRule, test: (a: Range, b: Range) => boolean): boolean {
  const left = toRanges(a);
  const right = toRanges(b);
  return left !== null && right !== null && left.every((range, i) => test(range, right[i]!));
}

/** The protocols, ports and IPv4 addresses of a rule. Null if its peer is a label or an IPv6 block. */
function toRanges({ protocol, ports, peer }: FirewallRule): Range[] | null {
  const [number] = getProtocolNumbers(protocol) ?? [];
  const block = peer !== null && "label" in peer ? null : parseCidr(peer?.block ?? "0.0.0.0/0");
  return block && [number === undefined ? [0, 255] : [number, number], ports ?? [0, 65_535], [block.first, block.last]];
}
