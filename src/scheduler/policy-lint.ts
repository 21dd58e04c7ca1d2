/**
 * Finds problems in placement policies before they affect a VM: contradictions, single points of failure, and VMs that could not be placed after a
 * node or zone failure. The last are found by simulating the failure. Pure.
 */
import { findCloud } from "../model/cloud/cloud.ts";
import { findPolicyConflict, minimizeSet } from "../model/placement/policy-conflict.ts";
import {
  allowsCloud,
  satisfiesPolicy,
  isHardPolicy,
  isTargetNode,
  listPolicyMembers,
  otherMemberNodes,
} from "../model/placement/policy.ts";
import type { Policy } from "../model/placement/policy.ts";
import type { Node } from "../model/node/node.ts";
import type { View } from "../model/view.ts";
import type { Vm } from "../model/vm/vm.ts";
import { planPlacements } from "./plan.ts";

export type FindingCode = "impossible" | "no-node" | "no-members" | "one-zone" | "prefer-secondary" | "no-room" | "after-loss";

export interface Finding {
  code: FindingCode;
  /** `error`: the policy is refused while the other policies are enabled. */
  severity: "error" | "warning";
  message: string;
  /** The smallest set of policies that causes the finding. Without any one of them it does not happen. */
  policies: Policy[];
  /** Ids of some of the VMs that it would affect. */
  vmIds: string[];
  /** What would have to fail: names of nodes, or `zone NAME`. Empty if nothing has to fail. */
  lost: string[];
}

export interface LintResult {
  findings: Finding[];
  /** False if the budget was used up before every loss was tried. */
  complete: boolean;
}

export interface LintOptions {
  /** Most plans that may be made. The default depends on the size of the cluster, so that a lint takes about a second at most. */
  plans?: number;
}

const MAX_PLANS = 150;
const MIN_PLANS = 20;
/** Rows of nodes and VMs that all plans of one lint may read together. */
const ROW_BUDGET = 400_000;
const MAX_LISTED_VMS = 10;
/** Maximum non-member VMs of a failed node to plan alongside the members, since they compete for capacity. */
const MAX_DISPLACED = 64;
const SEARCH_STEPS = 2_000;

/**
 * Lints the policies in `focus` as if they were enabled beside the enabled policies of the view. A policy replaces the one with the same id in the
 * view. Returns only findings that involve a policy in `focus`.
 */
export function lint(view: View, focus: readonly Policy[], options: LintOptions = {}): LintResult {
  const ids = new Set(focus.map((policy) => policy.id));
  const others = [...view.policies.values()].filter((policy) => policy.enabled && !ids.has(policy.id));
  const on = focus.map((policy) => ({ ...policy, enabled: true }));
  const findings: Finding[] = [];
  for (const policy of on) {
    const rest = [...others, ...on.filter((other) => other !== policy)];
    findings.push(...findContradictions(view, policy, rest, findings), ...findWeaknesses(view, policy));
  }
  // Policies that can never be satisfied need not be planned.
  const impossible = new Set(
    findings.filter(({ code }) => code === "impossible" || code === "no-node").flatMap((finding) => finding.policies),
  );
  const possible = on.filter((policy) => !impossible.has(policy));
  const losses = new FailureLinter(view, [...others, ...possible], possible.filter(isHardPolicy), options.plans ?? planBudget(view));
  findings.push(...losses.findings());
  return { findings, complete: losses.complete };
}

function planBudget(view: View): number {
  return Math.min(MAX_PLANS, Math.max(MIN_PLANS, Math.floor(ROW_BUDGET / Math.max(1, view.nodes.size + view.vms.size))));
}

/** A running VM that is not where a policy wants it. */
export interface PolicyViolation {
  vm: Vm;
  /** Or its cloud. */
  node: Pick<Node, "id" | "name">;
}

/** The policy's members that are not where it wants them, as if it were enabled. Nothing is moved because of this. */
export function findPolicyViolations(view: View, policy: Policy): PolicyViolation[] {
  return listPolicyMembers(view, policy).flatMap((id): PolicyViolation[] => {
    const vm = view.vms.get(id)!;
    const cloud = findCloud(view, vm);
    if (cloud !== undefined) return allowsCloud(policy, cloud.name) ? [] : [{ vm, node: cloud }];
    const node = vm.claim === null ? undefined : view.nodes.get(vm.claim.nodeId);
    if (node === undefined) return [];
    return satisfiesPolicy(view, policy, node, memberNodes(view, policy, vm)) ? [] : [{ vm, node }];
  });
}

/** Nodes of the policy's other members. A split `same-node` group omits the VM's own node, so that every member counts as a violation. */
function memberNodes(view: View, policy: Policy, vm: Vm): ReadonlySet<string> {
  const others = otherMemberNodes(view, policy, vm);
  const together = policy.target.kind === "vms" && policy.target.rule === "same-node";
  return together && others.size > 1 ? new Set([...others].filter((id) => id !== vm.claim?.nodeId)) : others;
}

function findContradictions(view: View, policy: Policy, rest: readonly Policy[], known: readonly Finding[]): Finding[] {
  const conflict = findPolicyConflict(view, policy, rest);
  if (conflict === null) return [];
  const same = (finding: Finding): boolean =>
    finding.policies.length === conflict.policies.length && isSameSet(finding.policies, conflict.policies);
  if (known.some(same)) return [];
  const alone = conflict.policies.length === 1;
  return [
    {
      code: alone ? "no-node" : "impossible",
      severity: alone ? "warning" : "error",
      message: alone ? `cannot currently be satisfied: ${conflict.why}` : `cannot all be satisfied: ${conflict.why}`,
      policies: conflict.policies,
      vmIds: listPolicyMembers(view, policy).slice(0, MAX_LISTED_VMS),
      lost: [],
    },
  ];
}

function isSameSet<T>(a: readonly T[], b: readonly T[]): boolean {
  return a.every((one) => b.includes(one));
}

/** Weaknesses that show without planning. */
function findWeaknesses(view: View, policy: Policy): Finding[] {
  const members = listPolicyMembers(view, policy);
  const finding = (code: FindingCode, message: string): Finding => ({
    code,
    severity: "warning",
    message,
    policies: [policy],
    vmIds: members.slice(0, MAX_LISTED_VMS),
    lost: [],
  });
  if (members.length === 0) return [finding("no-members", "no VM matches it yet")];
  const { target } = policy;
  const found: Finding[] = [];
  const all = [...view.nodes.values()].filter((node) => node.state !== "removed");
  const zones = new Set(all.map((node) => node.zone));
  if (policy.strength === "must" && target.kind === "nodes" && zones.size > 1) {
    const its = new Set(all.filter((node) => isTargetNode(target, node)).map((node) => node.zone));
    const protectedVms = members.filter((id) => view.vms.get(id)?.underHa === true);
    const [only] = its;
    if (its.size === 1 && protectedVms.length > 0)
      found.push(
        finding(
          "one-zone",
          `all its nodes are in ${only === "" ? "the unnamed zone" : `zone ${only}`}, so its VMs cannot fail over if that zone goes down`,
        ),
      );
  }
  if (policy.strength === "prefer" && view.zoneRoles.size > 0) {
    const secondary = all.filter((node) => view.zoneRoles.get(node.zone) === "secondary" && satisfiesPolicy(view, policy, node, new Set()));
    if (secondary.length > 0 && target.kind !== "vms") {
      const names = secondary.map((node) => node.name).slice(0, MAX_LISTED_VMS);
      found.push(
        finding(
          "prefer-secondary",
          `it prefers ${names.join(", ")} in a secondary zone, so its VMs will be placed outside the primary zone`,
        ),
      );
    }
  }
  return found;
}

/** Removes each node or zone in turn and replans the members. */
class FailureLinter {
  complete = true;
  private readonly view: View;
  private readonly policies: readonly Policy[];
  private readonly focus: readonly Policy[];
  private readonly members: ReadonlySet<string>;
  private plansLeft: number;

  constructor(view: View, policies: readonly Policy[], focus: readonly Policy[], plans: number) {
    this.view = view;
    this.policies = policies;
    this.focus = focus;
    this.members = new Set(focus.flatMap((policy) => listPolicyMembers(view, policy)));
    this.plansLeft = plans;
  }

  findings(): Finding[] {
    if (this.members.size === 0) return [];
    const now = this.simulate(new Set(), this.policies);
    if (now.unplaced.length > 0) {
      const found = this.finding("no-room", new Set(), now.unplaced, []);
      return found === null ? [] : [found];
    }
    const merged = new Map<string, Finding>();
    for (const { name, nodeIds } of this.scenarios()) {
      // Skip nodes that the members do not need: all of them were placed elsewhere.
      if (![...nodeIds].some((id) => now.used.has(id))) continue;
      const left = this.simulate(nodeIds, this.policies).unplaced;
      const found = left.length === 0 ? null : this.finding("after-loss", nodeIds, left, [name]);
      if (found === null) continue;
      const key = found.policies.map((policy) => policy.id).join(" ");
      const known = merged.get(key);
      if (known === undefined) merged.set(key, found);
      else
        merged.set(key, {
          ...known,
          lost: [...known.lost, name],
          vmIds: [...new Set([...known.vmIds, ...found.vmIds])].slice(0, MAX_LISTED_VMS),
        });
    }
    return [...merged.values()].map((found) => ({ ...found, message: `${found.message} after the failure of ${orList(found.lost)}` }));
  }

  /** The losses to try. Zones come first, if there are several. Then come nodes: those with members, those that `must` policies name, the rest. */
  private scenarios(): { name: string; nodeIds: Set<string> }[] {
    const nodes = [...this.view.nodes.values()].filter((node) => node.state === "ready");
    const holders = new Set([...this.members].map((id) => this.view.vms.get(id)?.claim?.nodeId));
    const named = (node: Node): boolean =>
      this.focus.some(
        (policy) => policy.target.kind !== "vms" && isHardPolicy(policy) && satisfiesPolicy(this.view, policy, node, new Set()),
      );
    const weight = (node: Node): number => (holders.has(node.id) ? 0 : named(node) ? 1 : 2);
    const sorted = nodes.toSorted((a, b) => weight(a) - weight(b) || (a.id < b.id ? -1 : 1));
    const zones = new Map<string, Set<string>>();
    for (const node of nodes) if (node.zone !== "") zones.set(node.zone, (zones.get(node.zone) ?? new Set()).add(node.id));
    const byZone = zones.size < 2 ? [] : [...zones].map(([zone, nodeIds]) => ({ name: `zone ${zone}`, nodeIds }));
    return [...byZone, ...sorted.map((node) => ({ name: node.name, nodeIds: new Set([node.id]) }))];
  }

  /** Simulates losing these nodes under these policies. Returns unplaced members (none once over budget) and the others' nodes. */
  private simulate(lost: ReadonlySet<string>, policies: readonly Policy[]): { unplaced: string[]; used: ReadonlySet<string> } {
    if (this.plansLeft <= 0) {
      this.complete = false;
      return { unplaced: [], used: new Set() };
    }
    this.plansLeft--;
    const { view, vms } = this.viewWithout(lost, policies);
    const request = { vms, mode: "batch", kind: "recover", scoring: null, manual: true, searchSteps: SEARCH_STEPS } as const;
    const { placements, rejections } = planPlacements(view, request, "policy lint");
    const used = placements.filter(({ vmId }) => this.members.has(vmId)).map(({ nodeId }) => nodeId);
    return { unplaced: rejections.map(({ vmId }) => vmId).filter((id) => this.members.has(id)), used: new Set(used) };
  }

  /** Finds the minimal set of policies that keeps the first VM pending. Null if policies are not the cause or none is in `focus`. */
  private finding(code: FindingCode, lost: ReadonlySet<string>, vmIds: readonly string[], names: string[]): Finding | null {
    const first = vmIds[0]!;
    const waits = (set: readonly Policy[]): boolean => this.simulate(lost, set).unplaced.includes(first);
    const concerned = this.policies.filter(
      (policy) => isHardPolicy(policy) && listPolicyMembers(this.view, policy).some((id) => this.members.has(id)),
    );
    if (waits([]) || !waits(concerned)) return null;
    const minimal = minimizeSet(concerned, waits);
    if (!minimal.some((policy) => this.focus.includes(policy))) return null;
    return {
      code,
      severity: "warning",
      message: "its VMs cannot all be placed",
      policies: minimal,
      vmIds: vmIds.slice(0, MAX_LISTED_VMS),
      lost: names,
    };
  }

  /**
   * The cluster without these nodes, and the VMs to place in it. All members are replanned, wherever they are now, because the question is whether
   * they could be placed. So are the other HA-protected VMs from the failed nodes.
   */
  private viewWithout(lost: ReadonlySet<string>, policies: readonly Policy[]): { view: View; vms: string[] } {
    const { view } = this;
    const waiting: string[] = [];
    const changed = new Map<string, Vm>();
    const claimsByNode = new Map(view.claimsByNode);
    const free = (vm: Vm): void => {
      const desired = { ...vm.desired, power: "on" as const, hold: false, nodeId: null };
      changed.set(vm.id, { ...vm, claim: null, state: "recovering", desired });
    };
    for (const id of this.members) {
      const vm = view.vms.get(id);
      if (vm === undefined || vm.desired.deleted) continue;
      waiting.push(id);
      free(vm);
      const nodeId = vm.claim?.nodeId;
      if (nodeId !== undefined) claimsByNode.set(nodeId, new Set([...(claimsByNode.get(nodeId) ?? [])].filter((other) => other !== id)));
    }
    let displaced = 0;
    for (const nodeId of lost) {
      for (const id of claimsByNode.get(nodeId) ?? []) {
        const vm = view.vms.get(id);
        if (vm === undefined) continue;
        free(vm);
        if (vm.underHa && displaced++ < MAX_DISPLACED) waiting.push(id);
      }
      claimsByNode.delete(nodeId);
    }
    // The sums no longer match the claims.
    const { usage: _, ...tables } = view;
    return {
      view: {
        ...tables,
        nodes: new Map([...view.nodes].filter(([id]) => !lost.has(id))),
        vms: changed.size === 0 ? view.vms : new Map([...view.vms].map(([id, vm]) => [id, changed.get(id) ?? vm])),
        policies: new Map(policies.map((policy) => [policy.id, policy])),
        claimsByNode,
      },
      vms: waiting,
    };
  }
}

function orList(names: readonly string[]): string {
  if (names.length <= 1) return names[0] ?? "";
  if (names.length > MAX_LISTED_VMS) return `any of ${names.slice(0, MAX_LISTED_VMS).join(", ")}, … (${names.length})`;
  return `${names.slice(0, -1).join(", ")} or ${names.at(-1)}`;
}
