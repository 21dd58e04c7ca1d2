/** Applies what the leader observes in clouds, and what operators decide about them. */
import { assert, denied, invalid, notFound, precondition } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { type Cloud, getInstanceSize, isMovingHome, listCloudVms } from "../../model/cloud/cloud.ts";
import { chooseType } from "../../model/cloud/offer.ts";
import { GENERATIONS_PER_CLUSTER_GENERATION } from "../../model/cluster/cluster.ts";
import { isUnclaimed } from "../../model/ha/claim.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { VmInstance } from "../../model/vm/records.ts";
import { listNames, msg } from "../../model/messages/message.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { removeVm } from "../task/effects.ts";
import { requireNoShutdown } from "../cluster/shutdown.ts";
import { abandonTask } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";
import { applyObservation, onVmGone } from "../vm/reports.ts";
import { releaseVm } from "../vm/transitions.ts";
import { create as createVms } from "../vm/vm.ts";
import type { InstanceObservation } from "./commands.ts";
import { addUnwanted, dropInstance, grantCloudClaim, onLaunchRefused } from "./instances.ts";
import { releaseMovingVm } from "./move-home.ts";

/** A deposed leader may still be acting on an old view, and any node can send a job's result. */
export function requireLeader(tx: Transaction): void {
  const { origin, term } = tx.envelope;
  if (term !== tx.term || tx.get("nodes", origin)?.role !== "voter")
    throw denied("not-leader", "only the current leader can report on a cloud");
}

export function observe(tx: Transaction, { vmId, generation, observed }: Command<"cloud.observe">): CommandResult {
  requireLeader(tx);
  const vm = tx.requireVm(vmId);
  if (vm.instance?.generation !== generation)
    throw precondition("instance-changed", `VM ${vm.definition.name} no longer has that instance`);
  tx.putVm(applyInstanceObservation(tx, vm, vm.instance, observed));
  return { ids: [vmId] };
}

/** While a VM is starting, stopping or being deleted, its job finds out what became of the instance. */
function applyInstanceObservation(tx: Transaction, vm: Vm, instance: VmInstance, observed: InstanceObservation): Vm {
  const claim = vm.state === "running" ? vm.claim : null;
  switch (observed.kind) {
    case "launching":
      return { ...vm, instance: { ...instance, isLaunched: true } };
    case "refused":
      return instance.id === undefined ? onLaunchRefused(tx, vm, instance) : vm;
    case "found":
      return instance.isLaunched === true
        ? vm
        : { ...vm, instance: { ...instance, isLaunched: true, id: observed.id, generation: observed.generation } };
    case "present": {
      const { tunnelEndpoint: _, ...rest } = instance;
      const { id, tunnelEndpoint } = observed;
      return { ...vm, instance: { ...rest, isLaunched: true, id, ...(tunnelEndpoint !== null && { tunnelEndpoint }) } };
    }
    case "stopped":
      if (claim?.generation !== observed.claimGeneration) return vm;
      if (isMovingHome(vm)) return releaseMovingVm(tx, vm, msg("moving-home"));
      return applyObservation(tx, vm, claim, { kind: "gone", cause: "shutdown", detail: "" });
    case "started": {
      const isIdle = (vm.state === "stopped" || vm.state === "failed") && !isMovingHome(vm) && tx.listOpenTasks(vm.id).length === 0;
      // A cluster shutdown waits for every claim to end, so no new one begins during it.
      return isIdle && tx.requireCluster().shutdown === undefined && vm.generation === observed.vmGeneration
        ? claimRunningInstance(tx, vm, instance)
        : vm;
    }
    case "resized":
      return { ...vm, instance: { ...instance, size: observed.size } };
    case "terminated": {
      if (vm.desired.deleted || (vm.claim !== null && claim === null)) return vm;
      const detail = msg("instance-terminated", { cloud: tx.get("clouds", instance.cloudId)?.name ?? "" });
      tx.emit("vm.disk", vm.id, vm.definition.name, msg("instance-disk-lost", { why: detail }));
      return dropInstance(tx, claim === null ? { ...vm, reason: detail } : onVmGone(tx, vm, claim, { cause: "destroyed", detail }));
    }
  }
}

/** The claim follows the instance, so no job is needed. One that failed would be undone by cutting the power. */
function claimRunningInstance(tx: Transaction, vm: Vm, instance: VmInstance): Vm {
  const why = msg("instance-started", { cloud: requireCloud(tx, instance.cloudId).name });
  const pending = tx.transitionVm({ ...vm, desired: { ...vm.desired, power: "on", hold: false } }, "pending", why);
  assert(isUnclaimed(pending), `vm ${vm.id}: a stopped VM has a claim`);
  const generation = Math.max(vm.generation, tx.requireCluster().generation * GENERATIONS_PER_CLUSTER_GENERATION) + 1;
  return tx.transitionVm(tx.transitionVm(grantCloudClaim(tx, pending, instance, generation), "prolog", why), "running", why);
}

/** The VMs exist already, so the cloud's caps do not apply. */
export function adopt(tx: Transaction, { cloudId, vms }: Command<"cloud.adopt">): CommandResult {
  const cloud = requireCloud(tx, cloudId);
  requireNoShutdown(tx);
  const owners = new Map(listCloudVms(tx.state, cloudId).map(({ instance, definition }) => [instance.id, definition.name]));
  for (const { id, definition, instanceId, isRunning } of vms) {
    const vdc = getVdcName(definition);
    if (!cloud.vdcs.includes(vdc))
      throw invalid("vdc", `vdc ${vdc} may not use cloud ${cloud.name}`, `allow that with \`roost cloud set ${cloud.name} --vdcs\``);
    if (owners.has(instanceId)) throw precondition("already-adopted", `instance ${instanceId} is already VM ${owners.get(instanceId)}`);
    owners.set(instanceId, definition.name);
    const offer = chooseType(cloud, definition, "");
    if (!offer.ok) throw precondition("no-instance-type", offer.detail, `add one with \`roost cloud set ${cloud.name}\``);
    createVms(tx, { type: "vm.create", vms: [{ id, definition, hold: false, nodeId: null, power: "off" }] });
    const created = tx.requireVm(id);
    const { name: type, costPerHour } = offer.type;
    const identity = { cloudId, id: instanceId, generation: created.generation, isLaunched: true, isAdopted: true } as const;
    const instance = { ...identity, type, costPerHour, image: "", size: getInstanceSize(definition) };
    const vm: Vm = { ...created, instance, underHa: false };
    tx.putVm(isRunning ? claimRunningInstance(tx, vm, instance) : vm);
    tx.emit("vm.changed", id, definition.name, msg("instance-adopted", { cloud: cloud.name }));
  }
  return { ids: vms.map(({ id }) => id) };
}

export function report(tx: Transaction, { cloudId, problem, strays, missing }: Command<"cloud.report">): CommandResult {
  requireLeader(tx);
  const { problem: before = null, ...cloud } = requireCloud(tx, cloudId);
  tx.put("clouds", cloudId, { ...cloud, ...(problem !== null && { problem }), strays: [...strays], missing: [...missing] });
  if (problem !== before)
    tx.emit("cloud.health", cloudId, cloud.name, problem === null ? msg("cloud-available") : msg("cloud-unavailable", { problem }));
  return { ids: [cloudId] };
}

export function reportDevices(tx: Transaction, { cloudId, problem, resources }: Command<"cloud.report-devices">): CommandResult {
  requireLeader(tx);
  const { deviceProblem: _, ...cloud } = requireCloud(tx, cloudId);
  tx.put("clouds", cloudId, { ...cloud, ...(problem !== null && { deviceProblem: problem }), resources: [...resources] });
  return { ids: [cloudId] };
}

export function terminateStrays(tx: Transaction, { cloudId, ids }: Command<"cloud.terminate-strays">): CommandResult {
  const { name, strays = [] } = requireCloud(tx, cloudId);
  const unknown = ids.find((id) => !strays.includes(id));
  if (unknown !== undefined) throw notFound("stray instance", unknown, `list the strays with \`roost cloud show ${name}\``);
  addUnwanted(tx, cloudId, ids);
  tx.emit("cloud.cleanup", cloudId, name, msg("terminating-strays", { instances: listNames(ids) }));
  return { ids: [cloudId] };
}

export function abandon(tx: Transaction, { cloudId, vmIds }: Command<"cloud.abandon">): CommandResult {
  const { name } = requireCloud(tx, cloudId);
  const why = msg("instance-confirmed-gone", { actor: tx.envelope.actor, cloud: name });
  const names = [...new Set(vmIds)].map((vmId) => {
    const vm = tx.requireVm(vmId);
    if (vm.instance?.cloudId !== cloudId) throw precondition("no-instance", `VM ${vm.definition.name} has no instance in cloud ${name}`);
    const { restartsAfterStop: _, ...stopping } = vm;
    const row = dropInstance(tx, vm.claim === null ? vm : releaseVm(tx, stopping, { to: "stop", why }));
    if (vm.instance.isAdopted === true && !row.desired.deleted) for (const task of tx.listOpenTasks(vm.id)) abandonTask(tx, task, why);
    if (row.desired.deleted || vm.instance.isAdopted === true) removeVm(tx, row);
    else tx.putVm({ ...row, reason: why });
    return vm.definition.name;
  });
  tx.emit("cloud.cleanup", cloudId, name, msg("instances-abandoned", { vms: listNames(names) }));
  return { ids: [...vmIds] };
}

function requireCloud(tx: Transaction, id: string): Cloud {
  const cloud = tx.get("clouds", id);
  if (cloud === undefined) throw notFound("cloud", id);
  return cloud;
}
