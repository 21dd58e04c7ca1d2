/** Forwards, which are kept in the lease of the address that they lead to. */
import { RoostError } from "../../base/errors.ts";
import { forwardFaults, portText } from "../../model/network/forward.ts";
import type { Lease } from "../../model/network/lease.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { needNetwork } from "./network.ts";

/** Each is a rule on every node. */
const FORWARDS_MAX = 1_000;

export function add(tx: Transaction, { networkId, vmId, forward }: Command<"forward.add">): CommandResult {
  const network = needNetwork(tx, networkId);
  const name = tx.get("vms", vmId)?.definition.name ?? vmId;
  const violations = forwardFaults(
    forward,
    tx.rows("nodes").flatMap(({ apiAddress, peerAddress }) => [apiAddress, peerAddress]),
  );
  if (violations.length > 0) throw new RoostError({ kind: "invalid", violations });
  const [lease] = tx.rows("leases", (row) => row.vmId === vmId && row.networkId === networkId);
  if (lease === undefined)
    throw new RoostError(
      { kind: "precondition", reason: `vm ${name} has no address in network ${network.name}` },
      "roost lease list shows its networks",
    );
  if (network.lan !== undefined)
    throw new RoostError(
      { kind: "precondition", reason: `network ${network.name} is on a LAN, which the nodes do not route` },
      `connect to ${lease.ip} itself, or forward the port at the LAN's router`,
    );
  const port = portText(forward);
  const leases = tx.rows("leases", ({ forwards }) => forwards !== undefined);
  if (leases.some((row) => hasPort(row, port)))
    throw new RoostError(
      { kind: "exists", what: "forward", name: port },
      "choose another port; roost network forward list shows those that are taken",
    );
  if (leases.flatMap(({ forwards }) => forwards).length >= FORWARDS_MAX)
    throw new RoostError(
      { kind: "exhausted", reason: `there are ${FORWARDS_MAX} forwards: no more are kept` },
      "remove some, or put the VMs on a LAN",
    );
  tx.put("leases", lease.ip, { ...lease, forwards: [...(lease.forwards ?? []), forward] });
  tx.emit("network.forward", networkId, network.name, `${port} leads to port ${forward.vmPort} of vm ${name}`);
  return { ids: [lease.ip] };
}

export function remove(tx: Transaction, command: Command<"forward.remove">): CommandResult {
  const network = needNetwork(tx, command.networkId);
  const port = portText(command);
  const [lease] = tx.rows("leases", (row) => row.networkId === network.id && hasPort(row, port));
  if (lease === undefined)
    throw new RoostError({ kind: "not-found", what: "forward", name: port }, `roost network forward list ${network.name} shows them`);
  const { forwards: before = [], ...rest } = lease;
  const forwards = before.filter((forward) => portText(forward) !== port);
  tx.put("leases", lease.ip, forwards.length === 0 ? rest : { ...rest, forwards });
  tx.emit("network.forward", network.id, network.name, `${port} is no longer forwarded`);
  return { ids: [lease.ip] };
}

function hasPort({ forwards = [] }: Lease, port: string): boolean {
  return forwards.some((forward) => portText(forward) === port);
}
