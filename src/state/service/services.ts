/** Appliers for what users ask of a service. The controller carries it out, through members.ts. */
import { alreadyExists, conflict, exhausted, invalid, notFound, precondition, type RoostError } from "../../base/errors.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import {
  findRole,
  listMembers,
  type MemberVm,
  type Role,
  type Service,
  SERVICE_LIMITS,
  type ServiceSpec,
  TENANT_LIMITS,
} from "../../model/service/service.ts";
import { findFault, findMemberWithCloudData, hasBeenReady, isDisposable, isUpdating, listRoleStatus } from "../../model/service/status.ts";
import { bindSources } from "../volume/sources.ts";
import { getRoleParams } from "../../model/task/service-tasks.ts";
import type { Task } from "../../model/task/task.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";
import type { Membership } from "../../model/vm/records.ts";
import { type Message, msg } from "../../model/messages/message.ts";
import { requireVdc } from "../access/quotas.ts";
import { requireNoShutdown } from "../cluster/shutdown.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { createResource, updateResource } from "../resources.ts";
import type { Transaction } from "../transaction.ts";
import { addMembers, deleteOwnedRows, putService, resetStop, startMember, updateMember } from "./members.ts";
import { findOpenTask, startServiceTask } from "./tasks.ts";

const POWER_ACTIONS = { on: "start-service", off: "stop-service", deleted: "delete-service" } as const;

/** The result's `ids` are empty if nothing has changed. */
export function applySpec(tx: Transaction, request: Command<"service.apply">): CommandResult {
  const before = tx.get("services", request.spec.id) && requireLiveService(tx, request.spec.id);
  const present = before?.roles.map(({ definition }) => definition) ?? [];
  const roles = request.spec.roles.map((role) => ({ ...role, definition: bindSources(tx, role.definition, present) }));
  const command = { ...request, spec: { ...request.spec, roles } };
  const { spec, revision } = command;
  if (revision !== undefined && before?.revision !== revision) {
    if (before === undefined) throw notFound("service", spec.name);
    const hint = "it was changed or scaled in the meantime; reload it and try again";
    throw conflict("revision-mismatch", `service ${spec.name} is at revision ${before.revision}, not ${revision}`, hint);
  }
  if (command.isUpdate === true && before === undefined) throw notFound("service", spec.name);
  requireTenantLimits(tx, spec);
  if (before === undefined) return createService(tx, command);
  if (before.vdc !== spec.vdc) throw invalid("vdc", "cannot be changed after the service is created");
  deleteOwnedRows(tx, before.roles, spec.roles);
  const hasChangedRows = writeOwnedRows(tx, command);
  const counts = resolveCounts(command, before);
  const { halted, ...kept } = before;
  if (!hasChangedRows && halted === undefined && isDeepEqual(before.roles, spec.roles))
    return { ids: [], taskIds: tx.listOpenTasks(spec.id).map(({ id }) => id) };
  const scalings = spec.roles.flatMap(({ name: role }) => {
    const from = findRole(before, role) && before.counts[role];
    const to = counts[role] ?? 0;
    return from === undefined || from === to ? [] : { atMs: tx.atMs, role, from, to, actor: tx.envelope.actor, demands: [] };
  });
  const service = putService(tx, {
    ...kept,
    ...spec,
    counts,
    scalings: [...before.scalings, ...scalings].slice(-SERVICE_LIMITS.scalings),
    changedAtMs: tx.atMs,
  });
  for (const vm of listMembers(tx.state, before)) carryOver(tx, vm, before, service);
  tx.emit("service.changed", spec.id, spec.name, msg("service-applied"));
  const taskIds = service.power === "on" ? [startServiceTask(tx, service, "update-service").id] : [];
  addMembers(tx, service);
  return { ids: [spec.id], taskIds };
}

/** How many members each role should have after the command. A role that exists keeps its count, as far as its new range allows. */
export function resolveCounts({ spec, counts }: Command<"service.apply">, before: Service | undefined): Record<string, number> {
  return Object.fromEntries(
    spec.roles.map(({ name, min, max }) => {
      const count = (before === undefined || findRole(before, name) === undefined ? counts : before.counts)[name] ?? min;
      return [name, Math.min(max, Math.max(min, count))];
    }),
  );
}

function requireTenantLimits(tx: Transaction, spec: ServiceSpec): void {
  if (spec.vdc === DEFAULT_VDC) return;
  const services = [spec, ...tx.rows("services", ({ id, vdc }) => vdc === spec.vdc && id !== spec.id)];
  const rules = services.flatMap(({ roles }) => roles.flatMap(({ policyIds }) => policyIds));
  const limitError = (what: string, limit: number, hint: string): RoostError =>
    exhausted("vdc-service-limit", `${what} limit reached in vdc ${spec.vdc} (${limit})`, hint);
  if (services.length > TENANT_LIMITS.services)
    throw limitError("service", TENANT_LIMITS.services, "delete one with `roost service delete NAME`");
  if (rules.length > TENANT_LIMITS.placementRules)
    throw limitError("placement rule", TENANT_LIMITS.placementRules, "remove some from the files of its services");
}

/** Adapts a member to a new definition of its service. */
function carryOver(tx: Transaction, vm: MemberVm, before: Service, after: Service): void {
  const [was, role] = [before, after].map((service) => findRole(service, vm.member.role));
  if (was === undefined || role === undefined) return;
  const hasServed = hasBeenReady(vm, was);
  const change: Partial<Membership> = {};
  // The member at which an update has stopped gets another try, as a new VM.
  if (before.halted !== undefined && !hasServed && findFault(before, was, vm, tx.atMs) !== null) change.digest = "";
  // A new check applies from the next start. Otherwise a typo in it would get all members replaced.
  if (hasServed && was.ready === undefined && role.ready !== undefined) change.readyGeneration = vm.claim?.generation ?? vm.generation;
  if (!isDisposable(was) && isDisposable(role)) change.hasData = true;
  if (Object.keys(change).length > 0) updateMember(tx, vm, change);
}

/** All members are created at once, so that they know each other's addresses, and so that a quota refuses the whole service. */
function createService(tx: Transaction, command: Command<"service.apply">): CommandResult {
  const { spec, counts } = command;
  if (tx.state.services.idByName.has(spec.name)) throw alreadyExists("service", spec.name);
  if (tx.state.services.size >= SERVICE_LIMITS.services)
    throw exhausted(
      "too-many-services",
      `service limit reached (${SERVICE_LIMITS.services})`,
      "delete one with `roost service delete NAME`",
    );
  requireVdc(tx, spec.vdc);
  requireNoShutdown(tx);
  writeOwnedRows(tx, command);
  const service = putService(tx, { ...spec, power: "on", counts, scalings: [], createdAtMs: tx.atMs, changedAtMs: tx.atMs });
  tx.emit("service.created", spec.id, spec.name, msg("service-created", { count: spec.roles.length }));
  const task = startServiceTask(tx, service, "deploy-service");
  for (const vm of addMembers(tx, service)) if (findRole(service, vm.member?.role ?? "")?.after.length === 0) startMember(tx, vm);
  return { ids: [spec.id], taskIds: [task.id] };
}

/** A policy names the members by id, because a VM in any vdc could have their labels. @returns whether a row has changed */
function writeOwnedRows(tx: Transaction, { spec: service, loadBalancers, policies }: Command<"service.apply">): boolean {
  const listMemberIds = (policyId: string): string[] => {
    const role = service.roles.find(({ policyIds }) => policyIds.includes(policyId));
    return listMembers(tx.state, service, role?.name).map(({ id }) => id);
  };
  const rows = [
    ...loadBalancers.map((spec) => ({ kind: "load-balancer", table: "loadBalancers" as const, spec })),
    ...policies.map((spec) => ({ kind: "policy", table: "policies" as const, spec: { ...spec, members: listMemberIds(spec.id) } })),
  ];
  const written = tx.events.length;
  for (const { kind, table, spec } of rows)
    if (tx.get(table, spec.id) === undefined) createResource(tx, { kind, spec });
    else updateResource(tx, { type: "resource.set", kind, spec });
  return tx.events.length > written;
}

export function scale(tx: Transaction, { serviceId, counts, by, demands = [], ifCount }: Command<"service.scale">): CommandResult {
  const before = requireLiveService(tx, serviceId);
  let service = before;
  for (const [name, to] of Object.entries(counts)) {
    const role = findRole(service, name);
    const names = service.roles.map((one) => one.name);
    if (role === undefined) throw invalid("role", `service ${service.name} has no role ${name}${didYouMean(name, names)}`);
    if (role.hasNoRange === true) service = resizeRole(service, name, to);
    else if (to < role.min || to > role.max)
      throw invalid(name, `expected ${role.min} to ${role.max} members, not ${to}`, "change `min` or `max` in the service's file");
    const from = service.counts[name] ?? 0;
    if (ifCount !== undefined && ifCount !== from)
      throw conflict("member-count-changed", `role ${name} has ${from} members by now, not ${ifCount}`);
    if (from === to) continue;
    const hint =
      "lower `count` in the service's file and confirm with `roost service apply`, or give the role `min` and `max` if it has no data";
    // Members in a cloud go first.
    if (to < from) requireDataKept(tx, service, [role], hint);
    const scaling = { atMs: tx.atMs, role: name, from, to, actor: by ?? tx.envelope.actor, demands };
    const scalings = [...service.scalings, scaling].slice(-SERVICE_LIMITS.scalings);
    service = { ...service, counts: { ...service.counts, [name]: to }, scalings, revision: tx.index };
    tx.put("services", service.id, service);
    tx.emit("service.scaled", service.id, service.name, msg("role-scaled", { role: name, from, to }));
  }
  return { ids: [serviceId], taskIds: by === undefined ? followScaling(tx, before, service) : [] };
}

function requireDataKept(tx: Transaction, service: Service, roles: readonly Role[], hint: string): void {
  const atRisk = findMemberWithCloudData(tx.state, service, roles);
  if (atRisk === undefined) return;
  throw precondition("vm-in-cloud", `VM ${atRisk.definition.name} is in a cloud, so removing it would delete its disks permanently`, hint);
}

function resizeRole(service: Service, name: string, count: number): Service {
  const roles = service.roles.map((role) => (role.name === name ? { ...role, min: count, max: count } : role));
  if (count < 0 || roles.reduce((sum, { max }) => sum + max, 0) > SERVICE_LIMITS.members)
    throw invalid(name, `expected a count that gives the service 0 to ${SERVICE_LIMITS.members} members, not ${count}`);
  return { ...service, roles };
}

/** Creates the new members at once, so that the user learns of an exceeded quota. */
function followScaling(tx: Transaction, before: Service, service: Service): string[] {
  const changed = Object.entries(before.counts).filter(([name, count]) => service.counts[name] !== count);
  const open = findOpenTask(tx, service);
  const isNeeded = changed.length > 0 && service.power === "on" && (open === undefined || open.action === "scale-service");
  const task = isNeeded ? startServiceTask(tx, service, "scale-service", Object.fromEntries(changed)) : open;
  if (changed.some(([name, count]) => service.counts[name]! > count)) addMembers(tx, service);
  return task === undefined ? [] : [task.id];
}

export function setPower(tx: Transaction, { serviceId, power, purge = false }: Command<"service.power">): CommandResult {
  const before = power === "deleted" ? requireService(tx, serviceId) : requireLiveService(tx, serviceId);
  const action = POWER_ACTIONS[power];
  const open = findOpenTask(tx, before);
  // A service that is being deployed or updated is on already.
  if (open !== undefined && before.power === power && (open.action === action || power === "on")) {
    // A deletion cannot be cancelled, so no other task could take over from it.
    if (purge && power === "deleted") putService(tx, { ...before, isPurged: true });
    return { ids: [serviceId], taskIds: [open.id] };
  }
  if (power === "on") requireNoShutdown(tx);
  const kept = power === "deleted" ? listMembers(tx.state, before).find(({ definition }) => definition.protected === true) : undefined;
  if (kept !== undefined) {
    const hint = `turn it off with \`roost vm unprotect ${kept.definition.name}\``;
    throw precondition("deletion-protected", `VM ${kept.definition.name} has deletion protection`, hint);
  }
  const service = switchPower(tx, { ...before, ...(purge && power === "deleted" && { isPurged: true }) }, power);
  return { ids: [serviceId], taskIds: [startServiceTask(tx, service, action).id] };
}

function switchPower(tx: Transaction, service: Service, power: Service["power"]): Service {
  for (const vm of listMembers(tx.state, service)) resetStop(tx, vm);
  return putService(tx, { ...service, power, changedAtMs: tx.atMs });
}

/** Withdraws the request, because the controller would otherwise carry on without the task. */
export function cancelServiceTask(tx: Transaction, task: Task): void {
  const service = requireService(tx, task.object.id);
  if (task.state === "rolling-back") return;
  if (task.action === "deploy-service") {
    requireDataKept(tx, service, service.roles, `run \`roost service stop ${service.name}\` or \`roost service delete ${service.name}\``);
    switchPower(tx, service, "deleted");
  }
  if (task.action === "start-service") switchPower(tx, service, "off");
  if (task.action === "stop-service") switchPower(tx, service, "on");
  if (task.action === "update-service") putService(tx, { ...service, halted: msg("task-was-cancelled", { task: task.id }) });
  if (task.action === "scale-service") {
    const counts = Object.fromEntries(task.jobs.map(getRoleParams).map(({ role, count }) => [role, count]));
    scale(tx, { type: "service.scale", serviceId: service.id, counts, by: tx.envelope.actor });
  }
}

/** In the time that a recovery has lost, an update or a deletion may have been withdrawn. The controller would carry on without their tasks. */
export function withdrawServiceRequests(tx: Transaction, why: Message): void {
  for (const found of tx.rows("services")) {
    const { isPurged: _, ...service } = found;
    const members = listMembers(tx.state, service);
    // The service may have been started again since, and its members in a cloud have kept running.
    const isUntouched = findOpenTask(tx, service) !== undefined && members.every(({ claim }) => claim !== null);
    const staysOn = service.power === "on" || (isUntouched && members.some(({ instance }) => instance !== undefined));
    const isHalted = listRoleStatus(tx.state, service).some(isUpdating);
    putService(tx, { ...service, power: staysOn ? "on" : "off", ...(isHalted && { halted: service.halted ?? why }) });
    for (const vm of members) {
      const { leaving, stoppingSinceMs, ...member } = vm.member;
      if ((leaving ?? stoppingSinceMs) !== undefined) tx.putVm({ ...vm, member });
    }
  }
}

function requireLiveService(tx: Transaction, id: string): Service {
  const service = requireService(tx, id);
  if (service.power === "deleted")
    throw precondition("service-being-deleted", `service ${service.name} is being deleted`, "wait until it is gone");
  return service;
}

function requireService(tx: Transaction, id: string): Service {
  const service = tx.get("services", id);
  if (service === undefined) throw notFound("service", id);
  return service;
}
