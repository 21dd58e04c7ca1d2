/** Converts services to API messages. */
import { pick } from "../../base/pick.ts";
import type {
  Service as ServiceMessage,
  Service__Output,
  RoleDefinition,
  ServiceDefinition,
  ServiceMember,
  ServiceRole,
} from "../../gen/roost/v1/service.ts";
import { hasRole } from "../../model/access/rbac.ts";
import { describeEdge } from "../../model/edge/info.ts";
import { findEdgeAddress } from "../../model/network/service-networks.ts";
import { LOAD_BALANCER } from "../../model/resources/load-balancer.ts";
import { POLICY } from "../../model/resources/policy.ts";
import { findAddress } from "../../model/service/context.ts";
import { isStaying, type MemberVm, type Service } from "../../model/service/service.ts";
import {
  describeMember,
  findProblem,
  findServiceTask,
  isSettled,
  isUpdating,
  listRoleStatus,
  type RoleStatus,
} from "../../model/service/status.ts";
import { volumeReference } from "../../model/volume/volume.ts";
import { getRoleParams } from "../../model/task/service-tasks.ts";
import type { Task, TaskAction } from "../../model/task/task.ts";
import type { View } from "../../model/view.ts";
import { formatCount } from "../../base/text/words.ts";
import type { Identity } from "../auth/authenticate.ts";
import { toDefinition } from "../../model/vm/definition-message.ts";

type State = Service__Output["state"];

const STATE_BY_ACTION: Partial<Record<TaskAction, State>> = {
  "deploy-service": "deploying",
  "update-service": "updating",
  "scale-service": "scaling",
  "start-service": "starting",
};

/** @param reader sees the guests' passwords and files only as an operator in the service's vdc */
export function toService(view: View, service: Service, reader: Identity, nowMs: number): ServiceMessage {
  const { id, name, vdc, scalings, createdAtMs, revision = 0 } = service;
  const roles = listRoleStatus(view, service);
  const task = findServiceTask(view, service);
  const problem = findProblem(service, roles, nowMs)?.message ?? findBalancerProblem(view, service);
  return {
    id,
    name,
    vdc,
    state: deriveState(service, roles, task, problem),
    problem: problem ?? "",
    roles: roles.map((status) => toRole(view, status, isOperator(reader, service))),
    scalings,
    task: task?.id ?? "",
    createdAtMs,
    revision,
  };
}

function findBalancerProblem(view: View, { name, power, roles }: Service): string | null {
  for (const role of power === "on" ? roles : []) {
    if (role.loadBalancerId === undefined) continue;
    const problem = describeEdge(view, role.loadBalancerId)?.problem ?? "it was deleted; apply the service's file again";
    if (problem !== "") return `load balancer ${name}-${role.name} is not working: ${problem}`;
  }
  return null;
}

function isOperator(reader: Identity, { vdc }: Service): boolean {
  return reader.kind === "user" && hasRole(reader.grants, "operator", vdc);
}

/** The definition with its defaults filled in, and without what the service sets itself. */
export function toServiceDefinition(view: View, service: Service, reader: Identity): ServiceDefinition {
  const roles = service.roles.map((role): RoleDefinition => {
    const { name, template = "", min, max, after, ready = null, drain = null, autoscale = null } = role;
    const { service: _service, role: _role, ...labels } = role.definition.labels;
    const balancer = view.loadBalancers.get(role.loadBalancerId ?? "");
    const vm = toDefinition(role.definition, isOperator(reader, service));
    // With its source, a disk would stay that of this template when the file names another one.
    const inherited = listTemplateSources(view, template);
    const disks = (vm.disks ?? []).map((disk) => (inherited.includes(disk.source ?? "") ? { ...disk, source: "" } : disk));
    return {
      name,
      vm: { ...vm, name: "", vdc: "", labels, disks },
      template,
      ...(role.hasNoRange === true ? { count: min } : { min, max }),
      after,
      ready,
      drain,
      autoscale,
      placement: role.policyIds.flatMap((id) => view.policies.get(id) ?? []).map((policy) => POLICY.toMessage(policy, view)),
      loadBalancer: balancer === undefined ? null : { ...LOAD_BALANCER.toMessage(balancer, view), address: balancer.ip ?? "" },
    };
  });
  return { name: service.name, vdc: service.vdc, roles };
}

function listTemplateSources({ snapshots, volumes }: View, text: string): string[] {
  if (text === "") return [];
  const template = [...snapshots.values()].find(({ kind, id, name }) => kind === "template" && (name === text || id === text));
  return (template?.disks ?? []).flatMap(({ volumeId }) => volumes.get(volumeId) ?? []).map(volumeReference);
}

function deriveState({ power }: Service, roles: readonly RoleStatus[], task: Task | undefined, problem: string | null): State {
  if (power === "deleted") return "deleting";
  if (power === "off") return task === undefined ? "stopped" : "stopping";
  if (task !== undefined) return STATE_BY_ACTION[task.action] ?? "starting";
  if (problem !== null) return "degraded";
  if (roles.some(isUpdating)) return "updating";
  if (roles.every(isSettled)) return "running";
  const isInterrupted = ({ state, history }: MemberVm): boolean => state === "recovering" || (state === "stopped" && history.length > 1);
  return roles.some(({ staying }) => staying.some(isInterrupted)) ? "degraded" : "scaling";
}

function toRole(view: View, status: RoleStatus, withSecrets: boolean): ServiceRole {
  const { role, wanted, ready, members } = status;
  const balancer = view.loadBalancers.get(role.loadBalancerId ?? "");
  return {
    ...pick(role, ["name", "min", "max", "after"]),
    wanted,
    ready: ready.length,
    vm: toDefinition(role.definition, withSecrets),
    template: role.template ?? "",
    readyCheck: role.ready ?? null,
    drainCheck: role.drain ?? null,
    autoscale: role.autoscale ?? null,
    loadBalancer: balancer?.name ?? "",
    endpoint: balancer === undefined ? "" : `${findEdgeAddress(view, balancer.id, balancer.networkId)}:${balancer.port}`,
    policies: role.policyIds.flatMap((id) => view.policies.get(id)?.name ?? []),
    members: members.map((vm) => toMember(view, vm, status)),
  };
}

function toMember(view: View, vm: MemberVm, { ready, outdated }: RoleStatus): ServiceMember {
  return {
    vm: vm.definition.name,
    vmId: vm.id,
    state: vm.state,
    node: view.nodes.get(vm.claim?.nodeId ?? "")?.name ?? "",
    cloud: view.clouds.get(vm.instance?.cloudId ?? "")?.name ?? "",
    address: findAddress(vm.definition) ?? "",
    ready: ready.includes(vm),
    outdated: outdated.includes(vm),
    leaving: !isStaying(vm),
  };
}

/** What each running job of a service's task is waiting for. */
export function describeRoleJobs(view: View, task: Task): { path: string; text: string }[] {
  const service = view.services.get(task.object.id);
  const roles = service === undefined ? [] : listRoleStatus(view, service);
  return task.jobs.flatMap((job) => {
    const status = roles.find(({ role }) => role.name === getRoleParams(job).role);
    if (service === undefined || status === undefined || (job.state !== "sent" && job.state !== "undo-waiting")) return [];
    return { path: job.path, text: `${status.role.name}: ${describeProgress(service, status)}` };
  });
}

function describeProgress({ power, refusal }: Service, { members, ready, outdated, wanted }: RoleStatus): string {
  if (power === "deleted") return refusal ?? `${formatCount(members.length, "member")} left`;
  if (power === "off") return `${formatCount(members.filter(({ claim }) => claim !== null).length, "member")} still running`;
  const others = members.filter((vm) => !ready.includes(vm));
  const awaited = others.find(({ pendingReasons }) => pendingReasons.length > 0) ?? others[0];
  const counts = `${ready.length} of ${wanted} ready${outdated.length === 0 ? "" : `, ${outdated.length} to replace`}`;
  const detail = refusal ?? (awaited && describeMember(awaited));
  return detail === undefined ? counts : `${counts} (${detail})`;
}
