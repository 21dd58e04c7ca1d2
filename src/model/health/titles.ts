/** One-line titles for findings and alerts. They are derived from the code and subject, so stored alerts always get the current wording. */
import { capitalize } from "../../base/text/words.ts";
import { formatCheckTitle } from "./ceph-checks.ts";

/** Problems that do not come from an inspection of the nodes. */
type AlertCode = "alarm" | "backup" | "inspection-failed" | "no-leader" | "node" | "quorum" | "recovery" | "room" | "unasked";

export type ProblemCode = keyof typeof TITLES;
export type FindingCode = Exclude<ProblemCode, AlertCode>;

export interface TitleValues {
  subject: string;
  where: string;
  /** The code of the problem. */
  problem: string;
  /** The name of the object concerned. */
  name: string;
  item?: string;
  isFenced: boolean;
}

const TITLES = {
  alarm: ({ subject }) => subject,
  backup: () => "The cluster state backup is overdue",
  "backup-damaged": () => "Backups are damaged",
  "backup-failed": () => "Backups have failed",
  "backup-incomplete": () => "Backups leave out disks",
  "backup-future": () => "Backups have a date in the future",
  "backup-missing": ({ subject }) => `Backups are missing from ${subject}`,
  "backup-overdue": ({ name }) => `Backups of schedule ${name} are overdue`,
  "backup-store-filling": ({ subject }) => `${capitalize(subject)} is filling up`,
  "backup-store-versioned": ({ subject }) => `${capitalize(subject)} never shrinks`,
  "backup-store": ({ subject }) => `${capitalize(subject)} needs attention`,
  "bridge-netfilter": ({ where }) => `br_netfilter slows down the traffic of VMs on ${where}`,
  "broken-bitmap": ({ name }) => `Change tracking of VM ${name} is broken`,
  "stale-snapshots": ({ name }) => `Pool ${name} has snapshots of deleted backups`,
  "backup-unscheduled": () => "VMs are no longer being backed up",
  "schedule-failed": ({ subject }) => `The last run of ${subject} did not succeed`,
  "backup-test": () => "Restore tests have failed",
  "restore-failed": ({ name }) => `The restore of VM ${name} cannot finish`,
  certificate: ({ where }) => (where === "cluster" ? "The cluster CA needs to be rotated" : `The certificate of ${where} needs attention`),
  clock: ({ where }) => `The clock on ${where} is wrong`,
  cloud: ({ subject }) => `${capitalize(subject)} is unavailable`,
  "cloud-devices": ({ subject }) => `The devices of ${subject} cannot be updated`,
  "cloud-missing": ({ name }) => `The instance of VM ${name} is missing`,
  "cloud-strays": ({ subject }) => `${capitalize(subject)} has stray instances`,
  command: ({ where }) => `The cluster could not apply a change sent by ${where}`,
  "cloud-tunnel": ({ name }) => `VM ${name} is cut off from its network`,
  "unreadable-disk": ({ name }) => `A disk of VM ${name} cannot be read`,
  unchecked: ({ where }) => `A health check has failed on ${where}`,
  degraded: ({ subject }) => `${capitalize(subject)} needs attention`,
  "detached-disk": ({ name }) => `VM ${name} is at risk of losing data`,
  "disk-trouble": ({ name }) => `VM ${name} was paused because of a disk error`,
  edge: ({ subject }) => `${capitalize(subject)} is not working`,
  emulation: ({ where }) => `VMs on ${where} are running without KVM`,
  "fence-device": ({ subject, where }) => `${capitalize(subject)} of ${where} is failing`,
  "guest-quiesced": ({ name }) => `VM ${name} was left quiesced`,
  "deletion-held": () => "Automatic deletion is on hold",
  "hold-filling-store": ({ subject }) => `${capitalize(subject)} is filling up, because nothing expires`,
  "held-trash": () => "The trash may hold data that is still needed",
  hypervisor: ({ where }) => `The hypervisor on ${where} is not working`,
  "ignored-setting": ({ subject }) => `The setting ${subject} has no effect`,
  "inspection-failed": () => "The leader cannot inspect the nodes",
  "job-waits": ({ subject }) => `Blocked ${subject}`,
  keeper: ({ where }) => `The keeper on ${where} is not responding`,
  "key-unconfirmed": ({ subject }) => `The ${subject} has not been confirmed`,
  "lost-detached-volume": ({ subject }) => `${capitalize(subject)} is missing`,
  "lost-domain": ({ name, where }) => `VM ${name} is missing on ${where}`,
  "damaged-volume": ({ subject }) => `A file of ${subject} is damaged`,
  "shared-file": ({ subject }) => `${capitalize(subject)} uses a file that another VM writes to`,
  "external-snapshot": ({ subject }) => `${capitalize(subject)} has an external snapshot`,
  "removed-home": ({ name }) => `The disks of VM ${name} were on a removed node`,
  "fence-device-lost": ({ name }) => `Node ${name} has no fence device any more`,
  "lost-volume": ({ name }) => `A disk of VM ${name} is missing`,
  network: ({ name, where }) => `Network ${name} is not working on ${where}`,
  "newer-data": ({ subject }) => `${capitalize(subject)} may be newer than the restored state`,
  "no-backup": () => "Some VMs have no backup",
  "cpu-baseline": ({ where }) => `The CPU of ${where} limits VMs`,
  "old-keeper": ({ where }) => `The keeper on ${where} has not been replaced yet`,
  "cpu-shares": ({ where }) => `CPU shares are not enforced on ${where}`,
  "controller-failing": ({ where, subject }) => `The ${subject} on ${where} keeps failing`,
  "unhandled-error": ({ where }) => `The agent on ${where} has hit a bug`,
  "no-guardian": ({ where }) => `VMs on ${where} cannot fail over automatically`,
  "no-leader": () => "The cluster has lost quorum",
  node: ({ where, isFenced }) => `Node ${where} ${isFenced ? "was fenced" : "is unreachable"}`,
  "node-down": ({ subject, item }) => (item === undefined ? `${subject} are unavailable` : `VM ${item} is unavailable`),
  "no-recovery-key": () => "The cluster has no recovery key",
  "reboot-stopped": () => "The rolling reboot has stopped",
  "no-reflink": ({ name }) => `Snapshots in pool ${name} are full copies`,
  "not-protected": ({ subject }) => `Not HA-protected: ${subject}`,
  "not-serving": ({ subject }) => `${capitalize(subject)} is not working`,
  "orphan-domain": ({ subject, where }) => `Orphaned ${subject} on ${where}`,
  "orphan-registration": ({ item, where }) => `Stale keeper registration for VM ${item} on ${where}`,
  "orphan-volume": ({ subject }) => `Orphaned ${subject}`,
  pool: ({ name, where }) => `Pool ${name} is unavailable on ${where}`,
  "single-storage-node": ({ name, where }) => `Node ${where} is a single point of failure for pool ${name}`,
  "pool-degraded": ({ name, where }) => `The storage of pool ${name} needs attention on ${where}`,
  "pool-mount": ({ name, where }) => `The way pool ${name} is mounted on ${where} affects HA`,
  "pool-room": ({ name, where }) => `Pool ${name} is running out of space${where === "cluster" ? "" : ` on ${where}`}`,
  quorum: () => "Quorum is at risk",
  recovery: ({ name }) => `The failover of VM ${name} is stuck`,
  replica: () => "Disk replicas need attention",
  "retry-fails": ({ subject }) => `Repeated job failures in ${subject}`,
  "role-at-maximum": ({ subject }) => `${capitalize(subject)} is at its maximum size`,
  "role-unmeasured": ({ subject }) => `The load of ${subject} is unknown`,
  "role-unplaced": ({ subject }) => `Members of ${subject} cannot be placed`,
  room: () => "Not enough capacity for failover",
  "same-mac": ({ name }) => `VM ${name} has a duplicate MAC address`,
  "scratch-files": ({ name, where }) => `Pool ${name} has unused scratch files on ${where}`,
  secrets: () => "The cluster's secrets cannot be decrypted",
  sessions: ({ where }) => `Leaked hypervisor sessions on ${where}`,
  "storage-blocked": () => "Some data in the cluster storage is unavailable",
  "storage-check": ({ item = "" }) => formatCheckTitle(item),
  "storage-daemon": ({ subject, where }) => `Storage ${subject} on ${where} keeps failing`,
  "storage-degraded": () => "The cluster storage is degraded",
  "storage-disk-down": ({ subject, where }) => `Storage ${subject} on ${where} is down`,
  "storage-disk-full": ({ subject, where }) => `Storage ${subject} on ${where} is too full to start`,
  "storage-disk-slow": ({ subject, where }) => `Storage ${subject} on ${where} is slow`,
  "storage-disk-out": ({ subject, where }) => `Storage ${subject} on ${where} is out of service`,
  "storage-disk-smart": ({ subject, where }) => `Storage ${subject} on ${where} has SMART warnings`,
  "storage-few-monitors": () => "The cluster storage has too few monitors",
  "storage-full": () => "The cluster storage is full",
  "storage-headroom": () => "The cluster storage is low on space to heal after a failure",
  "storage-link": () => "A link of the storage network has failed",
  "storage-monitor": ({ where }) => `The storage monitor on ${where} is out of quorum`,
  "storage-nearly-full": () => "The cluster storage is nearly full",
  "storage-offline": ({ where }) => `The storage on ${where} is offline`,
  "storage-packet-loss": () => "The storage network is losing packets",
  "storage-rolled-back": () => "The data in the cluster storage may have been rolled back",
  "storage-single-replica": () => "The cluster storage accepts writes to a single replica",
  "storage-stale": () => "The status of the cluster storage is out of date",
  "storage-two-replicas": () => "Some volumes have only two replicas",
  "storage-unavailable": () => "The cluster storage is not responding",
  "storage-unsupported": () => "The installed Ceph version is not supported",
  "storage-versions": () => "The nodes have different Ceph versions",
  "storage-zones": () => "The replicas of the cluster storage are not spread over the zones",
  unasked: ({ where }) => `Node ${where} could not be inspected`,
  "undo-fails": ({ subject }) => `Rollback is failing in ${subject}`,
  "vm-failed": ({ name }) => `VM ${name} failed`,
  "vm-sigstop": ({ name }) => `VM ${name} is frozen`,
  "vm-stranded": ({ name }) => `VM ${name} cannot restart`,
  web: ({ where }) => `The web UI is down on ${where}`,
} satisfies Record<string, (values: TitleValues) => string>;

/** A sentence without a final period, such as "Node n2 was fenced". An unknown code, from a newer node, falls back to the subject. */
export function formatTitle(values: TitleValues): string {
  const { problem, subject, where } = values;
  return Object.hasOwn(TITLES, problem) ? TITLES[problem as keyof typeof TITLES](values) : `${subject} (${where})`;
}
