/** The standard methods of every declared resource kind (src/model/resource.ts). */
import { conflict, invalid, RoostError, throwIfInvalid } from "../base/errors.ts";
import { didYouMean } from "../base/text/suggest.ts";
import { sealSecret } from "../cluster/secrets/vault.ts";
import type { Consistency } from "../gen/roost/v1/common.ts";
import { isDeepEqual } from "../model/vm/validate.ts";
import { isUnset, listFields, type Values } from "../model/resource-fields.ts";
import {
  apiNames,
  camelCase,
  getResourceVdc,
  isRenamable,
  isTenantKind,
  kindNoun,
  listResources,
  listSecrets,
  qualifiedName,
  resourceKey,
  type ResourceKind,
  type ResourceMessage,
  type ResourceRow,
  validateSpec,
} from "../model/resource.ts";
import { listResourceUsers, RESOURCE_KINDS } from "../model/resources.ts";
import type { View } from "../model/view.ts";
import { type ApiHandlers, type CallContext, findCachedResult, propose, readState } from "./context.ts";
import { findResource, paginateByKey, type Purpose } from "./lookup.ts";
import { listResourceChanges } from "./resource-changes.ts";
import { getHooks } from "./resource-hooks.ts";
import { requireRole } from "./auth/authorize.ts";
import { inferVdc, isVisible, resourceOwner } from "./auth/vdc-scope.ts";
import { waitForNodes } from "./wait-for-nodes.ts";
import { buildPage } from "./pages.ts";
import { pauseIfSlow } from "../base/async/time-slicing.ts";
import { isValidName } from "../model/vm/validator.ts";
import type { RenamableKind } from "../model/renaming.ts";
import type { Secret } from "../model/cluster/keyring.ts";
import type { Command } from "../state/commands.ts";
import { newSpecContext } from "./spec-context.ts";

interface ReadRequest {
  name: string;
  consistency: Consistency;
  pageSize: number;
  pageToken: string;
  vdc?: string;
}

interface WriteRequest extends Values {
  name: string;
  requestId: string;
  ifRevision?: number;
  updateMask: string[];
}

/** scripts/gen/resource-proto.ts generates the same methods from the same declarations. */
export const resourceService = Object.fromEntries(
  RESOURCE_KINDS.flatMap((kind) => {
    const { type, typePlural } = apiNames(kind);
    const methods = {
      [`List${typePlural}`]: list,
      [`Get${type}`]: get,
      [`Create${type}`]: create,
      [`Set${type}`]: update,
      ...(isRenamable(kind) && { [`Rename${type}`]: rename }),
      [`Delete${type}`]: remove,
    };
    return Object.entries(methods).map(([name, method]) => [
      name,
      (request: never, context: CallContext) => method(kind, request, context),
    ]);
  }),
) as unknown as ApiHandlers<"ResourceService">;

async function list(kind: ResourceKind, request: ReadRequest, context: CallContext): Promise<object> {
  const { view, info } = await readState(context, request.consistency);
  const matching = listVisible(kind, view, context).filter((row) => !request.vdc || getResourceVdc(kind, row) === request.vdc);
  const page = paginateByKey(matching, qualifiedName, request);
  const { messages, nextPageToken } = await buildPage(context, page, (row) => toMessage(kind, row, view, context));
  return { [apiNames(kind).table]: messages, nextPageToken, read: info };
}

async function get(kind: ResourceKind, { name, consistency }: ReadRequest, context: CallContext): Promise<object> {
  const { view, info } = await readState(context, consistency);
  return { [apiNames(kind).field]: toMessage(kind, findVisible(kind, name, view, context), view, context), read: info };
}

async function create(kind: ResourceKind, request: WriteRequest, context: CallContext): Promise<object> {
  const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
  const repeated = findCachedResult(context, view, request.requestId);
  if (repeated !== null) return respond(kind, repeated.ids?.[0], [], context, request);
  const input = isTenantKind(kind) ? { ...request, vdc: chooseVdc(kind, request, view, context) } : request;
  const spec = kind.toSpec(input as unknown as ResourceMessage, newSpecContext(view, context));
  return await write(kind, { spec, before: undefined, view }, request, context);
}

/** Checks the role first, so that later errors reveal nothing about another vdc. */
function chooseVdc(kind: ResourceKind, request: WriteRequest, view: View, { identity }: CallContext): string {
  const initial = listFields(kind).find(({ name }) => name === "vdc")?.default ?? "";
  const vdc = (request["vdc"] as string) || (inferVdc(identity) ?? initial);
  requireRole(identity, view, { right: kind.permissions.write, scope: vdc || null, what: `creating a ${kindNoun(kind)}` });
  return vdc;
}

async function update(kind: ResourceKind, request: WriteRequest, context: CallContext): Promise<object> {
  const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
  const repeated = findCachedResult(context, view, request.requestId);
  if (repeated !== null) return respond(kind, repeated.ids?.[0], [], context);
  const before = findVisible(kind, request.name, view, context);
  const current = await pauseIfSlow(() => kind.toMessage(before, view));
  const changes = readChanges(kind, request, current);
  const { ifRevision = current.revision } = request;
  // Repeating the current values must succeed, even if they would no longer be valid, so that an exported manifest can be applied.
  if (ifRevision === current.revision && isDeepEqual({ ...current, ...changes }, current))
    return respond(kind, resourceKey(kind, before), [], context);
  const spec = kind.toSpec(
    { ...current, ...changes },
    { ...newSpecContext(view, context), before, updated: new Set(Object.keys(changes)) },
  );
  return await write(kind, { spec, before, view, ifRevision }, request, context);
}

async function rename(kind: ResourceKind, request: WriteRequest & { newName: string }, context: CallContext): Promise<object> {
  const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
  const repeated = findCachedResult(context, view, request.requestId);
  if (repeated !== null) return respond(kind, repeated.ids?.[0], [], context);
  const row = findVisible(kind, request.name, view, context);
  const id = resourceKey(kind, row);
  getHooks(kind).authorize?.({ ...row, name: request.newName }, row, view, context);
  await propose(context, { type: "object.rename", kind: kind.name as RenamableKind, id, name: request.newName }, request.requestId);
  return respond(kind, id, [], context);
}

async function remove(kind: ResourceKind, { name, ifRevision, requestId }: WriteRequest, context: CallContext): Promise<object> {
  const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
  if (findCachedResult(context, view, requestId) !== null) return {};
  const row = findVisible(kind, name, view, context, "destroy");
  getHooks(kind).authorize?.(row, row, view, context);
  const key = resourceKey(kind, row);
  const { release } = getHooks(kind);
  // Otherwise the applier refuses the delete.
  const isDeletable = (): boolean => (ifRevision ?? row.revision) === row.revision && listResourceUsers(view, kind, row).length === 0;
  if (release !== undefined && context.isDryRun !== true && isDeletable()) await release(row, view, context);
  // The key may be a name, which can pass to another resource while the command waits.
  const conditions = { ...(row.id !== undefined && { ifId: row.id }), ...(ifRevision !== undefined && { ifRevision }) };
  await propose(context, { type: "resource.delete", kind: kind.name, key, ...conditions }, requestId);
  // Its addresses stay leased until its node has withdrawn them, and the caller may want to use them again.
  if (view.edges.has(key)) await waitForNodes(context, ({ id }) => context.store.view().edges.get(key)?.nodeId !== id);
  return {};
}

/** Returns the fields that an update sets. Immutable fields may only repeat their value, so that an exported manifest can be applied again. */
function readChanges(kind: ResourceKind, request: WriteRequest, current: object): Values {
  const fields = listFields(kind);
  const names = fields.map(({ name }) => name);
  const mask = request.updateMask.map(camelCase);
  const unknown = mask.find((name) => !names.includes(name));
  if (unknown !== undefined)
    throw invalid("update_mask", `a ${kindNoun(kind)} has no settable field ${unknown}${didYouMean(unknown, names)}`);
  // The decoder marks each optional field that was sent, even with the value zero.
  const isSet = (name: string): boolean => (mask.length > 0 ? mask.includes(name) : `_${name}` in request || !isUnset(request[name]));
  const changed = fields.filter(({ name, isSetup }) => isSetup !== true && isSet(name));
  const violations = changed
    .filter(({ name, immutable }) => immutable === true && !isDeepEqual(request[name], (current as Values)[name]))
    .map(({ name }) => ({ field: name, message: `cannot be changed after the ${kindNoun(kind)} is created` }));
  throwIfInvalid(violations);
  return Object.fromEntries(changed.map(({ name }) => [name, request[name]]));
}

interface Write {
  spec: ResourceRow;
  before: ResourceRow | undefined;
  view: View;
  ifRevision?: number;
}

async function write(
  kind: ResourceKind,
  { spec: given, before, view, ifRevision }: Write,
  request: WriteRequest,
  context: CallContext,
): Promise<object> {
  const hooks = getHooks(kind);
  // The applier validates the spec again. Doing it here too keeps invalid requests out of the log.
  throwIfInvalid([...validateSpec(kind, given, view, before), ...(hooks.validate?.(given, before) ?? [])]);
  hooks.authorize?.(given, before, view, context);
  const warnings = (await hooks.admit?.(given, before, view, context)) ?? [];
  const spec = (await hooks.complete?.(given, before, view, context)) ?? given;
  // A secret that the caller did not set is carried over from the row, where it is already encrypted. So is one that a manifest repeats.
  const stored = before === undefined ? [] : listSecrets(kind, before);
  const sealed = kind.mapSecrets?.(
    spec,
    (secret) => stored.find((one) => isSameSecret(one, secret, view, context))?.text ?? sealSecret(view.cluster, secret),
  );
  const type = before === undefined ? "resource.create" : "resource.set";
  const allocate = Object.keys((before === undefined && kind.allocators) || {}).filter((field) => !request[field]);
  const values = before && (await pauseIfSlow(() => listResourceChanges(kind, before, sealed ?? spec, context)));
  const command: Command = {
    type,
    kind: kind.name,
    spec: sealed ?? spec,
    ...(ifRevision !== undefined && { ifRevision }),
    ...(allocate.length > 0 && { allocate }),
    ...(values !== undefined && { values }),
  };
  const setup = before === undefined ? hooks.planSetup?.(spec, request, view, context) : undefined;
  const { ids } = await propose(context, setup?.command ?? command, request.requestId);
  warnings.push(...(setup?.warnings ?? []));
  if (before === undefined) await hooks.settle?.({ ...spec, ...(spec.id !== undefined && { id: ids?.[0] ?? spec.id }) }, context);
  warnings.push(...((await hooks.confirm?.(spec, before, context)) ?? []));
  return await pauseIfSlow(() => respond(kind, ids?.[0], warnings, context, before === undefined ? request : undefined));
}

function isSameSecret(stored: Secret, given: Secret, view: View, { vault }: CallContext): boolean {
  if (stored.place !== given.place) return false;
  try {
    return stored.text === given.text || vault.open(view, stored) === given.text;
  } catch (thrown) {
    // This node may lack the key, and a new secret is how one that cannot be read is replaced.
    if (thrown instanceof RoostError) return false;
    throw thrown;
  }
}

/** @param creation the request, if it created the resource */
function respond(kind: ResourceKind, key: string | undefined, warnings: string[], context: CallContext, creation?: WriteRequest): object {
  const view = context.store.view();
  const row = listResources(kind, view).find((one) => resourceKey(kind, one) === key);
  if (row === undefined) throw conflict("resource-deleted", `the ${kindNoun(kind)} was saved, but someone has since deleted it`);
  const message = { ...toMessage(kind, row, view, context), ...(creation && getHooks(kind).reveal?.(row, creation, context)) };
  return { [apiNames(kind).field]: message, warnings: [...warnings, ...(kind.warnings?.(message) ?? [])] };
}

function toMessage(kind: ResourceKind, row: ResourceRow, view: View, { nowMs }: CallContext): ResourceMessage {
  return { ...kind.toMessage(row, view), ...getHooks(kind).extend?.(row, view, nowMs()) };
}

export function listVisible(kind: ResourceKind, view: View, { identity }: CallContext): ResourceRow[] {
  return listResources(kind, view).filter((row) => isVisible(identity, kind, row));
}

/** Finds a resource by name, id or id prefix. A name without an owner means the caller's own. @throws RoostError `not-found` */
export function findVisible(kind: ResourceKind, name: string, view: View, context: CallContext, purpose: Purpose = "use"): ResourceRow {
  const qualified = kind.scope === "owner" && isValidName(name) ? `${resourceOwner(context.identity)}/${name}` : name;
  return findResource(kind, listVisible(kind, view, context), qualified, purpose);
}
