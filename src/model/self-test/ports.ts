/** The TCP ports at which the other nodes must reach a node (docs/how-to/install.md#prepare-hosts). Guest traffic tests the UDP ports. Pure. */
import { iscsiPort, MONITOR_PORT, splitListen, TRANSFER_PORT_COUNT, transferPort } from "../../base/host-port.ts";
import { DAEMON_PORTS, findCeph, listNodeDisks } from "../ceph/ceph.ts";
import { isInCidr } from "../network/ipv4.ts";
import type { Node } from "../node/node.ts";
import { getSettings } from "../placement/constraints.ts";
import { findStorageNode } from "../pool/backing.ts";
import type { View } from "../view.ts";

export interface NodePort {
  host: string;
  port: number;
  purpose: string;
  /** Nothing listens there most of the time. */
  isOnDemand: boolean;
  /** The test also sends full-size packets through it. */
  checksMtu?: boolean;
}

export function listNodePorts(view: View, node: Node): NodePort[] {
  const api = splitListen(node.apiAddress);
  const ports: NodePort[] = [
    { ...api, purpose: "API", isOnDemand: false },
    { ...splitListen(node.peerAddress), purpose: "Raft and heartbeats", isOnDemand: false },
  ];
  const add = (host: string | null | undefined, numbers: number[], purpose: string, isOnDemand = true): void => {
    if (typeof host === "string") ports.push(...numbers.map((port) => ({ host, port, purpose, isOnDemand })));
  };
  if (node.witness !== true) {
    const network = getSettings(view)["transfer.network"];
    const host = [api.host, ...(node.info?.addresses ?? [])].find((ip) => network === "" || isInCidr(ip, network));
    const numbers = Array.from({ length: TRANSFER_PORT_COUNT }, (_, index) => transferPort(api.port) + index);
    add(host, numbers, "migration and transfers");
  }
  if ([...view.pools.values()].some((pool) => findStorageNode(view, pool)?.id === node.id))
    add(api.host, [iscsiPort(api.port)], "iSCSI", false);
  add(findCeph(view)?.monitors.find(({ nodeId }) => nodeId === node.id)?.address, [MONITOR_PORT], "Ceph monitor", false);
  if (listNodeDisks(view, node.id).length > 0) add(node.info?.ceph?.address, [DAEMON_PORTS.first, DAEMON_PORTS.last], "Ceph disks");
  // No daemon gets as far as the last port of the range, so the agent echoes there.
  return ports.map((one) => (one.purpose === "Ceph disks" && one.port === DAEMON_PORTS.last ? { ...one, checksMtu: true } : one));
}
