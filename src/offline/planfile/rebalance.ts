/** `roost scheduler rebalance --cluster FILE`: runs the real rebalancing on a cluster from a file. Pure. */
import { formatMib } from "../../base/units.ts";
import { rebalance, type RebalanceOptions, type RebalancePlan } from "../../scheduler/rebalance.ts";
import type { CommandOutput } from "./run.ts";
import { readCluster } from "./read.ts";
import { buildPlanState } from "./to-state.ts";

/** The plan with names. In a file they are the same as the ids. */
export interface RebalanceOutput extends Omit<RebalancePlan, "steps"> {
  steps: (Omit<RebalancePlan["steps"][number], "vmId" | "fromNodeId" | "toNodeId"> & { vm: string; from: string; to: string })[];
}

export function runRebalance(clusterText: string, options: RebalanceOptions): CommandOutput<RebalanceOutput> {
  const { state } = buildPlanState(readCluster(clusterText), null);
  const { steps, ...rest } = rebalance(state, options);
  const json: RebalanceOutput = {
    ...rest,
    steps: steps.map(({ vmId, fromNodeId, toNodeId, ...step }) => ({ vm: vmId, from: fromNodeId, to: toNodeId, ...step })),
  };
  const rows = json.steps.map(({ vm, from, to, memoryMib, scoreAfter, target }) => [
    vm,
    from,
    to,
    `${memoryMib} MiB`,
    scoreAfter.toFixed(4),
    `${formatMib(target.usedMib)} + ${formatMib(memoryMib)} of ${formatMib(target.limitMib)}`,
  ]);
  rows.push([
    "",
    "",
    "",
    `${json.movedMib} MiB`,
    json.scoreAfter.toFixed(4),
    `from ${json.scoreBefore.toFixed(4)}; stopped: ${json.stopped}`,
  ]);
  return { json, table: { head: ["VM", "FROM", "TO", "MOVES", "SCORE", "TARGET MEMORY"], rows } };
}
