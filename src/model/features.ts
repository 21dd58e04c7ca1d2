/** How well each feature is tested. The documentation, the CLI's help and the web UI all show it from this table. */
import type { CloudDriverName } from "./cloud/cloud.ts";
import type { PoolKind } from "./pool/drivers.ts";

export const MATURITY_LABELS = {
  real: "tested with real components",
  emulated: "tested only in emulated hosts",
  simulated: "tested only against a simulator",
} as const;

export interface Feature {
  name: string;
  maturity: keyof typeof MATURITY_LABELS;
  /** Pages in docs/how-to, or their topics. Below the first level, they get a note, and so do the pages of the web UI that link to them. */
  guides: readonly [string, ...string[]];
  /** Their help gets that note. */
  commands?: readonly string[];
  /** Forms add the level to their labels. */
  drivers?: readonly (PoolKind | CloudDriverName)[];
}

// oxfmt-ignore
export const FEATURES: readonly Feature[] = [
  { name: "VMs, their hardware and migration", maturity: "real", guides: ["create-vms"] },
  { name: "Failover, replicas and drains", maturity: "real", guides: ["ha"] },
  { name: "Membership, upgrades and recovery", maturity: "real", guides: ["nodes"] },
  { name: "Placement policies", maturity: "real", guides: ["policies"] },
  { name: "Directory pools, volumes, images, snapshots and templates", maturity: "real", guides: ["pools"], drivers: ["dir"] },
  { name: "Ceph, managed or existing", maturity: "real", guides: ["cluster-storage"], drivers: ["rbd"] },
  { name: "iSCSI", maturity: "real", guides: ["san#iscsi"], drivers: ["iscsi", "iscsi-san"] },
  { name: "Backups", maturity: "real", guides: ["backups"] },
  { name: "Networks, firewalls, load balancers and VPNs", maturity: "real", guides: ["networks"] },
  { name: "Services and schedules", maturity: "real", guides: ["services"] },
  { name: "Several datacenters", maturity: "real", guides: ["datacenters"], drivers: ["roost"] },
  { name: "Plugins", maturity: "real", guides: ["plugins"], drivers: ["plugin"] },
  { name: "Imports from files, the Terraform provider, Ansible, virsh and the OpenNebula API", maturity: "real", guides: ["import-vms"] },
  { name: "Access control and tenants", maturity: "real", guides: ["access"] },
  { name: "Monitoring, alerts and the web UI", maturity: "real", guides: ["monitoring"] },
  { name: "KVM and the kernel's watchdog", maturity: "emulated", guides: ["install#prepare-hosts", "self-test"], commands: ["cluster test"] },
  { name: "Rolling reboots", maturity: "emulated", guides: ["maintenance#rolling-reboot"], commands: ["cluster reboot"] },
  { name: "NFS pools", maturity: "emulated", guides: ["pools#nfs"], commands: ["pool create"] },
  { name: "Shared LVM", maturity: "emulated", guides: ["san"], commands: ["pool create"], drivers: ["lvm"] },
  { name: "Thin LVM and ZFS", maturity: "emulated", guides: ["pools#lvm-and-zfs"], commands: ["pool create"], drivers: ["lvm-thin", "zfs"] },
  { name: "VLANs", maturity: "emulated", guides: ["vlans", "networks"], commands: ["network create"] },
  { name: "PCI and USB pass-through", maturity: "emulated", guides: ["vm-hardware#host-devices"], commands: ["host-device", "host-device create"] },
  { name: "Xen", maturity: "emulated", guides: ["plugins#xen"], commands: ["driver"] },
  { name: "Backup stores on NFS", maturity: "emulated", guides: ["backups"], commands: ["backup store create"] },
  { name: "Power fencing", maturity: "simulated", guides: ["ha#fencing"], commands: ["node fence", "node fencing", "node fencing set"] },
  { name: "Rebalancing", maturity: "simulated", guides: ["policies#rebalance"], commands: ["cluster rebalance"] },
  { name: "Amazon EC2", maturity: "simulated", guides: ["clouds#ec2", "clouds", "clouds#bursting"], commands: ["cloud", "cloud create"], drivers: ["ec2"] },
  { name: "VMware vSphere", maturity: "simulated", guides: ["clouds#vsphere", "import-vms#import-from-vsphere", "clouds"], commands: ["cloud", "cloud create", "cloud discover", "cloud adopt", "vm import", "vm move-home"], drivers: ["vsphere"] },
];

const LESS_TESTED = FEATURES.filter(({ maturity }) => maturity !== "real");

function formatNote({ name, maturity }: Feature): string {
  return `${name}: ${MATURITY_LABELS[maturity]}.`;
}

/** @param page a path in docs/, without extension: `how-to/san`, `how-to/pools#nfs` */
export function listPageNotes(page: string): string[] {
  return LESS_TESTED.filter(({ guides }) => guides.some((guide) => page === `how-to/${guide}`)).map(formatNote);
}

/** @param command without the program's name: `pool create` */
export function listCommandNotes(command: string): string[] {
  return LESS_TESTED.filter(({ commands }) => commands?.includes(command)).map(formatNote);
}

/** For a form: `Local ZFS (tested only in emulated hosts)`. */
export function appendMaturity(label: string, driver: string): string {
  const feature = LESS_TESTED.find(({ drivers }) => drivers?.some((one) => one === driver));
  return feature === undefined ? label : `${label} (${MATURITY_LABELS[feature.maturity]})`;
}
