/** How a service is doing, derived from its members. The controller and the API use the same answers. Pure. */
import { formatDuration } from "../../base/units.ts";
import { formatText } from "../messages/format.ts";
import { isResponsive } from "../node/node.ts";
import type { Task } from "../task/task.ts";
import type { View } from "../view.ts";
import { formatVmState } from "../vm/lifecycle.ts";
import type { Vm } from "../vm/vm.ts";
import { findRole, type GuestEndpoint, isReady, isStaying, listMembers, type MemberVm, type Role, type Service } from "./service.ts";
import { findAccessNodeId } from "../edge/cloud-gateway.ts";

export interface RoleStatus {
  role: Role;
  wanted: number;
  /** All lists are sorted oldest first. */
  members: MemberVm[];
  staying: MemberVm[];
  ready: MemberVm[];
  /** The staying members that were created from another definition. */
  outdated: MemberVm[];
}

/** Returns the roles in their start order. */
export function listRoleStatus(view: Pick<View, "vms">, service: Service, all = listMembers(view, service)): RoleStatus[] {
  const byRole = Map.groupBy(all, ({ member }) => member.role);
  return sortRoles(service.roles).map((role) => {
    const members = byRole.get(role.name) ?? [];
    const staying = members.filter(isStaying);
    return {
      role,
      wanted: service.counts[role.name] ?? role.min,
      members,
      staying,
      ready: staying.filter((vm) => isReady(vm, role)),
      outdated: staying.filter(({ member }) => member.digest !== role.digest),
    };
  });
}

/** Puts each role behind those that it starts after. Roles that depend on a cycle or on an unknown role are left out. */
export function sortRoles<T extends Pick<Role, "name" | "after">>(roles: readonly T[]): T[] {
  const sorted: T[] = [];
  for (;;) {
    const next = roles.find((role) => !sorted.includes(role) && role.after.every((name) => sorted.some((one) => one.name === name)));
    if (next === undefined) return sorted;
    sorted.push(next);
  }
}

/** The members of a role with a range hold no data of their own, so they are replaced when they fail, and bypass the trash. */
export function isDisposable({ min, max }: Role): boolean {
  return min < max;
}

/** True if the member's disks go to the trash when it is removed. */
export function mayHaveData(service: Service, { member }: MemberVm): boolean {
  const role = findRole(service, member.role);
  return member.hasData === true || role === undefined || !isDisposable(role);
}

/** False for a deleted member that cannot run any more, and only waits for an absent node to delete its disks. */
export function countsTowardMax({ nodes }: Pick<View, "nodes">, vm: Vm): boolean {
  const home = nodes.get(vm.homeNodeId ?? "");
  return !(vm.desired.deleted && vm.claim === null && vm.instance === undefined && home !== undefined && !isResponsive(home));
}

export function hasBeenReady({ member }: Vm, { ready }: Pick<Role, "ready">): boolean {
  return ready === undefined ? member?.hasRun === true : member?.readyGeneration !== undefined;
}

/** A member of one of these roles whose data would be lost with it, because a cloud has no trash. */
export function findMemberWithCloudData(view: Pick<View, "vms">, service: Service, roles: readonly Role[]): MemberVm | undefined {
  return listMembers(view, service).find((vm) => {
    const role = roles.find(({ name }) => name === vm.member.role);
    return role !== undefined && !isDisposable(role) && isStaying(vm) && vm.instance !== undefined && hasBeenReady(vm, role);
  });
}

/** Why the member will not become ready by itself, or null if it is ready or still may be. */
export function findFault(service: Service, role: Role, vm: Vm, nowMs: number): string | null {
  const { name } = vm.definition;
  if (vm.state === "failed") return `VM ${name} failed: ${formatText(vm.reason ?? "it could not be started")}`;
  if (vm.state !== "running" || vm.desired.power === "off" || role.ready === undefined || isReady(vm, role)) return null;
  // Applying the file again restarts the timeout.
  if (nowMs - Math.max(vm.stateSinceMs, service.changedAtMs) < role.ready.timeoutMs) return null;
  return `VM ${name} did not pass its readiness check on port ${role.ready.port} within ${formatDuration(role.ready.timeoutMs)}`;
}

/** What a member that is not ready is doing. */
export function describeMember(vm: Vm): string {
  const { name } = vm.definition;
  if (!isStaying(vm)) return `VM ${name} is being removed`;
  if (vm.state === "running") return `VM ${name} is not ready yet`;
  // One host stands for all, but each cloud has a reason of its own.
  const details = vm.pendingReasons.filter(({ code }, i) => i === 0 || code === "cloud").map(({ detail }) => formatText(detail));
  const why = details.join("; ") || formatText(vm.reason);
  return `VM ${name} is ${formatVmState(vm.state)}${why === "" ? "" : `: ${why}`}`;
}

/** A service has at most one unfinished task. */
export function findServiceTask(view: Pick<View, "tasks" | "tasksByObject">, { id }: Pick<Service, "id">): Task | undefined {
  return view.tasks.get(view.tasksByObject.get(id)?.at(-1) ?? "");
}

export interface ServiceProblem {
  message: string;
  /** Set if the service is waiting for a user to do this. */
  remedy?: string;
}

/** What keeps the service from reaching its definition, or null if it is only a matter of time. */
export function findProblem(service: Service, roles: readonly RoleStatus[], nowMs: number): ServiceProblem | null {
  const reapply = `get its definition with \`roost service export ${service.name}\`, correct it if necessary, and run \`roost service apply -f FILE\``;
  if (service.refusal !== undefined) return { message: service.refusal, remedy: `if the cause does not go away, ${reapply}` };
  if (service.power !== "on") return null;
  if (service.halted !== undefined && roles.some(isUpdating))
    return { message: `the update has stopped: ${formatText(service.halted)}`, remedy: `to continue, ${reapply}` };
  for (const status of roles)
    for (const vm of status.staying) {
      const fault = findFault(service, status.role, vm, nowMs);
      const problem = fault === null ? findObstacle(status, vm) : { message: fault };
      if (problem !== null) return problem;
    }
  return null;
}

/** Why the service has to wait for a member that has no fault. */
function findObstacle({ wanted, staying, outdated }: RoleStatus, vm: MemberVm): ServiceProblem | null {
  const { name } = vm.definition;
  if (vm.pendingReasons.length > 0 || vm.state === "unknown") return { message: describeMember(vm) };
  if (vm.state === "paused") return { message: describeMember(vm), remedy: `run \`roost vm unpause ${name}\`` };
  if (vm.state === "suspended") return { message: describeMember(vm), remedy: `run \`roost vm resume ${name}\`` };
  const isSurplus = staying.length > wanted && staying.every(({ definition }) => definition.protected === true);
  if (!isSurplus && !(vm.definition.protected === true && outdated.includes(vm))) return null;
  return {
    message: `VM ${name} cannot be ${isSurplus ? "removed" : "replaced"}, because it has deletion protection`,
    remedy: `if the service may delete it, run \`roost vm unprotect ${name}\``,
  };
}

export function isUpdating({ outdated }: RoleStatus): boolean {
  return outdated.length > 0;
}

/** True if the role has exactly the members that it should have, and all are ready. */
export function isSettled({ wanted, members, ready }: RoleStatus): boolean {
  return ready.length === wanted && members.every((vm) => ready.includes(vm) || vm.state === "epilog");
}

/** Which node asks a member, and what it has to ask. Pure. */
export interface PendingCheck extends GuestEndpoint {
  /** What a success means. */
  kind: "ready" | "drained";
}

/** The node that runs the member. For one in a cloud, the node that runs its gateway. Null if there is none. */
export function findProbingNodeId(view: View, vm: Vm): string | null {
  return vm.state === "running" || vm.state === "migrating" ? findAccessNodeId(view, vm) : null;
}

/** The check that the member has yet to pass, if any. */
export function findPendingCheck(view: View, vm: Vm): PendingCheck | null {
  const { member, claim } = vm;
  const service = view.services.get(member?.serviceId ?? "");
  if (member === undefined || service === undefined || claim === null) return null;
  const { ready, drain } = findRole(service, member.role) ?? {};
  if (isStaying(vm)) return ready === undefined || member.readyGeneration === claim.generation ? null : { ...ready, kind: "ready" };
  return drain === undefined || member.leaving === undefined || member.leaving.isDrained === true ? null : { ...drain, kind: "drained" };
}
