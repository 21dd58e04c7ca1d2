/** `roost doctor`: inspects every node and compares the result with the replicated state. */
import { asRoostError } from "../../base/errors.ts";
import { pick } from "../../base/pick.ts";
import type { Finding as FindingMessage } from "../../gen/roost/v1/doctor.ts";
import { formatProblemTitle, listOpenAlerts, type Problem, problemKey } from "../../model/health/alert.ts";
import type { Leftover } from "../../model/health/doctor.ts";
import { listRemedies } from "../../model/health/remedy.ts";
import { listRepairs, reflinkHints, type Repair } from "../../model/health/repairs.ts";
import type { View } from "../../model/view.ts";
import { backupHints } from "../../model/health/backups.ts";
import { auditOutcome } from "../auth/audit-notes.ts";
import { type ApiHandlers, type CallContext, propose, timeLeftMs, readState } from "../context.ts";
import { findNode } from "../lookup.ts";
import { quotaHints } from "../../model/health/quotas.ts";
import { keyHints } from "../../model/health/keys.ts";
import { findingKey } from "../../model/health/finding.ts";
import { performanceHints } from "../../model/health/guest-performance.ts";
import type { Consistency } from "../../gen/roost/v1/common.ts";
import { oldKeeperHints } from "../../controllers/health/state-findings.ts";
import { inspectCluster, diagnoseCluster, type Inspector } from "../../controllers/health/inspection.ts";
import { unfiltered } from "../auth/vdc-scope.ts";
import { nodeName } from "../../model/node/name.ts";
import { runSlicedIfSlow } from "../../base/async/time-slicing.ts";
import { runChecks } from "../../controllers/health/runner.ts";
import { rememberInspection } from "./health.ts";
import { hostCheckHints } from "../../model/health/hosts.ts";
import { listSuggestions } from "../../base/text/suggestions.ts";
import { exposureHints } from "../../model/health/exposure.ts";
import { addPoolGrowth } from "../../controllers/health/pool-growth.ts";

export function toFinding(view: View, problem: Problem): FindingMessage & Pick<Problem, "severity"> {
  const { code, severity, where, subject, what, do: hint, about } = problem;
  const title = formatProblemTitle(view, problem);
  return {
    code,
    severity,
    location: where,
    subject,
    title,
    message: what,
    hint,
    object: about,
    remedies: listRemedies(view, problem),
    suggestions: listSuggestions(what, hint),
  };
}

export function toInspector(context: CallContext, consistency: Consistency = "CONSISTENCY_LINEARIZABLE"): Inspector {
  const { store } = context;
  return {
    ...pick(context, ["nodeId", "dialer", "identity", "signal", "nowMs"]),
    store: { view: () => unfiltered(store.view()) },
    catchUp: () => readState(context, consistency),
    inspectOwn: (scope) => context.subsystems.vms.inspect(scope),
  };
}

export const doctorService: ApiHandlers<"DoctorService"> = {
  async Diagnose(_request, context) {
    const { look, result: inspection, confirmed } = await diagnoseCluster(toInspector(context));
    rememberInspection(context, inspection);
    const leftOut = context.subsystems.consensus.excludedInGeneration();
    const report = await runSlicedIfSlow(context, runChecks({ view: look.view, nowMs: inspection.atMs, leftOut, inspection }));
    const lasting = report.problems.filter((problem) => !report.unsteady.has(problem) || confirmed.has(problemKey(problem)));
    const findings = await addPoolGrowth({ ...context, space: context.subsystems.space }, look.view, lasting);
    return {
      findings: findings.map((finding) => toFinding(look.view, finding)),
      gaps: report.listGaps(),
      hints: [
        ...backupHints(look.view, findings),
        ...reflinkHints(look.view),
        ...keyHints(look.view),
        ...exposureHints(look.view),
        ...performanceHints(look.view),
        ...quotaHints(look.view),
        ...oldKeeperHints(look.view),
        ...hostCheckHints(look.view, look.inspections, findings),
      ].map((hint) => ({
        ...toFinding(look.view, hint),
        severity: "info",
      })),
      checkedNodes: look.inspections.map(({ nodeId }) => nodeName(look.view, nodeId)),
      unreachableNodes: look.unasked.map(({ node, why }) => ({ node, reason: why })),
      resolvedAlerts: listOpenAlerts(look.view).flatMap((alert) => (report.judge(alert).is === "pass" ? alert.id : [])),
      revision: look.view.index,
      repairs: listRepairs(look.view, look.inspections)
        .map(({ finding, description }) => ({ id: findingKey(finding), description }))
        .filter(({ id }) => confirmed.has(id)),
    };
  },

  async Repair({ repairs: ids }, context) {
    const { view, inspections } = await inspectCluster(toInspector(context));
    const repairs = [];
    for (const repair of listRepairs(view, inspections)) {
      const id = findingKey(repair.finding);
      if (!ids.includes(id)) continue;
      const error = await applyRepair(context, repair).then(
        () => "",
        (thrown: unknown) => asRoostError(thrown).message,
      );
      repairs.push({ id, description: repair.description, error });
    }
    return { repairs };
  },
};

async function applyRepair(context: CallContext, repair: Repair): Promise<void> {
  if (repair.kind === "on-node") {
    const done = removeLeftover(context, repair.nodeId, repair.leftover);
    return await auditOutcome(context, { action: "Repair", subject: repair.description }, done);
  }
  const { pool, name, nodeId, sizeBytes, hasIncrement } = repair.file;
  await propose(context, { type: "volume.adopt-orphan", pool, file: name, nodeId, sizeBytes, hasIncrement }, "");
}

async function removeLeftover(context: CallContext, nodeId: string, { kind, id }: Leftover): Promise<void> {
  if (nodeId === context.nodeId) return await context.subsystems.vms.removeLeftover({ kind, id });
  using client = context.dialer.connect(nodeId, findNode(context.store.view(), nodeId).apiAddress);
  await client.call("InternalHostService", "RemoveLeftover", { kind, id }, { timeoutMs: timeLeftMs(context), signal: context.signal });
}
