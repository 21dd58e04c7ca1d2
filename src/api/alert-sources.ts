/** Alerts are the findings of `roost doctor`, `roost cluster show` and `roost ha show`. Some need only the state; others poll nodes. */
import { certificateFindings } from "../cluster/certificates/renewal.ts";
import { secretsFindings } from "../cluster/secrets/service.ts";
import type { Finding } from "../gen/roost/v1/doctor.ts";
import { type Problem, problemKey } from "../model/health/alert.ts";
import { stateBackupProblems } from "../model/cluster/state-backup.ts";
import { findingSubject, diagnose } from "../model/health/doctor.ts";
import { describeShortfall, getToleranceGoal } from "../model/placement/tolerance.ts";
import { getSettings } from "../model/placement/constraints.ts";
import type { View } from "../model/view.ts";
import { checkTolerance } from "../scheduler/tolerance/tolerance.ts";
import type { CallContext } from "./context.ts";
import { doctorService, failedFindings, guardianFindings } from "./services/cluster/doctor.ts";
import { getQuorumStatus } from "./services/ha/ha.ts";
import { listAlarms } from "./services/cluster/state.ts";
import { describeNodeWait, describeVmWait } from "./messages/wait-reasons.ts";

/** A recovery that has not found a place, or a node's report, after this time needs somebody. */
const RECOVERY_OVERDUE_MS = 120_000;
/** About two minutes of attempts. An NFS server keeps the locks of a failed node for 90 s. */
const MAX_BLOCKED_STARTS = 25;

/** @param nowMs wall clock */
export function listProblems(view: View, nowMs: number, leftOut: number | null): Problem[] {
  const error = { severity: "error" as const };
  return [
    ...quorumProblems(view),
    ...listAlarms(view, leftOut).map(({ about, text }): Problem => ({
      ...error,
      code: "alarm",
      where: "cluster",
      subject: about,
      what: text,
      do: "roost cluster show",
    })),
    ...unreachableProblems(view, nowMs),
    ...recoveryProblems(view, nowMs),
    ...diagnose(view, []),
    ...guardianFindings(view),
    ...failedFindings(view),
    ...certificateFindings(view, nowMs),
    ...secretsFindings(view),
    ...stateBackupProblems(view, nowMs),
  ];
}

/** What `listProblems` cannot see. Takes seconds. */
export async function inspectProblems(context: CallContext): Promise<Problem[]> {
  const { findings, unreachableNodes } = await doctorService.Diagnose({}, context);
  const view = context.store.view();
  const known = new Set(listProblems(view, context.nowMs(), null).map(problemKey));
  const found = (findings ?? []).map(fromFinding).filter((finding) => !known.has(problemKey(finding)));
  const unseen = (unreachableNodes ?? []).flatMap(({ node = "", reason }): Problem[] => {
    const what = `answers, but could not be asked what is there: ${reason}`;
    const isKnown = known.has(problemKey({ code: "node", where: node ?? "", subject: `node ${node}` }));
    return isKnown
      ? []
      : [{ code: "unasked", severity: "warning", where: node ?? "", ...findingSubject("node", node ?? ""), what, do: "roost doctor" }];
  });
  return [...found, ...unseen, ...capacityProblems(view)];
}

function quorumProblems(view: View): Problem[] {
  const { voters, silent, mayFail } = getQuorumStatus(view);
  if (silent === 0 || mayFail > 0) return [];
  const what = `of ${voters} nodes that vote, ${silent} ${silent === 1 ? "is" : "are"} silent; if another one fails, nothing can be changed, and VMs under HA stop`;
  return [
    {
      code: "quorum",
      severity: "error",
      where: "cluster",
      subject: "its quorum",
      what,
      do: "start the silent nodes again: roost node list",
    },
  ];
}

function unreachableProblems(view: View, nowMs: number): Problem[] {
  return [...view.nodes.values()].flatMap((node): Problem[] => {
    if (node.state !== "unreachable" && node.state !== "fenced") return [];
    const what = `is ${node.state}: ${node.state === "fenced" ? node.stateWhy : describeNodeWait(view, node, nowMs)}`;
    const todo = `look at the machine; roost ha show says what happens to its VMs`;
    return [{ code: "node", severity: "error", where: node.name, ...findingSubject("node", node.name), what, do: todo }];
  });
}

export function recoveryProblems(view: View, nowMs: number): Problem[] {
  return [...view.vms.values()].flatMap((vm): Problem[] => {
    const { name } = vm.definition;
    // Every attempt changes the VM's state, so the time in its state says nothing here.
    if ((vm.heldTries ?? 0) >= MAX_BLOCKED_STARTS && vm.desired.power === "on") {
      const reason = vm.history.findLast(({ state }) => state === "recovering" || state === "pending")?.why ?? "";
      const what = `cannot start, because another node may still write to its disks: ${reason}`;
      return [{ code: "recovery", severity: "error", where: "cluster", ...findingSubject("vm", name), what, do: `roost vm tasks ${name}` }];
    }
    if ((vm.state !== "recovering" && vm.state !== "unknown") || nowMs - vm.stateSinceMs < RECOVERY_OVERDUE_MS) return [];
    const what = `is ${vm.state} and waits for ${describeVmWait(view, vm, nowMs)}`;
    return [{ code: "recovery", severity: "error", where: "cluster", ...findingSubject("vm", name), what, do: `roost explain ${name}` }];
  });
}

/** If `ha.tolerate` asks for it, VMs must find room after a failure. */
function capacityProblems(view: View): Problem[] {
  const goal = getToleranceGoal(getSettings(view));
  if (goal.nodes === 0 && !goal.zones) return [];
  const [impossible] = checkTolerance(view, goal, { first: true }).impossible;
  if (impossible === undefined) return [];
  const what = `is too small for the failures that ha.tolerate names: ${describeShortfall(view, impossible)}`;
  return [{ code: "room", severity: "error", where: "cluster", subject: "its room", what, do: "roost ha show" }];
}

/** Alerts are stored with the keys of the model. */
function fromFinding({ code, severity, location, subject, message, hint, object }: Finding): Problem {
  return { code, severity, where: location, subject, what: message, do: hint, ...(object ? { about: object } : {}) } as Problem;
}
