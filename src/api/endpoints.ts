/** Where the cluster can be called. */
import type { Endpoint__Output } from "../gen/roost/v1/user.ts";
import type { Node } from "../model/node.ts";
import type { View } from "../model/view.ts";

const MAX_ENDPOINTS = 16;

/** Nodes that vote come first, because they accept every call. The answering node is the first of them. */
export function listEndpoints(view: View, nodeId: string): Endpoint__Output[] {
  const nodes = [...view.nodes.values()].filter((node) => node.state !== "removed" && (node.state !== "joining" || node.id === nodeId));
  const rank = ({ id, role }: Node): number => (role === "voter" ? 0 : 2) + (id === nodeId ? 0 : 1);
  nodes.sort((a, b) => rank(a) - rank(b) || a.peerId - b.peerId);
  return nodes.slice(0, MAX_ENDPOINTS).map(({ id, apiAddress, role }) => ({ nodeId: id, address: apiAddress, voter: role === "voter" }));
}
