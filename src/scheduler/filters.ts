/**
 * The filter chain: the hard constraints, then the scheduler's own filters. Those that read only rows are evaluated once per class of equal
 * requests and cached as one code per node. Capacity is checked at every decision.
 */
import { requiredMachineType } from "../model/vm/machine-layout.ts";
import { findTargetBlocker } from "../model/placement/migration-blockers.ts";
import type { Node } from "../model/node/node.ts";
import { getAwaitedHome } from "../model/cluster/shutdown.ts";
import {
  PLACEMENT_CHECKS,
  findTarget,
  listRequiredPools,
  rejection,
  listOwnNodes,
  listTiedNodes,
  findLocalDefinition,
} from "../model/placement/constraints.ts";
import type { PlacementContext, Rejection } from "../model/placement/constraints.ts";
import { getSpaceLevel } from "../model/pool/pool.ts";
import { findAttachedVolume } from "../model/volume/volume.ts";
import { isOwnDisk } from "../model/volume/own-disk.ts";
import type { DiskDefinition, NicDefinition, Vm } from "../model/vm/vm.ts";
import {
  isHardPolicy,
  isInterVmPolicy,
  isSecondary,
  listVmPolicies,
  otherMemberNodes,
  type Policy,
  satisfiesPolicy,
} from "../model/placement/policy.ts";
import { isLastResort } from "../model/node/cut-off.ts";
import type { PlanRequest } from "./types.ts";
import { describeStartWait } from "../model/vm/start-order.ts";
import { listLocalDisks } from "../model/volume/disk-transfer.ts";
import { listHostDisks } from "../model/volume/host-disk.ts";
import { getHypervisor, listNeededFeatures } from "../model/placement/hypervisor.ts";
import { checkCompanions, listDrainedCompanions, listCompanions } from "../model/placement/same-node.ts";
import { countAddressBits } from "../model/vm/cpu-model.ts";
import { canAttachNic } from "../model/placement/bridges.ts";
import { hasVlans } from "../model/network/vlans.ts";

export interface FilterContext extends PlacementContext {
  readonly request: PlanRequest;
}

export interface Filter {
  readonly code: string;
  readonly about: string;
  /** `fixed`: the answer holds for the whole plan. `capacity` and `others` (where other VMs are) change with each placement. */
  readonly kind: "fixed" | "capacity" | "others";
  /** The part of the VM that a fixed filter depends on. VMs with equal keys in all fixed filters share cached results. */
  key(context: FilterContext, vm: Vm): string;
  check(context: FilterContext, vm: Vm, node: Node): Rejection | null;
}

/** Keys of the model's fixed checks. The answer of a check that is missing here depends on the node alone. */
const CHECK_KEYS: Partial<Record<string, (context: FilterContext, vm: Vm) => string>> = {
  "requested-node": (_context, vm) => vm.desired.nodeId ?? "",
  "node-not-ready": ({ view }, vm) =>
    [vm.isCanary === true ? "canary" : "", ...listOwnNodes(view, vm).filter((id) => view.nodes.get(id)?.state === "disabled")].join(),
  "start-order": (context, vm) => describeStartWait(context.view, vm) ?? "",
  outage: (context, vm) => getAwaitedHome(context.view, vm) ?? "",
  target: (_context, vm) => findTarget(vm) ?? "",
  // Only a plugin can lack a feature.
  hypervisor: (context, vm) =>
    `${getHypervisor(vm.definition)} ${getNodeFacts(context).hasPlugin ? listNeededFeatures(context.view, vm).join() : ""}`,
  architecture: (_context, vm) => vm.definition.arch,
  cpu: (_context, vm) =>
    JSON.stringify([
      vm.definition.cpu ?? null,
      requiredMachineType(vm),
      vm.memoryImage?.isComplete && vm.memoryImage.host,
      countAddressBits(vm.definition),
    ]),
  firmware: (_context, vm) => `${vm.definition.firmware ?? ""} ${vm.definition.tpm ?? ""}`,
  "host-device": (_context, vm) => vm.definition.hostDevices?.join() ?? "",
  // Not the bridges themselves, because each of hundreds of networks would then be a class, although every node has all of them.
  bridge: (context, vm) => vm.definition.nics.map((nic) => listNodesWithout(context, nic)).join(" "),
  "cut-off": (context, vm) => {
    const { cutOffIds } = getNodeFacts(context);
    if (cutOffIds.size === 0) return "";
    return `${vm.definition.nics.map(toBridgeKey).join()} ${listTiedNodes(context.view, vm)
      .filter((id) => cutOffIds.has(id))
      .join()}`;
  },
  pool: (_context, vm) => [...listRequiredPools(vm.definition), ...listHostDisks(vm.definition)].join(","),
  partition: (_context, vm) => vm.definition.partition ?? "",
  requirements: (_context, vm) => vm.definition.requirements ?? "",
  policy: (context, vm) => policyKey(context, vm),
  "home-node": (context, vm) =>
    vm.instance?.cloudId ?? (vm.homeNodeId !== null && findLocalDefinition(context.view, vm) !== undefined ? vm.homeNodeId : ""),
};

/** What the keys need to know about all nodes. Like the fixed filters' answers, it holds for the whole plan. */
const nodeFacts = new WeakMap<FilterContext, { cutOffIds: ReadonlySet<string>; hasPlugin: boolean; nodesWithout: Map<string, string> }>();

function getNodeFacts(context: FilterContext) {
  return nodeFacts.getOrInsertComputed(context, ({ view }) => ({
    cutOffIds: new Set(view.nodes.values().flatMap(({ id, linkLosses }) => (linkLosses === undefined ? [] : [id]))),
    hasPlugin: view.nodes.values().some(({ info }) => info?.computePlugin !== undefined),
    nodesWithout: new Map(),
  }));
}

function toBridgeKey(nic: NicDefinition): string {
  return hasVlans(nic) ? `${nic.bridge} tagged` : nic.bridge;
}

/** The ids of the nodes to which the NIC cannot be attached, as one text. */
function listNodesWithout(context: FilterContext, nic: NicDefinition): string {
  return getNodeFacts(context).nodesWithout.getOrInsertComputed(toBridgeKey(nic), () =>
    [...context.view.nodes.values()]
      .filter(({ info }) => info !== null && !canAttachNic(info, nic))
      .map(({ id }) => id)
      .toSorted()
      .join(),
  );
}

const currentNodeFilter: Filter = {
  code: "current-node",
  about: "a migration's target is not the VM's current node",
  kind: "fixed",
  key: (context, vm) => (context.request.kind === "migrate" ? (vm.claim?.nodeId ?? "") : ""),
  check: (context, vm, node) =>
    context.request.kind === "migrate" && vm.claim?.nodeId === node.id
      ? rejection("current-node", node, "the VM is already on this node")
      : null,
};

const liveFilter: Filter = {
  code: "live",
  about: "the node is compatible with the running guest",
  kind: "fixed",
  key: ({ view, request }, vm) =>
    request.live === true
      ? [vm.claim?.nodeId, JSON.stringify(vm.claim?.cpu), ...listLocalDisks(view, vm).map(({ pool }) => pool)].join(" ")
      : "",
  check(context, vm, node) {
    const blocker = context.request.live === true ? findTargetBlocker(context.view, vm, node) : null;
    return blocker === null ? null : { ...blocker, code: "live" };
  },
};

/** Names of the pools in which starting the VM would create a disk. Failover and migration use disks that exist. */
function poolsForNewDisks({ view, request }: FilterContext, vm: Vm): string[] {
  if (request.kind !== "start" || vm.state === "recovering") return [];
  // The history of past decisions has no volumes.
  const presumed = vm.homeNodeId === null ? "planned" : "ready";
  const isNew = (disk: DiskDefinition): boolean =>
    isOwnDisk(disk) && (findAttachedVolume(view, vm.id, disk)?.state ?? presumed) !== "ready";
  return vm.definition.disks.filter(isNew).map(({ pool }) => pool);
}

const poolFullFilter: Filter = {
  code: "pool-full",
  about: "the pools for the VM's new disks are not full",
  kind: "fixed",
  key: (context, vm) => poolsForNewDisks(context, vm).join(","),
  check(context, vm, node) {
    for (const name of poolsForNewDisks(context, vm)) {
      const id = context.view.poolIdByName.get(name);
      const status = node.info?.pools.find(({ poolId }) => poolId === id);
      // The detail has no numbers, because each change of a pending VM's reason is written to the log.
      if (status?.available === true && getSpaceLevel(status) === "full")
        return rejection("pool-full", node, `pool ${name} is too full for new disks`);
    }
    return null;
  },
};

const haReserveFilter: Filter = {
  code: "ha-reserve",
  about: "capacity reserved for failover (ha.tolerate) stays free",
  kind: "fixed",
  key: (context, vm) =>
    JSON.stringify((context.request.reserve ?? []).filter(({ vms }) => vms.includes(vm.id)).map(({ nodes, why }) => [nodes, why])),
  check(context, vm, node) {
    const kept = context.request.reserve?.find(({ vms, nodes }) => nodes.includes(node.id) && vms.includes(vm.id));
    return kept === undefined ? null : rejection("ha-reserve", node, kept.why);
  },
};

/**
 * The members of the VM's `must` same-node groups that it must not be placed without: those that leave a drained node with it, and those that are
 * down with it, and planned with it. One that no node could take, such as one whose disks are on the failed node, does not keep the others down.
 */
export function listBoundCompanions(context: FilterContext, vm: Vm, where = context.where): Vm[] {
  const { view } = context;
  const isReturning = ({ state, booking }: Vm): boolean =>
    context.request.kind === "recover" || (state === "pending" && booking !== undefined);
  const drained = listDrainedCompanions(view, vm, where);
  if (drained.length > 0 || !isReturning(vm)) return drained;
  const hasNode = (other: Vm): boolean => [...view.nodes.values()].some((node) => runStaticFilters(context, other, node) === null);
  return listCompanions(view, vm, where).filter((other) => isReturning(other) && context.request.vms.includes(other.id) && hasNode(other));
}

function checkGroup(context: FilterContext, vm: Vm, node: Node): Rejection | null {
  return checkCompanions(context.view, vm, listBoundCompanions(context, vm), node, context);
}

/** In order: the first filter that refuses a node gives the reason. */
export const FILTERS: readonly Filter[] = [
  ...PLACEMENT_CHECKS.map((link): Filter => ({
    code: link.code,
    about: link.about,
    kind: link.kind,
    key: CHECK_KEYS[link.code] ?? (() => ""),
    check: (context, vm, node) => link.check(context, vm, node) ?? (link.code === "vm-policy" ? checkGroup(context, vm, node) : null),
  })),
  currentNodeFilter,
  liveFilter,
  poolFullFilter,
  haReserveFilter,
];

const STATIC_FILTERS = FILTERS.filter((filter) => filter.kind === "fixed");

/** Key for the VM's policies about nodes and zones. Policies between VMs are checked at every decision. */
function policyKey(context: FilterContext, vm: Vm): string {
  return listVmPolicies(context.view, vm.id)
    .map((policy) => policy.id)
    .join(",");
}

/** The VM's policies between VMs. They are checked for each node at every decision. */
export function interVmPolicies(context: FilterContext, vm: Vm): Policy[] {
  return listVmPolicies(context.view, vm.id).filter(isInterVmPolicy);
}

/** Most preferences that count for one VM. Beyond it the lightest are ignored, because a tier must stay a whole number. */
const MAX_PREFERENCES = 40;

/**
 * All preferences of the VM for this node as one number. It is compared before the score; lower is better. Each preference is one binary digit, 1
 * if the node is not what it prefers. So comparing tiers applies preferences in order: for one preference after the other, keep the preferred nodes if any
 * is left, else keep all. First come the nodes that are cut off, then those where the VM just failed, then quarantined ones,
 * then policies by weight, last the secondary zone.
 */
export function preferenceTier(
  context: FilterContext,
  vm: Vm,
  node: Node,
  others: MemberNodes = (policy) => otherMemberNodes(context.view, policy, vm, context.where),
): number {
  const policies = listVmPolicies(context.view, vm.id);
  let tier = context.request.avoid?.get(vm.id)?.includes(node.id) === true ? 2 : 0;
  if (isLastResort(node, vm)) tier += 4;
  if (node.isQuarantined === true) tier += 1;
  for (const policy of policies.filter((one) => !isHardPolicy(one)).slice(0, MAX_PREFERENCES)) {
    tier = tier * 2 + (satisfiesPolicy(context.view, policy, node, others(policy)) ? 0 : 1);
  }
  const zoned = policies.some((policy) => policy.target.kind === "zones");
  return tier * 2 + (!zoned && isSecondary(context.view, node) ? 1 : 0);
}

/** The ready nodes on which other members of a policy are. */
export type MemberNodes = (policy: Policy) => ReadonlySet<string>;

/** Key of the VM's class. The fixed filters answer the same for all VMs of a class, on every node. */
export function classKey(context: FilterContext, vm: Vm): string {
  let key = "";
  for (const filter of STATIC_FILTERS) key += `${filter.key(context, vm)}\n`;
  return `${key}${(context.request.avoid?.get(vm.id) ?? []).join(",")}`;
}

/** The first fixed refusal, or null. */
export function runStaticFilters(context: FilterContext, vm: Vm, node: Node): Rejection | null {
  for (const filter of STATIC_FILTERS) {
    const found = filter.check(context, vm, node);
    if (found !== null) return found;
  }
  return null;
}

/** The first refusal of the whole chain, or null. */
export function runFilters(context: FilterContext, vm: Vm, node: Node): Rejection | null {
  for (const filter of FILTERS) {
    const found = filter.check(context, vm, node);
    if (found !== null) return found;
  }
  return null;
}
