/** Placement policies. A `must` excludes nodes that passed the hard checks; a `prefer` only ranks them. */
import { flag, type Infer, list, number, object, oneOf, optional, record, tagged, text } from "../../base/schema.ts";
import { defineIndex, hasWriteLog } from "../../base/row-index.ts";
import { listClaims } from "../ha/claim.ts";
import type { Node } from "../node/node.ts";
import type { View } from "../view.ts";
import type { Vm, VmDefinition } from "../vm/vm.ts";
import { reachesVdc } from "../vm/selector-reach.ts";
import { getVdcName } from "../access/vdc.ts";
import { formatList } from "../../base/text/words.ts";
import { mustLeave } from "../node/quarantine.ts";

/** Role of a zone in an active-active pair. */
export type ZoneRole = "primary" | "secondary";

export const zoneRoleSchema = oneOf("primary", "secondary");

/** Nodes, zones or clouds. Clouds are given by name. A zone is given by its name, or by its role in an active-active pair. */
export type PolicyTarget = Infer<typeof policyTargetSchema>;
const policyTargetSchema = tagged("kind", {
  nodes: { nodeIds: list(text), labels: optional(record(text)) },
  zones: { zones: list(text) },
  clouds: { clouds: list(text) },
  vms: { rule: oneOf("same-node", "different-nodes") },
});

export type Policy = Infer<typeof newPolicySchema> & { revision: number };
export const newPolicySchema = object({
  id: text,
  name: text,
  enabled: flag,
  /** VM ids. */
  members: list(text),
  /** VMs with all these labels are members too. Absent or empty matches none. */
  memberLabels: optional(record(text)),
  /** Whose VMs the labels select. Absent: those of `default`. Empty once all its vdcs have been deleted. */
  vdcs: optional(list(text)),
  /** `must-not` and `prefer-not` are only for policies about nodes, and `must-not` for those about clouds. */
  strength: oneOf("must", "must-not", "prefer", "prefer-not"),
  /** Orders preferences: highest weight first, then lowest id. */
  weight: number,
  target: policyTargetSchema,
});

type PolicyView = Pick<View, "vms" | "nodes" | "policies" | "zoneRoles">;

/** Where VMs are, if that differs from the view: VM id → node id, null for a VM that has left. */
export type LocationOverrides = ReadonlyMap<string, string | null>;

/**
 * The enabled policies of which the VM is a member. Preferences are in order of weight. Those about clouds end once the VM has data on the hosts,
 * because they would then keep it from failing over.
 * @param definition one that the VM may not have yet, whose labels then count
 */
export function listVmPolicies(view: PolicyView, vmId: string, definition?: VmDefinition): Policy[] {
  const vm = view.policies.size === 0 ? undefined : view.vms.get(vmId);
  if (vm === undefined) return [];
  const member = { id: vmId, definition: definition ?? vm.definition };
  const found: Policy[] = [];
  for (const policy of listCandidatePolicies(view.policies, member))
    if (policy.enabled && isPolicyMember(policy, member) && (policy.target.kind !== "clouds" || vm.homeNodeId === null)) found.push(policy);
  return found.sort((a, b) => b.weight - a.weight || (a.id < b.id ? -1 : 1));
}

/** Up to this many, trying each policy is faster than the index. */
const MAX_UNINDEXED_POLICIES = 8;

/** By the ids of its named members, and by one of the labels that all its other members have. */
const indexPolicies = defineIndex<Policy>(({ members, memberLabels = {} }) => {
  const [label] = Object.entries(memberLabels);
  return label === undefined ? members : [...members, label.join("=")];
});

/** Includes every policy of which the VM is a member. */
function listCandidatePolicies(policies: View["policies"], { id, definition }: Pick<Vm, "id" | "definition">): Iterable<Policy> {
  if (policies.size <= MAX_UNINDEXED_POLICIES || !hasWriteLog(policies)) return policies.values();
  const find = indexPolicies(policies);
  const candidates = new Set(find(id));
  for (const key in definition.labels) for (const policy of find(`${key}=${definition.labels[key]}`)) candidates.add(policy);
  return candidates;
}

/** True if the policy names the VM, or chooses it by its labels. */
export function isPolicyMember(policy: Policy, vm: Pick<Vm, "id" | "definition">): boolean {
  if (isSelected(policy, vm.definition)) return true;
  if (policy.members.length === 0) return false;
  if (!memberSets.has(policy)) memberSets.set(policy, new Set(policy.members));
  return memberSets.get(policy)!.has(vm.id);
}

function isSelected({ memberLabels, vdcs }: Policy, definition: VmDefinition): boolean {
  return matchesLabels(definition.labels, memberLabels) && reachesVdc("policies", { named: vdcs }, getVdcName(definition));
}

/** The scheduler asks about each pair of a VM and a policy, and rows never change. */
const memberSets = new WeakMap<Policy, ReadonlySet<string>>();

/** Ids of all members that exist, the named ones first. O(VMs) if members are chosen by labels. */
export function listPolicyMembers(view: Pick<View, "vms">, policy: Policy): string[] {
  const named = policy.members.filter((id) => view.vms.has(id));
  if (isEmpty(policy.memberLabels)) return named;
  const known = new Set(named);
  const chosen: string[] = [];
  for (const vm of view.vms.values()) if (!known.has(vm.id) && isSelected(policy, vm.definition)) chosen.push(vm.id);
  // Sort them, because their order in the table may change with a restart.
  return [...named, ...chosen.sort()];
}

/** A warning if the policy's labels match VMs in vdcs that it does not name. */
export function warnUnselectedVdcs(view: Pick<View, "vms">, policy: Policy): string[] {
  const left = [...view.vms.values()].filter(
    (vm) => matchesLabels(vm.definition.labels, policy.memberLabels) && !isPolicyMember(policy, vm),
  );
  const vdcs = [...new Set(left.map(({ definition }) => getVdcName(definition)))].toSorted();
  return vdcs.length === 0 ? [] : [`VMs in vdc ${formatList(vdcs)} have these labels too; to include them, name their vdc in \`--vdcs\``];
}

/** True if the target names the node, or if the node carries the target's labels. */
export function isTargetNode(target: PolicyTarget & { kind: "nodes" }, node: Node): boolean {
  return target.nodeIds.includes(node.id) || matchesLabels(node.labels, target.labels);
}

/** True if `labels` has everything in `wanted`. If nothing is wanted, no labels match. */
export function matchesLabels(labels: Readonly<Record<string, string>>, wanted: Readonly<Record<string, string>> | undefined): boolean {
  // Without arrays, because it runs for each pair of a VM and a selector.
  let isWanted = false;
  for (const key in wanted) {
    if (labels[key] !== wanted[key]) return false;
    isWanted = true;
  }
  return isWanted;
}

function isEmpty(labels: Readonly<Record<string, string>> | undefined): boolean {
  return labels === undefined || Object.keys(labels).length === 0;
}

export function isHardPolicy(policy: Policy): boolean {
  return policy.strength === "must" || policy.strength === "must-not";
}

/** True if the result depends on where other VMs are. */
export function isInterVmPolicy(policy: Policy): boolean {
  return policy.target.kind === "vms";
}

/** True if the policy wants the VM on the node. `others` is the result of `otherMemberNodes`. */
export function satisfiesPolicy(view: PolicyView, policy: Policy, node: Node, others: ReadonlySet<string>): boolean {
  const target = policy.target;
  switch (target.kind) {
    case "nodes":
      return isTargetNode(target, node) === (policy.strength === "must" || policy.strength === "prefer");
    case "zones":
      return target.zones.some((zone) => zone === node.zone || zone === view.zoneRoles.get(node.zone));
    case "clouds":
      return policy.strength === "must-not";
    case "vms":
      return target.rule === "same-node" ? others.size === 0 || others.has(node.id) : !others.has(node.id);
  }
}

/** Only policies about clouds apply to a cloud. */
export function allowsCloud({ target, strength }: Policy, name: string): boolean {
  return target.kind !== "clouds" || target.clouds.includes(name) === (strength === "must");
}

/** The VMs of any other node are about to move themselves, and waiting for them would keep the whole group down. */
function keepsItsVms(node: Node | undefined): boolean {
  return node?.state === "ready" || node?.state === "disabled";
}

function listMemberNodes({ target }: Policy, vm: Vm): string[] {
  const isLoose = vm.booking?.isRefused === true && target.kind === "vms" && target.rule === "same-node";
  return [...listClaims(vm), ...(vm.booking === undefined || isLoose ? [] : [vm.booking])].map(({ nodeId }) => nodeId);
}

/** The nodes on which other members are staying, for a policy between VMs. Empty for other policies. */
export function otherMemberNodes(view: PolicyView, policy: Policy, vm: Vm, where?: LocationOverrides): ReadonlySet<string> {
  const nodes = new Set<string>();
  if (!isInterVmPolicy(policy)) return nodes;
  for (const id of listPolicyMembers(view, policy)) {
    if (id === vm.id) continue;
    const moved = where?.get(id);
    const other = view.vms.get(id);
    const held = moved === undefined ? (other === undefined ? [] : listMemberNodes(policy, other)) : [moved];
    for (const nodeId of held) if (nodeId !== null && keepsItsVms(view.nodes.get(nodeId))) nodes.add(nodeId);
  }
  if (policy.target.kind === "vms" && policy.target.rule === "same-node")
    for (const nodeId of nodes) if (mustGroupLeave(view, policy, view.nodes.get(nodeId)!)) nodes.delete(nodeId);
  return nodes;
}

/** If one member of a same-node group must leave the node, they all must. Otherwise they would hold each other back. */
export function mustGroupLeave(view: PolicyView, policy: Policy, node: Node): boolean {
  if (node.linkLosses === undefined && node.isQuarantined === undefined) return false;
  return [...listPolicyMembers(view, policy)].some((id) => view.vms.has(id) && mustLeave(node, view.vms.get(id)!));
}

const STRENGTH_LABELS: Record<Policy["strength"], string> = {
  must: "must",
  "must-not": "must not",
  prefer: "should",
  "prefer-not": "should not",
};

/** Describes the rule: `policy apart: must be on different nodes`. */
export function describePolicy(view: PolicyView, policy: Policy): string {
  const target = policy.target;
  const wish = STRENGTH_LABELS[policy.strength];
  switch (target.kind) {
    case "nodes":
      return `policy ${policy.name}: ${wish} be on ${describeNodes(view, target)}`;
    case "zones":
      return `policy ${policy.name}: ${wish} be in zone ${target.zones.join(" or ")}`;
    case "clouds":
      return `policy ${policy.name}: ${wish} be in cloud ${target.clouds.join(" or ")}`;
    case "vms":
      return `policy ${policy.name}: ${wish} be on ${target.rule === "same-node" ? "the same node" : "different nodes"}`;
  }
}

/** True outside the primary zone of an active-active cluster. Barring a zone policy, such nodes are used only once that zone is full. */
export function isSecondary(view: PolicyView, node: Node): boolean {
  return view.zoneRoles.size > 0 && view.zoneRoles.get(node.zone) !== "primary";
}

/** `n1, n2 or nodes with disk=ssd`. */
export function describeNodes(view: Pick<View, "nodes">, target: PolicyTarget & { kind: "nodes" }): string {
  const named = target.nodeIds.map((id) => view.nodes.get(id)?.name ?? id).join(", ");
  const labelled = isEmpty(target.labels) ? "" : `nodes with ${formatLabelList(target.labels ?? {})}`;
  return [named, labelled].filter((part) => part !== "").join(" or ") || "no node";
}

export function formatLabelList(labels: Readonly<Record<string, string>>): string {
  return Object.entries(labels)
    .map(([key, value]) => `${key}=${value}`)
    .join(",");
}
