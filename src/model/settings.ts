import { LEVEL_5 } from "./cluster/feature-level.ts";
import { parseKeyLines } from "../base/crypto/authorized-keys.ts";
import { either, number, record, type Schema, text } from "../base/schema.ts";
import { formatSetting, parseDuration, parseMib } from "../base/units.ts";
import { checkRank, formatExpressionError } from "./expression/check.ts";
import { validateSshKeys } from "./vm/cloud-init.ts";
import { parseFirewallRule, splitRules } from "./network/firewall.ts";

/** Cluster-wide settings, held in the replicated state and changed live by `roost settings set KEY VALUE`. */
export interface Settings {
  "ha.heartbeatMs": number;
  "ha.claimMs": number;
  "ha.marginMs": number;
  "ha.killLeadMs": number;
  "ha.suspectMs": number;
  "ha.onQuorumLoss": "freeze" | "kill";
  "ha.freezeMs": number;
  "ha.restartsInPlace": number;
  "ha.maxFailures": number;
  "ha.fence": "never" | "needed" | "first";
  "ha.fenceAfterMs": number;
  /** 0: no room is kept free. */
  "ha.tolerate": number;
  /** 1: room is kept free for the loss of any one zone; 0: none. */
  "ha.tolerateZones": number;
  "scheduler.enabled": "on" | "off";
  "raft.voters": number;
  "raft.replaceVoterMs": number;
  "scheduler.scoring": "balance" | "even" | "consolidate" | "rank";
  /** An expression as in a VM's `rank`. */
  "scheduler.rank": string;
  "scheduler.memoryRatio": number;
  /** 0: no limit. */
  "scheduler.cpuRatio": number;
  "scheduler.retryMs": number;
  "state.eventsKept": number;
  "scheduler.historyMib": number;
  "raft.checkpointMbps": number;
  /** 0: never. */
  "state.verifyMs": number;
  /** 0: never. */
  "state.backupMs": number;
  "usage.everyMs": number;
  "network.encryption": "none" | "wireguard";
  /** Firewall rules, separated by spaces. */
  "network.allowToNodes": string;
  "network.allowToPoolServers": string;
  "network.allowToPowerDevices": string;
  "node.certificateMs": number;
  "vm.bootTimeoutMs": number;
  "vm.shutdownTimeoutMs": number;
  "vm.migrateTimeoutMs": number;
  "vm.migrateDowntimeMs": number;
  /** 0: no limit. */
  "vm.migrateMibps": number;
  "vm.configureTimeoutMs": number;
  "vm.operationTimeoutMs": number;
  /** One in each line. */
  "vm.sshKeys": string;
  "volume.importTimeoutMs": number;
  "tasks.kept": number;
  "trash.keepMs": number;
  "host.onShutdown": "migrate" | "shutdown" | "leave";
  "host.shutdownLimitMs": number;
  openSession: number;
  "ha.openSession": number;
  "openSession.byvdc": "true" | "false";
  "openSession.faststatechanges": "true" | "false";
  "device.openSession": number;
  "device.openSession.byvdc": "true" | "false";
  "backup.openSession": number;
  "backup.openSession.byvdc": "true" | "false";
  "bench.enabled": "true" | "false";
}

export type SettingKey = keyof Settings;

/** Accepts any names and values, because a newer program may have more of them. `parseSetting` checks them. */
export const partialSettingsSchema = record(either(text, number)) as unknown as Schema<Partial<Settings>>;

/** The settings that a vdc may have for itself. */
export type VdcSettings = Partial<Pick<Settings, "scheduler.scoring" | "scheduler.rank">>;

interface NumberRule {
  kind: "number";
  initial: number;
  min: number;
  max: number;
  /** The only values that are allowed. */
  among?: readonly number[];
  about: string;
}
interface ChoiceRule {
  kind: "choice";
  initial: string;
  choices: readonly string[];
  about: string;
}

interface TextRule {
  kind: "rank" | "keys" | "rules";
  initial: string;
  about: string;
}
export type SettingRule = (NumberRule | ChoiceRule | TextRule) & {
  /** Below this level of the cluster nobody can change it, because some node does not know it. Absent: all nodes do. */
  level?: number;
  /** True if the cluster's row holds it only after somebody has set it. A setting with a `level` always works this way. */
  storedOnlyIfSet?: true;
};

function defineAllowSetting(destination: string, example: string): SettingRule {
  const about = `Connections that VMs may open to ${destination}, as firewall rules such as ${example}. Empty: none.`;
  return { kind: "rules", initial: "", level: LEVEL_5, about };
}

/** One rule for each key: its default, its bounds, and the text of `roost settings explain`. */
export const SETTING_RULES: Record<SettingKey, SettingRule> = {
  "ha.heartbeatMs": { kind: "number", initial: 500, min: 100, max: 10_000, about: "Time between two heartbeats of a node." },
  "ha.claimMs": {
    kind: "number",
    initial: 4_000,
    min: 1_000,
    max: 600_000,
    about:
      "How long a node may run its VMs under HA after an acknowledged heartbeat. Must be longer than an election, a stall and a heartbeat together.",
  },
  "ha.marginMs": {
    kind: "number",
    initial: 250,
    min: 10,
    max: 60_000,
    about:
      "Added to the claim before a node counts as expired. margin / claim is the largest allowed difference between the rates of clocks (default 6 %).",
  },
  "ha.killLeadMs": {
    kind: "number",
    initial: 500,
    min: 50,
    max: 60_000,
    about: "How long before the deadline the keeper begins to kill VMs.",
  },
  "ha.onQuorumLoss": {
    kind: "choice",
    initial: "freeze",
    choices: ["freeze", "kill"],
    storedOnlyIfSet: true,
    about:
      "What happens to a VM under HA when its node has no quorum until its claim runs out. freeze: the VM stands still, and continues if the quorum " +
      "comes back soon. kill: the VM is ended. A VM can have its own on-quorum-loss.",
  },
  "ha.freezeMs": {
    kind: "number",
    initial: 60_000,
    min: 1_000,
    max: 3_600_000,
    storedOnlyIfSet: true,
    about: "How long a VM may be frozen. After that it is ended, and starts again when there is a quorum.",
  },
  "ha.suspectMs": {
    kind: "number",
    initial: 1_500,
    min: 200,
    max: 600_000,
    about: "Silence after which a node is shown as unreachable.",
  },
  "ha.restartsInPlace": { kind: "number", initial: 3, min: 0, max: 100, about: "Failed starts on one node before another node is tried." },
  "ha.maxFailures": {
    kind: "number",
    initial: 6,
    min: 1,
    max: 1_000,
    about: "After this many failed starts in a row the VM is failed, and not tried again.",
  },
  "ha.fence": {
    kind: "choice",
    initial: "needed",
    choices: ["never", "needed", "first"],
    about:
      "When the leader switches a silent node off by its power devices. needed: if VMs under HA cannot be recovered otherwise (no guardian, on-quorum-loss: keep). first: for any VM under HA. never: only you do, with roost node fence.",
  },
  "ha.fenceAfterMs": {
    kind: "number",
    initial: 5_000,
    min: 0,
    max: 3_600_000,
    about: "Silence after which a node is switched off, if ha.fence allows it. During a planned restart the leader waits longer.",
  },
  "ha.tolerate": {
    kind: "number",
    initial: 0,
    min: 0,
    max: 3,
    among: [0, 1, 2, 3],
    about:
      "How many nodes may fail at the same time. Enough room is kept free so that all VMs under HA find a place again; VMs that would need this room wait. 0 keeps no room.",
  },
  "ha.tolerateZones": {
    kind: "number",
    initial: 0,
    min: 0,
    max: 1,
    among: [0, 1],
    about: "1: keep enough room for the loss of any one zone, too.",
  },
  "scheduler.enabled": {
    kind: "choice",
    initial: "on",
    choices: ["on", "off"],
    about:
      "off: pending VMs wait until you place them with `roost vm start VM --node NODE`, or a scheduler of your own does. HA recovery goes on.",
  },
  "raft.voters": {
    kind: "number",
    initial: 5,
    min: 1,
    max: 7,
    among: [1, 3, 5, 7],
    about: "How many nodes vote: 1, 3, 5 or 7. Fewer if there are not enough nodes.",
  },
  "raft.replaceVoterMs": {
    kind: "number",
    initial: 300_000,
    min: 1_000,
    max: 86_400_000,
    about: "A voter that is silent for this long is replaced by a healthy node, if there is one.",
  },
  "scheduler.scoring": {
    kind: "choice",
    initial: "balance",
    choices: ["balance", "even", "consolidate", "rank"],
    about:
      "balance spreads the VMs, even spreads memory and vCPUs separately, consolidate packs the VMs, rank takes the node with the highest scheduler.rank. If a VM has its own rank, this is used.",
  },
  "scheduler.rank": {
    kind: "rank",
    initial: "freeMemoryMib",
    about: "Expression for scheduler.scoring rank, computed for each node: roost docs expressions.",
  },
  "scheduler.memoryRatio": {
    kind: "number",
    initial: 1,
    min: 0.1,
    max: 16,
    about: "How much memory may be reserved for VMs, as a multiple of the physical memory without the node's reserve.",
  },
  "scheduler.cpuRatio": {
    kind: "number",
    initial: 0,
    min: 0,
    max: 1_000,
    about: "How many vCPUs may be placed for each logical CPU; 0 for no limit.",
  },
  "scheduler.retryMs": {
    kind: "number",
    initial: 30_000,
    min: 100,
    max: 600_000,
    about: "The longest time until the scheduler tries a pending VM again.",
  },
  "state.eventsKept": {
    kind: "number",
    initial: 20_000,
    min: 100,
    max: 1_000_000,
    about: "How many events are kept for watchers. A watcher that was away for longer must begin with the oldest.",
  },
  "scheduler.historyMib": {
    kind: "number",
    initial: 16,
    min: 0,
    max: 256,
    about: "How much history is kept to explain and replay decisions; 0 keeps nothing.",
  },
  "raft.checkpointMbps": {
    kind: "number",
    initial: 400,
    min: 1,
    max: 100_000,
    about:
      "Largest bandwidth in Mbit/s with which a voter sends checkpoints to nodes that are too far behind for its log. The receiver writes no faster either.",
  },
  "state.verifyMs": {
    kind: "number",
    initial: 3_600_000,
    min: 0,
    max: 604_800_000,
    about: "How often the state of all nodes is compared (`roost cluster verify`); 0 for never.",
  },
  "state.backupMs": {
    kind: "number",
    initial: 86_400_000,
    min: 0,
    max: 2_592_000_000,
    storedOnlyIfSet: true,
    about:
      "How often nodes with --backup-to back the cluster's state up; 0 for never. If the newest backup is twice as old, there is an alert.",
  },
  "usage.everyMs": {
    kind: "number",
    initial: 5_000,
    min: 1_000,
    max: 60_000,
    storedOnlyIfSet: true,
    about: "How often nodes measure what they and their VMs use. With thousands of VMs, less often saves work of the hypervisors.",
  },
  "network.encryption": {
    kind: "choice",
    initial: "none",
    choices: ["none", "wireguard"],
    storedOnlyIfSet: true,
    about: "wireguard: the packets of VMs are encrypted between the nodes, except on LANs. All nodes need wireguard-tools, and UDP 7713.",
  },
  "network.allowToNodes": defineAllowSetting("the nodes, besides DHCP and DNS", "tcp/7712@app=monitoring"),
  "network.allowToPoolServers": defineAllowSetting("the servers of storage pools", "tcp/445"),
  "network.allowToPowerDevices": defineAllowSetting("power devices (BMCs)", "tcp/443@10.200.0.5"),
  "node.certificateMs": {
    kind: "number",
    initial: 31_536_000_000,
    min: 10_000,
    max: 157_680_000_000,
    about: "How long a node's certificate is valid after its next renewal. Nodes renew it when 25 to 40 % of this time are left.",
  },
  "vm.bootTimeoutMs": {
    kind: "number",
    initial: 120_000,
    min: 1_000,
    max: 3_600_000,
    about: "Time limit of preparing and starting a VM.",
  },
  "vm.migrateTimeoutMs": {
    kind: "number",
    initial: 1_800_000,
    min: 1_000,
    max: 86_400_000,
    about: "Time limit of a live migration; after it the VM stays where it is.",
  },
  "vm.migrateDowntimeMs": {
    kind: "number",
    initial: 300,
    min: 10,
    max: 60_000,
    about: "How long a guest may be paused at the end of a live migration. If it writes too fast for this, it is slowed down.",
  },
  "vm.migrateMibps": {
    kind: "number",
    initial: 0,
    min: 0,
    max: 100_000,
    about: "Largest bandwidth of one live migration; 0 for no limit.",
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
    about: "Time limit of preparing or deleting a VM's disks.",
  },
  "vm.operationTimeoutMs": {
    kind: "number",
    initial: 15_000,
    min: 1_000,
    max: 600_000,
    about: "Time limit of quick operations: power off, pause, unpause, reset, ask the guest.",
  },
  "vm.sshKeys": {
    kind: "keys",
    initial: "",
    storedOnlyIfSet: true,
    about: "Public SSH keys that cloud-init gives to every guest at its first boot, in all vdcs, beside the VM's own.",
  },
  "volume.importTimeoutMs": {
    kind: "number",
    initial: 21_600_000,
    min: 1_000,
    max: 604_800_000,
    storedOnlyIfSet: true,
    about: "Time limit of copying an image into a pool, with its download.",
  },
  "tasks.kept": {
    kind: "number",
    initial: 10_000,
    min: 10,
    max: 1_000_000,
    about: "How many finished tasks are kept. The oldest are dropped first.",
  },
  "trash.keepMs": {
    kind: "number",
    initial: 86_400_000,
    min: 0,
    max: 31_536_000_000,
    about:
      "How long the disks of deleted VMs are kept. Until then `roost vm undelete` can bring a VM back. 0: the disks are deleted at once.",
  },
  "host.onShutdown": {
    kind: "choice",
    initial: "migrate",
    choices: ["migrate", "shutdown", "leave"],
    storedOnlyIfSet: true,
    about:
      "What a node does with its VMs when its host shuts down. migrate: those that can move while they run do so, the others are shut down. " +
      "shutdown: all are shut down. leave: the host's own service manager ends them. Under HA they start elsewhere in each case.",
  },
  "host.shutdownLimitMs": {
    kind: "number",
    initial: 180_000,
    min: 1_000,
    max: 480_000,
    storedOnlyIfSet: true,
    about:
      "How long the VMs of a host that shuts down may take to move away, and then how long the guests that are left may take to shut down.",
  },
  "ha.openSession": {
    kind: "number",
    initial: 16,
    min: 1,
    max: 1_000,
    about: "How many recoveries one node does at the same time, in addition to openSession. Never more than it has CPUs.",
  },
  openSession: {
    kind: "number",
    initial: 2,
    min: 1,
    max: 1_000,
    about:
      "How many operations one node does at the same time. Never more than it has CPUs. For a single driver write its name before it: libvirt.openSession.",
  },
  "openSession.byvdc": {
    kind: "choice",
    initial: "false",
    choices: ["true", "false"],
    about: "true: openSession applies to each vdc separately, and the total has no limit. Only with drivers that know vdcs.",
  },
  "openSession.faststatechanges": {
    kind: "choice",
    initial: "false",
    choices: ["true", "false"],
    about: "true: only preparing and deleting disks count for openSession; starts, stops, pauses and resets never wait.",
  },
  "device.openSession": { kind: "number", initial: 2, min: 1, max: 1_000, about: "The same as openSession, for each network device." },
  "device.openSession.byvdc": {
    kind: "choice",
    initial: "false",
    choices: ["true", "false"],
    about: "true: device.openSession applies to each vdc separately. Only with devices that know vdcs.",
  },
  "backup.openSession": { kind: "number", initial: 2, min: 1, max: 1_000, about: "The same as openSession, for each backup manager." },
  "backup.openSession.byvdc": {
    kind: "choice",
    initial: "false",
    choices: ["true", "false"],
    about: "true: backup.openSession applies to each vdc separately. Only with managers that know vdcs.",
  },
  "bench.enabled": {
    kind: "choice",
    initial: "false",
    choices: ["true", "false"],
    about: "Switches on the key-value store that `roost cluster bench` uses. Its rows stay in the state.",
  },
};

export const SETTING_KEYS = Object.keys(SETTING_RULES) as SettingKey[];

export function defaultSettings(): Settings {
  return pickDefaults(SETTING_KEYS) as Settings;
}

/** All settings of a cluster, with the defaults of those that nobody set. */
export function resolveSettings(cluster: { settings: Settings } | null | undefined): Settings {
  return { ...defaultSettings(), ...cluster?.settings };
}

/** The settings in a new cluster's row. */
export function storedDefaults(): Settings {
  return pickDefaults(SETTING_KEYS.filter((key) => !isUnsettable(key))) as Settings;
}

/** True if the cluster's row can do without it. */
export function isUnsettable(key: SettingKey): boolean {
  const { level, storedOnlyIfSet = false } = SETTING_RULES[key];
  return storedOnlyIfSet || level !== undefined;
}

/** Related settings that `roost settings profile` changes atomically, because the intermediate combinations would conflict. */
export const SETTING_PROFILES: Readonly<Record<string, { about: string; values: Partial<Settings> }>> = {
  default: {
    about: "A dead node's VMs are started elsewhere within 4.75 s, 6.75 s if the leader died too.",
    values: pickDefaults(["ha.heartbeatMs", "ha.claimMs", "ha.marginMs", "ha.killLeadMs", "ha.suspectMs"]),
  },
  aggressive: {
    // 1800 + 120 + 500 = 2420 ms. A small host cannot start all its VMs at the same time; the rest up to 3 s is for those that start second.
    // The margin covers about the same difference in clock rates as the default's: (120 − 50) / 1800 against (250 − 50) / 4000, with a
    // guardian that looks every 50 ms.
    about:
      "The same within 2.5 s. Needs nodes that were started with --raft-tick-ms 50 (elections of 0.5 to 1 s), a local network, and a watchdog of 1 s.",
    values: { "ha.heartbeatMs": 250, "ha.claimMs": 1_800, "ha.marginMs": 120, "ha.killLeadMs": 400, "ha.suspectMs": 750 },
  },
};

function pickDefaults(keys: readonly SettingKey[]): Partial<Settings> {
  return Object.fromEntries(keys.map((key) => [key, SETTING_RULES[key].initial]));
}

const MAX_KEYS_LENGTH = 16 * 1024;
const MAX_RULES = 64;

/** Parses a setting's value. If it is not allowed, returns what was expected. Settings that came after `level` count as unknown. */
export function parseSetting(
  key: string,
  text: string,
  level = Infinity,
): { ok: true; key: SettingKey; value: string | number } | { ok: false; expected: string } {
  const keys = SETTING_KEYS.filter((one) => (SETTING_RULES[one].level ?? 0) <= level);
  if (!keys.includes(key as SettingKey)) return { ok: false, expected: `one of ${keys.join(", ")}` };
  const known = key as SettingKey;
  const rule = SETTING_RULES[known];
  if (rule.kind === "choice") {
    return rule.choices.includes(text) ? { ok: true, key: known, value: text } : { ok: false, expected: describeAllowedValues(known) };
  }
  if (rule.kind === "rank") {
    const checked = checkRank(text);
    return checked.ok
      ? { ok: true, key: known, value: text }
      : { ok: false, expected: `a rank: ${formatExpressionError(text, checked.fault)}` };
  }
  if (rule.kind === "rules") {
    const rules = splitRules(text);
    const isValid = rules.length <= MAX_RULES && rules.every((one) => parseFirewallRule(one) !== null);
    return isValid ? { ok: true, key: known, value: rules.join(" ") } : { ok: false, expected: describeAllowedValues(known) };
  }
  if (rule.kind !== "number") {
    const keys = parseKeyLines(text);
    const fits = text.length <= MAX_KEYS_LENGTH && validateSshKeys(keys).length === 0;
    return fits ? { ok: true, key: known, value: keys.join("\n") } : { ok: false, expected: describeAllowedValues(known) };
  }
  const united = key.endsWith("Ms") ? parseDuration(text) : /Mib(?:ps)?$/.test(key) ? parseMib(text.replace(/\/s$/, "")) : null;
  const value = united?.ok === true ? united.value : Number(text);
  const fits = text.trim() !== "" && value >= rule.min && value <= rule.max && rule.among?.includes(value) !== false;
  return fits ? { ok: true, key: known, value } : { ok: false, expected: describeAllowedValues(known) };
}

/** Says in words which values are allowed. */
export function describeAllowedValues(key: SettingKey): string {
  const rule = SETTING_RULES[key];
  if (rule.kind === "choice") return `one of ${rule.choices.join(", ")}`;
  if (rule.kind === "rank") return "an expression over a node's values";
  if (rule.kind === "rules") return `up to ${MAX_RULES} firewall rules, such as "tcp/22 tcp/7712@app=monitoring", or "" for none`;
  if (rule.kind !== "number") return `public keys, one in each line and 16KiB at most, such as "$(cat ~/.ssh/id_ed25519.pub)"`;
  if (rule.among !== undefined) return `one of ${rule.among.join(", ")}`;
  const range = `from ${formatSetting(key, String(rule.min))} to ${formatSetting(key, String(rule.max))}`;
  if (/Mib(?:ps)?$/.test(key)) return `a size ${range} (a bare number is MiB)`;
  return key.endsWith("Ms") ? `a duration ${range} (a bare number is ms)` : `a number ${range}`;
}

/** Keys that a vdc can set for itself. */
export const VDC_SETTING_KEYS: readonly SettingKey[] = ["scheduler.scoring", "scheduler.rank"];
const VDC_NAME = /^[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?$/;

/** Why a vdc of that name cannot have this setting; null if it can. */
export function validateVdcSetting(key: SettingKey, vdc: string): { field: string; message: string } | null {
  if (!VDC_SETTING_KEYS.includes(key))
    return { field: "key", message: `${key} is the cluster's alone; a vdc can have ${VDC_SETTING_KEYS.join(", ")}` };
  return VDC_NAME.test(vdc) ? null : { field: "vdc", message: `expected the name of a vdc, not ${JSON.stringify(vdc)}` };
}

/** Checks the rules between settings. Returns the first one that is broken, in words, or null. */
export function findSettingsConflict(settings: Settings): string | null {
  const claim = settings["ha.claimMs"];
  const heartbeat = settings["ha.heartbeatMs"];
  if (claim < 4 * heartbeat) return `ha.claimMs (${claim}) must be at least 4 × ha.heartbeatMs (${heartbeat})`;
  if (settings["ha.killLeadMs"] * 2 > claim)
    return `ha.killLeadMs (${settings["ha.killLeadMs"]}) must be at most half of ha.claimMs (${claim})`;
  if (settings["ha.marginMs"] < claim * 0.01)
    return `ha.marginMs (${settings["ha.marginMs"]}) must be at least 1 % of ha.claimMs (${claim})`;
  return null;
}
