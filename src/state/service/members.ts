/** Applies the steps of the service controller (src/controllers/service/controller.ts). Members change through the same appliers as any other VM. */
import { conflict, precondition } from "../../base/errors.ts";
import { generateMac } from "../../model/network/mac.ts";
import { type Peers, withServiceEnv } from "../../model/service/context.ts";
import { findRole, isReady, isStaying, listMembers, type Role, type Service } from "../../model/service/service.ts";
import { countsTowardMax, findMemberWithCloudData } from "../../model/service/status.ts";
import { deriveVolumeId } from "../../model/volume/names.ts";
import type { VmAction } from "../../model/vm/lifecycle.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Membership } from "../../model/vm/records.ts";
import { msg, quote } from "../../model/messages/message.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { deleteResource } from "../resources.ts";
import { tryUpdateTask } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";
import { create, setDesired } from "../vm/vm.ts";
import { endJob, findOpenTask, finishTask } from "./tasks.ts";
import { mayDelete } from "../../model/retention/deletions.ts";
import { mayTerminate } from "../../model/cloud/termination.ts";

export function applyStep(tx: Transaction, { serviceId, revision, step }: Command<"service.step">): CommandResult {
  const service = tx.get("services", serviceId);
  const task = service && findOpenTask(tx, service);
  if (service?.revision !== revision || tx.envelope.term !== tx.term)
    throw conflict("service-changed", "the service or the leader has changed");
  const forEachVm = (change: (vm: Vm) => void): void => {
    for (const vm of "vmIds" in step ? step.vmIds.map((id) => tx.requireVm(id)) : [])
      if (vm.member?.serviceId === serviceId && !vm.desired.deleted) change(vm);
  };
  switch (step.kind) {
    case "add":
      if (addMembers(tx, service, { [step.role]: step.count }).length === 0)
        throw conflict("role-complete", `role ${step.role} has its members already`);
      break;
    case "start":
      forEachVm((vm) => {
        updateMember(tx, vm, { startedAfterMs: service.changedAtMs });
        startMember(tx, vm);
      });
      break;
    case "leave":
      forEachVm((vm) => {
        if (!isStaying(vm)) return;
        updateMember(tx, vm, { leaving: { sinceMs: tx.atMs } });
        tx.emit("service.member", serviceId, service.name, msg("removing-member", { vm: vm.definition.name }));
      });
      if (step.keepsServing !== undefined) requireReadyMember(tx, service, step.keepsServing);
      break;
    case "stop":
    case "force-stop":
      forEachVm((vm) => {
        updateMember(tx, vm, { stoppingSinceMs: tx.atMs });
        request(tx, vm, step.kind === "stop" ? "shutdown" : "force-shutdown");
      });
      break;
    case "trash":
    case "purge": {
      const keepsDisks = step.kind === "trash" || !mayDelete(tx.cluster(), "disks of replaced service members");
      if (step.kind === "trash") forEachVm((vm) => requireNoHoldInCloud(tx, vm));
      forEachVm((vm) => request(tx, vm, "delete", keepsDisks));
      break;
    }
    case "end-job": {
      if (task?.jobs.find(({ path }) => path === step.path)?.state !== "sent") throw conflict("job-ended", "the job has ended already");
      const error = step.error === undefined ? null : { code: "not-ready", message: step.error, hint: "" };
      const ended = endJob(tx, task, step.path, error);
      if (error === null) break;
      const rollsBack = task.action === "deploy-service" && findMemberWithCloudData(tx.state, service, service.roles) === undefined;
      // Without a rollback, the controller continues with the other roles, so nothing else has to be awaited.
      if (rollsBack) putService(tx, { ...service, power: "deleted" });
      else tryUpdateTask(tx, ended, { kind: "abandoned", error });
      if (task.action === "update-service") putService(tx, { ...service, halted: error.message });
      break;
    }
    case "report": {
      const { refusal: _, ...rest } = service;
      // The revision stays, because this is not a change that a plan depends on.
      tx.put("services", serviceId, step.refusal === undefined ? rest : { ...rest, refusal: step.refusal });
      if (step.refusal !== undefined) tx.emit("service.blocked", serviceId, service.name, quote(step.refusal));
      break;
    }
    case "forget":
      if (service.power !== "deleted" || listMembers(tx.state, service).length > 0)
        throw conflict("service-has-members", "the service still has members");
      deleteOwnedRows(tx, service.roles, []);
      tx.put("services", serviceId, null);
      if (task !== undefined) finishTask(tx, task);
      tx.emit("service.deleted", serviceId, service.name, task?.action === "deploy-service" ? msg("rolled-back") : msg("deleted"));
  }
  return {};
}

function requireNoHoldInCloud(tx: Transaction, vm: Vm): void {
  if (vm.instance === undefined || mayTerminate(tx.requireCluster(), { by: "service", generation: vm.instance.generation })) return;
  throw precondition(
    "deletion-on-hold",
    `VM ${vm.definition.name} is not deleted while automatic deletion is on hold, because its cloud has no trash`,
    `if you no longer need it, run \`roost vm delete ${vm.definition.name}\``,
  );
}

export function putService(tx: Transaction, service: Service): Service {
  const row = { ...service, revision: tx.index };
  tx.put("services", row.id, row);
  return row;
}

export function updateMember(tx: Transaction, vm: Vm, change: Partial<Membership>): void {
  tx.putVm({ ...vm, member: { ...vm.member!, ...change } });
}

/** Forgets an earlier request to shut down, so that the next one is graceful again. */
export function resetStop(tx: Transaction, vm: Vm): void {
  const { stoppingSinceMs, ...member } = vm.member!;
  if (stoppingSinceMs !== undefined && isStaying(vm)) tx.putVm({ ...vm, member });
}

export function startMember(tx: Transaction, vm: Vm): void {
  if (isStaying(vm)) request(tx, vm, "start");
}

function request(tx: Transaction, { id }: Vm, action: VmAction, keepDisks = false): void {
  setDesired(tx, { type: "vm.desire", vmId: id, action, nodeId: null, keepDisks });
}

/**
 * Creates stopped members, but never more than a role's maximum, or more than one beyond its count.
 * @param counts how many to create, by role. Default: those that are missing.
 */
export function addMembers(tx: Transaction, service: Service, counts?: Record<string, number>): Vm[] {
  const present = listMembers(tx.state, service);
  const planned = service.roles.flatMap((role) => {
    const members = present.filter(({ member }) => member.role === role.name);
    const missing = (service.counts[role.name] ?? 0) - members.filter(isStaying).length;
    const asked = counts === undefined ? missing : Math.min(missing + 1, Object.hasOwn(counts, role.name) ? counts[role.name]! : 0);
    const free = role.max - members.filter((vm) => countsTowardMax(tx.state, vm)).length;
    return chooseNames(tx, `${service.name}-${role.name}`, Math.min(asked, free)).map((name) => {
      const id = deriveVolumeId(`${service.id}/${name}/${tx.index}/${tx.atMs}`);
      const nics = role.definition.nics.map((nic, i) =>
        nic.network === undefined && nic.mac === "" ? { ...nic, mac: generateMac(id, i) } : nic,
      );
      return { role, vm: { id, definition: { ...role.definition, name, nics }, hold: false, nodeId: null, power: "off" as const } };
    });
  });
  if (planned.length === 0) return [];
  create(tx, { type: "vm.create", vms: planned.map(({ vm }) => vm) });
  const added = planned.map(({ role, vm }) => ({
    ...tx.requireVm(vm.id),
    member: { serviceId: service.id, role: role.name, digest: role.digest },
  }));
  // The addresses are known only now that the VMs have their leases.
  const peers = listPeers(tx, service, [...present.filter(isStaying), ...added]);
  for (const vm of added) tx.putVm({ ...vm, definition: withServiceEnv(vm.definition, service.name, vm.member.role, peers) });
  for (const role of service.roles)
    for (const policy of role.policyIds.flatMap((id) => tx.get("policies", id) ?? [])) {
      const ids = added.filter(({ member }) => member.role === role.name).map(({ id }) => id);
      if (ids.length > 0) tx.put("policies", policy.id, { ...policy, members: [...policy.members, ...ids], revision: tx.index });
    }
  return added.map(({ id }) => tx.requireVm(id));
}

/** A member may have crashed or been stopped since the controller made its plan. */
function requireReadyMember(tx: Transaction, service: Service, roleName: string): void {
  const role = findRole(service, roleName);
  const members = listMembers(tx.state, service).filter(({ member }) => member.role === roleName);
  if (role === undefined || !members.some(({ id }) => isReady(tx.requireVm(id), role)))
    throw conflict("service-changed", `role ${roleName} would have no ready member left`);
}

/** The lowest free numbers, so that a replacement has the DNS name of its predecessor if that is gone. */
function chooseNames(tx: Transaction, prefix: string, count: number): string[] {
  const names: string[] = [];
  for (let n = 1; names.length < count; n++) if (!tx.state.vmIdByName.has(`${prefix}-${n}`)) names.push(`${prefix}-${n}`);
  return names;
}

function listPeers(tx: Transaction, service: Service, members: readonly Vm[]): Peers[] {
  return service.roles.map(({ name, loadBalancerId = "" }) => {
    const balancer = tx.get("loadBalancers", loadBalancerId);
    const ip = tx.get("edges", loadBalancerId)?.ports.at(0)?.ip;
    return {
      role: name,
      members: members.filter(({ member }) => member?.role === name).map(({ definition }) => definition),
      endpoint: balancer === undefined || ip === undefined ? null : `${ip}:${balancer.port}`,
    };
  });
}

/** Deletes the load balancers and policies that only the earlier roles have. A user may have deleted some of them already. */
export function deleteOwnedRows(tx: Transaction, earlier: readonly Role[], current: readonly Role[]): void {
  const listIds = (roles: readonly Role[]): string[] => roles.flatMap((role) => [role.loadBalancerId ?? [], role.policyIds].flat());
  const kept = listIds(current);
  for (const key of listIds(earlier).filter((id) => !kept.includes(id))) {
    if (tx.get("loadBalancers", key) !== undefined) deleteResource(tx, { type: "resource.delete", kind: "load-balancer", key });
    if (tx.get("policies", key) !== undefined) deleteResource(tx, { type: "resource.delete", kind: "policy", key });
  }
}
