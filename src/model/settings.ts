import { either, number, record, type Schema, text } from "../base/schema.ts";
import { formatDurationExact } from "../base/units.ts";
import { PRICE_SETTING_RULES } from "./pricing/settings.ts";
import { NETWORK_SETTING_RULES } from "./network/settings.ts";
import { choice, duration, numberAmong, numberWithin, type SettingRule } from "./setting-rule.ts";

/** Cluster-wide settings, held in the replicated state and changed live by `roost settings set KEY VALUE`. */
export type Settings = { -readonly [Key in SettingKey]: SettingValue<(typeof RULES)[Key]> };
export type SettingKey = keyof typeof RULES;
type SettingValue<Rule> = Rule extends { kind: "number" } ? number : Rule extends { choices: readonly (infer Choice)[] } ? Choice : string;

/** Accepts any keys and values. `parseSetting` validates them. */
export const partialSettingsSchema = record(either(text, number)) as unknown as Schema<Partial<Settings>>;

/** The settings that a vdc can override. */
export type VdcSettings = Partial<Pick<Settings, "scheduler.scoring" | "scheduler.rank">>;

const RULES = {
  "ha.heartbeatMs": { ...duration("500ms", { min: "100ms", max: "10s" }), about: "Interval between node heartbeats." },
  "ha.claimMs": {
    ...duration("4s", { min: "1s", max: "10m" }),
    about:
      "How long a node may keep running its HA-protected VMs after its last acknowledged heartbeat. Must be long enough for a leader election, a brief stall and one heartbeat interval.",
  },
  "ha.marginMs": {
    ...duration("250ms", { min: "10ms", max: "1m" }),
    about:
      "Extra time to wait after a node's claim expires before its VMs fail over. This allows for clock drift of up to ha.marginMs / ha.claimMs (6% by default).",
  },
  "ha.killLeadMs": {
    ...duration("500ms", { min: "50ms", max: "1m" }),
    about:
      "How far ahead of claim expiry a node starts killing its own HA-protected VMs after losing contact with the leader (self-fencing).",
  },
  "ha.onQuorumLoss": {
    ...choice("freeze", ["freeze", "kill"]),
    storedOnlyIfSet: true,
    about:
      "What happens to an HA-protected VM when its node loses quorum and its claim expires. `freeze` pauses the VM and resumes it if quorum " +
      "returns soon. `kill` terminates it. A VM can override this with on-quorum-loss.",
  },
  "ha.freezeMs": {
    ...duration("65m", { min: "1s", max: "1d" }),
    storedOnlyIfSet: true,
    about:
      "How long a VM may stay frozen. After that it is killed, and it restarts once quorum returns. The default covers a network outage of an hour, and the time that the nodes need to reconnect.",
  },
  "ha.waitMs": {
    ...duration("0s", { min: "0s", max: "1d" }),
    storedOnlyIfSet: true,
    about:
      "How long the frozen VMs of an unreachable node wait for it after its claims have expired. They resume if it returns in time, but a failed host's VMs fail over this much later. The wait ends at ha.freezeMs, and as soon as the node's fence devices do not report that it is on.",
  },
  "ha.replicaAfterMs": {
    ...duration("2m", { min: "0s", max: "1d" }),
    storedOnlyIfSet: true,
    about: "How long a node must be down before its VMs fail over to their disk replicas. If it returns earlier, they lose no data.",
  },
  "ha.suspectMs": {
    ...duration("1500ms", { min: "200ms", max: "10m" }),
    about: "Time without heartbeats after which a node is shown as unreachable.",
  },
  "ha.restartsInPlace": {
    ...numberWithin(3, { min: 0, max: 100 }),
    about: "Number of failed starts on one node before another node is tried.",
  },
  "ha.maxFailures": {
    ...numberWithin(6, { min: 1, max: 1_000 }),
    about: "Number of consecutive failed starts after which a VM is marked as failed and no longer retried.",
  },
  "ha.fence": {
    ...choice("needed", ["never", "needed", "first"]),
    about:
      "When to power off an unreachable node with its fence devices. `needed`: only if its HA-protected VMs cannot fail over otherwise (the node has no guardian, or a VM sets on-quorum-loss: keep). `first`: whenever it has an HA-protected VM. `never`: only when you run `roost node fence`.",
  },
  "ha.fenceAfterMs": {
    ...duration("5s", { min: "0s", max: "1h" }),
    about:
      "Time without heartbeats after which a node is powered off, if ha.fence allows it. The leader waits longer during a planned restart.",
  },
  "ha.tolerate": {
    ...numberAmong(0, [0, 1, 2, 3]),
    about:
      "Number of simultaneous node failures to reserve failover capacity for. VMs that would use the reserved capacity stay pending. 0 reserves nothing.",
  },
  "ha.tolerateZones": {
    ...numberAmong(0, [0, 1]),
    about: "Set to 1 to also reserve capacity for the failure of any one zone.",
  },
  "scheduler.enabled": {
    ...choice("on", ["on", "off"]),
    about:
      "Whether VMs are placed automatically. When off, they stay pending until you run `roost vm start VM --node NODE` or an external scheduler places them. Failover is not affected.",
  },
  "raft.voters": {
    ...numberAmong(5, [1, 3, 5, 7]),
    about: "Number of voters: 1, 3, 5 or 7. A cluster with fewer nodes has fewer voters.",
  },
  "raft.replaceVoterMs": {
    ...duration("5m", { min: "1s", max: "1d" }),
    about: "How long a voter may be unreachable before a healthy node replaces it, if one is available.",
  },
  "scheduler.scoring": {
    ...choice("balance", ["balance", "even", "consolidate", "rank"]),
    about:
      "How the scheduler chooses a node. `balance` spreads VMs across nodes, `even` spreads memory and vCPUs separately, `consolidate` packs VMs onto as few nodes as possible, and `rank` picks the node with the highest scheduler.rank. A VM's own rank expression takes precedence.",
  },
  "scheduler.rank": {
    kind: "rank",
    initial: "freeMemoryMib",
    about: "Expression that ranks the nodes when scheduler.scoring is rank. See `roost docs expressions`.",
  },
  "scheduler.memoryRatio": {
    ...numberWithin(1, { min: 0.1, max: 16 }),
    about:
      "Memory overcommit ratio: how much memory can be allocated to VMs, as a multiple of the physical memory left after the node's reserve.",
  },
  "scheduler.cpuRatio": {
    ...numberWithin(0, { min: 0, max: 1_000 }),
    about: "CPU overcommit ratio: vCPUs per logical CPU. 0 means no limit.",
  },
  "scheduler.retryMs": {
    ...duration("30s", { min: "100ms", max: "10m" }),
    about: "Maximum delay before the scheduler retries a pending VM.",
  },
  "rebalance.mode": {
    ...choice("recommend", ["off", "recommend", "automatic"]),
    storedOnlyIfSet: true,
    about: "Whether migrations that relieve overloaded nodes are recommended by `roost cluster rebalance`, or also run automatically.",
  },
  "rebalance.cpuPercent": {
    ...numberWithin(75, { min: 1, max: 100 }),
    storedOnlyIfSet: true,
    about: "Measured CPU utilization above which a node is overloaded.",
  },
  "rebalance.memoryPercent": {
    ...numberWithin(90, { min: 1, max: 100 }),
    storedOnlyIfSet: true,
    about: "Measured memory utilization above which a node is overloaded.",
  },
  "rebalance.windowMs": {
    ...duration("30m", { min: "1m", max: "1d" }),
    storedOnlyIfSet: true,
    about: "How long an overload must last before VMs are migrated. A migrated VM then stays on its node for four times as long.",
  },
  "state.eventsKept": {
    ...numberWithin(20_000, { min: 100, max: 1_000_000 }),
    about: "Number of events to retain for clients that follow them. The activity timeline keeps this many notable events too.",
  },
  "scheduler.historyMib": {
    ...numberWithin(16, { min: 0, max: 256 }),
    about: "Amount of history to retain for explaining and replaying placement decisions. 0 disables the history.",
  },
  "raft.checkpointMbps": {
    ...numberWithin(400, { min: 1, max: 100_000 }),
    about:
      "Bandwidth limit, in Mbit/s, for sending a full copy of the state (a checkpoint) to a node that has fallen too far behind. It also limits how fast that node writes the copy to disk.",
  },
  "state.verifyMs": {
    ...duration("1h", { min: "0s", max: "7d" }),
    about: "How often the state is compared across nodes, as with `roost cluster verify`. 0 disables the check.",
  },
  "state.backupMs": {
    ...duration("1d", { min: "0s", max: "30d" }),
    storedOnlyIfSet: true,
    about:
      "How often the cluster state is backed up to `--backup-to`, and into the first backup store even if nothing has changed. 0 disables all automatic state backups. An alert is raised when the latest backup is older than twice this interval.",
  },
  "usage.everyMs": {
    ...duration("5s", { min: "1s", max: "1m" }),
    storedOnlyIfSet: true,
    about:
      "How often nodes sample host and VM resource usage. With thousands of VMs, a longer interval reduces the load on the hypervisors.",
  },
  ...NETWORK_SETTING_RULES,
  "node.certificateMs": {
    ...duration("1 year", { min: "10s", max: "5 years" }),
    about:
      "Lifetime of node certificates. A change applies at each node's next renewal, which happens when 25% to 40% of the lifetime remains.",
  },
  "vm.bootTimeoutMs": {
    ...duration("2m", { min: "1s", max: "1h" }),
    about: "Timeout for preparing and starting a VM.",
  },
  "vm.migrateTimeoutMs": {
    ...duration("30m", { min: "1s", max: "1d" }),
    about: "Timeout for a live migration, and for suspending or resuming a VM. When it expires, the VM stays as it was.",
  },
  "vm.migrateDowntimeMs": {
    ...duration("300ms", { min: "10ms", max: "1m" }),
    about:
      "How long a guest may be paused at the end of a live migration. A guest that writes to memory too fast to meet this target is throttled.",
  },
  "vm.migrateMaxDowntimeMs": {
    ...duration("2s", { min: "10ms", max: "1m" }),
    storedOnlyIfSet: true,
    about: "Limit up to which `vm.migrateDowntimeMs` is raised for a guest that is throttled by 70% or more.",
  },
  "vm.migrateThrottleTimeoutMs": {
    ...duration("1m", { min: "10s", max: "1h" }),
    storedOnlyIfSet: true,
    about: "How long a live migration may throttle a guest by 90% or more. When it expires, the VM stays on its node at full speed.",
  },
  "vm.migrateMibps": {
    ...numberWithin(0, { min: 0, max: 100_000 }),
    about: "Bandwidth limit for each live migration. 0 means no limit.",
  },
  "vm.migrateStreams": {
    ...numberAmong(0, [0, 1, 2, 3, 4]),
    storedOnlyIfSet: true,
    about: "Number of parallel connections for each live migration. 0 chooses by the size of the VM and the number of cores of both nodes.",
  },
  "transfer.maxMibps": {
    ...numberWithin(0, { min: 0, max: 100_000 }),
    storedOnlyIfSet: true,
    about: "Bandwidth limit for all guest memory, disks and images that one node sends to other nodes. 0 means no limit.",
  },
  "transfer.network": {
    kind: "cidr",
    initial: "",
    storedOnlyIfSet: true,
    about:
      "Subnet that carries guest memory, disks and images between nodes. Every node needs an address in it. If empty, nodes use their cluster addresses.",
  },
  "vm.shutdownTimeoutMs": {
    ...duration("2m", { min: "1s", max: "1h" }),
    about: "How long a guest may take to shut down before the request counts as failed.",
  },
  "vm.configureTimeoutMs": {
    ...duration("10m", { min: "1s", max: "1d" }),
    about: "Timeout for preparing or deleting a VM's disks.",
  },
  "vm.operationTimeoutMs": {
    ...duration("15s", { min: "1s", max: "10m" }),
    about: "Timeout for quick operations: force stop, force restart, pause, unpause and requests to the guest.",
  },
  "vm.execRole": {
    ...choice("operator", ["operator", "admin", "none"]),
    storedOnlyIfSet: true,
    about: "The role that `roost vm exec` and `roost vm cp` require, in the VM's vdc or in the cluster. With `none`, nobody can use them.",
  },
  "vm.sshKeys": {
    kind: "keys",
    initial: "",
    storedOnlyIfSet: true,
    about: "SSH public keys that cloud-init installs in every guest at first boot, in all vdcs, in addition to the VM's own keys.",
  },
  "volume.importTimeoutMs": {
    ...duration("6h", { min: "1s", max: "7d" }),
    storedOnlyIfSet: true,
    about: "Timeout for importing an image into a pool, including the download.",
  },
  "storage.minReplicas": {
    ...numberAmong(2, [1, 2]),
    storedOnlyIfSet: true,
    about:
      "Fewest replicas with which the cluster storage serves I/O. With 1, every volume accepts writes while a single replica is left, and loses them if that disk fails.",
  },
  "tasks.kept": {
    ...numberWithin(10_000, { min: 10, max: 1_000_000 }),
    about: "Number of finished tasks to retain. The oldest are deleted first.",
  },
  "tasks.stallMs": {
    ...duration("5m", { min: "10s", max: "1d" }),
    storedOnlyIfSet: true,
    about:
      "How long a task may make no progress before it raises an alert and loses its slot. A backup that waits three times as long for a node that is down fails.",
  },
  "trash.keepMs": {
    ...duration("1d", { min: "0s", max: "1 year" }),
    about: "How long deleted VMs, volumes and backups, and expired backups and snapshots, stay in the trash. 0 deletes them immediately.",
  },
  "host.onShutdown": {
    ...choice("migrate", ["migrate", "shutdown", "leave"]),
    storedOnlyIfSet: true,
    about:
      "What a node does with its VMs when its host shuts down. `migrate` live-migrates them where possible and shuts down the rest. " +
      "`shutdown` shuts them all down. `leave` lets the host's service manager stop them. HA-protected VMs always restart on another node.",
  },
  "host.shutdownLimitMs": {
    ...duration("3m", { min: "1s", max: "8m" }),
    storedOnlyIfSet: true,
    about:
      "Timeout for each phase of a host shutdown: migrating VMs, shutting down the remaining guests, and waiting for the cluster storage.",
  },
  "ha.openSession": {
    ...numberWithin(16, { min: 1, max: 1_000 }),
    about: "Maximum number of concurrent failovers per node, capped at its CPU count. Failovers do not count toward openSession.",
  },
  openSession: {
    ...numberWithin(2, { min: 1, max: 1_000 }),
    about:
      "Maximum number of concurrent jobs per node, capped at its CPU count. To set it for one driver, add the driver as a prefix: libvirt.openSession.",
  },
  "openSession.byvdc": {
    ...choice("false", ["true", "false"]),
    about:
      "Apply the openSession limit to each vdc separately, with no overall limit. Requires a network device, or a driver that supports vdcs.",
  },
  "openSession.faststatechanges": {
    ...choice("false", ["true", "false"]),
    about:
      "Count only disk preparation and deletion toward the openSession limit, so that starts, stops, pauses and restarts are never queued.",
  },
  "device.openSession": {
    ...numberWithin(2, { min: 1, max: 1_000 }),
    about:
      "Maximum number of concurrent jobs per network device and node. To set it for one device, add firewall, nat or load-balancer as a prefix: nat.device.openSession.",
  },
  "device.openSession.byvdc": {
    ...choice("false", ["true", "false"]),
    about: "Apply device.openSession to each vdc separately.",
  },
  "backup.timeoutMs": {
    ...duration("3d", { min: "1s", max: "21d" }),
    storedOnlyIfSet: true,
    about: "Timeout for backing up one VM, and for scanning, verifying or collecting the garbage of a backup store.",
  },
  "backup.openSession": {
    ...numberWithin(2, { min: 1, max: 1_000 }),
    about: "Maximum number of concurrent backups and verifications per backup store.",
  },
  "backup.openSession.byvdc": {
    ...choice("false", ["true", "false"]),
    about: "Apply backup.openSession to each vdc separately.",
  },
  ...PRICE_SETTING_RULES,
  "opennebula.xmlrpc": {
    ...choice("off", ["on", "off"]),
    storedOnlyIfSet: true,
    about: "Serve OpenNebula's XML-RPC API at /RPC2 on the port of the web UI.",
  },
  "bench.enabled": {
    ...choice("false", ["true", "false"]),
    about: "Enable the key-value store that `roost cluster bench` uses. Its rows remain in the cluster state.",
  },
} as const satisfies Record<string, SettingRule>;

/** One rule for each key: its default, its bounds, and the text of `roost settings show`. */
export const SETTING_RULES: Record<SettingKey, SettingRule> = RULES;
export const SETTING_KEYS = Object.keys(SETTING_RULES) as SettingKey[];

const DEFAULTS = pickDefaults(SETTING_KEYS) as Settings;

export function defaultSettings(): Settings {
  return { ...DEFAULTS };
}

/** All settings of a cluster, with defaults filled in. */
export function resolveSettings(cluster: { settings: Settings } | null | undefined): Settings {
  return { ...DEFAULTS, ...cluster?.settings };
}

/** The settings in a new cluster's row. */
export function storedDefaults(): Settings {
  return pickDefaults(SETTING_KEYS.filter((key) => !isUnsettable(key))) as Settings;
}

/** True if it may be absent from the cluster row. */
export function isUnsettable(key: SettingKey): boolean {
  return SETTING_RULES[key].storedOnlyIfSet === true;
}

/** Related settings that `roost settings profile` changes atomically, because the intermediate combinations would conflict. */
export const SETTING_PROFILES: Readonly<Record<string, { about: string; values: Partial<Settings> }>> = {
  default: {
    about: "A failed node's VMs restart on other nodes within 4.75s.",
    values: pickDefaults(["ha.heartbeatMs", "ha.claimMs", "ha.marginMs", "ha.killLeadMs", "ha.suspectMs", "ha.fenceAfterMs"]),
  },
  aggressive: {
    // 1800 + 120 + 500 = 2420 ms. A small host cannot start all its VMs at the same time; the rest up to 3 s is for those that start second.
    // The margin covers about the same difference in clock rates as the default's: (120 − 50) / 1800 against (250 − 50) / 4000, with a
    // guardian that looks every 50 ms.
    about:
      "Failover within 2.5s. Requires nodes started with `--raft-tick-ms 50` (elections take up to 1s), a local network, and a watchdog timeout of 1s.",
    values: {
      "ha.heartbeatMs": 250,
      "ha.claimMs": 1_800,
      "ha.marginMs": 120,
      "ha.killLeadMs": 400,
      "ha.suspectMs": 750,
      ...pickDefaults(["ha.fenceAfterMs"]),
    },
  },
  relaxed: {
    about: "Failover within 22s. VMs keep running through a network outage of 12s, such as an LACP or RSTP failover.",
    values: {
      ...pickDefaults(["ha.heartbeatMs", "ha.suspectMs"]),
      "ha.claimMs": 20_000,
      "ha.marginMs": 1_100,
      "ha.killLeadMs": 2_000,
      "ha.fenceAfterMs": 20_000,
    },
  },
};

/**
 * The values that applying a profile sets. The fencing delay depends on the site's devices too, so one that the operator has chosen stays,
 * unless the profile needs a longer one.
 */
export function resolveProfile(values: Partial<Settings>, current: Settings): Partial<Settings> {
  const key = "ha.fenceAfterMs";
  if (Object.values(SETTING_PROFILES).some((profile) => profile.values[key] === current[key])) return values;
  const neededMs = values[key] === SETTING_RULES[key].initial ? 0 : (values[key] ?? 0);
  return { ...values, [key]: Math.max(current[key], neededMs) };
}

function pickDefaults(keys: readonly SettingKey[]): Partial<Settings> {
  return Object.fromEntries(keys.map((key) => [key, SETTING_RULES[key].initial]));
}

/** Keys that a vdc can set for itself. */
export const VDC_SETTING_KEYS: readonly SettingKey[] = ["scheduler.scoring", "scheduler.rank"];
const VDC_NAME = /^[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?$/;

/** Why a vdc of that name cannot have this setting; null if it can. */
export function validateVdcSetting(key: SettingKey, vdc: string): { field: string; message: string } | null {
  if (!VDC_SETTING_KEYS.includes(key))
    return { field: "key", message: `${key} applies to the whole cluster; a vdc can only override ${VDC_SETTING_KEYS.join(", ")}` };
  return VDC_NAME.test(vdc) ? null : { field: "vdc", message: `expected a vdc name, not ${JSON.stringify(vdc)}` };
}

/** Checks the constraints between settings, and describes the first that is violated. */
export function findSettingsConflict(settings: Settings): string | null {
  const claim = settings["ha.claimMs"];
  const heartbeat = settings["ha.heartbeatMs"];
  if (claim < 4 * heartbeat)
    return `ha.claimMs (${formatDurationExact(claim)}) must be at least 4 times ha.heartbeatMs (${formatDurationExact(heartbeat)})`;
  if (settings["ha.suspectMs"] < 2 * heartbeat)
    return `ha.suspectMs (${formatDurationExact(settings["ha.suspectMs"])}) must be at least twice ha.heartbeatMs (${formatDurationExact(heartbeat)})`;
  if (settings["ha.killLeadMs"] * 2 > claim)
    return `ha.killLeadMs (${formatDurationExact(settings["ha.killLeadMs"])}) must be at most half of ha.claimMs (${formatDurationExact(claim)})`;
  if (settings["ha.marginMs"] < claim * 0.01)
    return `ha.marginMs (${formatDurationExact(settings["ha.marginMs"])}) must be at least 1% of ha.claimMs (${formatDurationExact(claim)})`;
  if (settings["rebalance.windowMs"] < 12 * settings["usage.everyMs"])
    return `rebalance.windowMs (${formatDurationExact(settings["rebalance.windowMs"])}) must be at least 12 times usage.everyMs (${formatDurationExact(settings["usage.everyMs"])})`;
  return null;
}
