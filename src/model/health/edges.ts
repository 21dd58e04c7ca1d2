/** Findings about edges that are not serving. Pure. */
import { listGatewayVms, TUNNEL_PORT } from "../edge/cloud-gateway.ts";
import { checkEdgeLinks, describeEdge } from "../edge/info.ts";
import { formatEdge } from "../edge/edge.ts";
import { kindCommand, sortedRows } from "../resource.ts";
import { findKind } from "../resources.ts";
import type { View } from "../view.ts";
import { isResponsive } from "../node/node.ts";
import { type Finding, findingSubject } from "./finding.ts";

/** An instance is running long before its guest has booted. */
const TUNNEL_GRACE_MS = 300_000;

const START_LIMIT_MS = 120_000;

/** Cloud VMs that a working gateway cannot reach. */
export function tunnelFindings(view: View, nowMs: number): Finding[] {
  return sortedRows(view.edges).flatMap((edge) => {
    const info = edge.kind === "cloud-gateway" ? describeEdge(view, edge.id) : undefined;
    if (info?.state !== "active") return [];
    return listGatewayVms(view, edge).flatMap(({ vm: { state, stateSinceMs, definition } }): Finding[] => {
      const isOverdue = state === "running" && nowMs - Math.max(stateSinceMs, edge.placedAtMs ?? 0) >= TUNNEL_GRACE_MS;
      if (!isOverdue || Object.hasOwn(info.members, definition.name)) return [];
      const what = `its tunnel to the ${formatEdge(edge)} is down`;
      const todo = `check that its image has WireGuard, and that UDP port ${TUNNEL_PORT} is open; see \`roost docs bursting\``;
      return [{ code: "cloud-tunnel", severity: "warning", where: "cluster", ...findingSubject("vm", definition.name), what, do: todo }];
    });
  });
}

export function edgeFindings(view: View, nowMs: number): Finding[] {
  return sortedRows(view.edges).flatMap((edge): Finding[] => {
    // An edge that is only between two nodes has no problem.
    const { state, node, problem: reported = "" } = describeEdge(view, edge.id) ?? {};
    const isOverdue = state === "starting" && edge.ending === undefined && nowMs - (edge.placedAtMs ?? nowMs) >= START_LIMIT_MS;
    const problem = isOverdue ? `node ${node} has not reported it as running` : reported;
    if (problem === "") return [];
    const kind = findKind(edge.kind);
    const holder = view.nodes.get(edge.nodeId ?? "");
    const todo =
      holder !== undefined && isResponsive(holder) && checkEdgeLinks(view, edge, holder) !== null
        ? `check the cable and the switch port of ${holder.name}; it moves as soon as another node has a link`
        : (state === "failed" || isOverdue) && kind !== undefined
          ? `check it with \`roost ${kindCommand(kind)} show ${edge.name}\`; it is retried automatically`
          : "check the nodes with `roost node list`; it starts as soon as a node can take it";
    return [{ code: "edge", severity: "error", where: "cluster", ...findingSubject(edge.kind, edge.name), what: problem, do: todo }];
  });
}
