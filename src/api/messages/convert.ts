/** Converts rows to API messages. Only this directory knows the protocol types. */
import { pick } from "../../base/pick.ts";
import { failoverBudgetMs } from "../../controllers/ha/failover-budget.ts";
import { listVmDataPools } from "../../model/ceph/failures.ts";
import { getStorageFailoverMs } from "../../model/ceph/slowdown.ts";
import { quiescedUntilMs, listDisplayAddresses, listDisplayAddresses6 } from "../../model/vm/guest-agent.ts";
import { hasRole } from "../../model/access/rbac.ts";
import type { JoinToken } from "../../model/cluster/cluster.ts";
import { diffDefinitions } from "../../model/vm/validate.ts";
import { findStartTime, isAsleep } from "../../model/vm/lifecycle.ts";
import { formatNodeProblem, type Drain, type DrainBlock, unmanagedUsage, type Node } from "../../model/node/node.ts";
import { computeUsage, nodeUsage } from "../../model/placement/capacity.ts";
import { findStaleLock } from "../../model/pool/mount.ts";
import { listVmPolicies } from "../../model/placement/policy.ts";
import type { Proof } from "../../model/ha/proof.ts";
import { listChangedDeviceKeys, predictHotplug } from "../../model/vm/hotplug.ts";
import { explainIgnoredLimit } from "../../model/task/ignored-limits.ts";
import { parseLimitKey } from "../../model/task/limit-settings.ts";
import { describeAllowedValues } from "../../model/parse-settings.ts";
import { resolveSettings, SETTING_RULES, type SettingKey, type Settings } from "../../model/settings.ts";
import { findClaim } from "../../model/ha/claim.ts";
import type { View } from "../../model/view.ts";
import { DEFAULT_VDC, getSystemUuid, type HistoryEntry, type PendingReason, type Vm } from "../../model/vm/vm.ts";
import type { Identity } from "../auth/authenticate.ts";
import type { Failover as FailoverMessage, Setting as SettingMessage, Token as TokenMessage } from "../../gen/roost/v1/cluster.ts";
import type { Node as NodeMessage } from "../../gen/roost/v1/node.ts";
import type { HistoryEntry as HistoryEntryMessage, Vm as VmMessage, CloudInstance } from "../../gen/roost/v1/vm.ts";
import { formatDurationExact } from "../../base/units.ts";
import { getBackupTimes } from "../../model/backup/evidence.ts";
import { findFailedPull, listRestoringDisks } from "../../model/backup/dependencies.ts";
import { assessDisruption } from "../../model/disruption/assess.ts";
import { findCopyBlocker } from "../../model/volume/disk-transfer.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { formatDiskMoveCommand } from "../../model/volume/disk-move.ts";
import { findNvramHost, listNvramDisks } from "../../model/volume/nvram.ts";
import { isMessage } from "../../model/messages/message.ts";
import { toDiskReplica } from "./disk-replica.ts";
import { formatEdge, listNodeEdges } from "../../model/edge/edge.ts";
import { fromMicros } from "../../model/pricing/money.ts";
import { describeDeviceGroups } from "../../model/resources/host-device.ts";
import { roundCpus } from "../../model/vm/cpu-share.ts";
import { getShownReport } from "../../model/node/report.ts";
import { formatPendingReasons, formatText } from "../../model/messages/format.ts";
import type { Text } from "../../model/messages/message.ts";
import { describeBaseline } from "../../model/placement/cpu-baseline.ts";
import { formatCpuModel } from "../../model/vm/cpu-model.ts";
import { unfiltered } from "../auth/vdc-scope.ts";
import { getGuest } from "../../model/vm/guest.ts";
import { nodeName } from "../../model/node/name.ts";
import { toDefinition, toBriefDefinition } from "../../model/vm/definition-message.ts";
import { listOpenTasks } from "../../model/task/conflicts.ts";
import { describeHold, findPlacementHold } from "../../model/recovery/holds.ts";
import { toLinkStatus } from "./links.ts";
import { findClaimHold } from "../../model/ha/holds.ts";
import { listDisarmingClaims } from "../../model/ha/claim.ts";

/** Replaces node IDs in stored text with names: `by node:00000003-…` becomes `by node:n2`. */
export function resolveNodeNames(view: View, text: Text): string {
  return formatText(text).replace(
    /\b((?:node|leader)[: ])([0-9a-f]{8}-[0-9a-f-]{27})\b/g,
    (_all, what: string, id: string) => what + nodeName(view, id),
  );
}

export function toHistory(view: View, entries: readonly HistoryEntry[]): HistoryEntryMessage[] {
  return entries.map(({ state, atMs, nodeId, generation, why }) => ({
    state,
    atMs,
    node: nodeName(view, nodeId),
    generation,
    reason: resolveNodeNames(view, why),
  }));
}

function describePendingChanges(
  view: View,
  { id, definition, nextDefinition }: Vm,
): { restartPendingFields: string[]; hotplugDevices: string[] } {
  if (nextDefinition === undefined) return { restartPendingFields: [], hotplugDevices: [] };
  const isPlugging = listOpenTasks(view, id).some(({ action }) => action === "reconfigure");
  const plugged = isPlugging ? predictHotplug(definition, nextDefinition) : definition;
  return { restartPendingFields: diffDefinitions(plugged, nextDefinition), hotplugDevices: listChangedDeviceKeys(definition, plugged) };
}

function deviceWarnings(vm: Vm): string[] {
  const { name } = vm.definition;
  const { detachedDevices = [], pendingUnplugs = [] } = getGuest(vm);
  return [
    ...detachedDevices.map(
      (device) => `${device} is detached because the guest released it. If this persists, run \`roost vm restart ${name}\``,
    ),
    ...pendingUnplugs.map(
      (device) =>
        `the guest has not released ${device} yet and may do so at any time, because an unplug request cannot be withdrawn. To clear the request, run \`roost vm stop ${name}\`, then \`roost vm start ${name}\``,
    ),
  ];
}

/** After a live disk move. */
function describeNvramLeftBehind({ definition, claim, warnings }: Vm): string[] {
  const { pool, nvramPool } = findNvramHost(definition.disks) ?? {};
  if (pool === undefined || nvramPool === undefined || listNvramDisks(definition).length === 0) return [];
  // The warning that the VM is not HA-protected may say so already.
  if (warnings.some((one) => isMessage(one, "unprotected-local-pool") && isMessage(one.values.help, "move-firmware-state"))) return [];
  const command = formatDiskMoveCommand(definition.name, pool, claim !== null);
  return [`its UEFI or TPM state is still in pool ${nvramPool}; move it with \`${command}\``];
}

export function toCloudInstance(view: View, { instance }: Vm): CloudInstance | null {
  if (instance === undefined) return null;
  const { cloudId, id = "", type, costPerHour } = instance;
  return {
    cloud: nodeName(view, cloudId),
    id,
    type,
    costPerHour: fromMicros(costPerHour),
    driver: view.clouds.get(cloudId)?.driver ?? "plugin",
  };
}

/** The scheduler does not look at a VM that is held back, so its own reasons are outdated then. */
function toPendingReasons(view: View, vm: Vm): PendingReason[] {
  const hold = findPlacementHold(unfiltered(view), vm);
  if (hold === null) return formatPendingReasons(vm.pendingReasons);
  return [{ code: "recovery", nodes: 0, detail: `waiting for ${describeHold(view, hold)}` }];
}

/** What the lists of the CLI and the web UI show. */
export function toBriefVm(view: View, vm: Vm): VmMessage {
  const { backupAtMs, provenAtMs } = getBackupTimes(unfiltered(view), vm.id);
  return {
    id: vm.id,
    name: vm.definition.name,
    formerNames: vm.formerNames ?? [],
    definition: toBriefDefinition(vm.definition),
    ...(vm.overheadMib !== undefined && { overheadMib: vm.overheadMib }),
    state: vm.state,
    stateSinceMs: vm.stateSinceMs,
    startedAtMs: findStartTime(vm) ?? 0,
    reason: resolveNodeNames(view, vm.reason ?? ""),
    ...describePendingChanges(view, vm),
    instance: toCloudInstance(view, vm),
    node: nodeName(view, vm.claim?.nodeId ?? null),
    generation: vm.generation,
    lastBackupAtMs: backupAtMs ?? 0,
    lastRestoreTestAtMs: provenAtMs ?? 0,
    replica: toDiskReplica(view, vm),
    haEnabled: vm.underHa,
    haOffPending: listDisarmingClaims(vm).length > 0,
    warnings: [...describeBackupUse(view, vm), ...deviceWarnings(vm), ...describeNvramLeftBehind(vm), ...vm.warnings.map(formatText)],
    pendingReasons: toPendingReasons(view, vm),
    desired: vm.desired.deleted ? "deleted" : vm.desired.power,
    createdAtMs: vm.createdAtMs,
    revision: vm.revision,
    hold: vm.desired.hold,
    requestedNode: nodeName(view, vm.desired.nodeId),
    bookedNode: nodeName(view, vm.booking?.nodeId ?? null),
    unpinnedReason: vm.claim?.unpinned ?? "",
    addresses: [...listDisplayAddresses(vm.definition.nics, getGuest(vm)), ...listDisplayAddresses6(view, vm.definition.nics)],
    asleep: isAsleep(vm),
    quiescedBy: getGuest(vm).quiesced?.owner ?? "",
    quiescedUntilMs: quiescedUntilMs(getGuest(vm)),
  };
}

/** @param reader sees the guest's passwords and files only as an operator in the VM's vdc */
export function toVm(view: View, vm: Vm, reader: Identity): VmMessage {
  const { vdc = DEFAULT_VDC } = vm.definition;
  const isOperator = reader.kind === "user" && hasRole(reader.grants, "operator", vdc);
  return {
    ...toBriefVm(view, vm),
    number: vm.number,
    isCopy: vm.isCopy === true,
    definition: toDefinition(vm.definition, isOperator),
    nextDefinition: vm.nextDefinition === undefined ? null : toDefinition(vm.nextDefinition, isOperator),
    nodeId: vm.instance === undefined ? (vm.claim?.nodeId ?? "") : "",
    holdReason: findClaimHold(view.nodes.get(vm.claim?.nodeId ?? ""), vm)?.reason ?? "",
    systemUuid: getSystemUuid(vm),
    machineType: vm.layout?.machineType ?? "",
    runningCpuModel: vm.claim?.cpu === undefined ? "" : `${formatCpuModel(vm.claim.cpu)}${vm.claim.cpu.kvm ? "" : ", emulated"}`,
    history: toHistory(view, vm.history),
    failures: vm.failures,
    homeNode: nodeName(view, vm.homeNodeId),
    pinnedCpus: vm.claim?.cpus ?? [],
    hostDeviceAddresses: vm.claim?.hostDevices?.flatMap(({ members }) => members.map(({ address }) => address)) ?? [],
    policies: listVmPolicies(view, vm.id).map((policy) => policy.name),
    tasks: [...(view.tasksByObject.get(vm.id) ?? [])],
    hasGuestAgent: getGuest(vm).addresses !== undefined,
    backupDisks: [
      ...listRestoringDisks(view, vm).map(({ target, backupId, disk }) => ({
        target,
        backup: backupId,
        disk,
        state: "restoring" as const,
      })),
      ...(vm.backupDisks ?? []).map(({ target, backupId, disk }) => ({ target, backup: backupId, disk, state: "attached" as const })),
    ],
  };
}

/**
 * @param leaderId as known to the serving node
 * @param whole include the long lists
 */
export function toNode(view: View, node: Node, leaderId: string | null, whole = false): NodeMessage {
  const used = nodeUsage(view.usage ?? computeUsage(view), node.id);
  const info = getShownReport(node);
  const foreign = unmanagedUsage(info);
  return {
    ...pick(node, ["id", "peerId", "name", "state", "stateSinceMs", "zone", "labels", "apiAddress", "peerAddress", "joinedAtMs"]),
    formerNames: node.formerNames ?? [],
    stateReason: resolveNodeNames(view, node.stateWhy),
    unreachableSinceMs: node.state === "unreachable" ? (node.silence?.sinceMs ?? 0) : 0,
    role: node.witness === true && node.role === "voter" ? "witness" : node.role,
    witness: node.witness === true,
    nonVoter: node.nonVoter === true,
    ...(node.drain === undefined ? {} : { drain: toDrain(view, node, node.drain) }),
    restartCosts: whole ? assessDisruption(view, { kind: "restart-agent", node }) : [],
    parkedUntilMs: node.parkedMs > 0 ? (node.parkedUntilMs ?? 0) : 0,
    removing: node.removing !== undefined && node.state !== "removed",
    leader: node.id === leaderId,
    version: info?.version ?? "",
    certificateExpiresAtMs: info?.certificateEndsMs ?? 0,
    driver: info?.driver ?? "",
    hypervisor: info?.hypervisor ?? "",
    hardwareAccelerated: info?.hardwareAccelerated ?? false,
    arch: info?.arch ?? "",
    cpus: info?.cpus ?? 0,
    cpuModel: info?.cpuModel ?? "",
    memoryMib: info?.memoryMib ?? 0,
    reserveMib: info?.reserveMib ?? 0,
    memoryUsedMib: used.memoryMib + foreign.memoryMib,
    cpusUsed: Math.ceil(used.cpus + foreign.cpus),
    exactCpusUsed: roundCpus(used.cpus + foreign.cpus),
    deviceGroups: whole ? describeDeviceGroups(view, node) : [],
    foreign: (info?.foreign ?? []).map(({ isRunning, ...vm }) => ({ ...vm, running: isRunning })),
    vms: used.vms,
    guardian: info?.guardian ?? "",
    pools: (info?.pools ?? []).map((pool) => ({
      name: view.pools.get(pool.poolId)?.name ?? pool.poolId,
      ...pick(pool, ["available", "problem", "totalBytes", "freeBytes"]),
    })),
    bridges: info?.bridges ?? [],
    partition: node.partition ?? "",
    cpuTopology: info?.cpuTopology ?? null,
    firmwares: whole ? (info?.firmwares ?? []) : [],
    tpm: whole && info?.tpm === true,
    cpuModels: whole ? (info?.cpuModels ?? []) : [],
    cpuFeatures: whole ? (info?.cpuFeatures ?? []) : [],
    ...(whole && describeBaseline(view, node.id)),
    values: info?.values ?? {},
    probeProblems: info?.probeProblems ?? [],
    plugins: info?.plugins ?? [],
    // The state of a node that is not ready already gives the reason.
    problems: [
      ...(info?.notReady === undefined || node.state === "not-ready" ? [] : [info.notReady.why]),
      ...(info?.problems ?? []).map(formatNodeProblem),
    ],
    ...(info?.freeMemoryMib === undefined ? {} : { freeMemoryMib: info.freeMemoryMib }),
    ...(info?.cpuUsedPercent === undefined ? {} : { cpuUsedPercent: info.cpuUsedPercent }),
    ...toLinkStatus(view, node),
    pinnedCpus: countPinnedCpus(view, node.id),
    edges: whole ? listNodeEdges(view, node.id).map(formatEdge).toSorted() : [],
  };
}

function countPinnedCpus(view: View, nodeId: string): number {
  let sum = 0;
  for (const vmId of view.claimsByNode.get(nodeId) ?? [])
    sum += findClaim(view.vms.get(vmId) ?? { claim: null }, nodeId)?.cpus?.length ?? 0;
  return sum;
}

export function toToken(token: JoinToken): TokenMessage {
  const { id, createdAtMs, expiresAtMs, usesLeft, createdBy, scope } = token;
  return { id, createdAtMs, expiresAtMs, usesLeft, createdBy, ...scope };
}

export function toSetting(view: View, key: SettingKey): SettingMessage {
  const own = Object.entries(view.cluster?.vdcSettings ?? {}).flatMap(([vdc, values]) =>
    Object.entries(values).flatMap(([name, value]) => (name === key ? [[vdc, value]] : [])),
  );
  const rule = SETTING_RULES[key];
  return {
    key,
    value: String(resolveSettings(view.cluster)[key]),
    defaultValue: String(rule.initial),
    expected: describeAllowedValues(key),
    description: rule.about,
    vdcs: Object.fromEntries(own),
    ignoredReason: explainIgnoredLimit(view, key),
  };
}

/** The limit for one driver type, which falls back to the general limit when reset. Null for an unknown key. */
export function toLimit(view: View, key: string): SettingMessage | null {
  const known = parseLimitKey(key);
  if (known === null) return null;
  const platform = toSetting(view, known.base);
  return {
    ...platform,
    key,
    value: String(view.cluster?.limits?.[key] ?? platform.value),
    defaultValue: platform.value ?? "",
    description: `For ${known.kind}: ${platform.description ?? ""}`,
    ignoredReason: explainIgnoredLimit(view, key),
  };
}

export function toFailover(view: View, vm: Vm, settings: Settings): FailoverMessage | null {
  const failover = vm.failover;
  if (failover === null) return null;
  // A node that released the VM holds no locks on its disks.
  const locked = failover.proof.kind === "release" ? null : findStaleLock(view, vm.definition, failover.fromNodeId);
  // Infinity means that the disks stay locked until the node returns, which no time estimate can cover.
  const storageMs = listVmDataPools(view, vm).length === 0 ? 0 : getStorageFailoverMs(view);
  const lockedMs = Math.max(storageMs, locked === null || locked.ms === Infinity ? 0 : locked.ms);
  const { lossMs } = failover;
  const replicaMs = lossMs !== undefined || view.diskReplicas.has(vm.id) ? getSettings(view)["ha.replicaAfterMs"] : 0;
  const delayMs = Math.max(replicaMs, failover.heldMs ?? 0);
  return {
    ...(lossMs !== undefined && { lossMs }),
    vmId: vm.id,
    vmName: vm.definition.name,
    fromNode: nodeName(view, failover.fromNodeId),
    toNode: nodeName(view, failover.toNodeId),
    lastHeartbeatMs: failover.lastHeartbeatMs,
    suspectMs: failover.suspectMs,
    proofMs: failover.proofMs,
    plannedMs: failover.plannedMs ?? 0,
    startedMs: failover.startedMs ?? 0,
    runningMs: failover.runningMs ?? 0,
    proofKind: failover.proof.kind,
    proof: describeProof(view, failover.proof),
    budgetMs: failover.proof.kind === "operator" ? 0 : failoverBudgetMs(settings, failover.leaderChanged, lockedMs) + delayMs,
  };
}

/** Describes a proof in words, with its numbers. */
export function describeProof(view: View, proof: Proof): string {
  const node = nodeName(view, proof.nodeId);
  switch (proof.kind) {
    case "release":
      return `${node} confirmed that the VM has stopped (generation ${proof.generation})`;
    case "expiry":
      return `the claims held by ${node} expired: no heartbeat was acknowledged for ${formatDurationExact(Math.round(proof.sinceAckMs))} (limit ${formatDurationExact(proof.grantedMs)} plus ${formatDurationExact(proof.marginMs)} margin, term ${proof.term})`;
    case "fence":
      return proof.by === "power"
        ? `${proof.device} reported that ${node} is powered off (checked by ${nodeName(view, proof.observerId)}, attempt ${proof.attempt})`
        : `${node} was cut off from its disks by ${proof.device}`;
    case "operator":
      return `${proof.user} confirmed that ${node} is powered off`;
  }
}

function toDrain(view: View, node: Node, drain: Drain): NonNullable<NodeMessage["drain"]> {
  return {
    ...pick(drain, ["actor", "limitMs", "allowRestart", "parallel", "done"]),
    startedAtMs: drain.beganMs,
    accept: drain.accepted,
    blocked: drain.blocked.map((block) => toDrainBlock(view, block)),
    costs: assessDisruption(view, { kind: "drain-node", node }, drain.accepted),
  };
}

function toDrainBlock(view: View, { vmId, name, reasons, status }: DrainBlock): { vm: string; reasons: string[]; permanent: boolean } {
  const vm = view.vms.get(vmId);
  // The leader's report may be older than a shutdown of the VM.
  const isRunning = vm !== undefined && vm.claim !== null && vm.desired.power === "on";
  const permanent = isRunning && (status === undefined ? findCopyBlocker(view, vm) !== null : status === "refused");
  return { vm: name, reasons, permanent };
}

/** Warnings for a VM that reads from backups. */
function describeBackupUse(view: Pick<View, "volumes" | "tasks">, vm: Vm): string[] {
  if (vm.restoreTest !== undefined) return [`temporary copy: it is deleted when the test of backup ${vm.restoreTest.backupId} ends`];
  const restoring = listRestoringDisks(view, vm).map(({ target, backupId }) => `restoring: ${target} still needs backup ${backupId}`);
  const error = restoring.length === 0 ? null : findFailedPull(view, vm.id)?.error;
  return [
    ...(error ? [`restore failed: ${formatText(error.message)}; ${formatText(error.hint)}`] : []),
    ...restoring,
    ...(vm.backupDisks ?? []).map(({ target, backupId, disk }) => `backup attached: ${target} is disk ${disk} of backup ${backupId}`),
  ];
}
