/**
 * A rolling reboot (docs/design/rolling-reboot.md): what each of its steps waits for. The leader, the host that is about to reboot and the dry
 * run all ask these functions. Pure.
 */
import { formatCount, formatList } from "../../base/text/words.ts";
import { findCeph, listNodeDisks } from "../ceph/ceph.ts";
import { checkStorageDrained, isDiskUp } from "../ceph/safety.ts";
import type { Finding } from "../health/finding.ts";
import { formatNodeState, isResponsive, type Node } from "../node/node.ts";
import { listNodes } from "../node/choose.ts";
import { isPoolAllowedOn } from "../pool/pool.ts";
import type { View } from "../view.ts";
import type { VmState } from "../vm/vm.ts";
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
const isAway = (node: Node): boolean => !isResponsive(node) || node.parkedMs > 0 || node.info?.notReady?.leaving === true;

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
    check: () => problem(checkNode(view, node)) ?? delay(checkStorage(view) ?? checkReplicas(view)),
    drain: () => findDrainObstacle(view, node),
    update: () =>
      problem(hasRebooted ? `${node.name} restarted before its update hook had finished` : null) ??
      findRebootObstacle(view, reboot, node) ??
      delay(`the update hook of ${node.name} has not finished`),
    reboot: () => (hasRebooted ? null : (findRebootObstacle(view, reboot, node) ?? delay(`${node.name} has not rebooted`))),
    recover: () => delay(checkRecovered(view, reboot, node) ?? checkStorage(view)),
    return: () => problem(checkUp(node)) ?? findDownVm(view, reboot) ?? delay(checkReplicas(view)),
  };
  return problem(checkCluster(view, reboot, node)) ?? steps[reboot.step]();
}

/** Why the host must not reboot at this moment, or null. */
export function findRebootObstacle(view: View, reboot: RollingReboot, node: Node): Obstacle | null {
  // A host that is on its way down is past these checks.
  if (isAway(node)) return delay(`${node.name} is not back`);
  return (
    problem(checkCluster(view, reboot, node) ?? checkQuorum(view, node) ?? checkUnmanagedVms(node)) ??
    findDrainObstacle(view, node) ??
    delay(checkStorageDrained(view, node.id))
  );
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

/** Why the node's turn cannot begin, or null. */
export function checkNode(view: View, node: Node): string | null {
  const { name, drain, removing, info } = node;
  if (drain !== undefined) return `${name} is drained already; return it to service with \`roost node undrain ${name}\``;
  if (removing !== undefined) return `${name} is being removed`;
  return (
    checkUp(node) ??
    checkQuorum(view, node) ??
    checkUnmanagedVms(node) ??
    (info?.rebootProblem === undefined ? null : `${name}: ${info.rebootProblem}`)
  );
}

function checkUnmanagedVms({ name, info }: Node): string | null {
  const running = (info?.foreign ?? []).flatMap((vm) => (vm.isRunning ? vm.name : []));
  return running.length === 0 ? null : `${name} runs ${formatList(running)}, which roost does not manage and cannot move`;
}

/** A VM that was restarted for the drain must be up before the next host goes down. */
function findDownVm({ vms }: View, { vmIds }: RollingReboot): Obstacle | null {
  const down = vmIds.map((id) => vms.get(id)).find((vm) => vm?.desired.power === "on" && DOWN_STATES.has(vm.state));
  return down === undefined ? null : { reason: `${down.definition.name} is not running`, isProblem: down.state === "failed" };
}

function checkQuorum({ nodes }: View, node: Node): string | null {
  const voters = listNodes(nodes.values(), { state: "member", role: "voter" });
  const left = voters.filter((voter) => voter.id !== node.id && !isAway(voter)).length;
  if (left > voters.length / 2) return null;
  return `without ${node.name}, only ${left} of ${formatCount(voters.length, "voter")} would be up, which is no quorum`;
}

function findDrainObstacle(view: View, { id, name, drain }: Node): Obstacle | null {
  if (drain === undefined) return problem(`someone has returned ${name} to service`);
  const [blocked] = drain.blocked;
  if (blocked !== undefined) return problem(`${blocked.name} cannot leave ${name}: ${blocked.reasons.join("; ")}`);
  const left = view.claimsByNode.get(id)?.size ?? 0;
  if (left > 0) return delay(`${name} still has ${formatCount(left, "VM")}`);
  return drain.done ? null : delay(checkStorageDrained(view, id) ?? `${name} is being drained`);
}

function checkRecovered(view: View, { poolIds }: RollingReboot, node: Node): string | null {
  const isAvailable = (id: string): boolean => node.info?.pools.some(({ poolId, available }) => poolId === id && available) === true;
  const pools = poolIds.flatMap((id) => view.pools.get(id) ?? []);
  const missing = pools.filter((pool) => isPoolAllowedOn(pool, node.id) && !isAvailable(pool.id)).map(({ name }) => name);
  return checkUp(node) ?? (missing.length === 0 ? null : `${node.name} cannot use pool ${formatList(missing)}`);
}

/** Null if the cluster storage has all of its daemons and replicas, or does not exist. */
export function checkStorage(view: View): string | null {
  const ceph = findCeph(view);
  if (ceph === null) return null;
  const { status, monitors } = ceph;
  if (status === null || status.problem !== undefined) return "the cluster storage is not responding";
  const lacksDaemon = ({ id }: Node): boolean =>
    (monitors.some(({ nodeId }) => nodeId === id) && !status.quorum.includes(id)) ||
    listNodeDisks(view, id).some((disk) => disk.phase === "active" && !isDiskUp(status, disk));
  const [node] = listNodes(view.nodes.values(), { state: "member", where: lacksDaemon });
  if (node !== undefined) return `a storage disk or monitor of ${node.name} is down`;
  return status.unsettled === true || status.groups.clean < status.groups.total ? "the cluster storage is restoring replicas" : null;
}

function checkReplicas({ diskReplicas, vms }: View): string | null {
  const behind = [...diskReplicas.values()].flatMap(({ vmId, nodeId, point, isBehind, failure }) => {
    const vm = vms.get(vmId);
    const isLate = point === null || isBehind === true || failure !== undefined;
    return vm?.state === "running" && nodeId !== null && isLate ? vm.definition.name : [];
  });
  return behind.length === 0 ? null : `the disk replica of ${formatList(behind.toSorted())} is not current`;
}

export function rebootFindings({ cluster }: View): Finding[] {
  if (cluster?.reboot?.state !== "stopped") return [];
  const todo = "fix the cause, then run `roost cluster reboot --resume`; or run `roost cluster reboot --cancel`";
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
