/** `roost scheduler rebalance --cluster FILE`: runs the real rebalancing on a cluster from a file. Pure. */
import { formatMib } from "../../base/units.ts";
import { formatGain } from "../../model/placement/rebalance-text.ts";
import { rebalance, type RebalanceOptions, type RebalancePlan } from "../../scheduler/rebalance.ts";
import type { CommandOutput } from "./run.ts";
import { readCluster } from "./read.ts";
import { buildPlanState } from "./to-state.ts";

/** In a file, the ids are the names. */
export function runRebalance(clusterText: string, options: RebalanceOptions): CommandOutput<RebalancePlan> {
  const plan = rebalance(buildPlanState(readCluster(clusterText), null).state, options);
  const rows = plan.steps.map((step) => [step.vmId, step.fromNodeId, step.toNodeId, formatMib(step.copyMib), formatGain(step.gain)]);
  return { json: plan, table: { head: ["VM", "FROM", "TO", "COPIES", "GAIN"], rows } };
}
