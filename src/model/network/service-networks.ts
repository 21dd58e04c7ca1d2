/** What load balancers and VPNs have in common. Pure. */
import type { Violation } from "../../base/errors.ts";
import type { View } from "../view.ts";

/** Returns an edge's address in a network, or "" if it has none. */
export function findEdgeAddress(view: Pick<View, "edges">, id: string, networkId: string): string {
  return view.edges.get(id)?.ports.find((port) => port.networkId === networkId)?.ip ?? "";
}

export function validatePort(field: string, port: number): Violation[] {
  return port >= 1 && port <= 65_535 ? [] : [{ field, message: `expected 1 to 65535, not ${port}` }];
}
