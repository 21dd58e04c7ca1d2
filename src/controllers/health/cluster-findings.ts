/** Findings about the quorum, failed nodes, failovers and placement. Pure. */
import { formatList } from "../../base/text/words.ts";
import { listOpenAlerts, type Problem } from "../../model/health/alert.ts";
import type { Node } from "../../model/node/node.ts";
import { describeShortfall, getToleranceGoal } from "../../model/placement/tolerance.ts";
import { findLocalPool, getSettings, type RejectionCode } from "../../model/placement/constraints.ts";
import { cachePerView } from "../../model/frozen-view.ts";
import type { View } from "../../model/view.ts";
import { checkTolerance } from "../../scheduler/tolerance/tolerance.ts";
import { describeNodeWait, describeVmWait } from "../../model/health/wait-reasons.ts";
import { formatText } from "../../model/messages/format.ts";
import { nodeName } from "../../model/node/name.ts";
import { getQuorumStatus } from "../../model/cluster/membership.ts";
import { msg } from "../../model/messages/message.ts";
import { type Finding, findingSubject, toScope } from "../../model/health/finding.ts";
import { MAX_BLOCKED_STARTS } from "../../model/health/vms.ts";
import { isHardPolicy } from "../../model/placement/policy.ts";
import { sortedRows } from "../../model/resource.ts";
import { findPolicyViolations } from "../../scheduler/policy-lint.ts";
import { createHaEvaluator, type VmVerdict } from "../ha/verdict.ts";
import type { ScopedProblem } from "../../model/protection/impact.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { describeNodeHolds } from "../../model/ha/hold-waits.ts";

/** A recovery that takes longer than this needs an operator. */
const RECOVERY_OVERDUE_MS = 120_000;

export function quorumProblems(view: View): Problem[] {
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

export function unreachableProblems(view: View, nowMs: number): Problem[] {
  return [...view.nodes.values()].flatMap((node): Problem[] => {
    if (node.state !== "unreachable" && node.state !== "fenced") return [];
    const what =
      node.state === "fenced"
        ? describeFailover(view, node) + describeNodeHolds(view, node)
        : `the cluster is waiting for ${describeNodeWait(view, node, nowMs)}`;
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
export function capacityProblems(view: View): Problem[] {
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
      do: `add a node, stop some VMs, or ${goal.nodes > 0 ? `run \`roost settings set ha.tolerate ${goal.nodes - 1}\`` : "turn off the tolerance of a zone's failure"}; \`roost ha show\` has the details`,
    },
  ];
}

/** A node could run the VM if it had more free memory, CPUs or devices. */
const CAPACITY: readonly string[] = ["memory", "cpus", "pinning", "huge-pages", "host-device-in-use"] satisfies RejectionCode[];
/** The hosts differ. Policies and requirements are not among these, because somebody has chosen them. */
const DIFFERENCE: readonly string[] = ["bridge", "firmware", "cpu", "pool"] satisfies RejectionCode[];

interface Stuck extends VmVerdict {
  vm: Vm;
}

/** VMs that the failure of their node would leave without a place, whatever `ha.tolerate` is. */
export const failoverProblems = cachePerView((view): ScopedProblem[] => {
  const judge = createHaEvaluator(view);
  const vms = [...view.vms.values()].filter((vm) => vm.underHa && vm.claim !== null).sort((a, b) => a.number - b.number);
  const stuck = vms.map((vm): Stuck => ({ vm, ...judge(vm) })).filter(({ code }) => code !== "protected");
  const isRejected = ({ rejections = [] }: Stuck, codes: readonly string[]): boolean => rejections.some((code) => codes.includes(code));
  // A problem does not end because something worse hides it.
  const isHidden = (one: Stuck): boolean => ["unproven", "storage"].includes(one.code) || isRejected(one, ["node-not-ready"]);
  const select = (code: string, matches: (one: Stuck) => boolean): Stuck[] => {
    const found = stuck.filter(matches);
    return found.length === 0 && isAlerted(view, code) ? stuck.filter(isHidden) : found;
  };
  return [
    ...describeShortage(
      view,
      select("room", (one) => isRejected(one, CAPACITY)),
    ),
    ...describeDifference(select("no-other-host", (one) => isRejected(one, DIFFERENCE) && !isRejected(one, CAPACITY))),
  ];
});

function isAlerted(view: View, code: string, subject?: string): boolean {
  return listOpenAlerts(view).some((alert) => alert.code === code && (subject ?? alert.subject) === alert.subject);
}

function describeStuck(stuck: readonly Stuck[]): Pick<ScopedProblem, "where" | "what" | "scope"> {
  const names = stuck.map(({ vm }) => vm.definition.name);
  const what = `${formatList(names)} could not fail over${names.length > 1 ? `; for ${names[0]}` : ""}: ${stuck[0]?.reason}`;
  return { where: "cluster", what, scope: toScope(stuck.map(({ vm }) => vm)) };
}

function describeDifference(stuck: readonly Stuck[]): ScopedProblem[] {
  if (stuck[0] === undefined) return [];
  const todo = `give another host what it lacks; or accept the risk with \`roost vm set ${stuck[0].vm.definition.name} --ha off\``;
  return [{ code: "no-other-host", severity: "warning", subject: "failover targets", ...describeStuck(stuck), do: todo }];
}

function describeShortage(view: View, stuck: readonly Stuck[]): ScopedProblem[] {
  if (stuck.length === 0) return [];
  const isReserved = getToleranceGoal(getSettings(view)).nodes > 0;
  const reserve = isReserved ? "" : "; then keep the capacity free with `roost settings set ha.tolerate 1`";
  return [
    {
      code: "room",
      severity: isReserved ? "error" : "warning",
      subject: "failover capacity",
      ...describeStuck(stuck),
      do: `add a node, or stop or shrink some VMs${reserve}; or accept the risk with \`roost vm set ${stuck[0]?.vm.definition.name} --ha off\`; \`roost ha show\` has the details`,
    },
  ];
}

/** Nothing moves a running VM when a policy, a label or a zone changes. */
export function policyFindings(view: View): Finding[] {
  return sortedRows(view.policies).flatMap((policy): Finding | [] => {
    const violations = policy.enabled && isHardPolicy(policy) ? findPolicyViolations(view, policy) : [];
    // The members of a group move one after another.
    const isMoving = violations.some(({ vm }) => vm.state === "migrating") && !isAlerted(view, "policy-violated", `policy ${policy.name}`);
    if (violations[0] === undefined || isMoving) return [];
    return {
      code: "policy-violated",
      severity: "warning",
      where: "cluster",
      ...findingSubject("policy", policy.name),
      what: `it does not allow ${formatList(violations.map(({ vm, node }) => `${vm.definition.name} on ${node.name}`))}`,
      do: `migrate each of these VMs, as in \`roost vm migrate ${violations[0].vm.definition.name}\`; or change the policy`,
      scope: toScope(violations.map(({ vm }) => vm)),
    };
  });
}
