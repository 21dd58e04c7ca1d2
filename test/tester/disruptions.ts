/** No procedure takes a service's last ready member, or a VM's last way to fail over, unless the user has accepted that. */
import type { Consent } from "../../src/model/disruption/cost.ts";
import { checkLossAllowed } from "../../src/model/replica/replica.ts";
import { isStaying } from "../../src/model/service/service.ts";
import type { View } from "../../src/model/view.ts";
import type { Vm } from "../../src/model/vm/vm.ts";
import type { Envelope } from "../../src/state/commands.ts";
import type { Watcher } from "./state.ts";
import { isExcused } from "./excuses.ts";

type Fail = (violation: string) => void;

/** A drain's commands come from `leader:NODE`. */
function isByProcedure({ actor }: Envelope): boolean {
  return actor.startsWith("leader:") || actor === "rolling reboot" || actor === "rebalancer";
}

function hasAccepted({ nodes }: View, nodeId: string | undefined, cause: Consent): boolean {
  return nodes.get(nodeId ?? "")?.drain?.accepted.includes(cause) === true;
}

function isUp({ state, desired }: Vm): boolean {
  return (state === "running" || state === "migrating") && desired.power === "on" && !desired.deleted;
}

export function watchEvictions(view: View, fail: Fail): Watcher {
  return (envelope) => {
    const { command } = envelope;
    const vm = "vmId" in command && isByProcedure(envelope) ? view.vms.get(command.vmId ?? "") : undefined;
    if (vm?.member === undefined || !isUp(vm) || !isStaying(vm)) return;
    if (isExcused("last member in a cluster shutdown", view.cluster?.shutdown !== undefined)) return;
    const { serviceId, role } = vm.member;
    return () => {
      const isServed = [...view.vms.values()].some((one) => one.member?.serviceId === serviceId && one.member.role === role && isUp(one));
      if (!isServed && view.services.get(serviceId)?.power === "on" && !hasAccepted(view, vm.claim?.nodeId, "last-member"))
        fail(`disruption: ${command.type} stopped ${vm.definition.name}, the last running member of its role`);
    };
  };
}

/** What a drain has shut down is not a new VM, so `ha.tolerate` must not keep it down. */
export function watchRestarts(view: View, fail: Fail): Watcher {
  const restarted = new Set<string>();
  return ({ command }) => {
    if (command.type === "node.evict") restarted.add(command.vmId);
    return () => {
      for (const id of restarted) {
        const vm = view.vms.get(id);
        const isOwed = [...view.nodes.values()].some(({ drain }) => drain?.restarting.includes(id) === true);
        if (vm === undefined || (vm.state !== "pending" && !isOwed)) restarted.delete(id);
        else if (vm.pendingReasons.some(({ code }) => code === "ha-reserve"))
          fail(`disruption: a drain has shut down ${vm.definition.name}, and the failover reserve keeps it from starting`);
      }
    };
  };
}

/** A drain does not take a VM away from a member of its same-node group that a policy keeps off the target. */
export function watchGroups(view: View, fail: Fail): Watcher {
  return ({ command, actor }) => {
    if (command.type !== "vm.migrate" || !actor.startsWith("leader:")) return;
    const source = view.nodes.get(view.vms.get(command.vmId)?.claim?.nodeId ?? "");
    if (source?.state !== "draining") return;
    const policies = [...view.policies.values()].filter(({ enabled }) => enabled);
    const barred = policies.flatMap(({ strength, target, members }) =>
      strength === "must-not" && target.kind === "nodes" && target.nodeIds.includes(command.nodeId) ? members : [],
    );
    const groups = policies.filter(({ strength, target }) => strength === "must" && target.kind === "vms" && target.rule === "same-node");
    const isOnSource = (vm: Vm | undefined): boolean => vm?.state === "running" && isUp(vm) && vm.claim?.nodeId === source.id;
    const split = groups.find(
      ({ members }) =>
        members.includes(command.vmId) && members.every((id) => isOnSource(view.vms.get(id))) && members.some((id) => barred.includes(id)),
    );
    return () => {
      if (split !== undefined) fail(`disruption: a drain splits the VMs of policy ${split.name}`);
    };
  };
}

export function watchReplicas(view: View, fail: Fail): Watcher {
  return (envelope) => {
    if (view.diskReplicas.size === 0) return;
    const { type } = envelope.command;
    const wasSpared = new Set(listSparedNodes(view));
    const before = [...view.diskReplicas.values()].flatMap((replica) => {
      const vm = view.vms.get(replica.vmId);
      if (vm === undefined || !isUp(vm) || replica.point === null) return [];
      const isUsable = replica.failure === undefined && checkLossAllowed(view, vm, replica, null) === null;
      return { vm, nodeId: replica.point.nodeId, isUsable };
    });
    return () => {
      for (const { vm, nodeId, isUsable } of before) {
        const { name } = vm.definition;
        const now = view.vms.get(vm.id);
        const replica = view.diskReplicas.get(vm.id);
        if (now === undefined) continue;
        const isHeadingThere = vm.migration === undefined && now.migration?.claim.nodeId === nodeId;
        if (isHeadingThere && isByProcedure(envelope) && !hasAccepted(view, vm.claim?.nodeId, "failover"))
          fail(`disruption: ${type} migrates ${name} onto the node of its replica`);
        if (!wasSpared.has(nodeId) && listSparedNodes(view).includes(nodeId) && !hasAccepted(view, nodeId, "failover"))
          fail(`disruption: ${type} lets the host stop that has the only replica of ${name}`);
        const hasArrived = now.claim !== null && now.claim.generation === vm.migration?.claim.generation && now.claim.nodeId !== nodeId;
        if (hasArrived && isUsable && (replica === undefined || checkLossAllowed(view, now, replica, null) !== null))
          fail(`disruption: ${name} cannot fail over after its live migration`);
      }
    };
  };
}

/** Their hosts may stop at any moment. */
function listSparedNodes({ nodes }: View): string[] {
  return [...nodes.values()].flatMap(({ id, drain }) => (drain?.done === true ? id : []));
}
