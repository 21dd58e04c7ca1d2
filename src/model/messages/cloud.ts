/** Messages about clouds and their instances. */
import { formatRate, fromMicros } from "../pricing/money.ts";

export const CLOUD_MESSAGES = {
  "instance-terminated": (v: { cloud: string }) => `its instance in cloud ${v.cloud} was terminated`,
  "instance-disk-lost": (v: { why: string }) => `${v.why}; the VM gets a new disk at its next start`,
  "cloud-available": () => "available again",
  "cloud-unavailable": (v: { problem: string }) => `unavailable: ${v.problem}`,
  "terminating-strays": (v: { instances: string }) => `terminating the strays ${v.instances}`,
  "instance-confirmed-gone": (v: { actor: string; cloud: string }) => `${v.actor} confirmed that its instance in cloud ${v.cloud} is gone`,
  "instances-abandoned": (v: { vms: string }) => `abandoned the instances of ${v.vms}`,
  "instance-adopted": (v: { cloud: string }) => `adopted in cloud ${v.cloud}`,
  "instance-started": (v: { cloud: string }) => `found running in cloud ${v.cloud}`,
  "instance-left-cloud": () => "the VM is no longer in its cloud",
  "moving-home": () => "shut down to move home",
  "moved-home": (v: { cloud: string }) => `moved home; its original stays in cloud ${v.cloud}, and is barred from starting`,
  cloud: (v: { driver: string; location: string }) => `${v.driver} cloud at ${v.location}`,
  "no-cloud-node-requested": () => "no cloud is used, because a node was requested",
  "no-cloud-data-on-hosts": () => "no cloud is used, because the VM has data on the hosts",
  "no-cloud-hosts-starting": () => "no cloud is used while the hosts are getting ready",
  "no-cloud-allowed": (v: { vdc: string }) => `vdc ${v.vdc} has no cloud that the VM and its policies allow`,
  "cloud-not-granted": (v: { vdc: string; cloud: string }) => `vdc ${v.vdc} may no longer use cloud ${v.cloud}`,
  "named-cloud-unavailable": (v: { cloud: string; problem: string }) => `cloud ${v.cloud} is unavailable: ${v.problem}`,
  "cloud-vm-limit": (v: { cloud: string; maxVms: number }) => `cloud ${v.cloud} has reached its limit of VMs (${v.maxVms})`,
  "cloud-cost-limit": (v: { cloud: string; maxCostPerHour: number }) =>
    `cloud ${v.cloud} would exceed its cost limit (${formatRate(fromMicros(v.maxCostPerHour))} per hour)`,
  "cloud-backing-off": (v: { cloud: string; why: string }) => `cloud ${v.cloud} will be retried: ${v.why}`,
  "placed-in-cloud": (v: { cloud: string; type: string; why: string }) =>
    `placed in cloud ${v.cloud}${v.type && ` as ${v.type}`}, because ${v.why}`,
  "disk-in-cloud": () => "its disk is there",
  "cloud-is-target": () => "that is its target",
  "cloud-by-policy": (v: { policy: string }) => `policy ${v.policy} requires it`,
  "no-host-fits": () => "no host fits",
};
