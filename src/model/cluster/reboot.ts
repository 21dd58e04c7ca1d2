/**
 * A rolling reboot (docs/design/rolling-reboot.md): what each of its steps waits for. The leader, the host that is about to reboot and the dry
 * run all ask these functions. Pure.
 */
import { formatCount, formatList } from "../../base/text/words.ts";
import { checkStorageComplete } from "../ceph/safety.ts";
import { assessDisruption } from "../disruption/assess.ts";
import { applyConsent, type Consent, type Cost, explainCost, findObstacle } from "../disruption/cost.ts";
import { findWaitingGroup } from "../disruption/members.ts";
import type { Finding } from "../health/finding.ts";
import { formatText } from "../messages/format.ts";
import { formatNodeState, isAway, isResponsive, type Node } from "../node/node.ts";
import { isPoolAllowedOn } from "../pool/pool.ts";
import { checkLossAllowed, checkReplicable, checkReplicaAvailable } from "../replica/replica.ts";
import type { View } from "../view.ts";
import { getCpuNeeds } from "../vm/cpu-model.ts";
import type { Vm, VmState } from "../vm/vm.ts";
import { listLocalDisks } from "../volume/disk-transfer.ts";
import type { RebootStep, RollingReboot } from "./cluster.ts";

export const REBOOT_STEPS: readonly RebootStep[] = ["check", "drain", "update", "reboot", "recover", "return"];

export interface Obstacle {
  reason: string;
  /** It stops the rolling reboot. Any other is waited for, up to the time limit. */
  isProblem: boolean;
}

const DOWN_STATES: ReadonlySet<VmState> = new Set(["pending", "prolog", "boot", "recovering", "failed"]);

const problem = (reason: string | null): Obstacle | null => (reason === null ? null : { reason, isProblem: true });
const delay = (reason: string | null): Obstacle | null => (reason === null ? null : { reason, isProblem: false });

/** The rolling reboot and the node whose turn it is, unless it has stopped or ended. */
export function findRunningReboot({ cluster, nodes }: Pick<View, "cluster" | "nodes">): { reboot: RollingReboot; node: Node } | null {
  const reboot = cluster?.reboot;
  const node = nodes.get(reboot?.nodeIds[reboot.position] ?? "");
  return reboot?.state === "running" && node !== undefined ? { reboot, node } : null;
}

/** Why the step cannot end yet, or null. The node itself ends `update`, and its new boot ends `reboot`. */
export function findStepObstacle(view: View, reboot: RollingReboot, node: Node): Obstacle | null {
  const hasRebooted = node.info?.bootId !== reboot.bootId;
  const steps: Record<RebootStep, () => Obstacle | null> = {
    check: () => problem(checkNode(node)) ?? toObstacle(assessReboot(view, node, reboot.accepted).filter(outlastsDrain)),
    drain: () => findDrainObstacle(view, node),
    update: () =>
      problem(hasRebooted ? `${node.name} restarted before its update hook had finished` : null) ??
      findRebootObstacle(view, reboot, node) ??
      delay(`the update hook of ${node.name} has not finished`),
    reboot: () => (hasRebooted ? null : (findRebootObstacle(view, reboot, node) ?? delay(`${node.name} has not rebooted`))),
    recover: () =>
      delay(checkRecovered(view, reboot, node)) ??
      toObstacle(listCpuCosts(view, reboot, node)) ??
      delay(reboot.accepted.includes("storage") ? null : checkStorageComplete(view)),
    return: () => problem(checkUp(node)) ?? findUnhealedVm(view, reboot),
  };
  return problem(checkCluster(view, reboot, node)) ?? steps[reboot.step]();
}

/** Why the host must not reboot at this moment, or null. */
export function findRebootObstacle(view: View, reboot: RollingReboot, node: Node): Obstacle | null {
  // A host that is on its way down is past these checks.
  if (isAway(node)) return delay(`${node.name} is not back`);
  return (
    problem(checkCluster(view, reboot, node)) ?? findDrainObstacle(view, node) ?? toObstacle(assessReboot(view, node, reboot.accepted))
  );
}

/** What the reboot of the host costs once its VMs have left. */
export function assessReboot(view: View, node: Node, accepted: readonly Consent[]): Cost[] {
  return assessDisruption(view, { kind: "reboot-host", node, by: "rolling reboot" }, accepted);
}

/** False for what the drain itself will mend, by moving a disk replica away. */
function outlastsDrain({ cause, status }: Cost): boolean {
  return cause !== "failover" || status !== "waiting";
}

/** Without a quorum to spare, a voter has failed, and that needs an operator. */
export function isBlocking({ cause, status }: Cost): boolean {
  return status === "refused" || (status === "waiting" && cause === "quorum");
}

export function toObstacle(costs: readonly Cost[]): Obstacle | null {
  const cost = costs.find(isBlocking) ?? findObstacle(costs);
  return cost === undefined ? null : { reason: explainCost(cost), isProblem: isBlocking(cost) };
}

function checkCluster({ cluster, nodes }: View, { generation, nodeIds }: RollingReboot, node: Node): string | null {
  if (cluster?.generation !== generation) return "the cluster was recovered or restored";
  if (cluster.shutdown !== undefined || cluster.outage !== undefined) return "the cluster was shut down, or has lost power";
  if (node.state === "removed") return `${node.name} was removed`;
  const others = nodeIds.flatMap((id) => nodes.get(id) ?? []).filter((other) => other.id !== node.id && other.state !== "removed");
  return others.filter(isAway).map(checkUp)[0] ?? null;
}

function checkUp(node: Node): string | null {
  if (isAway(node)) return `${node.name} is ${isResponsive(node) ? "stopping" : formatNodeState(node.state)}`;
  return node.info?.notReady === undefined ? null : `${node.name} is not ready: ${node.info.notReady.why}`;
}

/** Why the node is not fit for its turn, or null. */
export function checkNode(node: Node): string | null {
  const { name, drain, removing, info } = node;
  if (drain !== undefined) return `${name} is drained already; return it to service with \`roost node undrain ${name}\``;
  if (removing !== undefined) return `${name} is being removed`;
  return checkUp(node) ?? (info?.rebootProblem === undefined ? null : `${name}: ${info.rebootProblem}`);
}

function findDrainObstacle(view: View, node: Node): Obstacle | null {
  const { id, name, drain } = node;
  if (drain === undefined) return problem(`someone has returned ${name} to service`);
  const blocked = drain.blocked.find(({ status }) => status !== "waiting") ?? drain.blocked[0];
  if (blocked !== undefined)
    return { reason: `${blocked.name} cannot leave ${name}: ${blocked.reasons.join("; ")}`, isProblem: blocked.status !== "waiting" };
  const left = view.claimsByNode.get(id)?.size ?? 0;
  if (left > 0) return delay(`${name} still has ${formatCount(left, "VM")}`);
  if (drain.done) return null;
  return toObstacle(assessDisruption(view, { kind: "drain-node", node }, drain.accepted)) ?? delay(`${name} is being drained`);
}

function checkRecovered(view: View, { poolIds }: RollingReboot, node: Node): string | null {
  const isAvailable = (id: string): boolean => node.info?.pools.some(({ poolId, available }) => poolId === id && available) === true;
  const pools = poolIds.flatMap((id) => view.pools.get(id) ?? []);
  const missing = pools.filter((pool) => isPoolAllowedOn(pool, node.id) && !isAvailable(pool.id)).map(({ name }) => name);
  return checkUp(node) ?? (missing.length === 0 ? null : `${node.name} cannot use pool ${formatList(missing)}`);
}

/**
 * New microcode or a new QEMU can take a CPU feature away. The guests that use it could then migrate to no updated host, and would pile up on
 * the others.
 */
function listCpuCosts(view: View, { cpuModels, cpuFeatures, accepted }: RollingReboot, { name, info }: Node): Cost[] {
  const lostModels = cpuModels.filter((model) => info?.cpuModels?.includes(model) === false);
  const lostFeatures = cpuFeatures.filter((feature) => info?.cpuFeatures?.includes(feature) === false);
  if (lostModels.length + lostFeatures.length === 0) return [];
  const missed = [...view.vms.values()].flatMap((vm) => {
    const host = view.nodes.get(vm.claim?.nodeId ?? "")?.info ?? null;
    const cpu = host === null ? undefined : getCpuNeeds(vm, host).cpu;
    const models = lostModels.filter((model) => model === cpu?.model).map((model) => `model ${model}`);
    const features = lostFeatures.filter((feature) => cpu?.features.includes(feature)).map((feature) => `feature ${feature}`);
    return [...models, ...features].map((what) => ({ vm: vm.definition.name, what }));
  });
  if (missed.length === 0) return [];
  const listSorted = (names: string[]): string => formatList([...new Set(names)].toSorted());
  const subject = listSorted(missed.map(({ vm }) => vm));
  const effect = `need a restart to run on ${name}, which has come back without CPU ${listSorted(missed.map(({ what }) => what))}`;
  return applyConsent([{ cause: "no-return", status: "refused", subject, effect }], accepted);
}

/** Whether a VM that has been live-migrated off the node for its turn goes back. Local disks are not worth a second copy. */
export function shouldReturn(view: View, vm: Vm, node: Node): boolean {
  return node.disabled !== true && listLocalDisks(view, vm).length === 0;
}

/** The VMs of this turn that should be back on the node, and are elsewhere. */
export function listAbsentVms(view: View, { vmIds, evictedVmIds }: RollingReboot, node: Node): Vm[] {
  return vmIds
    .filter((id) => !evictedVmIds.includes(id))
    .flatMap((id) => view.vms.get(id) ?? [])
    .filter((vm) => vm.claim !== null && vm.claim.nodeId !== node.id && vm.desired.power === "on" && shouldReturn(view, vm, node));
}

/** The next host goes down only when this one's VMs are as they were: running, ready, and able to fail over. */
function findUnhealedVm(view: View, { vmIds, evictedVmIds, accepted }: RollingReboot): Obstacle | null {
  const vms = vmIds
    .flatMap((id) => view.vms.get(id) ?? [])
    .filter(({ state, desired }) => !desired.deleted && (desired.power === "on" || state === "failed"));
  const stuck = vms.flatMap((vm) => findStartCost(vm) ?? []);
  const obstacle = toObstacle(applyConsent(stuck, accepted));
  if (obstacle !== null) return obstacle;
  const starting = vms.find((vm) => DOWN_STATES.has(vm.state) && findStartCost(vm) === null);
  if (starting !== undefined) return delay(`${starting.definition.name} is not running yet`);
  const up = vms.filter(({ state }) => !DOWN_STATES.has(state));
  const restarted = accepted.includes("unready-member") ? [] : up.filter(({ id }) => evictedVmIds.includes(id));
  const replicated = accepted.includes("failover") ? [] : up;
  const reasons = [...restarted.map((vm) => checkReady(view, vm)), ...replicated.map((vm) => checkReplicaUsable(view, vm))];
  return delay(reasons.find((reason) => reason !== null) ?? null);
}

/** Null unless the VM has failed, or fits nowhere. */
function findStartCost({ state, reason, pendingReasons, definition }: Vm): Cost | null {
  if (state !== "failed" && !(DOWN_STATES.has(state) && pendingReasons.length > 0)) return null;
  const why = pendingReasons.map(({ detail }) => formatText(detail)).join("; ") || formatText(reason) || "it has failed";
  return { cause: "no-return", status: "refused", subject: definition.name, effect: `stay down, because it cannot start again: ${why}` };
}

function checkReady(view: View, vm: Vm): string | null {
  const group = findWaitingGroup(view, vm);
  return group === null ? null : `${vm.definition.name} is not ready for ${group} yet`;
}

function checkReplicaUsable(view: View, vm: Vm): string | null {
  const replica = view.diskReplicas.get(vm.id);
  if (replica === undefined || checkReplicable(view, vm.definition) !== null) return null;
  const why = checkReplicaAvailable(view, replica) ?? checkLossAllowed(view, vm, replica, null);
  return why === null ? null : `${vm.definition.name} cannot fail over yet: ${why}`;
}

export function rebootFindings({ cluster }: View): Finding[] {
  if (cluster?.reboot?.state !== "stopped") return [];
  const todo =
    "fix the cause, then run `roost cluster reboot --resume`, with any option that the cause names; or run `roost cluster reboot --cancel`";
  return [
    {
      code: "reboot-stopped",
      severity: "warning",
      where: "cluster",
      subject: "rolling reboot",
      what: cluster.reboot.problem ?? "",
      do: todo,
    },
  ];
}
