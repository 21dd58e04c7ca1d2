/** Keeps a copy of a VM, whose data is old or diverges, from serving the original's clients. Pure. */
import type { View } from "../view.ts";
import { matchesSelector, type VmIdentity, type VmSelector } from "../vm/selector.ts";
import { EXCLUSION_LABEL } from "./load-balancer.ts";
import { SHARED_IP_LABEL } from "./nat.ts";

type Labels = VmIdentity["labels"];

/** The copy keeps its other labels, because its firewalls depend on them. If no `inherited` label attracts traffic, the user has asked for it. */
export function addTrafficExclusions(view: View, copy: VmIdentity, inherited: Labels): Labels {
  const attracted = findTraffic(view, { ...copy, labels: inherited });
  if (attracted.balancers.length + attracted.sharedIps.length === 0) return copy.labels;
  const { balancers, sharedIps } = findTraffic(view, copy);
  return {
    ...copy.labels,
    ...(balancers.length > 0 && { [EXCLUSION_LABEL]: "none" }),
    ...(sharedIps.length > 0 && { [SHARED_IP_LABEL]: "none" }),
  };
}

export function describeTrafficExclusions(view: View, copy: VmIdentity): string[] {
  const { balancers, sharedIps } = findTraffic(view, copy);
  return [
    ...(copy.labels[EXCLUSION_LABEL] === "none" ? balancers : []).map(
      (name) => `load balancer ${name} sends it no traffic until you remove its label ${EXCLUSION_LABEL}=none`,
    ),
    ...(copy.labels[SHARED_IP_LABEL] === "none" ? sharedIps : []).map(
      (name) => `it cannot use floating IP ${name} until you remove its label ${SHARED_IP_LABEL}=none`,
    ),
  ];
}

/** The names of the resources that select the VM by label. */
function findTraffic(view: View, vm: VmIdentity): { balancers: string[]; sharedIps: string[] } {
  const selectsByLabel = (selector: VmSelector): boolean => !selector.vms.includes(vm.name) && matchesSelector(selector, vm);
  return {
    balancers: [...view.loadBalancers.values()].filter(selectsByLabel).map(({ name }) => name),
    sharedIps: [...view.floatingIps.values()].filter(selectsByLabel).map(({ name }) => name),
  };
}
