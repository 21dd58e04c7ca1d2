/**
 * Finds `must` policies that no placement can satisfy, regardless of VM sizes. This needs no planning, so they are rejected on input. The check
 * is sound but not complete: without a reported conflict, VMs may still be unplaceable.
 */
import { isHardPolicy, listPolicyMembers, type Policy, satisfiesPolicy } from "./policy.ts";
import type { View } from "../view.ts";

export type ConflictView = Pick<View, "vms" | "nodes" | "policies" | "zoneRoles">;

export interface PolicyConflict {
  /** Each of them is needed for the conflict: without it the others can be satisfied, as far as this check sees. */
  policies: Policy[];
  /** Describes the conflict. */
  why: string;
}

const NO_NODES: ReadonlySet<string> = new Set();

/** Returns the minimal set of conflicting `must` policies that includes `policy`, in input order, or null. `others` are enabled ones. */
export function findPolicyConflict(view: ConflictView, policy: Policy, others: readonly Policy[]): PolicyConflict | null {
  if (!isHardPolicy(policy)) return null;
  const related = listRelatedPolicies(view, policy, others.filter(isHardPolicy));
  if (estimateChecks(view, [...related, policy]) > MAX_CHECKS) return null;
  // A conflict that exists without this policy is not its fault.
  if (findContradiction(view, related) !== null) return null;
  const all = [...related, policy];
  if (findContradiction(view, all) === null) return null;
  const minimal = minimizeSet(all, (set) => findContradiction(view, set) !== null);
  return { policies: minimal, why: findContradiction(view, minimal) ?? "" };
}

/**
 * Shrinks the set until removing any one element makes `holds` false. `holds(all)` must be true. It repeats until nothing changes, because `holds`
 * is not necessarily monotonic.
 */
export function minimizeSet<T>(all: readonly T[], holds: (set: readonly T[]) => boolean): T[] {
  let minimal = [...all];
  for (let before = -1; before !== minimal.length;) {
    before = minimal.length;
    for (const one of minimal) {
      const without = minimal.filter((other) => other !== one);
      if (holds(without)) minimal = without;
    }
  }
  return minimal;
}

/** Budget of member-on-node checks. Beyond it no conflict is reported, because commands must apply in milliseconds. */
const MAX_CHECKS = 2_000_000;

/** The most checks that one contradiction can take. `minimizeSet` repeats them for each of its tries. */
function estimateChecks(view: ConflictView, policies: readonly Policy[]): number {
  const members = policies.reduce((sum, policy) => sum + listPolicyMembers(view, policy).length, 0);
  return members * view.nodes.size * policies.length;
}

/** The policies that share a VM with this policy, or with another one that does, and so on. */
function listRelatedPolicies(view: ConflictView, policy: Policy, others: readonly Policy[]): Policy[] {
  const byVm = new Map<string, Policy[]>();
  const members = new Map(others.map((other) => [other, listPolicyMembers(view, other)]));
  for (const [other, ids] of members) for (const id of ids) byVm.set(id, [...(byVm.get(id) ?? []), other]);
  const related = new Set<Policy>();
  const reached = new Set(listPolicyMembers(view, policy));
  // The set grows during this loop, and the loop visits the new elements too.
  for (const id of reached) {
    for (const other of byVm.get(id) ?? []) {
      if (related.has(other)) continue;
      related.add(other);
      for (const member of members.get(other) ?? []) reached.add(member);
    }
  }
  return others.filter((other) => related.has(other));
}

/** Why no placement can satisfy all of these `must` policies; null if no such reason is found. */
export function findContradiction(view: ConflictView, policies: readonly Policy[]): string | null {
  const nodes = [...view.nodes.values()].filter((node) => node.state !== "removed");
  const members = new Map(policies.map((policy) => [policy, listPolicyMembers(view, policy)]));
  const groups = new UnionFind();
  for (const [policy, ids] of members) {
    if (policy.target.kind === "vms" && policy.target.rule === "same-node") for (const id of ids) groups.union(ids[0] ?? id, id);
  }
  const allowed = new Map<string, Set<string>>();
  const allowedOf = (vmId: string): Set<string> => {
    const group = groups.find(vmId);
    let found = allowed.get(group);
    if (found === undefined) allowed.set(group, (found = new Set(nodes.map((node) => node.id))));
    return found;
  };
  for (const [policy, ids] of members) {
    if (policy.target.kind === "vms" || policy.target.kind === "clouds") continue;
    for (const node of nodes) if (!satisfiesPolicy(view, policy, node, NO_NODES)) for (const id of ids) allowedOf(id).delete(node.id);
    const stuck = ids.find((id) => allowedOf(id).size === 0);
    if (stuck !== undefined) return `no eligible node remains for ${vmName(view, stuck)}`;
  }
  for (const [policy, ids] of members) {
    if (policy.target.kind !== "vms" || policy.target.rule !== "different-nodes") continue;
    const seen = new Map<string, string>();
    for (const id of ids) {
      const other = seen.get(groups.find(id));
      if (other !== undefined)
        return `${vmName(view, other)} and ${vmName(view, id)} are required to be both on the same node and on different nodes`;
      seen.set(groups.find(id), id);
    }
    const left = findUnmatchedVm(ids, allowedOf);
    if (left !== null) return `not enough nodes to separate ${ids.map((id) => vmName(view, id)).join(", ")}`;
  }
  return null;
}

/** Gives each VM an allowed node that no other VM takes (augmenting paths). Returns a VM that gets none, or null if all get one. */
function findUnmatchedVm(ids: readonly string[], allowedOf: (id: string) => ReadonlySet<string>): string | null {
  const takenBy = new Map<string, string>();
  const place = (id: string, tried: Set<string>): boolean => {
    for (const nodeId of allowedOf(id)) {
      if (tried.has(nodeId)) continue;
      tried.add(nodeId);
      const holder = takenBy.get(nodeId);
      if (holder !== undefined && !place(holder, tried)) continue;
      takenBy.set(nodeId, id);
      return true;
    }
    return false;
  };
  return ids.find((id) => !place(id, new Set())) ?? null;
}

function vmName(view: ConflictView, vmId: string): string {
  return view.vms.get(vmId)?.definition.name ?? vmId;
}

/** Groups of VMs that must be together, directly or through other VMs (union-find). */
class UnionFind {
  private readonly parent = new Map<string, string>();

  find(id: string): string {
    let at = id;
    for (let up = this.parent.get(at); up !== undefined; up = this.parent.get(at)) at = up;
    return at;
  }

  union(a: string, b: string): void {
    const left = this.find(a);
    const right = this.find(b);
    if (left !== right) this.parent.set(right, left);
  }
}
