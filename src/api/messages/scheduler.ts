/** Converts scheduler results to API messages, with names instead of IDs and absent fields instead of null. */
import type { View } from "../../model/view.ts";
import type { VmExplanation } from "../../controllers/placement/explain.ts";
import type { ReplayResult } from "../../controllers/placement/replay.ts";
import type { WhatIf } from "../../controllers/placement/what-if.ts";
import type { SuggestedChange, WhyNot } from "../../controllers/placement/why-not.ts";
import type { Verdict } from "../../scheduler/explain/explain.ts";
import type {
  MemoryBalance,
  NodeVerdict as VerdictMessage,
  PlacementChange,
  PlacementDecision,
  ReplayedPlan,
  WhatIfResponse,
  WhyNot as WhyNotMessage,
} from "../../gen/roost/v1/scheduler.ts";
import { formatText } from "../../model/messages/format.ts";
import { nodeName } from "../../model/node/name.ts";
import type { Balance } from "../../controllers/placement/what-if-report.ts";

export function toDecision(view: View, { decision, planRecord }: VmExplanation): PlacementDecision | null {
  if (decision === null) return null;
  return {
    revision: decision.index,
    viewRevision: decision.viewIndex,
    atMs: decision.atMs,
    node: nodeName(view, decision.nodeId),
    ...(decision.score === null ? {} : { score: decision.score }),
    refused: decision.refused,
    top: decision.top.map(({ nodeId, score }) => ({ node: nodeName(view, nodeId), score })),
    method: decision.method as PlacementDecision["method"],
    proven: decision.proven,
    vms: planRecord?.vms.length ?? 0,
    placedBalanced: planRecord?.placed.balanced ?? -1,
    placedCompact: planRecord?.placed.compact ?? -1,
    placedSearch: planRecord?.placed.search ?? -1,
    seed: planRecord?.seed ?? "",
    digest: planRecord?.digest ?? "",
    migrationReason: formatText(decision.moved),
  };
}

export function toVerdict(verdict: Verdict): VerdictMessage {
  const { nodeId, nodeName: node, chosen, score, parts, tier, refusals } = verdict;
  return {
    nodeId,
    node,
    chosen,
    ...(score === null ? {} : { score }),
    ...(parts === null ? {} : { cpuScore: parts.cpu, memoryScore: parts.memory }),
    tier,
    refusals: refusals.map(({ code, why, numbers }) => ({ code, detail: why, numbers: { ...numbers } })),
  };
}

export function toWhyNot({ nodeName: node, fits, possible, changes, alternatives, exact }: WhyNot): WhyNotMessage {
  const toChanges = (set: readonly SuggestedChange[]): PlacementChange[] =>
    set.map(({ kind, text, remedy = null }) => ({ kind, text, remedy }));
  return {
    node,
    fits,
    possible,
    changes: toChanges(changes),
    alternatives: alternatives.map((set) => ({ changes: toChanges(set) })),
    exact,
  };
}

export function toReplayedPlan(view: View, { index, viewIndex, atMs, planRecord, plan, same, differences }: ReplayResult): ReplayedPlan {
  return {
    revision: index,
    viewRevision: viewIndex,
    atMs,
    kind: planRecord.kind,
    vms: planRecord.vms.length,
    placed: planRecord.decisions.filter(([, node]) => node !== -1).length,
    placedOnReplay: plan === null ? -1 : plan.placements.length,
    identical: same,
    differences: differences.map(({ vmId, before, after, reasons }) => ({
      vm: view.vms.get(vmId)?.definition.name ?? vmId,
      before: nodeName(view, before),
      after: nodeName(view, after),
      reasons,
    })),
  };
}

export function toWhatIf(view: View, { steps, losesQuorum, stranded, ha, nodes, balance }: WhatIf): WhatIfResponse {
  const name = (id: string | null): string => nodeName(view, id);
  const shares = ({ mean, spread, max }: Balance): MemoryBalance => ({ mean, spread, max });
  return {
    steps: steps.map(({ text, moves, notes }) => ({
      text,
      moves: moves.map(({ vmName, from, to, memoryMib }) => ({ vm: vmName, from: name(from), to: name(to), memoryMib })),
      notes,
    })),
    stranded: stranded.map(({ vmName, state, underHa, from, reasons, memoryMib }) => ({
      vm: vmName,
      state,
      haEnabled: underHa,
      from: name(from),
      reasons,
      memoryMib,
    })),
    losesQuorum,
    haFailed: ha.failed,
    haRecovered: ha.recovered,
    nodes: nodes.map(({ before, after }) => ({
      node: before.nodeName,
      stateBefore: before.state,
      stateAfter: after.state,
      vmsBefore: before.vms,
      vmsAfter: after.vms,
      memoryMibBefore: before.memoryMib,
      memoryMibAfter: after.memoryMib,
      memoryLimitMib: after.memoryLimitMib,
    })),
    balanceBefore: shares(balance.before),
    balanceAfter: shares(balance.after),
  };
}
