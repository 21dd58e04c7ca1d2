/** Keeps a copy of a VM, whose data is old or diverges, from serving the original's clients. Pure. */
import type { View } from "../view.ts";
import { matchesSelector, type VmIdentity, type VmSelector } from "../vm/selector.ts";
import { EXCLUSION_LABEL } from "./load-balancer.ts";
import { SHARED_IP_LABEL } from "./nat.ts";

/** The copy keeps its other labels, because its firewalls depend on them. */
export function excludeFromTraffic(view: View, copy: VmIdentity): { labels: VmIdentity["labels"]; warnings: string[] } {
  const selectsByLabel = (selector: VmSelector): boolean => !selector.vms.includes(copy.name) && matchesSelector(selector, copy);
  const balancers = [...view.loadBalancers.values()].filter(selectsByLabel);
  const sharedIps = [...view.floatingIps.values()].filter(selectsByLabel);
  return {
    labels: {
      ...copy.labels,
      ...(balancers.length > 0 && { [EXCLUSION_LABEL]: "none" }),
      ...(sharedIps.length > 0 && { [SHARED_IP_LABEL]: "none" }),
    },
    warnings: [
      ...balancers.map(({ name }) => `load balancer ${name} sends it no traffic until you remove its label ${EXCLUSION_LABEL}=none`),
      ...sharedIps.map(({ name }) => `it cannot use floating IP ${name} until you remove its label ${SHARED_IP_LABEL}=none`),
    ],
  };
}
