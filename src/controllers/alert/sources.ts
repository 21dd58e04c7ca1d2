/** Alerts are the findings of `roost doctor`, `roost cluster show` and `roost ha show`. Some need only the state; others poll nodes. */
import { formatList } from "../../base/text/words.ts";
import { certificateFindings } from "../../cluster/certificates/renewal.ts";
import { secretsFindings } from "../cluster/secrets.ts";
import { type Problem, problemKey } from "../../model/health/alert.ts";
import { stateBackupProblems } from "../../model/cluster/state-backup.ts";
import { diagnose } from "../../model/health/doctor.ts";
import type { Node } from "../../model/node/node.ts";
import { describeShortfall, getToleranceGoal } from "../../model/placement/tolerance.ts";
import { findLocalPool, getSettings } from "../../model/placement/constraints.ts";
import type { View } from "../../model/view.ts";
import { checkTolerance } from "../../scheduler/tolerance/tolerance.ts";
import { describeNodeWait, describeVmWait } from "../../model/health/wait-reasons.ts";
import { replicaFindings } from "../../model/health/replicas.ts";
import { dedupeFindings, listResourceFindings } from "../health/resources.ts";
import { rebootFindings } from "../../model/cluster/reboot.ts";
import { recoveryKeyFindings } from "../../model/health/keys.ts";
import { agentFindings } from "../../model/health/component.ts";
import { findingSubject } from "../../model/health/finding.ts";
import { formatText } from "../../model/messages/format.ts";
import { finishSteps, type Steps } from "../../base/async/steps.ts";
import { runSlicedIfSlow } from "../../base/async/time-slicing.ts";
import { nodeName } from "../../model/node/name.ts";
import { getQuorumStatus } from "../../model/cluster/membership.ts";
import { listAlarms } from "../../model/health/alarms.ts";
import { failedFindings, fenceDeviceFindings, guardianFindings, strandedFindings } from "../health/state-findings.ts";
import { diagnoseCluster, type Inspector } from "../health/inspection.ts";
import { NOT_INSPECTED } from "./changes.ts";
import { msg } from "../../model/messages/message.ts";

/** A recovery that takes longer than this needs an operator. */
const RECOVERY_OVERDUE_MS = 120_000;
/** About two minutes of attempts. An NFS server keeps the locks of a failed node for 90 s. */
const MAX_BLOCKED_STARTS = 25;

/** @param nowMs wall clock */
export function listProblems(view: View, nowMs: number, leftOut: number | null): Problem[] {
  return finishSteps(listProblemsInSteps(view, nowMs, leftOut));
}

export function* listProblemsInSteps(view: View, nowMs: number, leftOut: number | null): Steps<Problem[]> {
  const ofResources = yield* listResourceFindings(view, nowMs);
  const diagnosed = yield* diagnose(view, []);
  return dedupeFindings([
    ...quorumProblems(view),
    ...unreachableProblems(view, nowMs),
    ...listClusterProblems(view, nowMs, leftOut),
    ...diagnosed,
    ...ofResources,
    ...guardianFindings(view),
    ...fenceDeviceFindings(view),
    ...failedFindings(view),
    ...strandedFindings(view),
    ...certificateFindings(view, nowMs),
    ...secretsFindings(view),
    ...recoveryKeyFindings(view),
    ...rebootFindings(view),
    ...replicaFindings(view),
    ...agentFindings(view),
  ]);
}

/** What can be wrong although every node passes its inspection. */
export function listClusterProblems(view: View, nowMs: number, leftOut: number | null): Problem[] {
  return [...listAlarms(view, leftOut), ...recoveryProblems(view, nowMs), ...stateBackupProblems(view, nowMs)];
}

/** What `listProblems` cannot see. Takes seconds. */
export async function inspectProblems(inspector: Inspector): Promise<Problem[]> {
  const { findings, unreachableNodes } = await diagnoseCluster(inspector);
  const view = inspector.store.view();
  const known = new Set((await runSlicedIfSlow(inspector, listProblemsInSteps(view, inspector.nowMs(), null))).map(problemKey));
  const found = findings.filter((problem) => !known.has(problemKey(problem)));
  const isDown = (node: string): boolean => known.has(problemKey({ code: "node", where: node, ...findingSubject("node", node) }));
  const unasked = unreachableNodes.map(({ node, reason }): Problem => ({
    code: isDown(node) ? NOT_INSPECTED : "unasked",
    severity: "warning",
    where: node,
    ...findingSubject("node", node),
    what: `the node is up, but inspecting it failed: ${reason}`,
    do: "run `roost doctor` for details",
  }));
  return [...found, ...unasked, ...capacityProblems(view)];
}

function quorumProblems(view: View): Problem[] {
  const { voters, silent, mayFail } = getQuorumStatus(view);
  if (silent === 0 || mayFail > 0) return [];
  const what = `${silent} of ${voters} voters ${silent === 1 ? "is" : "are"} unreachable; if one more fails, the cluster becomes read-only and HA-protected VMs stop`;
  return [
    {
      code: "quorum",
      severity: "error",
      where: "cluster",
      subject: "quorum",
      what,
      do: "start the unreachable nodes; `roost node list` shows which ones they are",
    },
  ];
}

function unreachableProblems(view: View, nowMs: number): Problem[] {
  return [...view.nodes.values()].flatMap((node): Problem[] => {
    if (node.state !== "unreachable" && node.state !== "fenced") return [];
    const what =
      node.state === "fenced" ? describeFailover(view, node) : `the cluster is waiting for ${describeNodeWait(view, node, nowMs)}`;
    const todo = `check the host's power and network connection; the node rejoins automatically once it is back online; \`roost ha show\` shows what happened to its VMs`;
    return [{ code: "node", severity: "error", where: node.name, ...findingSubject("node", node.name), what, do: todo }];
  });
}

function describeFailover(view: View, node: Node): string {
  const moved = [...view.vms.values()].filter(
    ({ failover }) => failover?.fromNodeId === node.id && failover.proofMs >= node.stateSinceMs && failover.runningMs !== null,
  );
  const cause = node.silence === undefined ? formatText(node.stateWhy) : "it stopped responding";
  if (moved.length === 0) return cause;
  const names = formatList(moved.map(({ definition }) => definition.name).toSorted());
  const targets = formatList([...new Set(moved.map(({ failover }) => nodeName(view, failover?.toNodeId ?? null)))].toSorted());
  return `${cause}, and its ${moved.length === 1 ? "VM" : "VMs"} ${names} restarted on ${targets}`;
}

export function recoveryProblems(view: View, nowMs: number): Problem[] {
  return [...view.vms.values()].flatMap((vm): Problem[] => {
    const { name } = vm.definition;
    // Every attempt resets the time in state, so count attempts instead.
    if ((vm.heldTries ?? 0) >= MAX_BLOCKED_STARTS && vm.desired.power === "on") {
      const reason = vm.history.findLast(({ state }) => state === "recovering" || state === "pending")?.why ?? "";
      const what = `another node may still be writing to its disks: ${formatText(reason)}`;
      return [
        {
          code: "recovery",
          severity: "error",
          where: "cluster",
          ...findingSubject("vm", name),
          what,
          do: `see the attempts with \`roost vm tasks ${name}\``,
        },
      ];
    }
    const overdueMs = RECOVERY_OVERDUE_MS + (view.diskReplicas.has(vm.id) ? getSettings(view)["ha.replicaAfterMs"] : 0);
    if ((vm.state !== "recovering" && vm.state !== "unknown") || nowMs - vm.stateSinceMs < overdueMs) return [];
    const what = `it is waiting for ${describeVmWait(view, vm, nowMs)}`;
    const hasLostDisks = view.nodes.get(vm.homeNodeId ?? "")?.state === "removed" && findLocalPool(view, vm.definition) !== null;
    return [
      {
        code: "recovery",
        severity: "error",
        where: "cluster",
        ...findingSubject("vm", name),
        what,
        do: hasLostDisks ? formatText(msg("restore-lost-disks", { vm: name })) : `see why with \`roost explain ${name}\``,
      },
    ];
  });
}

/** Reports a failure that `ha.tolerate` covers but the remaining nodes could not absorb. */
function capacityProblems(view: View): Problem[] {
  const goal = getToleranceGoal(getSettings(view));
  if (goal.nodes === 0 && !goal.zones) return [];
  const [impossible] = checkTolerance(view, goal, { first: true }).impossible;
  if (impossible === undefined) return [];
  const what = describeShortfall(view, impossible);
  return [
    {
      code: "room",
      severity: "error",
      where: "cluster",
      subject: "failover capacity",
      what,
      do: "add a node, stop some VMs, or lower `ha.tolerate`; `roost ha show` has the details",
    },
  ];
}
