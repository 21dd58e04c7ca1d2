/** Virtual networks, and the addresses that VMs have in them (NET-1, NET-2). */
import { invalid, RoostError } from "../../base/errors.ts";
import { someOf } from "../../base/some-of.ts";
import { overlap } from "../../model/network/address.ts";
import { networkFaults } from "../../model/network/faults.ts";
import type { Lease } from "../../model/network/lease.ts";
import {
  fixedRange,
  type Network,
  type NewNetwork,
  nodeAddresses,
  subnetOf,
  subnetText,
  whyNotLeased,
} from "../../model/network/network.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";

export function create(tx: Transaction, { network }: Command<"network.create">): CommandResult {
  tx.needCluster();
  add(tx, network);
  return { ids: [network.id] };
}

export function add(tx: Transaction, network: NewNetwork): void {
  const violations = networkFaults(network);
  if (violations.length > 0) throw new RoostError({ kind: "invalid", violations });
  const others = tx.rows("networks");
  if (others.some(({ id, name }) => id === network.id || name === network.name))
    throw new RoostError({ kind: "exists", what: "network", name: network.name });
  const rival = others.find((other) => overlap(subnetOf(other), subnetOf(network)));
  if (rival !== undefined)
    throw new RoostError(
      { kind: "precondition", reason: `${subnetText(network)} overlaps ${subnetText(rival)}, which is network ${rival.name}` },
      "choose another --base, or a longer --prefix",
    );
  if (network.lan !== undefined) requireNoNode(tx, network);
  const numbers = new Set(others.map(({ number }) => number));
  let number = 1;
  while (numbers.has(number)) number++;
  const row: Network = { ...network, number, createdAtMs: tx.atMs, revision: tx.index };
  tx.put("networks", row.id, row);
  tx.emit("network.created", row.id, row.name, `${row.size} addresses in ${subnetText(row)}`);
}

export function change(tx: Transaction, { networkId, size, fixed, dns }: Command<"network.change">): CommandResult {
  const before = needNetwork(tx, networkId);
  if (size !== undefined && before.fixed !== undefined)
    throw invalid("size", `network ${before.name} has a list of addresses`, "give the whole new list: --fixed");
  if (fixed !== undefined && before.fixed === undefined)
    throw invalid("fixed", `network ${before.name} has a range of addresses`, "change its --size");
  const { dns: formerDns = [], ...kept } = before;
  const servers = dns ?? formerDns;
  const row: Network = {
    ...kept,
    ...(size === undefined ? {} : { size }),
    ...(fixed === undefined ? {} : fixedRange(fixed)),
    ...(servers.length === 0 ? {} : { dns: servers }),
    revision: tx.index,
  };
  const violations = networkFaults(row);
  if (violations.length > 0) throw new RoostError({ kind: "invalid", violations });
  if (subnetText(row) !== subnetText(before)) throw invalid("fixed", `expected addresses in ${subnetText(before)}`);
  if (row.lan === undefined) requireRoomForNodes(tx, before, row);
  else requireNoNode(tx, row);
  requireLeasesKept(tx, row);
  tx.put("networks", row.id, row);
  tx.emit(
    "network.changed",
    row.id,
    row.name,
    `${row.size} addresses in ${subnetText(row)}${row.dns === undefined ? "" : `, DNS ${row.dns.join(", ")}`}`,
  );
  return { ids: [row.id] };
}

/** The nodes' own addresses lie behind those of the VMs. */
function requireRoomForNodes(tx: Transaction, before: Network, after: Network): void {
  const hosts = tx.rows("nodes", ({ state, witness }) => state !== "removed" && witness !== true);
  const lacking = nodeAddresses(before, hosts).size - nodeAddresses(after, hosts).size;
  if (lacking > 0)
    throw invalid(
      after.fixed === undefined ? "size" : "fixed",
      `expected ${lacking} fewer at the end: each node needs an address in ${subnetText(after)}`,
    );
}

function requireLeasesKept(tx: Transaction, network: Network): void {
  const isLost = ({ ip, mac }: Lease): boolean =>
    whyNotLeased(network, ip) !== null || (network.fixed?.find((one) => one.ip === ip)?.mac ?? mac) !== mac;
  const lost = tx.rows("leases", (lease) => lease.networkId === network.id && isLost(lease));
  if (lost.length === 0) return;
  const losers = lost.map(({ vmId, ip }) => `${tx.get("vms", vmId)?.definition.name ?? vmId} (${ip})`);
  throw new RoostError(
    { kind: "precondition", reason: `${someOf(losers)} would lose an address in network ${network.name}` },
    "keep these addresses with their MAC addresses, or take the NICs out first",
  );
}

/** A VM with the address of a node would cut that node off. Outside of LANs each node refuses a subnet that it reaches elsewhere. */
function requireNoNode(tx: Transaction, network: NewNetwork): void {
  for (const { name, apiAddress, peerAddress } of tx.rows("nodes", ({ state }) => state !== "removed")) {
    const ip = [apiAddress, peerAddress].map((address) => address.split(":")[0] ?? "").find((host) => whyNotLeased(network, host) === null);
    if (ip !== undefined)
      throw new RoostError(
        { kind: "precondition", reason: `a VM would get ${ip}, which is the address of node ${name}` },
        "choose addresses that nobody else has",
      );
  }
}

/** The VMs of a node without WireGuard would be cut off from the others. */
export function requireWireguard(tx: Transaction): void {
  const connected = tx.rows(
    "nodes",
    ({ state, info }) => state !== "removed" && info?.networks?.some(({ mode }) => mode === "bridged") === true,
  );
  const without = connected.filter(({ info }) => info?.wireguardKey === undefined).map(({ name }) => name);
  if (without.length > 0)
    throw new RoostError(
      { kind: "precondition", reason: `there is no WireGuard on ${someOf(without)}` },
      "apt install wireguard-tools there; a node notices it within 30 s",
    );
}

export function needNetwork(tx: Transaction, networkId: string): Network {
  const network = tx.get("networks", networkId);
  if (network === undefined) throw new RoostError({ kind: "not-found", what: "network", name: networkId });
  return network;
}

export function remove(tx: Transaction, { networkId }: Command<"network.delete">): CommandResult {
  const network = needNetwork(tx, networkId);
  const leases = tx.rows("leases", (lease) => lease.networkId === networkId);
  const users = new Set(leases.map(({ vmId }) => tx.get("vms", vmId)?.definition.name ?? vmId));
  if (users.size > 0)
    throw new RoostError(
      { kind: "precondition", reason: `network ${network.name} is used by ${someOf([...users])}` },
      "delete these VMs first",
    );
  tx.put("networks", networkId, null);
  tx.emit("network.deleted", networkId, network.name, "deleted");
  return { ids: [networkId] };
}
