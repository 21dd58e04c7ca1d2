/** IP address management (IPAM): leases addresses to VMs when they are created, and releases them with the VMs, so no lease is ever orphaned. */
import { exhausted, invalid } from "../../base/errors.ts";
import type { AddressRequest } from "../../model/edge/edge.ts";
import { formatIp, parseIp } from "../../model/network/ipv4.ts";
import { generateMac } from "../../model/network/mac.ts";
import {
  checkLeasable,
  findNetworkByName,
  hasExternalDhcp,
  ipToMac,
  type Lease,
  type LeaseHolder,
  leaseRange,
  macToIp,
  type Network,
  networkBridgeName,
  subnetRange,
} from "../../model/network/network.ts";
import { spellKind } from "../../base/text/words.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import type { NicDefinition, Vm, VmDefinition } from "../../model/vm/vm.ts";
import type { Transaction } from "../transaction.ts";
import { listProtectedRanges } from "../../model/network/allowed-addresses.ts";
import { msg } from "../../model/messages/message.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { requireReportedVm } from "../vm/guest-agent.ts";
import { listNics } from "../vm/rows.ts";
import { getGuest, updateGuest } from "../../model/vm/guest.ts";
import type { GuestAddress } from "../../model/vm/records.ts";

/** Marks the holder of an address that its resource has given up. */
const RETIRED = "retired/";

/** Where each search for a free address ended, so that the next one continues there. Valid only while no lease is released. */
export type AddressCursors = Map<string, number>;

interface LeaseOwner {
  vmId: string;
  vdc: string;
  cursors?: AddressCursors | undefined;
}

/** Assigns an IP and MAC address to each NIC on a virtual network. Addresses that the definition specifies are kept. */
export function allocateLeases(tx: Transaction, vmId: string, definition: VmDefinition, cursors?: AddressCursors): VmDefinition {
  if (definition.nics.every(({ network }) => network === undefined)) return definition;
  const owner = { vmId, vdc: getVdcName(definition), cursors };
  return { ...definition, nics: definition.nics.map((nic, i) => allocateLease(tx, owner, nic, `nics[${i}]`)) };
}

/** For a VM that released its addresses: leases the same ones where they are still free, and new ones otherwise. */
export function reallocateLeases(tx: Transaction, vmId: string, definition: VmDefinition): VmDefinition {
  return allocateLeases(tx, vmId, { ...definition, nics: definition.nics.map((nic) => dropUnavailableAddress(tx, nic)) });
}

/** The same for a VM that returns to an earlier definition, and may still hold some of its addresses. */
export function relinkLeases(tx: Transaction, vmId: string, definition: VmDefinition): VmDefinition {
  const isHeld = ({ ip = "" }: NicDefinition): boolean => tx.get("leases", ip)?.vmId === vmId;
  const nics = definition.nics.map((nic) => (isHeld(nic) ? { ...nic, mac: "" } : dropUnavailableAddress(tx, nic)));
  // One whose earlier address is gone keeps today's, instead of getting a third.
  const spare = tx.requireVm(vmId).definition.nics.filter((nic) => isHeld(nic) && !nics.some(({ ip }) => ip === nic.ip));
  const linked = nics.map((nic) => {
    const at = nic.ip === undefined && nic.mac === "" ? spare.findIndex(({ network }) => network === nic.network) : -1;
    return at < 0 ? nic : { ...nic, ip: spare.splice(at, 1)[0]!.ip! };
  });
  return updateLeases(tx, vmId, { ...definition, nics: linked });
}

function dropUnavailableAddress(tx: Transaction, nic: NicDefinition): NicDefinition {
  const network = tx.get("networks", tx.state.networkIdByName.get(nic.network ?? "") ?? "");
  const { ip, ...rest } = nic;
  if (network === undefined || ip === undefined) return nic;
  // The network may have been changed meanwhile.
  if (checkLeasable(network, ip) !== null || checkMac(network, ip, nic.mac) !== null) return { ...rest, mac: "" };
  if (tx.get("leases", ip) === undefined) return nic;
  return { ...rest, mac: nic.mac === (listedMac(network, ip) ?? ipToMac(ip)) ? "" : nic.mac };
}

/** For a change of the VM: an address that it has stays with the NIC that names it, and other NICs get theirs. */
export function updateLeases(tx: Transaction, vmId: string, definition: VmDefinition): VmDefinition {
  const kept = new Set<string>();
  const nics = definition.nics.map((nic, i) => {
    const held = tx.get("leases", nic.ip ?? "");
    const network = tx.get("networks", held?.networkId ?? "");
    const isSame = held?.vmId === vmId && network?.name === nic.network && (nic.mac === "" || nic.mac === held.mac);
    if (!isSame || network === undefined || kept.has(held.ip))
      return allocateLease(tx, { vmId, vdc: getVdcName(definition) }, nic, `nics[${i}]`);
    kept.add(held.ip);
    return { ...nic, mac: held.mac, bridge: networkBridgeName(network) };
  });
  return { ...definition, nics };
}

/** Gives a resource exactly the requested addresses, at most one in each network, and returns them in the same order. */
export function leaseAddresses(tx: Transaction, holder: LeaseHolder, requests: readonly AddressRequest[]): Lease[] {
  const held = tx.rows("leases", (lease) => lease.holder?.id === holder.id);
  const kept = requests.map(({ networkId, ip }) => held.find((lease) => lease.networkId === networkId && (ip ?? lease.ip) === lease.ip));
  // An address that a node may still be answering on stays leased until that node's claim has ended.
  const retired = (tx.get("edges", holder.id)?.nodeId ?? null) === null ? null : { ...holder, id: RETIRED + holder.id };
  for (const lease of held) if (!kept.includes(lease)) tx.put("leases", lease.ip, retired && { ...lease, holder: retired });
  return requests.map(({ networkId, ip: requested, field }, i) => {
    if (kept[i] !== undefined) return kept[i];
    const network = tx.get("networks", networkId);
    if (network === undefined) throw invalid(field, "the network no longer exists", "list networks with `roost network list`");
    if (hasExternalDhcp(network))
      throw invalid(field, `network ${network.name} has no address range`, "create a network on that LAN with `--subnet`");
    const ip = requested === undefined ? findFreeIp(tx, network, "") : requireFree(tx, network, requested, { field, vdc: holder.vdc });
    const lease = { ip, mac: listedMac(network, ip) ?? ipToMac(ip), networkId, vmId: "", holder };
    // A VM that has asked for this MAC address would get the resource's traffic.
    const rival = tx.get("leases", tx.state.leases.findByMac(networkId, lease.mac)?.ip ?? "");
    if (rival !== undefined)
      throw invalid(
        field,
        `the MAC address of ${ip} is already used by ${describeHolder(tx, rival, holder.vdc)}`,
        "choose another address",
      );
    tx.put("leases", ip, lease);
    return lease;
  });
}

export function releaseRetiredLeases(tx: Transaction, edgeId: string): void {
  for (const { ip } of tx.rows("leases", ({ holder }) => holder?.id === RETIRED + edgeId)) tx.put("leases", ip, null);
}

function allocateLease(tx: Transaction, { vmId, vdc, cursors }: LeaseOwner, nic: NicDefinition, field: string): NicDefinition {
  if (nic.network === undefined) return nic;
  const network = tx.get("networks", tx.state.networkIdByName.get(nic.network) ?? "");
  if (network === undefined)
    throw invalid(`${field}.network`, `network ${JSON.stringify(nic.network)} not found`, "list networks with `roost network list`");
  if (hasExternalDhcp(network) && nic.ip === undefined)
    return { ...nic, mac: chooseLanMac(tx, vmId, nic.mac, field), bridge: networkBridgeName(network) };
  const requested = nic.ip ?? network.fixed?.find(({ mac }) => mac === nic.mac)?.ip;
  const ip =
    requested === undefined
      ? findFreeIp(tx, network, nic.mac, cursors)
      : requireFree(tx, network, requested, { field: `${field}.ip`, vdc });
  const mac = nic.mac === "" ? (listedMac(network, ip) ?? ipToMac(ip)) : nic.mac;
  const why = checkMac(network, ip, mac);
  if (why !== null) throw invalid(`${field}.mac`, why, "omit `mac` to have the matching address assigned");
  // This command may have released it.
  const stored = tx.get("leases", tx.state.leases.findByMac(network.id, mac)?.ip ?? "");
  const same = [stored, ...tx.writtenRows("leases")].find((row) => row?.networkId === network.id && row.mac === mac);
  if (same !== undefined)
    throw invalid(`${field}.mac`, `${mac} is already used by ${describeHolder(tx, same, vdc)}`, "omit `mac` to have one assigned");
  tx.put("leases", ip, { ip, mac, networkId: network.id, vmId });
  return { ...nic, ip, mac, bridge: networkBridgeName(network) };
}

/** A NIC without a lease is identified by its MAC address, which also names its tap interface. */
function chooseLanMac(tx: Transaction, vmId: string, requested: string, field: string): string {
  const findUsers = (mac: string): Vm[] =>
    tx
      .find("vms", "byMac", mac)
      .filter((vm) => listNics(vm).some((nic) => nic.mac === mac && nic.network !== undefined && nic.ip === undefined));
  if (requested !== "") {
    if (findUsers(requested).every(({ id }) => id === vmId)) return requested;
    throw invalid(`${field}.mac`, `${requested} is already used by another VM`, "omit `mac` to have one assigned");
  }
  for (let attempt = 0; ; attempt++) {
    const mac = generateMac(`${vmId}/${field}`, attempt);
    if (findUsers(mac).length === 0) return mac;
  }
}

function listedMac(network: Network | undefined, ip: string): string | undefined {
  return network?.fixed?.find((address) => address.ip === ip)?.mac;
}

/** Why this MAC address cannot be used with this IP address, or null if it can. */
function checkMac(network: Network, ip: string, mac: string): string | null {
  const pair = network.fixed?.find((address) => address.mac !== undefined && (address.ip === ip) !== (address.mac === mac));
  if (pair !== undefined) return `network ${network.name} pairs ${pair.ip} with ${pair.mac}`;
  // With the MAC address of the gateway or of a node, a VM would get the packets that others send there.
  const owner = macToIp(mac) ?? "";
  const number = parseIp(owner) ?? -1;
  const { first, last } = subnetRange(network);
  const isReserved = network.lan === undefined && number >= first && number <= last && checkLeasable(network, owner) !== null;
  return isReserved ? `${mac} is reserved for the nodes in network ${network.name}` : null;
}

/** @param mac the NIC's MAC address, or empty for any */
function findFreeIp(tx: Transaction, network: Network, mac: string, cursors?: AddressCursors): string {
  // Another VM may have asked for the MAC address that follows from this address.
  const isMacFree = (ip: string): boolean =>
    mac !== "" || tx.get("leases", tx.state.leases.findByMac(network.id, ipToMac(ip))?.ip ?? "") === undefined;
  const isFree = (ip: string): boolean => tx.get("leases", ip) === undefined && isMacFree(ip);
  if (network.fixed === undefined) {
    const { last } = leaseRange(network);
    // A NIC with its own MAC address can use addresses that the others have skipped.
    const search = `${network.id}/${mac === ""}`;
    let ip = cursors?.get(search) ?? tx.state.leases.lowestFree(network);
    while (ip <= last && !isFree(formatIp(ip))) ip++;
    cursors?.set(search, ip);
    if (ip <= last) return formatIp(ip);
  } else {
    const free = network.fixed.filter(({ ip }) => isFree(ip));
    const found = free.find((address) => mac === "" || address.mac === undefined) ?? free[0];
    if (found !== undefined) return found.ip;
  }
  throw exhausted(
    "no-free-address",
    `network ${network.name} has no free addresses (${network.size} of ${network.size} leased)`,
    `add addresses with \`roost network set ${network.name} ${network.fixed === undefined ? "--size" : "--fixed"}\`, or delete VMs that you no longer need`,
  );
}

function requireFree(tx: Transaction, network: Network, ip: string, { field, vdc }: { field: string; vdc: string }): string {
  const why = checkLeasable(network, ip);
  if (why !== null) throw invalid(field, why);
  const holder = tx.get("leases", ip);
  if (holder !== undefined)
    throw invalid(
      field,
      `${ip} is already used by ${describeHolder(tx, holder, vdc)}`,
      `omit \`${field.split(".").at(-1)}\` to have a free address assigned`,
    );
  return ip;
}

/** @param vdc of the requesting VM, whose users must not learn the names of VMs in other vdcs */
function describeHolder(tx: Transaction, { vmId, holder }: Lease, vdc: string): string {
  if (holder !== undefined) return holder.vdc === vdc ? `${spellKind(holder.kind)} ${holder.name}` : "another vdc";
  const definition = tx.get("vms", vmId)?.definition;
  return definition === undefined || getVdcName(definition) === vdc ? `VM ${definition?.name ?? vmId}` : "a VM in another vdc";
}

/** Firewalls trust the address, so one that roost manages is ignored, whether a DHCP server or a node made it up. */
export function recordObservedLease(tx: Transaction, command: Command<"guest.lease">): CommandResult {
  const { mac, ip } = command;
  const vm = requireReportedVm(tx, command);
  const network = findNetworkByName(tx.state, vm.definition.nics.find((nic) => nic.mac === mac)?.network ?? "");
  const number = parseIp(ip);
  if (network === null || !hasExternalDhcp(network) || number === null) return { ids: [] };
  const ranges = listProtectedRanges(tx.state, network, getVdcName(vm.definition));
  if (ranges.some(({ first, last }) => number >= first && number <= last)) return { ids: [] };
  // The server has reassigned the address, so the previous lease has expired.
  const isPrevious = ({ definition }: Vm, lease: { mac: string; ip: string }): boolean =>
    lease.ip === ip && definition.nics.some((nic) => nic.mac === lease.mac && nic.network === network.name);
  const listLeases = (row: Vm): GuestAddress[] => getGuest(row).leases ?? [];
  const others = tx.find("vms", "byObservedIp", ip).filter(({ id }) => id !== vm.id);
  for (const other of others.filter((row) => listLeases(row).some((lease) => isPrevious(row, lease))))
    tx.putVm(updateGuest(other, { leases: listLeases(other).filter((lease) => !isPrevious(other, lease)) }));
  const kept = listLeases(vm).filter((lease) => lease.mac !== mac && vm.definition.nics.some((nic) => nic.mac === lease.mac));
  tx.putVm(updateGuest(vm, { leases: [...kept, { mac, ip }] }));
  tx.emit("vm.guest", vm.id, vm.definition.name, msg("lease-observed", { ip, network: network.name }), tx.envelope.origin);
  return { ids: [vm.id] };
}
