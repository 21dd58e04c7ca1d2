/** What can be wrong with a network that is to be made. Fields are named as the API names them. Pure. */
import type { Violation } from "../../base/errors.ts";
import { isName, NAME_RULE } from "../definition.ts";
import { isUnicastMac } from "../mac.ts";
import { formatIp, parseIp } from "./address.ts";
import { isBridgeName, isNetworkBridge } from "./bridge.ts";
import {
  type FixedAddress,
  gatewayOf,
  macOf,
  MTU,
  type NewNetwork,
  PREFIX,
  rangeOf,
  subnetOf,
  subnetText,
  whyNotLeased,
} from "./network.ts";

/** resolv.conf(5) takes three servers, and IEEE 802.1Q keeps the VLAN 4095 for itself. */
const MAX = { fixed: 1_024, dns: 3, vlan: 4_094 } as const;

type Expect = (isGood: boolean, field: string, message: string) => void;

export function networkFaults(network: NewNetwork): Violation[] {
  const faults: Violation[] = [];
  const expect: Expect = (isGood, field, message) => void (isGood || faults.push({ field, message }));
  checkFields(network, expect);
  if (faults.length === 0) checkRange(network, expect);
  if (faults.length === 0) checkGateway(network, expect);
  return faults;
}

function checkFields({ name, base, size, prefix, mtu, fixed, lan, gateway, dns = [] }: NewNetwork, expect: Expect): void {
  expect(isName(name), "name", `expected ${NAME_RULE}`);
  checkIp(base, "base", expect);
  expect(isWithin(size, 1, Infinity), "size", "expected a number of addresses from 1");
  const ofLan = lan === undefined ? "" : ", as the LAN has them: 24 for the netmask 255.255.255.0";
  expect(isWithin(prefix, PREFIX.shortest, PREFIX.longest), "prefix", `expected 8 to 30 bits${ofLan}`);
  expect(isWithin(mtu, MTU.min, MTU.max), "mtu", `expected ${MTU.min} to ${MTU.max} bytes`);
  if (gateway !== undefined) checkIp(gateway, "gateway", expect);
  expect(dns.length <= MAX.dns, "dns", `expected at most ${MAX.dns} servers`);
  for (const server of dns.slice(0, MAX.dns)) checkIp(server, "dns", expect);
  if (fixed !== undefined) checkFixed(fixed, expect);
  if (lan === undefined) return;
  const isOwners = isBridgeName(lan.bridge) && !isNetworkBridge(lan.bridge);
  expect(isOwners, "hostBridge", `expected a bridge that you made on the nodes, such as br0, not ${quote(lan.bridge)}`);
  expect(isWithin(lan.vlan ?? 1, 1, MAX.vlan), "vlan", `expected 1 to ${MAX.vlan}`);
}

function checkFixed(fixed: readonly FixedAddress[], expect: Expect): void {
  if (fixed.length > MAX.fixed) return expect(false, "fixed", `expected at most ${MAX.fixed} addresses; a range takes more`);
  const seen = new Set<string>();
  for (const { ip, mac = macOf(ip) } of fixed) {
    checkIp(ip, "fixed", expect);
    expect(isUnicastMac(mac), "fixed", `expected a unicast MAC address such as 52:54:00:12:34:56, not ${quote(mac)}`);
    if (parseIp(ip) === null) continue;
    expect(!seen.has(ip) && !seen.has(mac), "fixed", `${quote(seen.has(ip) ? ip : mac)} is in the list twice`);
    seen.add(ip).add(mac);
  }
}

function checkRange(network: NewNetwork, expect: Expect): void {
  const { first, last } = rangeOf(network);
  // The broadcast address is at the end. Where roost routes, the gateway and one address for a node are before it.
  const highest = subnetOf(network).last - (network.lan === undefined ? 3 : 1);
  const subnet = `a subnet ${subnetText(network)}`;
  if (network.fixed === undefined) expect(last <= highest, "size", `${subnet} has room for ${Math.max(0, highest - first + 1)}`);
  else expect(last <= highest, "fixed", `${subnet} has addresses for VMs up to ${formatIp(highest)}, not ${formatIp(last)}`);
}

function checkGateway(network: NewNetwork, expect: Expect): void {
  const gateway = gatewayOf(network);
  if (gateway === null) return;
  const ip = parseIp(gateway) ?? 0;
  const { first, last } = subnetOf(network);
  expect(ip > first && ip < last, "gateway", `expected an address in ${subnetText(network)}, not ${gateway}`);
  expect(whyNotLeased(network, gateway) !== null, "gateway", `a VM would get ${gateway}, too: leave it out of the VMs' addresses`);
  if (network.lan !== undefined) return;
  const isOfNodes = ip > rangeOf(network).last && ip < last - 1;
  expect(!isOfNodes, "gateway", `${gateway} is kept for a node: expected an address before those of the VMs, or ${formatIp(last - 1)}`);
  expect(network.dns?.includes(gateway) !== true, "dns", `VMs ask ${gateway} in any case: expected the servers that it asks in turn`);
}

function checkIp(text: string, field: string, expect: Expect): void {
  expect(parseIp(text) !== null, field, `expected an IPv4 address such as 10.20.0.0, not ${quote(text)}`);
}

function isWithin(number: number, least: number, most: number): boolean {
  return Number.isSafeInteger(number) && number >= least && number <= most;
}

function quote(text: string): string {
  return JSON.stringify(text.slice(0, 80));
}
