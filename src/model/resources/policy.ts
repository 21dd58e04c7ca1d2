/** The resource kind `policy`. The API names VMs and nodes; the row stores their ids. */
import { RoostError, throwIfInvalid, type Violation, precondition } from "../../base/errors.ts";
import { sortKeys } from "../../base/sort-keys.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import { msg } from "../messages/message.ts";
import type { Policy__Output } from "../../gen/roost/v1/policy.ts";
import { POLICY_LIMITS, validatePolicy } from "../placement/policy-validation.ts";
import { findPolicyConflict } from "../placement/policy-conflict.ts";
import { listPolicyMembers, newPolicySchema, type Policy, type PolicyTarget } from "../placement/policy.ts";
import { formatSelector, isUnset } from "../resource-fields.ts";
import { listResources, type ResourceKind, type SpecContext } from "../resource.ts";

type Spec = Omit<Policy, "revision">;

const RULES = ["must", "must-not", "prefer", "prefer-not"] as const;
const AFFINITIES = ["different-nodes", "same-node"] as const;
const NO_TARGET = { nodes: [], nodeLabels: {}, zones: [], clouds: [], place: "" };

export const POLICY: ResourceKind<Policy, Policy__Output, Spec> = {
  name: "policy",
  plural: "policies",
  description:
    "Placement policies keep VMs together, apart, on certain nodes, or in certain clouds. They apply whenever a VM starts or migrates.",
  table: { prefix: "16", readByScheduler: true },
  onRecovery: "keep",
  limit: POLICY_LIMITS.policies,
  scope: "cluster",
  permissions: { write: "operator" },
  fields: {
    members: {
      type: "list",
      picks: "vms",
      label: "VMs",
      help: "VMs that the policy applies to",
      flag: "--vms",
      refersToVms: true,
      example: "web1, web2",
    },
    memberLabels: {
      type: "labels",
      picks: "vm-labels",
      label: "VM labels",
      help: "also apply to VMs that have all these labels",
      flag: "-l, --selector",
      example: "app=web",
    },
    vdcs: {
      type: "list",
      allowsAll: true,
      picks: "vdcs",
      isGrant: true,
      label: "Virtual datacenters",
      help: "vdcs whose VMs the labels select, or * for all; defaults to the vdc default",
    },
    rule: {
      type: "text",
      label: "Rule",
      help: "how strict the policy is; must-not applies to nodes and clouds, and prefer-not to nodes",
      choices: RULES,
      required: true,
    },
    place: { type: "text", label: "Affinity", help: "keep the VMs apart or together", choices: AFFINITIES },
    nodes: {
      type: "list",
      picks: "nodes",
      label: "Nodes",
      help: "nodes to use or avoid; cannot be combined with an affinity",
      example: "n1, n2",
    },
    nodeLabels: {
      type: "labels",
      picks: "node-labels",
      label: "Node labels",
      help: "also match nodes that have all these labels",
      flag: "--node-selector",
      example: "rack=r1",
    },
    zones: {
      type: "list",
      picks: "zones",
      label: "Zones",
      help: "zones to run in, by name or by role (primary or secondary); cannot be combined with nodes",
    },
    clouds: { type: "list", picks: "clouds", label: "Clouds", help: "clouds or datacenters that new VMs must, or must not, run in" },
    weight: { type: "integer", label: "Weight", help: "when preferences conflict, the higher weight wins", default: "1" },
    enabled: { type: "boolean", label: "Enabled", help: "whether the scheduler follows the policy", default: "true" },
  },
  advancedFields: ["vdcs", "nodeLabels", "zones", "weight", "enabled"],
  questions: {
    Type: {
      "Keep VMs apart": { sets: { place: "different-nodes" }, allows: ["zones"] },
      "Keep VMs together": { sets: { place: "same-node" }, allows: ["zones"] },
      "Use or avoid nodes": { allows: ["nodes", "nodeLabels"] },
      "Run in zones": { needs: ["zones"] },
      "Use or avoid clouds": { needs: ["clouds"] },
    },
  },
  columns: [
    { label: "State", cell: ({ enabled }) => (enabled === false ? "disabled" : "enabled") },
    { label: "Rule", cell: ({ rule }) => rule },
    { label: "Target", cell: formatTarget },
    { label: "VMs", cell: ({ vms }) => String(vms.length), numeric: true },
    { label: "Members", cell: ({ members, memberLabels }) => formatSelector(members, memberLabels) },
    { label: "Weight", cell: ({ weight }) => String(weight ?? 1), numeric: true, wide: true },
  ],
  details: ({ vms, vdcs, violations }) => [
    ["VDCs", vdcs.join(", ")],
    ["Matched VMs", vms.join(", ")],
    ...violations.map(({ vm, node, wish }): [string, string] => ["Violation", `${vm} is on ${node}, but ${wish}`]),
  ],
  example: "web-apart --rule must --place different-nodes --selector app=web",
  deleteWarning: "Its VMs will stay where they are.",

  schema: newPolicySchema,
  toSpec(input, context) {
    const { before, updated } = context;
    // Disabling must work even if the policy's zones or nodes no longer exist.
    if (before !== undefined && updated.size === 1 && input.enabled === false && updated.has("enabled")) {
      const { revision: _, ...spec } = before;
      return { ...spec, enabled: false };
    }
    // A new target replaces the old one.
    const target = Object.entries(input).filter(([name, value]) => name in NO_TARGET && updated.has(name) && !isUnset(value));
    const { policy, violations } = parsePolicy(
      target.length > 0 ? { ...input, ...NO_TARGET, ...Object.fromEntries(target) } : input,
      context,
    );
    throwIfInvalid(violations);
    // An empty list in the row selects nothing, unlike one in a request.
    return before?.vdcs !== undefined && !updated.has("vdcs") ? { ...policy, vdcs: before.vdcs } : policy;
  },
  toMessage(policy, view) {
    const { strength: rule, memberLabels = {}, vdcs = [], target, ...fields } = policy;
    const vmName = (vmId: string): string => view.vms.get(vmId)?.definition.name ?? vmId;
    return {
      ...fields,
      rule,
      memberLabels,
      vdcs,
      members: policy.members.map(vmName),
      nodes: target.kind === "nodes" ? target.nodeIds.map((nodeId) => view.nodes.get(nodeId)?.name ?? nodeId) : [],
      nodeLabels: target.kind === "nodes" ? (target.labels ?? {}) : {},
      zones: target.kind === "zones" ? target.zones : [],
      clouds: target.kind === "clouds" ? target.clouds : [],
      place: target.kind === "vms" ? target.rule : "",
      vms: listPolicyMembers(view, policy).map(vmName),
      violations: [],
    };
  },
  warnings: ({ enabled, violations }) =>
    (enabled === false ? [] : violations).map(({ vm, node, wish }) => `${vm} is running on ${node}, but ${wish}; it was not migrated`),
  validate: (policy, view, before) => (before !== undefined && !policy.enabled ? [] : validatePolicy({ ...policy, revision: 0 }, view)),
  checkConflicts(policy, view) {
    if (!policy.enabled) return;
    const others = listResources(POLICY, view).filter((other) => other.enabled && other.id !== policy.id);
    const conflict = findPolicyConflict(view, { ...policy, revision: view.index }, others);
    // A single policy may wait for nodes that join later. Policies that exclude each other would wait forever.
    if (conflict === null || conflict.policies.length < 2) return;
    throw precondition(
      "policy-conflict",
      `policies ${conflict.policies.map(({ name }) => name).join(", ")} cannot all be satisfied: ${conflict.why}`,
      "disable or change one of them first; find the conflict with `roost policy lint`",
    );
  },
  summarize: ({ enabled }) => (enabled ? msg("enabled") : msg("disabled")),
};

/** Converts a message to a spec and collects every validation error, so that the caller can fix them all at once. */
export function parsePolicy(input: Policy__Output, context: SpecContext<Policy>): { policy: Spec; violations: Violation[] } {
  const violations: Violation[] = [];
  const choose = <const T extends string>(field: string, value: string, choices: readonly [T, ...T[]]): T => {
    const found = choices.find((choice) => choice === value);
    const got = value === "" ? "" : `, not ${JSON.stringify(value)}${didYouMean(value, choices)}`;
    if (found === undefined) violations.push({ field, message: `expected one of ${choices.join(", ")}${got}` });
    return found ?? choices[0];
  };
  const resolve = (field: string, names: readonly string[], find: (name: string) => { id: string }): string[] => {
    const ids = new Set<string>();
    for (const [i, name] of names.entries()) {
      try {
        ids.add(find(name).id);
      } catch (error) {
        if (!(error instanceof RoostError)) throw error;
        violations.push({ field: `${field}[${i}]`, message: error.hint === undefined ? error.message : `${error.message}; ${error.hint}` });
      }
    }
    return [...ids];
  };
  const strength = choose("rule", input.rule, RULES);
  const members = resolve("members", input.members, context.findVm);
  const hasNodes = input.nodes.length > 0 || !isUnset(input.nodeLabels);
  if ([hasNodes, input.zones.length > 0, input.clouds.length > 0, input.place !== ""].filter(Boolean).length !== 1)
    violations.push({ field: "", message: "expected exactly one target: nodes (or node-labels), zones, clouds, or place" });
  let target: PolicyTarget = { kind: "vms", rule: "different-nodes" };
  if (hasNodes) target = { kind: "nodes", nodeIds: resolve("nodes", input.nodes, context.findNode), labels: sortKeys(input.nodeLabels) };
  else if (input.zones.length > 0) target = { kind: "zones", zones: [...new Set(input.zones)] };
  else if (input.clouds.length > 0) target = { kind: "clouds", clouds: [...new Set(input.clouds)] };
  else if (input.place !== "") target = { kind: "vms", rule: choose("place", input.place, AFFINITIES) };

  const { name, enabled = true, weight = 1 } = input;
  const policy = {
    id: context.before?.id ?? context.newId(),
    name,
    enabled,
    members,
    memberLabels: sortKeys(input.memberLabels),
    ...(input.vdcs.length > 0 && { vdcs: [...new Set(input.vdcs)].toSorted() }),
    strength,
    weight,
    target,
  };
  // Names that were not found are already reported, as the user typed them.
  const reported = new Set(violations.map(({ field }) => field));
  const isNew = ({ field }: Violation): boolean => !reported.has(field) && !(field === "nodes" && reported.size > 0);
  return { policy, violations: [...violations, ...validatePolicy({ ...policy, revision: 0 }, context.view).filter(isNew)] };
}

/** `different nodes`, `zone east`, `n1,n2 or disk=ssd` */
function formatTarget({ place, zones, clouds, nodes, nodeLabels }: Policy__Output): string {
  if (place !== "") return place.replace("-", " ");
  if (clouds.length > 0) return `cloud ${clouds.join(",")}`;
  return zones.length > 0 ? `zone ${zones.join(",")}` : formatSelector(nodes, nodeLabels);
}
