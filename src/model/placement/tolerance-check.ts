/**
 * An independent checker for N+k proofs. It trusts nothing from the scheduler and shares no planning code with it. It enumerates every failure and
 * uses only the check that is run when a placement is applied (`checkPlacement`). O(failures × displaced VMs).
 */
import { formatCount } from "../../base/text/words.ts";
import { computeUsage, copyUsage, findCpuStep, getNodeLimits, nodeUsage, replaceVm, type Usage } from "./capacity.ts";
import type { Node } from "../node/node.ts";
import { getAwaitedHome } from "../cluster/shutdown.ts";
import { hasVlans } from "../network/vlans.ts";
import { canAttachNic } from "./bridges.ts";
import { isPinned } from "./cpu-pinning.ts";
import { PLACEMENT_CHECKS, checkPlacement, findLocalPool, listRequiredPools, getSettings } from "./constraints.ts";
import { needsScarceHardware } from "./huge-pages.ts";
import { isInterVmPolicy, isHardPolicy, listVmPolicies } from "./policy.ts";
import {
  type Evidence,
  type FailureSet,
  listDisplacedVms,
  listLiveNodes,
  listLiveZones,
  listVmsAtRisk,
  mustCheckSubsets,
  type ToleranceProof,
} from "./tolerance.ts";
import type { View } from "../view.ts";
import { getVmSize, type NicDefinition, type Vm } from "../vm/vm.ts";
import { nodeName } from "../node/name.ts";
import { withoutBooking } from "./holds.ts";

/** Describes every flaw in the proof. Empty if it holds for this view. */
export function validateToleranceProof(view: View, proof: ToleranceProof): string[] {
  if (proof.viewIndex !== view.index) return [`the proof is for revision ${proof.viewIndex}, not ${view.index}`];
  const violations = proof.evidence.flatMap((one) =>
    one.kind === "room" ? validateCapacity(view, one.losses) : validatePlacements(view, one),
  );
  for (const lost of enumerateFailures(view, proof.goal)) {
    if (!proof.evidence.some((one) => covers(one, lost)))
      violations.push(`the proof does not cover the failure of ${formatNodeNames(view, lost)}`);
  }
  return violations;
}

/** Every set of nodes whose loss the goal includes, as sorted ids. */
export function* enumerateFailures(view: View, goal: ToleranceProof["goal"]): Generator<readonly string[]> {
  const mortal = listLiveNodes(view);
  const maxFailures = Math.min(goal.nodes, mortal.length);
  for (let size = mustCheckSubsets(view) ? Math.min(1, maxFailures) : maxFailures; size <= maxFailures; size++)
    if (size > 0) yield* combinations(mortal, size, 0, []);
  if (goal.zones) for (const nodeIds of listLiveZones(view, mortal, goal).values()) yield nodeIds;
}

function* combinations(from: readonly string[], size: number, start: number, chosen: readonly string[]): Generator<readonly string[]> {
  if (chosen.length === size) return yield chosen;
  for (let i = start; i <= from.length - (size - chosen.length); i++) yield* combinations(from, size, i + 1, [...chosen, from[i]!]);
}

function covers(evidence: Evidence, lost: readonly string[]): boolean {
  if (evidence.kind === "places") return evidence.lost.length === lost.length && lost.every((id) => evidence.lost.includes(id));
  const { all, among, more } = evidence.losses;
  const rest = lost.filter((id) => !all.includes(id));
  return lost.length - rest.length === all.length && rest.length <= more && rest.every((id) => among.includes(id));
}

function listAffectedVms(view: View, lost: readonly string[]): Vm[] {
  return [...listDisplacedVms(view), ...lost.flatMap((id) => listVmsAtRisk(view, id))];
}

/** Checks that each displaced VM has exactly one target, and that the placements are valid in sequence. */
function validatePlacements(view: View, { lost, moves }: Evidence & { kind: "places" }): string[] {
  const where = `failure of ${formatNodeNames(view, lost)}`;
  const after = simulateFailure(view, lost);
  const waiting = new Map(listAffectedVms(view, lost).map((vm) => [vm.id, vm]));
  const violations: string[] = [];
  for (const [vmId, nodeId] of moves) {
    const vm = after.view.vms.get(vmId);
    const node = after.view.nodes.get(nodeId);
    if (vm === undefined || node === undefined || !waiting.delete(vmId)) {
      violations.push(`${where}: ${vmId} on ${nodeId} is not a valid placement`);
      continue;
    }
    const refusal = checkPlacement(after.view, vm, node, { usage: after.usage, pinning: "preferred" });
    if (refusal !== null) violations.push(`${where}: ${vm.definition.name} cannot be placed on ${refusal.detail}`);
    after.put(vm, node);
  }
  for (const vm of waiting.values()) violations.push(`${where}: ${vm.definition.name} is not placed`);
  return violations;
}

/** The view without the lost nodes, with their VMs waiting; `put` gives a VM a claim in it. */
function simulateFailure(view: View, lost: readonly string[]): { view: View; usage: Usage; put(vm: Vm, node: Node): void } {
  const vms = new Map(view.vms);
  const claimsByNode = new Map([...view.claimsByNode].map(([id, ids]) => [id, new Set(ids)]));
  const usage = copyUsage(view.usage ?? computeUsage(view));
  for (const vm of listAffectedVms(view, lost)) {
    if (vm.claim !== null) claimsByNode.get(vm.claim.nodeId)?.delete(vm.id);
    const waiting: Vm = { ...vm, claim: null, state: "recovering", desired: { ...vm.desired, nodeId: null } };
    vms.set(vm.id, waiting);
    replaceVm(usage, vm, waiting);
  }
  const nodes = new Map([...view.nodes].filter(([id]) => !lost.includes(id)));
  return {
    view: { ...view, nodes, vms, claimsByNode, usage },
    usage,
    put(vm, node) {
      const placed: Vm = { ...withoutBooking(vm), claim: { nodeId: node.id, generation: vm.generation + 1, deadline: true, sinceMs: 0 } };
      vms.set(vm.id, placed);
      claimsByNode.set(node.id, (claimsByNode.get(node.id) ?? new Set()).add(vm.id));
      replaceVm(usage, vm, placed);
    },
  };
}

/**
 * Checks evidence by arithmetic. Let the lost VMs take M MiB and C vCPUs together. A VM of m MiB and c vCPUs finds all nodes that it may use full
 * only if each of them took at least a = free − m + 1 MiB or b = free − c + 1 vCPUs of the others. The nodes that are full by memory took less than
 * M in total, those that are full by vCPUs less than C. So the sum of min(a / M, b / C) over these nodes is below 2, or below 1 if vCPUs are not
 * limited. If the sum is not that low, every VM finds a place, in whatever order and wherever the others are put.
 */
function validateCapacity(view: View, { all, among, more }: FailureSet): string[] {
  const where = `capacity after the failure of ${[...all.map((id) => nodeName(view, id)), `${more} of ${formatCount(among.length, "node")}`].join(", ")}`;
  if (all.some((id) => among.includes(id)) || new Set(among).size !== among.length) return [`${where}: a node is listed twice`];
  const settings = getSettings(view);
  const limited = settings["scheduler.cpuRatio"] > 0;
  const usage = view.usage ?? computeUsage(view);
  const onNode = new Map([...all, ...among].map((id) => [id, listVmsAtRisk(view, id)]));
  const certain = [...listDisplacedVms(view), ...all.flatMap((id) => onNode.get(id)!)];
  const concerned = [...certain, ...among.flatMap((id) => onNode.get(id)!)];
  const bound = concerned.find(
    (vm) =>
      (limited && isPinned(vm)) ||
      needsScarceHardware(vm) ||
      listVmPolicies(view, vm.id).some((policy) => isHardPolicy(policy) && isInterVmPolicy(policy)),
  );
  if (bound !== undefined) return [`${where}: the placement of ${bound.definition.name} depends on other VMs`];
  const total = (vms: readonly Vm[], of: "memoryMib" | "cpus"): number => vms.reduce((sum, vm) => sum + getVmSize(vm)[of], 0);
  const worst = (of: "memoryMib" | "cpus"): number =>
    total(certain, of) +
    sumLargest(
      among.map((id) => total(onNode.get(id)!, of)),
      more,
    );
  const memory = worst("memoryMib");
  const cpus = worst("cpus");
  const cpuStep = limited ? findCpuStep(view) : 1;
  const dead = new Set(all);
  for (const group of groupByEligibleNodes(view, concerned)) {
    const share = (node: Node): number => {
      const { memoryMib, cpus: usedCpus, exclusiveCpus } = nodeUsage(usage, node.id);
      const limits = getNodeLimits(node, settings, exclusiveCpus);
      const a = limits.memoryMib - memoryMib - group.memoryMib + 1;
      const b = limits.cpus - usedCpus - group.cpus + cpuStep;
      return a <= 0 || b <= 0 ? 0 : Math.min(a / memory, limited ? b / cpus : Infinity);
    };
    const shares = new Map(group.nodes.filter((node) => !dead.has(node.id)).map((node) => [node.id, share(node)]));
    const left =
      [...shares.values()].reduce((sum, one) => sum + one, 0) -
      sumLargest(
        among.map((id) => shares.get(id) ?? 0),
        more,
      );
    if (left < (limited ? 2 : 1) + 1e-9) return [`${where}: not enough capacity for VMs such as ${group.example.definition.name}`];
  }
  return [];
}

/** Groups VMs by the nodes that pass their fixed checks. Each group records the largest memory and vCPU count among its VMs. */
function groupByEligibleNodes(view: View, vms: readonly Vm[]): { nodes: Node[]; memoryMib: number; cpus: number; example: Vm }[] {
  const context = { view, settings: getSettings(view) };
  const fixed = PLACEMENT_CHECKS.filter(({ kind }) => kind === "fixed");
  const groups = new Map<string, { nodes: Node[]; memoryMib: number; cpus: number; example: Vm }>();
  const known = new Map<string, { nodes: Node[]; key: string }>();
  const toNicKey = createNicKeys(view);
  const nodesFor = (vm: Vm): { nodes: Node[]; key: string } => {
    const unpinned = { ...vm, desired: { ...vm.desired, nodeId: null } };
    const facts = constraintKey(view, unpinned, toNicKey);
    let found = known.get(facts);
    if (found === undefined) {
      const allows = (node: Node): boolean => fixed.every((link) => link.check(context, unpinned, node) === null);
      const nodes = [...view.nodes.values()].filter(allows);
      known.set(facts, (found = { nodes, key: nodes.map(({ id }) => id).join(" ") }));
    }
    return found;
  };
  for (const vm of vms) {
    const { nodes, key } = nodesFor(vm);
    const group = groups.get(key) ?? { nodes, memoryMib: 0, cpus: 0, example: vm };
    const { memoryMib, cpus } = getVmSize(vm);
    groups.set(key, { ...group, memoryMib: Math.max(group.memoryMib, memoryMib), cpus: Math.max(group.cpus, cpus) });
  }
  return [...groups.values()];
}

/**
 * Everything that the fixed checks depend on, apart from the node. Irrelevant per-VM fields are omitted, or every VM would be checked against
 * every node. A new definition field is included unless it is excluded here.
 */
function constraintKey(view: View, vm: Vm, toNicKey: (nic: NicDefinition) => string): string {
  const { definition } = vm;
  const unused = { name: 0, memoryMib: 0, cpus: 0, cpuShare: 0, description: 0, context: 0, labels: 0, disks: 0 };
  return JSON.stringify([
    { ...definition, ...unused, nics: definition.nics.map(toNicKey) },
    listRequiredPools(definition),
    findLocalPool(view, definition) === null ? getAwaitedHome(view, vm) : [vm.homeNodeId, getAwaitedHome(view, vm)],
    listVmPolicies(view, vm.id).map(({ id }) => id),
  ]);
}

/** NICs that the same nodes can attach get the same key. Otherwise each of hundreds of networks would be checked against every node. */
function createNicKeys(view: View): (nic: NicDefinition) => string {
  const nodes = [...view.nodes.values()];
  const isAnyCutOff = nodes.some(({ linkLosses }) => linkLosses !== undefined);
  const keys = new Map<string, string>();
  return (nic) =>
    keys.getOrInsertComputed(`${nic.bridge} ${hasVlans(nic)}`, (ownKey) =>
      isAnyCutOff ? ownKey : nodes.flatMap(({ id, info }) => (info === null || canAttachNic(info, nic) ? [] : id)).join(),
    );
}

/** Sum of the `count` largest. */
function sumLargest(values: readonly number[], count: number): number {
  return values
    .toSorted((a, b) => b - a)
    .slice(0, count)
    .reduce((sum, one) => sum + one, 0);
}

function formatNodeNames(view: View, ids: readonly string[]): string {
  return ids.map((id) => nodeName(view, id)).join(", ");
}
