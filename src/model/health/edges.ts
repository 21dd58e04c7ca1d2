/** Findings about edges that are not serving. Pure. */
import { describeEdge } from "../network/edge-info.ts";
import { formatEdge } from "../network/edge.ts";
import { kindCommand, sortedRows } from "../resource.ts";
import { findKind } from "../resources.ts";
import type { View } from "../view.ts";
import type { Finding } from "./doctor.ts";

export function edgeFindings(view: View): Finding[] {
  return sortedRows(view.edges).flatMap((edge): Finding[] => {
    // An edge that is only between two nodes has no problem.
    const { state, problem = "" } = describeEdge(view, edge.id) ?? {};
    if (problem === "") return [];
    const kind = findKind(edge.kind);
    const todo =
      state === "failed" && kind !== undefined
        ? `check it with \`roost ${kindCommand(kind)} show ${edge.name}\`; it is retried automatically`
        : "check the nodes with `roost node list`; it starts as soon as a node can take it";
    return [{ code: "edge", severity: "error", where: "cluster", subject: formatEdge(edge), what: problem, do: todo }];
  });
}
