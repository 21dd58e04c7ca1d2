/** Compares the revision of each edge and firewall with the one that its nodes have put in force. Pure. */
import { describeEdge } from "../edge/info.ts";
import { listResources, sortedRows } from "../resource.ts";
import { findKind } from "../resources.ts";
import type { View } from "../view.ts";
import type { Inspection } from "./doctor.ts";
import { type Finding, findingSubject } from "./finding.ts";

/** The `id` of a node's packet filter in `Inspection.applied`. */
export const FIREWALLS_ID = "firewalls";

export function appliedFindings(view: View, inspections: readonly Inspection[]): Finding[] {
  const edgesByNode = Map.groupBy(sortedRows(view.edges), ({ nodeId }) => nodeId);
  const kinds = new Set(view.edges.values().map(({ kind }) => kind));
  const rows = [...kinds].flatMap((name) => findKind(name) ?? []).flatMap((kind) => listResources(kind, view));
  const wantedById = new Map(rows.map(({ id, revision }) => [id, revision]));
  return inspections.flatMap(({ nodeId, applied = [] }) => {
    const where = view.nodes.get(nodeId)?.name ?? nodeId;
    const revisions = new Map(applied.map(({ id, revision }) => [id, revision]));
    const isBehind = (id: string, wanted = 0): boolean => (revisions.get(id) ?? Infinity) < wanted;
    const hasVms = (view.claimsByNode.get(nodeId)?.size ?? 0) > 0;
    const firewalls = sortedRows(view.firewalls).filter(({ revision }) => hasVms && isBehind(FIREWALLS_ID, revision));
    // An edge that is not active has a finding of its own.
    const edges = (edgesByNode.get(nodeId) ?? []).filter(
      ({ id }) => isBehind(id, wantedById.get(id)) && describeEdge(view, id)?.state === "active",
    );
    return [...firewalls.map(({ name }) => ({ kind: "firewall", name })), ...edges].map(({ kind, name }): Finding => ({
      code: "not-applied",
      severity: "error",
      where,
      ...findingSubject(kind, name),
      what: `${where} still has an earlier configuration`,
      do: `see what is failing with \`roost status --components\` and \`roost log --node ${where}\``,
    }));
  });
}

/** The revision of the last change to a firewall that still exists. */
export function findFirewallsRevision({ firewalls }: View): number {
  return firewalls.values().reduce((latest, { revision = 0 }) => Math.max(latest, revision), 0);
}
