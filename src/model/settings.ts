import { either, number, record, type Schema, text } from "../base/schema.ts";
import { formatDurationExact } from "../base/units.ts";
import { PRICE_SETTING_RULES } from "./pricing/settings.ts";
import { NETWORK_SETTING_RULES } from "./network/settings.ts";
import type { SettingRule } from "./setting-rule.ts";

/** Cluster-wide settings, held in the replicated state and changed live by `roost settings set KEY VALUE`. */
export type Settings = { -readonly [Key in SettingKey]: SettingValue<(typeof RULES)[Key]> };
export type SettingKey = keyof typeof RULES;
type SettingValue<Rule> = Rule extends { kind: "number" } ? number : Rule extends { choices: readonly (infer Choice)[] } ? Choice : string;

/** Accepts any keys and values, because a newer version may have more. `parseSetting` validates them. */
export const partialSettingsSchema = record(either(text, number)) as unknown as Schema<Partial<Settings>>;

/** The settings that a vdc can override. */
export type VdcSettings = Partial<Pick<Settings, "scheduler.scoring" | "scheduler.rank">>;

const RULES = {
  "ha.heartbeatMs": { kind: "number", initial: 500, min: 100, max: 10_000, about: "Interval between node heartbeats." },
  "ha.claimMs": {
    kind: "number",
    initial: 4_000,
    min: 1_000,
    max: 600_000,
    about:
      "How long a node may keep running its HA-protected VMs after its last acknowledged heartbeat. Must be long enough for a leader election, a brief stall and one heartbeat interval.",
  },
  "ha.marginMs": {
    kind: "number",
    initial: 250,
    min: 10,
    max: 60_000,
    about:
      "Extra time to wait after a node's claim expires before its VMs fail over. This allows for clock drift of up to ha.marginMs / ha.claimMs (6% by default).",
  },
  "ha.killLeadMs": {
    kind: "number",
    initial: 500,
    min: 50,
    max: 60_000,
    about:
      "How far ahead of claim expiry a node starts killing its own HA-protected VMs after losing contact with the leader (self-fencing).",
  },
  "ha.onQuorumLoss": {
    kind: "choice",
    initial: "freeze",
    choices: ["freeze", "kill"],
    storedOnlyIfSet: true,
    about:
      "What happens to an HA-protected VM when its node loses quorum and its claim expires. `freeze` pauses the VM and resumes it if quorum " +
      "returns soon. `kill` terminates it. A VM can override this with on-quorum-loss.",
  },
  "ha.freezeMs": {
    kind: "number",
    initial: 60_000,
    min: 1_000,
    max: 3_600_000,
    storedOnlyIfSet: true,
    about: "How long a VM may stay frozen. After that it is killed, and it restarts once quorum returns.",
  },
  "ha.replicaAfterMs": {
    kind: "number",
    initial: 120_000,
    min: 0,
    max: 86_400_000,
    storedOnlyIfSet: true,
    about: "How long a node must be down before its VMs fail over to their disk replicas. If it returns earlier, they lose no data.",
  },
  "ha.suspectMs": {
    kind: "number",
    initial: 1_500,
    min: 200,
    max: 600_000,
    about: "Time without heartbeats after which a node is shown as unreachable.",
  },
  "ha.restartsInPlace": {
    kind: "number",
    initial: 3,
    min: 0,
    max: 100,
    about: "Number of failed starts on one node before another node is tried.",
  },
  "ha.maxFailures": {
    kind: "number",
    initial: 6,
    min: 1,
    max: 1_000,
    about: "Number of consecutive failed starts after which a VM is marked as failed and no longer retried.",
  },
  "ha.fence": {
    kind: "choice",
    initial: "needed",
    choices: ["never", "needed", "first"],
    about:
      "When to power off an unreachable node with its fence devices. `needed`: only if its HA-protected VMs cannot fail over otherwise (the node has no guardian, or a VM sets on-quorum-loss: keep). `first`: whenever it has an HA-protected VM. `never`: only when you run `roost node fence`.",
  },
  "ha.fenceAfterMs": {
    kind: "number",
    initial: 5_000,
    min: 0,
    max: 3_600_000,
    about:
      "Time without heartbeats after which a node is powered off, if ha.fence allows it. The leader waits longer during a planned restart.",
  },
  "ha.tolerate": {
    kind: "number",
    initial: 0,
    min: 0,
    max: 3,
    among: [0, 1, 2, 3],
    about:
      "Number of simultaneous node failures to reserve failover capacity for. VMs that would use the reserved capacity stay pending. 0 reserves nothing.",
  },
  "ha.tolerateZones": {
    kind: "number",
    initial: 0,
    min: 0,
    max: 1,
    among: [0, 1],
    about: "Set to 1 to also reserve capacity for the failure of any one zone.",
  },
  "scheduler.enabled": {
    kind: "choice",
    initial: "on",
    choices: ["on", "off"],
    about:
      "Whether VMs are placed automatically. When off, they stay pending until you run `roost vm start VM --node NODE` or an external scheduler places them. Failover is not affected.",
  },
  "raft.voters": {
    kind: "number",
    initial: 5,
    min: 1,
    max: 7,
    among: [1, 3, 5, 7],
    about: "Number of voters: 1, 3, 5 or 7. A cluster with fewer nodes has fewer voters.",
  },
  "raft.replaceVoterMs": {
    kind: "number",
    initial: 300_000,
    min: 1_000,
    max: 86_400_000,
    about: "How long a voter may be unreachable before a healthy node replaces it, if one is available.",
  },
  "scheduler.scoring": {
    kind: "choice",
    initial: "balance",
    choices: ["balance", "even", "consolidate", "rank"],
    about:
      "How the scheduler chooses a node. `balance` spreads VMs across nodes, `even` spreads memory and vCPUs separately, `consolidate` packs VMs onto as few nodes as possible, and `rank` picks the node with the highest scheduler.rank. A VM's own rank expression takes precedence.",
  },
  "scheduler.rank": {
    kind: "rank",
    initial: "freeMemoryMib",
    about: "Expression that ranks the nodes when scheduler.scoring is rank. See `roost docs expressions`.",
  },
  "scheduler.memoryRatio": {
    kind: "number",
    initial: 1,
    min: 0.1,
    max: 16,
    about:
      "Memory overcommit ratio: how much memory can be allocated to VMs, as a multiple of the physical memory left after the node's reserve.",
  },
  "scheduler.cpuRatio": {
    kind: "number",
    initial: 0,
    min: 0,
    max: 1_000,
    about: "CPU overcommit ratio: vCPUs per logical CPU. 0 means no limit.",
  },
  "scheduler.retryMs": {
    kind: "number",
    initial: 30_000,
    min: 100,
    max: 600_000,
    about: "Maximum delay before the scheduler retries a pending VM.",
  },
  "state.eventsKept": {
    kind: "number",
    initial: 20_000,
    min: 100,
    max: 1_000_000,
    about: "Number of events to retain. A client that falls further behind than this must resume from the oldest retained event.",
  },
  "scheduler.historyMib": {
    kind: "number",
    initial: 16,
    min: 0,
    max: 256,
    about: "Amount of history to retain for explaining and replaying placement decisions. 0 disables the history.",
  },
  "raft.checkpointMbps": {
    kind: "number",
    initial: 400,
    min: 1,
    max: 100_000,
    about:
      "Bandwidth limit, in Mbit/s, for sending a full copy of the state (a checkpoint) to a node that has fallen too far behind. It also limits how fast that node writes the copy to disk.",
  },
  "state.verifyMs": {
    kind: "number",
    initial: 3_600_000,
    min: 0,
    max: 604_800_000,
    about: "How often the state is compared across nodes, as with `roost cluster verify`. 0 disables the check.",
  },
  "state.backupMs": {
    kind: "number",
    initial: 86_400_000,
    min: 0,
    max: 2_592_000_000,
    storedOnlyIfSet: true,
    about:
      "How often nodes with `--backup-to` back up the cluster state. 0 disables backups. An alert is raised when the latest backup is older than twice this interval.",
  },
  "usage.everyMs": {
    kind: "number",
    initial: 5_000,
    min: 1_000,
    max: 60_000,
    storedOnlyIfSet: true,
    about:
      "How often nodes sample host and VM resource usage. With thousands of VMs, a longer interval reduces the load on the hypervisors.",
  },
  ...NETWORK_SETTING_RULES,
  "node.certificateMs": {
    kind: "number",
    initial: 31_536_000_000,
    min: 10_000,
    max: 157_680_000_000,
    about:
      "Lifetime of node certificates. A change applies at each node's next renewal, which happens when 25% to 40% of the lifetime remains.",
  },
  "vm.bootTimeoutMs": {
    kind: "number",
    initial: 120_000,
    min: 1_000,
    max: 3_600_000,
    about: "Timeout for preparing and starting a VM.",
  },
  "vm.migrateTimeoutMs": {
    kind: "number",
    initial: 1_800_000,
    min: 1_000,
    max: 86_400_000,
    about: "Timeout for a live migration, and for suspending or resuming a VM. When it expires, the VM stays as it was.",
  },
  "vm.migrateDowntimeMs": {
    kind: "number",
    initial: 300,
    min: 10,
    max: 60_000,
    about:
      "Maximum time that a guest is paused at the end of a live migration. A guest that writes to memory too fast to meet this limit is throttled.",
  },
  "vm.migrateMibps": {
    kind: "number",
    initial: 0,
    min: 0,
    max: 100_000,
    about: "Bandwidth limit for each live migration. 0 means no limit.",
  },
  "vm.migrateStreams": {
    kind: "number",
    initial: 0,
    min: 0,
    max: 4,
    among: [0, 1, 2, 3, 4],
    storedOnlyIfSet: true,
    about: "Number of parallel connections for each live migration. 0 chooses by the size of the VM and the number of cores of both nodes.",
  },
  "transfer.maxMibps": {
    kind: "number",
    initial: 0,
    min: 0,
    max: 100_000,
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
    kind: "number",
    initial: 120_000,
    min: 1_000,
    max: 3_600_000,
    about: "How long a guest may take to shut down before the request counts as failed.",
  },
  "vm.configureTimeoutMs": {
    kind: "number",
    initial: 600_000,
    min: 1_000,
    max: 86_400_000,
    about: "Timeout for preparing or deleting a VM's disks.",
  },
  "vm.operationTimeoutMs": {
    kind: "number",
    initial: 15_000,
    min: 1_000,
    max: 600_000,
    about: "Timeout for quick operations: force stop, force restart, pause, unpause and requests to the guest.",
  },
  "vm.sshKeys": {
    kind: "keys",
    initial: "",
    storedOnlyIfSet: true,
    about: "SSH public keys that cloud-init installs in every guest at first boot, in all vdcs, in addition to the VM's own keys.",
  },
  "volume.importTimeoutMs": {
    kind: "number",
    initial: 21_600_000,
    min: 1_000,
    max: 604_800_000,
    storedOnlyIfSet: true,
    about: "Timeout for importing an image into a pool, including the download.",
  },
  "storage.minReplicas": {
    kind: "number",
    initial: 2,
    min: 1,
    max: 2,
    among: [1, 2],
    storedOnlyIfSet: true,
    about:
      "Fewest replicas with which the cluster storage serves I/O. With 1, every volume accepts writes while a single replica is left, and loses them if that disk fails.",
  },
  "tasks.kept": {
    kind: "number",
    initial: 10_000,
    min: 10,
    max: 1_000_000,
    about: "Number of finished tasks to retain. The oldest are deleted first.",
  },
  "trash.keepMs": {
    kind: "number",
    initial: 86_400_000,
    min: 0,
    max: 31_536_000_000,
    about: "How long the disks of deleted VMs stay in the trash, where `roost vm undelete` can restore them. 0 deletes them immediately.",
  },
  "host.onShutdown": {
    kind: "choice",
    initial: "migrate",
    choices: ["migrate", "shutdown", "leave"],
    storedOnlyIfSet: true,
    about:
      "What a node does with its VMs when its host shuts down. `migrate` live-migrates them where possible and shuts down the rest. " +
      "`shutdown` shuts them all down. `leave` lets the host's service manager stop them. HA-protected VMs always restart on another node.",
  },
  "host.shutdownLimitMs": {
    kind: "number",
    initial: 180_000,
    min: 1_000,
    max: 480_000,
    storedOnlyIfSet: true,
    about:
      "Timeout for each phase of a host shutdown: migrating VMs, shutting down the remaining guests, and waiting for the cluster storage.",
  },
  "ha.openSession": {
    kind: "number",
    initial: 16,
    min: 1,
    max: 1_000,
    about: "Maximum number of concurrent failovers per node, capped at its CPU count. Failovers do not count toward openSession.",
  },
  openSession: {
    kind: "number",
    initial: 2,
    min: 1,
    max: 1_000,
    about:
      "Maximum number of concurrent jobs per node, capped at its CPU count. To set it for one driver, add the driver as a prefix: libvirt.openSession.",
  },
  "openSession.byvdc": {
    kind: "choice",
    initial: "false",
    choices: ["true", "false"],
    about:
      "Apply the openSession limit to each vdc separately, with no overall limit. Requires a network device, or a driver that supports vdcs.",
  },
  "openSession.faststatechanges": {
    kind: "choice",
    initial: "false",
    choices: ["true", "false"],
    about:
      "Count only disk preparation and deletion toward the openSession limit, so that starts, stops, pauses and restarts are never queued.",
  },
  "device.openSession": {
    kind: "number",
    initial: 2,
    min: 1,
    max: 1_000,
    about:
      "Maximum number of concurrent jobs per network device and node. To set it for one device, add firewall, nat or load-balancer as a prefix: nat.device.openSession.",
  },
  "device.openSession.byvdc": {
    kind: "choice",
    initial: "false",
    choices: ["true", "false"],
    about: "Apply device.openSession to each vdc separately.",
  },
  "backup.timeoutMs": {
    kind: "number",
    initial: 259_200_000,
    min: 1_000,
    max: 1_814_400_000,
    storedOnlyIfSet: true,
    about: "Timeout for backing up one VM, and for scanning, verifying or collecting the garbage of a backup store.",
  },
  "backup.openSession": {
    kind: "number",
    initial: 2,
    min: 1,
    max: 1_000,
    about: "Maximum number of concurrent backups and verifications per backup store.",
  },
  "backup.openSession.byvdc": {
    kind: "choice",
    initial: "false",
    choices: ["true", "false"],
    about: "Apply backup.openSession to each vdc separately.",
  },
  ...PRICE_SETTING_RULES,
  "opennebula.xmlrpc": {
    kind: "choice",
    initial: "off",
    choices: ["on", "off"],
    storedOnlyIfSet: true,
    about: "Serve OpenNebula's XML-RPC API at /RPC2 on the port of the web UI.",
  },
  "bench.enabled": {
    kind: "choice",
    initial: "false",
    choices: ["true", "false"],
    about: "Enable the key-value store that `roost cluster bench` uses. Its rows remain in the cluster state.",
  },
} as const satisfies Record<string, SettingRule>;

/** One rule for each key: its default, its bounds, and the text of `roost settings show`. */
export const SETTING_RULES: Record<SettingKey, SettingRule> = RULES;
export const SETTING_KEYS = Object.keys(SETTING_RULES) as SettingKey[];

export function defaultSettings(): Settings {
  return pickDefaults(SETTING_KEYS) as Settings;
}

/** All settings of a cluster, with defaults filled in. */
export function resolveSettings(cluster: { settings: Settings } | null | undefined): Settings {
  return { ...defaultSettings(), ...cluster?.settings };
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
    about: "A failed node's VMs restart on other nodes within 4.75s, or 6.75s if the node was the leader.",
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
  if (settings["ha.killLeadMs"] * 2 > claim)
    return `ha.killLeadMs (${formatDurationExact(settings["ha.killLeadMs"])}) must be at most half of ha.claimMs (${formatDurationExact(claim)})`;
  if (settings["ha.marginMs"] < claim * 0.01)
    return `ha.marginMs (${formatDurationExact(settings["ha.marginMs"])}) must be at least 1% of ha.claimMs (${formatDurationExact(claim)})`;
  return null;
}
