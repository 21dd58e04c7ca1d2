/** Services: groups of VMs that are deployed, scaled and updated as one. */
import { alreadyExists, invalid, notFound } from "../../base/errors.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import type { Service as ServiceMessage } from "../../gen/roost/v1/service.ts";
import { SERVICE_ACTIONS } from "../../model/service/actions.ts";
import { isStaying, listMembers, type Service, SERVICE_LIMITS, type ServiceSpec } from "../../model/service/service.ts";
import type { View } from "../../model/view.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";
import type { Command } from "../../state/commands.ts";
import type { CommandResult } from "../../state/outcome.ts";
import { serveActions } from "../actions.ts";
import { requireRole } from "../auth/authorize.ts";
import { inferVdc } from "../auth/vdc-scope.ts";
import { type ApiHandlers, type CallContext, findCachedResult, propose, proposeOnce, readState, serveRead } from "../context.ts";
import { toService, toServiceDefinition } from "../messages/service.ts";
import { buildApplyCommand } from "./definition.ts";
import { expandUserData } from "../../model/vm/stored-user-data.ts";
import { mapSliced, pauseIfSlow } from "../../base/async/time-slicing.ts";
import { resolveCounts } from "../../state/service/services.ts";
import { requireTenantBatch } from "../vm/tenant-batch.ts";

function tryFindService({ services }: View, text: string): Service | undefined {
  return services.get(text) ?? [...services.values()].find(({ name }) => name === text);
}

/** @param text a name or an id */
export function findService(view: View, text: string): Service {
  const service = tryFindService(view, text);
  if (service !== undefined) return service;
  const names = [...view.services.values()].map(({ name }) => name);
  throw notFound("service", text, `list them with \`roost service list\`${didYouMean(text, names)}`);
}

function respond(context: CallContext, name: string, { taskIds }: CommandResult): { service: ServiceMessage | null; task: string } {
  const view = context.store.view();
  const service = tryFindService(view, name);
  return { service: service === undefined ? null : toService(view, service, context.identity, context.nowMs()), task: taskIds?.[0] ?? "" };
}

async function actOnService(
  context: CallContext,
  { service, requestId }: { service: string; requestId: string },
  toCommand: (service: Service, view: View) => Command,
): Promise<{ service: ServiceMessage | null; task: string }> {
  return respond(context, service, await proposeOnce(context, requestId, (view) => toCommand(findService(view, service), view)));
}

/** The command creates all missing members at once, so that they know each other's addresses and a quota refuses all of them. */
function requireFewNewMembers(context: CallContext, view: View, spec: ServiceSpec, counts: Record<string, number>): void {
  const service = view.services.get(spec.id);
  const staying = service === undefined ? [] : listMembers(view, service).filter(isStaying);
  const missing = spec.roles.flatMap(({ name, definition }) => {
    const wanted = Math.min(counts[name] ?? 0, SERVICE_LIMITS.members);
    return Array.from({ length: wanted - staying.filter(({ member }) => member.role === name).length }, () => definition);
  });
  const hint = "start with a lower `count` and `min`, and add the other members in steps with `roost service scale`";
  requireTenantBatch(context, missing, { field: "count", hint });
}

export const serviceService: ApiHandlers<"ServiceService"> = {
  async ApplyService({ definition, requestId, ifRevision, ifId }, context) {
    if (definition === null) throw invalid("definition", "expected the definition of a service");
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const before = tryFindService(view, definition.name);
    // Never that of an existing service, which a tenant may have given this name.
    const vdc = definition.vdc || (inferVdc(context.identity) ?? DEFAULT_VDC);
    // First, so that later errors reveal nothing about another vdc.
    requireRole(context.identity, view, { right: "operator", scope: vdc, what: "applying a service" });
    const cached = findCachedResult(context, view, requestId);
    if (cached === null && ifRevision === 0 && before !== undefined) throw alreadyExists("service", definition.name);
    if (cached === null && ifId !== "" && before?.id !== ifId) throw notFound("service", ifId);
    const built = cached === null ? await pauseIfSlow(() => buildApplyCommand(context, view, { ...definition, vdc }, before)) : null;
    if (built !== null) requireFewNewMembers(context, view, built.command.spec, resolveCounts(built.command, before));
    const conditions = { ...(ifRevision ? { revision: ifRevision } : {}), ...(before !== undefined && { isUpdate: true as const }) };
    const result = cached ?? (await propose(context, { ...built!.command, ...conditions }, requestId));
    const isNew = context.store.view().tasks.get(result.taskIds?.[0] ?? "")?.action === "deploy-service";
    const outcome = result.ids?.length === 0 ? "unchanged" : isNew ? "created" : "changed";
    const { warnings = [], losses = [] } = built ?? {};
    const after = context.store.view();
    const row = tryFindService(after, definition.name);
    const stored = row === undefined ? null : expandUserData(after, toServiceDefinition(after, row, context.identity));
    return { ...respond(context, definition.name, result), change: outcome, warnings, losses, definition: stored };
  },

  ListServices: serveRead(async (view, _request, context) => {
    const rows = [...view.services.values()].toSorted((a, b) => (a.name < b.name ? -1 : 1));
    return { services: await mapSliced(context, rows, (service) => toService(view, service, context.identity, context.nowMs())) };
  }),

  GetService: serveRead((view, request, context) => {
    const row = findService(view, request.service);
    const { identity } = context;
    return {
      service: toService(view, row, identity, context.nowMs()),
      definition: expandUserData(view, toServiceDefinition(view, row, identity)),
    };
  }),

  ScaleService(request, context) {
    const { counts } = request;
    if (Object.keys(counts).length === 0) throw invalid("counts", "expected a count for at least one role");
    const negative = Object.keys(counts).find((role) => counts[role]! < 0);
    if (negative !== undefined) throw invalid(negative, "expected 0 or more members");
    return actOnService(context, request, (service, view) => {
      if (service.roles.some(({ name }) => Object.hasOwn(counts, name) && counts[name]! > service.counts[name]!))
        requireFewNewMembers(context, view, service, { ...service.counts, ...counts });
      return { type: "service.scale", serviceId: service.id, counts };
    });
  },

  ...serveActions(SERVICE_ACTIONS, actOnService),
};
