/** What it costs a VM's service and load balancers to stop it. See assess.ts. Pure. */
import { formatList } from "../../base/text/words.ts";
import { findEdgeBlocker } from "../edge/info.ts";
import { isSelected, type LoadBalancer, selectVms, toMember } from "../edge/load-balancer.ts";
import { sortedRows } from "../resource.ts";
import { findRole, isReady, isStaying, listMembers } from "../service/service.ts";
import type { View } from "../view.ts";
import type { Vm, VmState } from "../vm/vm.ts";
import type { Cost } from "./cost.ts";
import type { Evictions } from "./evictions.ts";

/** VMs that stand in for each other: a role of a service, or the members of a load balancer. */
interface Group {
  name: string;
  members: Vm[];
  /** `unknown`: it may be serving, but its check has no result yet. */
  getReadiness: (vm: Vm) => "ready" | "unready" | "unknown";
}

const UP_STATES: ReadonlySet<VmState> = new Set(["prolog", "boot", "running", "migrating"]);

/** The members of a group are stopped one at a time, and the last ready one only with consent. A member that is not serving is not missed. */
export function listMemberCosts(view: View, vm: Vm, evictions: Evictions): Cost[] {
  const groups = listGroups(view, vm).filter(({ getReadiness }) => getReadiness(vm) !== "unready");
  if (groups.length === 0) return [];
  const isExpectedBack = (other: Vm): boolean => (evictions.has(other) ? evictions.canRestart(other) : isComingUp(other));
  return groups.flatMap(({ name: subject, members, getReadiness }): Cost[] => {
    const others = members.filter(({ id }) => id !== vm.id);
    const ready = others.filter((other) => !evictions.has(other) && getReadiness(other) === "ready");
    const expected = others.filter((other) => !ready.includes(other) && isExpectedBack(other));
    const { name } = vm.definition;
    const costs: Cost[] = [];
    if (expected.length > 0) {
      const names = formatList(expected.map(({ definition }) => definition.name));
      const effect = `lose ${name} before ${names} ${expected.length === 1 ? "is" : "are"} ready`;
      costs.push({ cause: "unready-member", status: "waiting", subject, effect });
    }
    if (ready.length === 0) {
      const status = expected.length > 0 ? "waiting" : "refused";
      costs.push({ cause: "last-member", status, subject, effect: `have no ready member without ${name}` });
    }
    return costs;
  });
}

/** The name of a service's role or a load balancer for which the VM is not ready yet, or null. */
export function findWaitingGroup(view: View, vm: Vm): string | null {
  return listGroups(view, vm).find(({ getReadiness }) => getReadiness(vm) !== "ready")?.name ?? null;
}

function isComingUp({ state, desired, pendingReasons }: Vm): boolean {
  if (desired.power !== "on" || desired.deleted || desired.hold) return false;
  return UP_STATES.has(state) || ((state === "pending" || state === "recovering") && pendingReasons.length === 0);
}

function listGroups(view: View, vm: Vm): Group[] {
  const balancers = sortedRows(view.loadBalancers).filter((balancer) => isSelected(balancer, vm));
  return [findRoleGroup(view, vm), ...balancers.map((balancer) => findBalancerGroup(view, balancer, vm))].filter((group) => group !== null);
}

function findRoleGroup(view: View, { member }: Vm): Group | null {
  const service = view.services.get(member?.serviceId ?? "");
  const role = service && findRole(service, member?.role ?? "");
  if (service?.power !== "on" || role === undefined) return null;
  return {
    name: `role ${role.name} of service ${service.name}`,
    members: listMembers(view, service, role.name).filter(isStaying),
    getReadiness: (vm) => (isReady(vm, role) ? "ready" : "unready"),
  };
}

/** Null if the load balancer runs nowhere, or cannot reach the VM. */
function findBalancerGroup(view: View, balancer: LoadBalancer, vm: Vm): Group | null {
  const edge = view.edges.get(balancer.id);
  if (edge === undefined || (edge.nodeId === null && findEdgeBlocker(view, edge) !== null)) return null;
  const isReachable = (one: Vm): boolean => toMember(view, balancer, one).ip !== null;
  if (!isReachable(vm)) return null;
  return {
    name: `load balancer ${balancer.name}`,
    members: selectVms(view, balancer).filter((one) => isStaying(one) && isReachable(one)),
    getReadiness(one) {
      if (!toMember(view, balancer, one).isActive) return "unready";
      // An edge has no status while it moves to another node.
      const health = edge.status === undefined ? "checking" : edge.status.members[one.definition.name];
      if (health === "checking") return "unknown";
      return health === "healthy" && (one.state === "running" || one.state === "migrating") ? "ready" : "unready";
    },
  };
}
