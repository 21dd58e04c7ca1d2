/** Whether the nodes serve a port forward, by what they report about its network. Pure. */
import { formatList } from "../../base/text/words.ts";
import { isResponsive, type NetworkStatus, type Node } from "../node/node.ts";
import { findNetworkStatus } from "../resources/network.ts";
import type { PortForward } from "../resources/port-forward.ts";
import type { View } from "../view.ts";

export interface ForwardStatus {
  state: "open" | "limited" | "blocked" | "unknown";
  /** A clause. */
  reason: string;
}

export function judgePortForward(view: View, { ip, vmId, vmPort }: PortForward): ForwardStatus {
  const networkId = view.leases.get(ip)?.networkId ?? "";
  const getReport = (node: Node): NetworkStatus | undefined =>
    isResponsive(node) && node.info?.networks !== undefined ? findNetworkStatus(node.info.networks, networkId) : undefined;
  const isOutboundOnly = (node: Node): boolean => getReport(node)?.mode === "outgoing";
  const isServing = (node: Node): boolean => getReport(node)?.mode === "bridged" && getReport(node)?.problem === "";
  const formatNames = (nodes: Node[]): string => formatList(nodes.map(({ name }) => name).toSorted());

  const hosts = [...view.nodes.values()].filter(({ state, witness }) => state !== "removed" && witness !== true);
  const serving = hosts.filter(isServing);
  const refusing = hosts.filter(isOutboundOnly);
  const vmNode = view.nodes.get(view.vms.get(vmId)?.claim?.nodeId ?? "");
  if (refusing.length > 0 && refusing.length === hosts.filter(isResponsive).length)
    return { state: "blocked", reason: "no node accepts inbound connections" };
  if (vmNode !== undefined && isOutboundOnly(vmNode))
    return { state: "blocked", reason: `its VM is on ${vmNode.name}, which accepts no inbound connections` };
  if (serving.length === 0) return { state: "unknown", reason: "no node has reported that its network is working" };
  if (vmNode !== undefined && !isServing(vmNode))
    return { state: "unknown", reason: `its VM is on ${vmNode.name}, which has not reported that its network is working` };
  if (refusing.length > 0)
    return { state: "limited", reason: `it does not work through ${formatNames(refusing)}, where inbound connections are not accepted` };
  const who = serving.length === hosts.length ? "every node" : formatNames(serving);
  return { state: "open", reason: `it is forwarded to port ${vmPort} by ${who}` };
}
