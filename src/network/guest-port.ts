/** Connections from this node to a port of a guest. */
import { connect, type Socket } from "node:net";
import { invalid, precondition, wrongNode } from "../base/errors.ts";
import { findNetworkByName, networkBridgeName } from "../model/network/network.ts";
import type { View } from "../model/view.ts";
import { listDisplayAddresses } from "../model/vm/guest-agent.ts";
import type { Vm } from "../model/vm/vm.ts";
import { checkNeighbor } from "./neighbor.ts";
import { getGuest } from "../model/vm/guest.ts";

const DIAL_TIMEOUT_MS = 5_000;
/** Conntrack forgets a half-closed connection after 60 idle seconds, and the node would then refuse the rest of the guest's output. */
const KEEPALIVE_MS = 20_000;

/** True if only the guest knows its address. Then only the VM's own node can check it. */
export function hasNoLease({ definition: { nics } }: Vm): boolean {
  return nics.length > 0 && nics.every(({ ip }) => ip === undefined);
}

/** Throws `precondition` if this node cannot reach the guest's port. */
export async function connectToGuest(view: View, nodeId: string, vm: Vm, port: number): Promise<Socket> {
  return await (hasNoLease(vm) ? dialReportedAddress(view, vm, port) : dial(vm, getGuestAddress(view, nodeId, vm), port));
}

/** A guest could report the address of a node or any other machine, so an address is trusted only if it resolves to the VM's own NIC. */
async function dialReportedAddress(view: View, vm: Vm, port: number): Promise<Socket> {
  const { name, nics } = vm.definition;
  let reason = `${name} is on a host bridge, and no guest agent has reported its IP address`;
  for (const { ip, mac } of listDisplayAddresses(nics, getGuest(vm))) {
    const { network = "", bridge = "" } = nics.find((one) => one.mac === mac) ?? {};
    // The node reaches a LAN through the host's own bridge.
    const nic = { mac, bridge: findNetworkByName(view, network)?.lan?.bridge ?? bridge };
    const before = await checkNeighbor(ip, nic);
    reason = `${name} reports the address ${ip}, but ${before ?? "another host is using it"}`;
    if (before !== null) continue;
    const socket = await dial(vm, ip, port);
    // The kernel's neighbor entry may have been stale.
    if ((await checkNeighbor(ip, nic).catch(String)) === null) return socket;
    socket.destroy();
  }
  throw precondition("no-address", reason, `see \`roost docs guests\` for the requirements, or use \`roost vm console ${name}\``);
}

/** The guest's address, if this node can reach it. Throws `precondition` with the reason if not. */
function getGuestAddress(view: View, nodeId: string, { definition: { name, nics } }: Vm): string {
  const nic = nics.find(({ ip }) => ip !== undefined);
  const network = nic?.network === undefined ? null : findNetworkByName(view, nic.network);
  if (nic?.ip === undefined || network === null) {
    const hint = `attach it to a virtual network (see \`roost network list\`), or use \`roost vm console ${name}\``;
    throw precondition("no-address", `${name} has no known IP address`, hint);
  }
  const node = view.nodes.get(nodeId);
  const status = node?.info?.networks?.find(({ networkId }) => networkId === network.id);
  // Without the network's bridge, the host's own routes would lead to whichever machine has that address.
  const isSetUp = status?.problem === "" || node?.info?.bridges.includes(networkBridgeName(network)) === true;
  if (status?.mode === "bridged" && isSetUp) return nic.ip;
  const reason = status?.mode === "outgoing" ? "its VMs have outbound access only" : (status?.problem ?? "the network is not set up yet");
  throw wrongNode("network-unreachable", `${node?.name ?? nodeId} cannot reach network ${network.name}: ${reason}`);
}

/** Throws `precondition` if the guest does not accept the connection. */
function dial({ definition: { name } }: Vm, host: string, port: number): Promise<Socket> {
  if (port < 1 || port > 65_535) throw invalid("door.port", `expected 1 to 65535, not ${port}`);
  return new Promise((resolve, reject) => {
    const socket = connect({ host, port, noDelay: true, timeout: DIAL_TIMEOUT_MS });
    const fail = (reason: string): void => {
      socket.destroy();
      reject(
        precondition(
          "connection-failed",
          `cannot connect to ${name} at ${host}, port ${port}: ${reason}`,
          `use \`roost vm console ${name}\` to check that the guest has booted and is listening on that port`,
        ),
      );
    };
    socket.once("timeout", () => fail("connection timed out"));
    socket.once("error", (error) => fail(error.message));
    socket.once("connect", () => {
      socket.setTimeout(0).setKeepAlive(true, KEEPALIVE_MS);
      resolve(socket);
    });
  });
}
