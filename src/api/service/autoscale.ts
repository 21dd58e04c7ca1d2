/** Explains the size of services. */
import { asRoostError, notFound } from "../../base/errors.ts";
import { formatDuration } from "../../base/units.ts";
import type { RoleExplanation } from "../../gen/roost/v1/autoscale.ts";
import { type CountInput, decideCount } from "../../model/service/scaling.ts";
import { isReady, isStaying, listMembers, type Role, type Service } from "../../model/service/service.ts";
import { type ApiHandlers, type CallContext, callLimits } from "../context.ts";
import { describeVmWait } from "../../model/health/wait-reasons.ts";
import { nodeCaller } from "../../cluster/node-calls.ts";

export const autoscaleService: ApiHandlers<"AutoscaleService"> = {
  async ExplainService(request, context) {
    const view = context.store.view();
    const service = [...view.services.values()].find(({ id, name }) => request.service === name || request.service === id);
    if (service === undefined) throw notFound("service", request.service);
    const { leading, leaderNodeId } = context.store.leadership();
    const leader = view.nodes.get(leaderNodeId ?? "");
    const { name, scalings } = service;
    let problem = leading ? "" : "the cluster has no leader";
    if (!leading && leader !== undefined) {
      try {
        const callLeader = nodeCaller(context.dialer, leader);
        const { roles } = await callLeader("InternalHostService", "ExplainRoles", { serviceId: service.id }, callLimits(context));
        return { name, roles, scalings };
      } catch (thrown) {
        problem = `cannot reach the leader ${leader.name}: ${asRoostError(thrown).message}`;
      }
    }
    return { name, roles: explainRoles(context, service), scalings, problem };
  },
};

/** Only the leader has measurements. */
export function explainRoles(context: CallContext, service: Service): RoleExplanation[] {
  return service.roles.map((role) => explainRole(context, service, role));
}

function explainRole(context: CallContext, service: Service, role: Role): RoleExplanation {
  const view = context.store.view();
  const { input = null, problems = [] } = context.subsystems.autoscaling.findLoad(service.id, role.name) ?? {};
  const members = listMembers(view, service, role.name);
  const pending = members.filter((vm) => vm.state === "pending" && isStaying(vm));
  const idle = service.power === "on" ? "its load has not been measured yet" : "the service is not running";
  return {
    role: role.name,
    wanted: service.counts[role.name] ?? 0,
    ready: members.filter((vm) => isReady(vm, role)).length,
    min: role.min,
    max: role.max,
    reason: role.autoscale === undefined ? "" : input === null ? idle : describeDecision(input, role.autoscale.windowMs),
    demands: input?.peaks.at(-1)?.demands ?? [],
    problems: [
      ...pending.map((vm) => ({ source: vm.definition.name, problem: `waiting for ${describeVmWait(view, vm, context.nowMs())}` })),
      ...problems.map(({ source, problem }) => {
        const what = source.kind !== "check" ? source.kind : isStaying(source.vm) ? "readiness check" : "drain check";
        return { source: source.name, problem: `${what}: ${problem}` };
      }),
    ],
  };
}

function describeDecision(input: CountInput, windowMs: number): string {
  const { min, max, schedule, peaks, held } = input;
  const highest = peaks[0]!;
  const latest = peaks.at(-1)!;
  const { count } = decideCount(input);
  const window = formatDuration(windowMs);
  const unknown = latest.demands.find((one) => one.reporting === 0 && one.count === count);
  if (count === latest.count)
    return unknown === undefined ? `the load needs ${count}` : `the ${unknown.signal} signal has no values, so the count is unchanged`;
  const needs = `the load needs ${latest.count}, but`;
  if (count === max && latest.count > max) return `${needs} the maximum is ${max}`;
  if (count === min && latest.count < min)
    return schedule === undefined ? `${needs} the minimum is ${min}` : `${needs} schedule ${schedule} holds it at ${min}`;
  if (held?.to === count) return `${needs} ${held.actor} set ${count}, which holds for ${window}`;
  const left = formatDuration(Math.ceil((highest.atMs + windowMs - latest.atMs) / 1_000) * 1_000);
  const why =
    highest.demands.length === 0 ? `it has been measured for less than ${window}` : `it needed ${highest.count} within the last ${window}`;
  return `${needs} ${why}; the role can scale in after ${left}`;
}
