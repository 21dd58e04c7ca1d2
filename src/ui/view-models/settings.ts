/** How the web UI groups, labels and formats the cluster's settings. Their rules and descriptions are in model/settings.ts. */
import { formatDurationExact, formatMib, formatSetting } from "../../base/units.ts";
import type { SettingKey, Settings } from "../../model/settings.ts";
import { formatNumber } from "../format/text.ts";
import { formatRate } from "../../model/pricing/money.ts";

/** In page order, each with its page in the documentation. */
export const SETTING_GROUPS = {
  "High availability": "how-to/ha",
  Scheduling: "explanation/scheduler",
  VMs: "how-to/guests",
  "Migration and host shutdown": "how-to/migrate-vms",
  Networking: "how-to/networks",
  Pricing: "how-to/quotas#pricing",
  Cluster: "explanation/components",
  Concurrency: "explanation/tasks",
} as const;

interface SettingDisplay {
  group: keyof typeof SETTING_GROUPS;
  label: string;
  /** Folded away unless it was changed. */
  advanced?: true;
  /** Labels of the allowed values, if it is picked from a list. */
  choices?: Readonly<Record<string, string>>;
  /** What the value 0 means. */
  zero?: string;
  /** The unit of a number whose key does not imply one. */
  unit?: string;
}

/** A setting that is one of a few strings needs a label for each of them. */
type RequiredChoices<Value> = string extends Value ? unknown : [Value] extends [string] ? { choices: Record<Value, string> } : unknown;

const ha = { group: "High availability" } as const;
const scheduling = { group: "Scheduling" } as const;
const vms = { group: "VMs" } as const;
const migration = { group: "Migration and host shutdown" } as const;
const networking = { group: "Networking" } as const;
const pricing = { group: "Pricing" } as const;
const cluster = { group: "Cluster" } as const;
const concurrency = { group: "Concurrency", advanced: true } as const;
const advanced = true;
const YES_NO = { true: "Yes", false: "No" };

/** In page order within each group. */
const DISPLAY: { readonly [Key in SettingKey]: SettingDisplay & RequiredChoices<Settings[Key]> } = {
  "ha.tolerate": { ...ha, label: "Reserve capacity for node failures", choices: { 0: "None", 1: "1 node", 2: "2 nodes", 3: "3 nodes" } },
  "ha.tolerateZones": { ...ha, label: "Reserve capacity for a zone failure", choices: { 0: "No", 1: "Yes" } },
  "ha.waitMs": { ...ha, label: "Wait for an unreachable node" },
  "ha.replicaAfterMs": { ...ha, label: "Replica failover delay" },
  "storage.minReplicas": { ...ha, advanced, label: "Minimum replicas for storage I/O", choices: { 1: "1 (risks data loss)", 2: "2" } },
  "ha.onQuorumLoss": { ...ha, label: "On quorum loss", choices: { freeze: "Freeze VMs", kill: "Stop VMs" } },
  "ha.fence": { ...ha, label: "Use fence devices", choices: { never: "Manual only", needed: "When needed", first: "Always" } },
  "ha.fenceAfterMs": { ...ha, advanced, label: "Fencing delay" },
  "ha.freezeMs": { ...ha, advanced, label: "Maximum freeze time" },
  "ha.heartbeatMs": { ...ha, advanced, label: "Heartbeat interval" },
  "ha.suspectMs": { ...ha, advanced, label: "Time until a node is marked unreachable" },
  "ha.claimMs": { ...ha, advanced, label: "Claim duration" },
  "ha.marginMs": { ...ha, advanced, label: "Clock drift margin" },
  "ha.killLeadMs": { ...ha, advanced, label: "Self-fencing lead time" },
  "ha.restartsInPlace": { ...ha, advanced, label: "Start attempts per node" },
  "ha.maxFailures": { ...ha, advanced, label: "Maximum failed starts" },

  "scheduler.scoring": {
    ...scheduling,
    label: "Placement strategy",
    choices: { balance: "Balance load", even: "Spread CPU and memory evenly", consolidate: "Consolidate", rank: "Custom rank expression" },
  },
  "scheduler.memoryRatio": { ...scheduling, label: "Memory overcommit ratio" },
  "scheduler.cpuRatio": { ...scheduling, label: "CPU overcommit ratio", zero: "Unlimited" },
  "rebalance.mode": { ...scheduling, label: "Rebalancing", choices: { off: "Off", recommend: "Recommend", automatic: "Automatic" } },
  "rebalance.cpuPercent": { ...scheduling, advanced, label: "CPU threshold for rebalancing (%)" },
  "rebalance.memoryPercent": { ...scheduling, advanced, label: "Memory threshold for rebalancing (%)" },
  "rebalance.windowMs": { ...scheduling, advanced, label: "Measurement window for rebalancing" },
  "scheduler.enabled": { ...scheduling, advanced, label: "Automatic placement", choices: { on: "On", off: "Off" } },
  "scheduler.rank": { ...scheduling, advanced, label: "Rank expression" },
  "scheduler.retryMs": { ...scheduling, advanced, label: "Retry interval for pending VMs" },
  "scheduler.historyMib": { ...scheduling, advanced, label: "Decision history size", zero: "Off" },

  "vm.execRole": {
    ...vms,
    label: "Role for commands and files in guests",
    choices: { operator: "Operator", admin: "Admin", none: "Nobody" },
  },
  "vm.sshKeys": { ...vms, label: "SSH keys for all VMs" },
  "trash.keepMs": { ...vms, label: "Trash retention", zero: "Delete immediately" },
  "vm.shutdownTimeoutMs": { ...vms, label: "Shutdown timeout" },
  "vm.bootTimeoutMs": { ...vms, advanced, label: "Start timeout" },
  "vm.configureTimeoutMs": { ...vms, advanced, label: "Disk setup timeout" },
  "vm.operationTimeoutMs": { ...vms, advanced, label: "Operation timeout" },
  "volume.importTimeoutMs": { ...vms, advanced, label: "Image import timeout" },
  "backup.timeoutMs": { ...vms, label: "Backup timeout" },

  "vm.migrateStreams": { ...migration, label: "Parallel migration connections", zero: "Automatic" },
  "transfer.maxMibps": { ...migration, label: "Transfer bandwidth limit per node", zero: "Unlimited" },
  "transfer.network": { ...migration, label: "Migration network" },
  "vm.migrateMibps": { ...migration, label: "Migration bandwidth limit", zero: "Unlimited" },
  "host.onShutdown": {
    ...migration,
    label: "On host shutdown",
    choices: { migrate: "Migrate VMs", shutdown: "Shut down VMs", leave: "Let the host stop VMs" },
  },
  "vm.migrateDowntimeMs": { ...migration, advanced, label: "Target migration downtime" },
  "vm.migrateMaxDowntimeMs": { ...migration, advanced, label: "Maximum migration downtime" },
  "vm.migrateThrottleTimeoutMs": { ...migration, advanced, label: "Migration throttle timeout" },
  "vm.migrateTimeoutMs": { ...migration, advanced, label: "Migration timeout" },
  "host.shutdownLimitMs": { ...migration, advanced, label: "Host shutdown timeout" },

  "network.transit": { ...networking, label: "Routing between a host's networks", choices: { block: "Block", allow: "Allow" } },
  "network.encryption": { ...networking, label: "Encryption between nodes", choices: { none: "None", wireguard: "WireGuard" } },
  "network.allowToNodes": { ...networking, advanced, label: "VM access to nodes" },
  "network.allowToPoolServers": { ...networking, advanced, label: "VM access to storage servers" },
  "network.connectionsPerNic": { ...networking, advanced, label: "Connections per NIC", zero: "No limit" },
  "network.stillInUse": { ...networking, advanced, label: "Old addresses that are still in use" },
  "network.tenantRange": { ...networking, advanced, label: "Address range for tenant networks" },
  "network.allowToPowerDevices": { ...networking, advanced, label: "VM access to fence devices" },

  "price.currency": { ...pricing, label: "Currency" },
  "price.cpuHour": { ...pricing, label: "Price per vCPU and hour", zero: "Free" },
  "price.memoryGibHour": { ...pricing, label: "Price per GiB of memory and hour", zero: "Free" },
  "price.storageGibMonth": { ...pricing, label: "Price per GiB of storage and month", zero: "Free" },
  "price.poolGibMonth": { ...pricing, label: "Storage prices of specific pools" },
  "price.addressHour": { ...pricing, label: "Price per LAN address and hour", zero: "Free" },

  "raft.voters": { ...cluster, label: "Number of voters", choices: { 1: "1", 3: "3", 5: "5", 7: "7" } },
  "state.backupMs": { ...cluster, label: "State backup interval", zero: "Never" },
  "raft.replaceVoterMs": { ...cluster, advanced, label: "Voter replacement delay" },
  "raft.checkpointMbps": { ...cluster, advanced, label: "Checkpoint bandwidth limit", unit: "Mbit/s" },
  "state.verifyMs": { ...cluster, advanced, label: "State verification interval", zero: "Never" },
  "state.eventsKept": { ...cluster, advanced, label: "Event history size" },
  "tasks.stallMs": { ...cluster, advanced, label: "Task stall alert delay" },
  "tasks.kept": { ...cluster, advanced, label: "Task history size" },
  "usage.everyMs": { ...cluster, advanced, label: "Usage sampling interval" },
  "node.certificateMs": { ...cluster, advanced, label: "Node certificate lifetime" },
  "opennebula.xmlrpc": { ...cluster, advanced, label: "OpenNebula XML-RPC API", choices: { on: "On", off: "Off" } },
  "bench.enabled": { ...cluster, advanced, label: "Allow benchmarks", choices: { true: "On", false: "Off" } },

  openSession: { ...concurrency, label: "Concurrent jobs per node" },
  "openSession.byvdc": { ...concurrency, label: "Separate node limit for each vdc", choices: YES_NO },
  "openSession.faststatechanges": { ...concurrency, label: "Exempt starts and stops from the limit", choices: YES_NO },
  "ha.openSession": { ...concurrency, label: "Concurrent failovers per node" },
  "device.openSession": { ...concurrency, label: "Concurrent jobs per network device" },
  "device.openSession.byvdc": { ...concurrency, label: "Separate device limit for each vdc", choices: YES_NO },
  "backup.openSession": { ...concurrency, label: "Concurrent jobs per backup store" },
  "backup.openSession.byvdc": { ...concurrency, label: "Separate backup limit for each vdc", choices: YES_NO },
};

/** The API also lists per-driver limits such as `libvirt.openSession`, and a newer node may have other settings. */
export function settingDisplay(key: string): SettingDisplay {
  if (Object.hasOwn(DISPLAY, key)) return DISPLAY[key as SettingKey];
  return { ...(key.includes("openSession") ? concurrency : cluster), advanced, label: key };
}

const ORDER = new Map(Object.keys(DISPLAY).map((key, i) => [key, i]));

export function bySettingOrder(a: { key: string }, b: { key: string }): number {
  return (ORDER.get(a.key) ?? ORDER.size) - (ORDER.get(b.key) ?? ORDER.size);
}

export function formatSettingValue(key: string, value: string): string {
  const { choices = {}, zero, unit } = settingDisplay(key);
  const label = Object.hasOwn(choices, value) ? choices[value] : value === "0" ? zero : undefined;
  if (label !== undefined) return label;
  if (value === "") return "None";
  const count = Number(value);
  if (Number.isNaN(count)) return formatSetting(key, value);
  if (key.startsWith("price.")) return formatRate(count);
  if (key.endsWith("Ms")) return formatDurationExact(count);
  if (/Mib(ps)?$/.test(key)) return `${formatMib(count)}${key.endsWith("ps") ? "/s" : ""}`;
  return unit === undefined ? formatNumber(count) : `${formatNumber(count)} ${unit}`;
}

interface Unit {
  /** What `roost settings set` accepts after the number. */
  suffix: string;
  label: string;
  /** In the unit in which the setting is stored. */
  size: number;
}

const DURATION_UNITS: readonly Unit[] = [
  { suffix: "ms", label: "milliseconds", size: 1 },
  { suffix: "s", label: "seconds", size: 1_000 },
  { suffix: "m", label: "minutes", size: 60_000 },
  { suffix: "h", label: "hours", size: 3_600_000 },
  { suffix: "d", label: "days", size: 86_400_000 },
];

/** The units in which a setting can be entered, smallest first. Empty for a setting without one. */
export function settingUnits(key: string): readonly Unit[] {
  if (key.endsWith("Ms")) return DURATION_UNITS;
  if (!/Mib(ps)?$/.test(key)) return [];
  const per = key.endsWith("ps") ? "/s" : "";
  return ["MiB", "GiB"].map((name, i) => ({ suffix: name + per, label: name + per, size: 1024 ** i }));
}
