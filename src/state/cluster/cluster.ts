/** Appliers for the cluster row: initialization and settings. */
import { alreadyExists, exhausted, invalid, precondition, RoostError } from "../../base/errors.ts";
import { sortKeys } from "../../base/sort-keys.ts";
import { formatList } from "../../base/text/words.ts";
import { parseLimit } from "../../model/task/limit-settings.ts";
import { parseSetting } from "../../model/parse-settings.ts";
import {
  resolveSettings,
  defaultSettings,
  isUnsettable,
  findSettingsConflict,
  storedDefaults,
  validateVdcSetting,
  SETTING_KEYS,
  type Settings,
  type VdcSettings,
} from "../../model/settings.ts";
import { joinMessages, type Message, msg } from "../../model/messages/message.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { newNode } from "../node/node.ts";
import { createResource } from "../resources.ts";
import type { Command } from "../commands.ts";

/** Maximum number of per-driver limits, far more than there are drivers. */
const MAX_DRIVER_LIMITS = 256;

export function init(tx: Transaction, command: Command<"cluster.init">): CommandResult {
  if (tx.cluster() !== undefined) throw alreadyExists("cluster", tx.cluster()?.name ?? "");
  tx.put("cluster", "self", {
    id: command.clusterId,
    name: command.name,
    generation: 1,
    createdAtMs: tx.atMs,
    caCertificate: command.caCertificate,
    caKey: command.caKey,
    ...(command.keyring === undefined ? {} : { keyring: command.keyring }),
    settings: storedDefaults(),
    longestClaimMs: defaultSettings()["ha.claimMs"],
    // The first node is peer 1. It starts Raft alone.
    nextPeerId: 2,
    nextVmNumber: 1,
    nextTaskNumber: 1,
    level: command.level,
  });
  tx.putNode({ ...newNode(tx, command.node, 1, null), role: "voter" });
  tx.emit("cluster.created", command.clusterId, command.name, msg("cluster-created", { node: command.node.name }));
  if (command.network !== undefined) createResource(tx, { kind: "network", spec: command.network });
  if (command.pool !== undefined) createResource(tx, { kind: "pool", spec: command.pool });
  return { ids: [command.clusterId], peerId: 1 };
}

export function updateSetting(tx: Transaction, command: Command<"setting.set">): CommandResult {
  const cluster = tx.requireCluster();
  const limit = command.vdc === undefined ? parseLimit(command.key, String(command.value)) : null;
  if (limit !== null) {
    if (!limit.ok) throw invalid(command.key, `expected ${limit.expected}`);
    const before = cluster.limits?.[command.key];
    if (before === undefined && Object.keys(cluster.limits ?? {}).length >= MAX_DRIVER_LIMITS) {
      const hint = "remove one with `roost settings reset KEY`";
      throw exhausted("too-many-driver-limits", `too many per-driver limits are set (the maximum is ${MAX_DRIVER_LIMITS})`, hint);
    }
    tx.put("cluster", "self", { ...cluster, limits: sortKeys({ ...cluster.limits, [command.key]: limit.value }) });
    tx.emit(
      "cluster.setting",
      cluster.id,
      command.key,
      msg("setting-changed", { key: command.key, from: before ?? null, to: limit.value }),
    );
    return { ids: [command.key] };
  }
  const parsed = parseSetting(command.key, String(command.value));
  if (!parsed.ok) throw invalid(command.key, `expected ${parsed.expected}`);
  if (command.vdc !== undefined) {
    const violation = validateVdcSetting(parsed.key, command.vdc);
    if (violation !== null) throw invalid(violation.field, violation.message);
    const before = cluster.vdcSettings?.[command.vdc];
    const own: VdcSettings = { ...before, [parsed.key]: parsed.value };
    tx.put("cluster", "self", { ...cluster, vdcSettings: sortKeys({ ...cluster.vdcSettings, [command.vdc]: own }) });
    tx.emit(
      "cluster.setting",
      cluster.id,
      command.key,
      msg("vdc-setting-changed", { key: command.key, to: parsed.value, vdc: command.vdc }),
    );
    return { ids: [command.key] };
  }
  if (parsed.key === "network.encryption" && parsed.value === "wireguard") requireWireguard(tx);
  const settings = { ...cluster.settings, [parsed.key]: parsed.value } as Settings;
  const conflict = findSettingsConflict(settings);
  if (conflict !== null) throw invalid(command.key, conflict);
  tx.put("cluster", "self", { ...cluster, settings, longestClaimMs: Math.max(cluster.longestClaimMs, settings["ha.claimMs"]) });
  tx.emit(
    "cluster.setting",
    cluster.id,
    command.key,
    msg("setting-changed", { key: command.key, from: resolveSettings(cluster)[parsed.key], to: parsed.value }),
  );
  return { ids: [command.key] };
}

export function applyProfile(tx: Transaction, command: Command<"settings.profile">): CommandResult {
  const cluster = tx.requireCluster();
  const settings: Settings = { ...cluster.settings };
  const changes: Message[] = [];
  for (const [key, value] of Object.entries(command.values)) {
    const parsed = parseSetting(key, String(value));
    if (!parsed.ok) throw invalid(key, `expected ${parsed.expected}`);
    if (settings[parsed.key] !== parsed.value) changes.push(msg("setting-changed", { key, from: settings[parsed.key], to: parsed.value }));
    Object.assign(settings, { [parsed.key]: parsed.value });
  }
  const conflict = findSettingsConflict(settings);
  if (conflict !== null) throw invalid("profile", conflict);
  tx.put("cluster", "self", { ...cluster, settings, longestClaimMs: Math.max(cluster.longestClaimMs, settings["ha.claimMs"]) });
  tx.emit(
    "cluster.setting",
    cluster.id,
    `profile ${command.profile}`,
    changes.length === 0 ? msg("no-changes") : joinMessages(changes, ", "),
  );
  return { ids: Object.keys(command.values) };
}

export function resetSetting(tx: Transaction, command: Command<"setting.reset">): CommandResult {
  const cluster = tx.requireCluster();
  const known = SETTING_KEYS.find((key) => key === command.key);
  if (command.vdc === "" && known !== undefined && isUnsettable(known)) {
    const { [known]: value, ...rest } = cluster.settings;
    if (value === undefined) return { ids: [known] };
    const next = { ...cluster, settings: rest as Settings };
    tx.put("cluster", "self", next);
    tx.emit("cluster.setting", cluster.id, known, msg("setting-reset", { key: known, from: value, to: resolveSettings(next)[known] }));
    return { ids: [known] };
  }
  if (command.vdc === "") {
    const { [command.key]: value, ...rest } = cluster.limits ?? {};
    if (value === undefined) return { ids: [command.key] };
    tx.put("cluster", "self", { ...cluster, limits: rest });
    tx.emit("cluster.setting", cluster.id, command.key, msg("setting-changed", { key: command.key, from: value, to: null }));
    return { ids: [command.key] };
  }
  const before = cluster.vdcSettings?.[command.vdc];
  if (before === undefined || !Object.hasOwn(before, command.key)) return { ids: [command.key] };
  const own = Object.fromEntries(Object.entries(before).filter(([key]) => key !== command.key)) as VdcSettings;
  const others = Object.entries(cluster.vdcSettings ?? {}).filter(([vdc]) => vdc !== command.vdc);
  const left = Object.keys(own).length === 0 ? others : [...others, [command.vdc, own] as const];
  tx.put("cluster", "self", { ...cluster, vdcSettings: sortKeys(Object.fromEntries(left)) });
  tx.emit("cluster.setting", cluster.id, command.key, msg("vdc-setting-reset", { key: command.key, vdc: command.vdc }));
  return { ids: [command.key] };
}

/** The leader confirms that all claims granted under an earlier, longer `ha.claimMs` have expired. */
export function shortenClaims(tx: Transaction, command: Command<"claims.shorten">): CommandResult {
  const cluster = tx.requireCluster();
  tx.requireTerm(tx.envelope.term);
  if (cluster.settings["ha.claimMs"] !== command.claimMs)
    throw new RoostError({ kind: "conflict", code: "setting-changed", reason: "ha.claimMs has changed again" });
  tx.put("cluster", "self", { ...cluster, longestClaimMs: command.claimMs });
  return { ids: [cluster.id] };
}

/** The VMs of a node without WireGuard would be cut off from the others. */
function requireWireguard(tx: Transaction): void {
  const connected = tx.rows(
    "nodes",
    ({ state, info }) => state !== "removed" && info?.networks?.some(({ mode }) => mode === "bridged") === true,
  );
  const without = connected.filter(({ info }) => info?.wireguardKey === undefined).map(({ name }) => name);
  if (without.length > 0) {
    const hint = "run `apt install wireguard-tools` on each affected node; it is detected within 30s";
    throw precondition("wireguard-missing", `WireGuard is not installed on ${formatList(without)}`, hint);
  }
}
