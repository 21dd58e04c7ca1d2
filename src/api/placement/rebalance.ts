/** Recommends and applies migrations that rebalance the cluster. Each node keeps its own measurements, so every plan asks them. */
import { conflict, throwIfInvalid, type Violation } from "../../base/errors.ts";
import { MIB } from "../../base/units.ts";
import type { PlanRebalanceRequest__Output, RebalanceMove as MoveMessage } from "../../gen/roost/v1/scheduler.ts";
import type { Usage } from "../../gen/roost/v1/usage.ts";
import { assessDisruption } from "../../model/disruption/assess.ts";
import type { Cost } from "../../model/disruption/cost.ts";
import { formatText } from "../../model/messages/format.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { getCapacity, INTERVALS, type Loads, toLoad } from "../../model/placement/load.ts";
import { describeReason, listMoves, MAX_STEPS, type RebalanceStep } from "../../model/placement/rebalance.ts";
import type { View } from "../../model/view.ts";
import { rebalance, type RebalancePlan } from "../../scheduler/rebalance.ts";
import { usageService } from "../cluster/usage.ts";
import { type ApiHandlers, type CallContext, proposeOnce, serveRead } from "../context.ts";
import { nodeName } from "../messages/convert.ts";
import { runPacedOnce } from "../time-slicing.ts";

type Limits = Pick<PlanRebalanceRequest__Output, "even" | "maxMib" | "maxSteps" | "minGain">;

export const rebalanceMethods: ApiHandlers<"SchedulerService", "PlanRebalance" | "ApplyRebalance" | "ListRebalanceMoves"> = {
  PlanRebalance: serveRead(async (view, request, context) => {
    const { steps, nodes } = await plan(view, request, context);
    return {
      mode: getSettings(view)["rebalance.mode"],
      steps: steps.map((step) => ({ ...toMove(view, step), costs: assessStep(view, step) })),
      nodes: nodes.map(({ nodeId, isOverloaded, before, after }) => ({
        node: nodeName(view, nodeId),
        state: before === null ? ("unknown" as const) : isOverloaded ? ("overloaded" as const) : ("ok" as const),
        before: before && { cpuPercent: before.cpu, memoryPercent: before.memory },
        after: after && { cpuPercent: after.cpu, memoryPercent: after.memory },
      })),
    };
  }),

  async ApplyRebalance(request, context) {
    let costs: Cost[] = [];
    const { ids } = await proposeOnce(context, request.requestId, async (view) => {
      const steps = selectSteps(view, (await plan(view, request, context)).steps, request.targets);
      costs = steps.flatMap((step) => assessStep(view, step));
      return { type: "rebalance.queue", steps };
    });
    return { numbers: ids.map(Number), costs };
  },

  ListRebalanceMoves: serveRead((view) => ({
    moves: listMoves(view)
      .toReversed()
      .map(({ number, vmName, state, atMs, actor, taskId = "", detail = "", realGain, ...step }) => ({
        ...toMove(view, step),
        number,
        vm: vmName,
        state,
        atMs,
        actor,
        taskId,
        detail: formatText(detail),
        ...(realGain !== undefined && { realGain }),
      })),
  })),
};

/** @param targets the steps that the caller has seen: target nodes by VM. Empty for all. */
function selectSteps(view: View, steps: RebalanceStep[], targets: Readonly<Record<string, string>>): RebalanceStep[] {
  if (Object.keys(targets).length === 0) return steps;
  const isWanted = ({ vm, to }: MoveMessage): boolean => targets[vm ?? ""] === to;
  // Each step counts on those before it.
  const end = steps.findIndex((step) => !isWanted(toMove(view, step)));
  const wanted = end === -1 ? steps : steps.slice(0, end);
  if (wanted.length > 0) return wanted;
  throw conflict("plan-changed", "these migrations are no longer recommended", "see the current ones with `roost cluster rebalance`");
}

function assessStep(view: View, { vmId, toNodeId }: RebalanceStep): Cost[] {
  const vm = view.vms.get(vmId);
  const target = view.nodes.get(toNodeId);
  return vm === undefined || target === undefined ? [] : assessDisruption(view, { kind: "migrate-vm", vm, target });
}

async function plan(view: View, { even, maxMib, maxSteps, minGain }: Limits, context: CallContext): Promise<RebalancePlan> {
  const check = (field: string, value = 0, max: number): Violation[] =>
    value >= 0 && value <= max ? [] : [{ field, message: `expected a number from 0 to ${max}, not ${value}` }];
  throwIfInvalid([...check("max_mib", maxMib, 2 ** 40), ...check("max_steps", maxSteps, MAX_STEPS), ...check("min_gain", minGain, 100)]);
  const measured = even ? undefined : { loads: await measureLoads(context), nowMs: context.nowMs() };
  const isOff = !even && getSettings(view)["rebalance.mode"] === "off";
  return await runPacedOnce(context, () => rebalance(view, { measured, maxMib, maxSteps: isOff ? 0 : maxSteps, minGain }));
}

/** A node that does not respond is left out, and so is anything with a gap in its measurements. */
export async function measureLoads(context: CallContext): Promise<Loads> {
  const { nodes, vms } = await usageService.ListUsage({ nodes: [], localOnly: false, intervals: true }, context);
  const view = context.store.view();
  const loads: Loads = { nodes: new Map(), vms: new Map() };
  const record = (known: Loads["nodes"], id: string, cpus: number, intervals: readonly Usage[], memoryScale = 1): void => {
    const own = intervals.map(({ cpuPercent, memoryBytes }) =>
      toLoad({ cpuPercent: cpuPercent ?? 0, memoryBytes: (memoryBytes ?? 0) * memoryScale }, cpus),
    );
    if (own.length === INTERVALS && own.every(({ cpu, memory }) => Number.isFinite(cpu + memory))) known.set(id, own);
  };
  for (const { node, intervals, memoryTotalBytes } of nodes ?? []) {
    const row = view.nodes.get(view.nodeIdByName.get(node ?? "") ?? "");
    if (row === undefined) continue;
    const { cpu, memory } = getCapacity(row);
    // A node may be configured with less memory than its host has, but the pressure is that of the host.
    record(loads.nodes, row.id, cpu, intervals ?? [], (memory * MIB) / (memoryTotalBytes ?? 0));
  }
  for (const { vmId, cpus, intervals } of vms ?? []) {
    const usesHugePages = view.vms.get(vmId ?? "")?.definition.hugePages === true;
    record(loads.vms, vmId ?? "", cpus ?? 0, intervals ?? [], usesHugePages ? 0 : 1);
  }
  return loads;
}

function toMove(view: View, step: RebalanceStep): MoveMessage {
  const { vmId, fromNodeId, toNodeId, gain, copyMib } = step;
  const from = nodeName(view, fromNodeId);
  const vm = view.vms.get(vmId)?.definition.name ?? vmId;
  return { vm, from, to: nodeName(view, toNodeId), reason: describeReason(step, from), predictedGain: gain, copyMib };
}
