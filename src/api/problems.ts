/**
 * What becomes an alert: all that `roost doctor`, `roost cluster show` and `roost ha show` find wrong. Nothing is judged here again. One part follows
 * from the state alone. For the other all nodes are asked.
 */
import { certificateFindings } from "../cluster/joining/renewal.ts";
import { secretsFindings } from "../cluster/secrets/findings.ts";
import type { Finding } from "../gen/roost/v1/doctor.ts";
import { type Problem, problemKey } from "../model/alert.ts";
import { backupProblems } from "../model/backup.ts";
import { concerning, diagnose } from "../model/doctor.ts";
import { describeImpossible } from "../model/placement/tolerance-text.ts";
import { settingsOf } from "../model/placement/placement.ts";
import { goalOf } from "../model/placement/tolerance.ts";
import type { View } from "../model/view.ts";
import { toleranceOf } from "../scheduler/tolerance.ts";
import type { CallContext } from "./context.ts";
import { doctorService, failedFindings, guardianFindings } from "./services/doctor.ts";
import { quorumOf } from "./services/ha.ts";
import { alarmsOf } from "./services/state.ts";
import { waitOfNode, waitOfVm } from "./waits.ts";

/** A recovery that has not found a place, or a node's report, after this time needs somebody. */
const RECOVERY_MS = 120_000;
/** About two minutes of attempts. An NFS server keeps the locks of a failed node for 90 s. */
const MAX_BLOCKED_STARTS = 25;

/** @param nowMs wall clock */
export function problemsIn(view: View, nowMs: number, leftOut: number | null): Problem[] {
  const error = { severity: "error" as const };
  return [
    ...quorumProblems(view),
    ...alarmsOf(view, leftOut).map(({ about, text }): Problem => ({
      ...error,
      code: "alarm",
      where: "cluster",
      subject: about,
      what: text,
      do: "roost cluster show",
    })),
    ...silentProblems(view, nowMs),
    ...recoveryProblems(view, nowMs),
    ...diagnose(view, []),
    ...guardianFindings(view),
    ...failedFindings(view),
    ...certificateFindings(view, nowMs),
    ...secretsFindings(view),
    ...backupProblems(view, nowMs),
  ];
}

/** What `problemsIn` cannot see. Takes seconds. */
export async function inspectProblems(context: CallContext): Promise<Problem[]> {
  const { findings, unreachableNodes: unasked } = await doctorService.Diagnose({}, context);
  const view = context.store.view();
  const known = new Set(problemsIn(view, context.nowMs(), null).map(problemKey));
  const found = (findings ?? []).map(fromFinding).filter((finding) => !known.has(problemKey(finding)));
  const unseen = (unasked ?? []).flatMap(({ node = "", reason: why }): Problem[] => {
    const what = `answers, but could not be asked what is there: ${why}`;
    const isKnown = known.has(problemKey({ code: "node", where: node ?? "", subject: `node ${node}` }));
    return isKnown
      ? []
      : [{ code: "unasked", severity: "warning", where: node ?? "", ...concerning("node", node ?? ""), what, do: "roost doctor" }];
  });
  return [...found, ...unseen, ...roomProblems(view)];
}

function quorumProblems(view: View): Problem[] {
  const { voters, silent, mayFail } = quorumOf(view);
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

function silentProblems(view: View, nowMs: number): Problem[] {
  return [...view.nodes.values()].flatMap((node): Problem[] => {
    if (node.state !== "unreachable" && node.state !== "fenced") return [];
    const what = `is ${node.state}: ${node.state === "fenced" ? node.stateWhy : waitOfNode(view, node, nowMs)}`;
    const todo = `look at the machine; roost ha show says what happens to its VMs`;
    return [{ code: "node", severity: "error", where: node.name, ...concerning("node", node.name), what, do: todo }];
  });
}

export function recoveryProblems(view: View, nowMs: number): Problem[] {
  return [...view.vms.values()].flatMap((vm): Problem[] => {
    const { name } = vm.definition;
    // Every attempt changes the VM's state, so the time in its state says nothing here.
    if ((vm.heldTries ?? 0) >= MAX_BLOCKED_STARTS && vm.desired.power === "on") {
      const why = vm.history.findLast(({ state }) => state === "recovering" || state === "pending")?.why ?? "";
      const what = `cannot start, because another node may still write to its disks: ${why}`;
      return [{ code: "recovery", severity: "error", where: "cluster", ...concerning("vm", name), what, do: `roost vm tasks ${name}` }];
    }
    if ((vm.state !== "recovering" && vm.state !== "unknown") || nowMs - vm.stateSinceMs < RECOVERY_MS) return [];
    const what = `is ${vm.state} and waits for ${waitOfVm(view, vm, nowMs)}`;
    return [{ code: "recovery", severity: "error", where: "cluster", ...concerning("vm", name), what, do: `roost explain ${name}` }];
  });
}

/** If `ha.tolerate` asks for it, VMs must find room after a failure. */
function roomProblems(view: View): Problem[] {
  const goal = goalOf(settingsOf(view));
  if (goal.nodes === 0 && !goal.zones) return [];
  const [impossible] = toleranceOf(view, goal, { first: true }).impossible;
  if (impossible === undefined) return [];
  const what = `is too small for the failures that ha.tolerate names: ${describeImpossible(view, impossible)}`;
  return [{ code: "room", severity: "error", where: "cluster", subject: "its room", what, do: "roost ha show" }];
}

/** Alerts are stored with the keys of the model. */
function fromFinding({ code, severity, location, subject, message, hint, object }: Finding): Problem {
  return { code, severity, where: location, subject, what: message, do: hint, ...(object ? { about: object } : {}) } as Problem;
}
