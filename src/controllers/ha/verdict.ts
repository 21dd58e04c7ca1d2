/**
 * The HA verdict: would each running VM restart on another node, without an operator, if its node failed now? The API, CLI, web UI, dry runs and
 * metrics all show this one answer. When in doubt, it says no. It only predicts: a real failover begins in supervisor.ts. Pure.
 */
import { type Steps, mapSteps } from "../../base/async/steps.ts";
import { checkExpirable } from "../../model/ha/proof.ts";
import { listDisplacedVms, isNodeDown, listVmsAtRisk } from "../../model/placement/tolerance.ts";
import { cachePerView } from "../../model/frozen-view.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { RiskModel, type Headroom } from "../../scheduler/tolerance/risk.ts";
import { definitionObstacle, failoverObstacles, forecastFailure, type Obstacle } from "./forecast.ts";
import { listSingleNodePools } from "../../model/pool/backing.ts";
import { listOpenAlerts, type Problem } from "../../model/health/alert.ts";
import type { FindingCode } from "../../model/health/titles.ts";
import { withoutCanaries } from "../../model/self-test/canaries.ts";
import { describeNodePause, describePause } from "../../model/ha/pause.ts";

export const VERDICT_CODES = [
  "protected",
  "ha-off",
  "local-disk",
  "disk-lost",
  "replica",
  "image",
  "quorum",
  "storage",
  "no-proof",
  "locked",
  "unreachable",
  "placement",
  "unproven",
  "not-running",
  "ha-paused",
] as const;

export interface VmVerdict {
  code: (typeof VERDICT_CODES)[number];
  /** Why the VM is not HA-protected. If it is: what a failover would lose, if anything. */
  reason: string;
  /** With `placement`: the codes with which the other nodes have rejected it. */
  rejections?: string[];
}

export interface ClusterVerdict {
  /** `idle`: no VM is running. */
  status: "protected" | "partial" | "unprotected" | "idle";
  /** One sentence without a full stop, the same in every client. */
  summary: string;
  running: number;
  unprotected: ({ vm: Vm } & VmVerdict)[];
}

/** Limits one call to tens of milliseconds in a large cluster. A plan costs its nodes and VMs; see `Work` for the unit of `CAPACITY_BUDGET`. */
const PLAN_BUDGET = 30_000;
const CAPACITY_BUDGET = 20_000_000;

const PROTECTED: VmVerdict = { code: "protected", reason: "" };
const NOT_RUNNING: VmVerdict = { code: "not-running", reason: "it is not running" };
const UNPROVEN: VmVerdict = {
  code: "unproven",
  reason: "the cluster is too large and too heavily loaded for roost to check every possible node failure",
};

const DISK_LOST: VmVerdict = { code: "disk-lost", reason: "one of its disks is missing or unreadable, so no other node could open it" };
const LOST_DISK_CODES: ReadonlySet<string> = new Set<FindingCode>([
  "detached-disk",
  "lost-volume",
  "damaged-volume",
  "external-snapshot",
  "unreadable-disk",
]);

/** The nodes whose VMs are known to fit on the others. Unlike a verdict, this depends neither on an evaluator's budgets nor on its problems. */
const getSurvivableNodes = cachePerView((): Set<string> => new Set());

export function isLostDisk({ code }: Problem): boolean {
  return LOST_DISK_CODES.has(code);
}

/**
 * Returns a function that judges VMs of `view`. It caches its work per node, so discard it when the view changes.
 * @param problems only the nodes can see that a disk is gone. The state has that in its alerts, which lag behind an inspection.
 */
export function createHaEvaluator(view: View, problems: readonly Problem[] = listOpenAlerts(view)): (vm: Vm) => VmVerdict {
  const withLostDisks = new Set(problems.filter(isLostDisk).map(({ about }) => about?.name));
  const unchecked = new Set(problems.filter(({ code }) => code === "unasked").map(({ where }) => where));
  const obstacles = new Map<string, (vm: Vm) => Obstacle | null>();
  const placements = new Map<string, (vm: Vm) => VmVerdict>();
  const survivable = getSurvivableNodes(view);
  const work = { left: CAPACITY_BUDGET };
  let planWork = PLAN_BUDGET;
  let shared: { room: Headroom; homeless: Vm[] } | undefined;

  const planFailure = (nodeId: string): ((vm: Vm) => VmVerdict) => {
    if (survivable.has(nodeId)) return () => PROTECTED;
    const { room, homeless } = (shared ??= { room: new RiskModel(view).headroom(view, work), homeless: listDisplacedVms(view) });
    const displaced = [...homeless, ...listVmsAtRisk(view, nodeId)];
    // These shortcuts leave out VMs with local disks.
    const hasReplicas = [...(view.claimsByNode.get(nodeId) ?? [])].some((id) => view.diskReplicas.has(id));
    if (work.left > 0 && !hasReplicas && (room.survives([nodeId], [], 0) || room.findPlacements([nodeId], undefined) !== null)) {
      survivable.add(nodeId);
      return () => PROTECTED;
    }
    if (planWork <= 0) return () => UNPROVEN;
    planWork -= view.nodes.size + displaced.length + view.vms.size / 10;
    const fates = new Map(
      forecastFailure(view, [nodeId], { zone: null, leaderId: null, whyNoExpiry: checkExpirable }).fates.map((fate) => [fate.vmId, fate]),
    );
    return ({ id }) => {
      const fate = fates.get(id);
      if (fate?.fate === "recovers") return view.diskReplicas.has(id) ? { code: "protected", reason: fate.why } : PROTECTED;
      const details = fate?.reasons.map(({ detail }) => detail).join("; ") ?? "";
      const reason = `no other node can run it${details === "" ? "" : ` (${details})`}`;
      return { code: "placement", reason, rejections: fate?.reasons.map(({ code }) => code) ?? [] };
    };
  };

  const findObstacles = failoverObstacles(view, checkExpirable);
  return (vm) => {
    const node = view.nodes.get(vm.claim?.nodeId ?? "");
    // A failover to a replica does not need the lost file.
    if (isRunning(vm) && withLostDisks.has(vm.definition.name) && !view.diskReplicas.has(vm.id)) return DISK_LOST;
    const obstacle = definitionObstacle(view, vm);
    if (obstacle !== null) return { code: obstacle.code, reason: obstacle.why };
    // It would fail over from any other node, but it stops wherever it runs if the storage node fails.
    const [server] = listSingleNodePools(view, vm);
    if (server !== undefined) return { code: "local-disk", reason: server.why };
    if (node === undefined || !isRunning(vm)) return NOT_RUNNING;
    if (isNodeDown(node)) return { code: "unreachable", reason: `its node ${node.name} is ${node.state}` };
    const found = cached(obstacles, node.id, () => findObstacles([node.id]))(vm);
    if (found !== null) return { code: found.code, reason: found.why };
    if (unchecked.has(node.name)) return { code: "unproven", reason: `its node ${node.name} could not be inspected` };
    const verdict = cached(placements, node.id, () => planFailure(node.id))(vm);
    // Last, so that a pause hides nothing that outlasts it.
    const pause = verdict.code === "protected" ? describeNodePause(view, node) : null;
    return pause === null ? verdict : { code: "ha-paused", reason: pause };
  };
}

/** The verdict over all VMs that are running on hosts, including those for which HA is turned off. The view must not change meanwhile. */
export function* evaluateClusterHa(view: View, problems?: readonly Problem[]): Steps<ClusterVerdict> {
  const judge = createHaEvaluator(view, problems);
  const all = [...withoutCanaries(view).vms.values()].filter(isRunning);
  const vms = all.filter((vm) => vm.instance === undefined).toSorted((a, b) => a.number - b.number);
  const unprotected = (yield* mapSteps(vms, (vm) => ({ vm, ...judge(vm) }))).filter(({ code }) => code !== "protected");
  const running = vms.length;
  const safe = running - unprotected.length;
  const pause = describePause(view);
  const verdict = (status: ClusterVerdict["status"], summary: string): ClusterVerdict => {
    return { status, summary: pause === null ? summary : `${summary}; ${pause}`, running, unprotected };
  };
  if (running === 0) return verdict("idle", `No VMs are running${all.length === 0 ? "" : " on the hosts"}`);
  if (safe === 0) return verdict("unprotected", "No running VM is HA-protected");
  if (safe === running) return verdict("protected", "All running VMs are HA-protected");
  return verdict("partial", `${safe} of ${running} running VMs ${safe === 1 ? "is" : "are"} HA-protected`);
}

/** Starting, paused and migrating VMs count: they hold a claim, and are meant to stay on. */
function isRunning({ claim, desired }: Vm): boolean {
  return claim !== null && desired.power === "on" && !desired.deleted;
}

function cached<T>(cache: Map<string, T>, key: string, compute: () => T): T {
  const value = cache.get(key) ?? compute();
  cache.set(key, value);
  return value;
}
