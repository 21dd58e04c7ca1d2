/**
 * Compares how each VM is protected in two states. It knows nothing about commands, so it covers every one of them. Dry runs, confirmations and
 * responses all report its result (docs/how-to/backups.md#protection). Pure.
 */
import { mapSteps, type Steps } from "../../base/async/steps.ts";
import { mergeByAction, type ProtectionLoss } from "../../base/rpc/protection-losses.ts";
import { formatList } from "../../base/text/words.ts";
import { formatDurationExact } from "../../base/units.ts";
import { isIntact, listVmBackups } from "../../model/backup/backup.ts";
import { isBackedUp, isLeftOutOfBackups } from "../../model/backup/contents.ts";
import { type BackupSchedule, listScheduledVms } from "../../model/backup/schedule.ts";
import type { Direction, Firewall } from "../../model/network/firewall.ts";
import { listOpenings } from "../../model/network/firewall-openings.ts";
import { findLocalPool } from "../../model/placement/constraints.ts";
import { computeUsage, copyUsage, replaceVm } from "../../model/placement/capacity.ts";
import { checkReplicaAvailable, checkReplicable } from "../../model/replica/replica.ts";
import type { View } from "../../model/view.ts";
import { getMaxLossMs } from "../../model/vm/max-loss.ts";
import { mapSelectors } from "../../model/vm/selector.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { definitionObstacle } from "../ha/forecast.ts";
import { createHaEvaluator } from "../ha/verdict.ts";
import { withRestartDone, withTasksDone } from "./outlook.ts";
import { listLimitsAhead } from "../../model/health/limits-ahead.ts";
import { isUnfiltered, type Network } from "../../model/network/network.ts";
import { listVmFirewalls, combineFirewalls } from "../../model/network/firewall.ts";
import { OverlayMap } from "../../base/overlay-map.ts";
import { listConcernedVms, type StateChange, takesCapacity } from "../placement/change-scope.ts";

interface Change extends StateChange {
  /** The views lack some VMs, so nothing can be said about capacity. */
  isPartial: boolean;
}

/** Returns what the VM loses, worded to follow "would". */
type Comparison = (was: Vm, is: Vm) => string[];

/** Each entry does the work that all VMs share. */
const ASPECTS: Readonly<Record<Exclude<ProtectionLoss["aspect"], "limits">, (change: Change) => Comparison>> = {
  failover: compareFailover,
  replica: compareReplica,
  backups: compareBackups,
  "deletion-protection": () => (was, is) => (was.definition.protected && !is.definition.protected ? ["lose deletion protection"] : []),
  firewall: (change) => {
    const comparisons = [compareFirewalls(change), compareNetworkFilters(change)];
    return (was, is) => comparisons.flatMap((compare) => compare(was, is));
  },
};

/**
 * Groups the VMs that lose the same. A VM that is deleted loses more than its protection, and is left out.
 * @param change neither view may change during the pauses
 * @param isSeen whether the caller may know of the VM
 */
export function* diffProtection(change: Change, isSeen: (vm: Vm) => boolean): Steps<ProtectionLoss[]> {
  const { before, after, vmIds } = change;
  const soon = mapVms(change, withTasksDone);
  const restarted = mapVms({ ...change, after: soon }, withRestartDone);
  const open = (view: View): [ProtectionLoss["aspect"], Comparison][] =>
    Object.entries(ASPECTS).map(([aspect, compare]) => [aspect as ProtectionLoss["aspect"], compare({ ...change, after: view })]);
  const comparisons = open(restarted);
  const untilRestart = new Map(restarted === soon ? comparisons : open(soon));
  // The other VMs can lose nothing but the capacity for their failover.
  const failoverOnly = comparisons.filter(([aspect]) => aspect === "failover");
  const isShared = !change.isPartial && [...new Set([soon, restarted])].some((view) => takesCapacity({ ...change, after: view }));
  const compared = listConcernedVms(before, isShared ? {} : change);
  const kept = compared.filter((vm) => isSeen(vm) && after.vms.get(vm.id)?.desired.deleted === false);
  const found = yield* mapSteps(kept, (was) =>
    (vmIds?.has(was.id) === false ? failoverOnly : comparisons).flatMap(([aspect, compare]) => {
      const is = restarted.vms.get(was.id)!;
      const running = soon.vms.get(was.id)!;
      const actions = compare(was, is);
      const atOnce = running === is || actions.length === 0 ? actions : untilRestart.get(aspect)!(was, running);
      return actions.map((action) => {
        const pending = atOnce.length === 0;
        return {
          vms: [is.definition.name],
          aspect,
          pending,
          action: pending ? action.replace(/(?=: )|$/, " after its next restart") : action,
        };
      });
    }),
  );
  return mergeByAction([...found.flat(), ...diffLimits(before, restarted, isSeen)]);
}

/** Unlike the other aspects, this also concerns new VMs. */
function diffLimits(before: View, after: View, isSeen: (vm: Vm) => boolean): ProtectionLoss[] {
  const limits = listLimitsAhead(after);
  if (limits.length === 0) return [];
  const known = new Set(listLimitsAhead(before).flatMap(({ effect, vms }) => vms.map(({ id }) => `${id} ${effect}`)));
  return limits.flatMap(({ vms, effect, cause }) => {
    const names = vms.flatMap((vm) => (isSeen(vm) && !known.has(`${vm.id} ${effect}`) ? vm.definition.name : []));
    return names.length === 0 ? [] : { vms: names, aspect: "limits", action: `${effect}: ${cause}`, pending: false };
  });
}

function mapVms(change: StateChange, advance: (view: View, was: Vm, vm: Vm) => Vm): View {
  const { before, after } = change;
  const changed = listConcernedVms(after, change).flatMap((vm) => {
    const later = advance(after, before.vms.get(vm.id) ?? vm, vm);
    return later === vm ? [] : [[vm.id, later] as const];
  });
  if (changed.length === 0) return after;
  const usage = copyUsage(after.usage ?? computeUsage(after));
  for (const [id, later] of changed) replaceVm(usage, after.vms.get(id)!, later);
  return { ...after, vms: new OverlayMap(after.vms, changed), usage };
}

/** A stopped VM counts if its definition no longer allows a failover. */
function compareFailover({ before, after, isPartial }: Change): Comparison {
  const judgeBefore = createHaEvaluator(before);
  const judgeAfter = createHaEvaluator(after);
  const lose = (reason: string): string[] => [`no longer be HA-protected: ${reason}`];
  return (was, is) => {
    if (definitionObstacle(before, was) !== null) return [];
    const obstacle = definitionObstacle(after, is);
    if (obstacle !== null) return lose(obstacle.why);
    if (isPartial) return [];
    const { code, reason } = judgeAfter(is);
    if (code === "protected" || code === "not-running" || code === "unproven") return [];
    // Its node arms the deadline of a new claim a moment later.
    if (code === "no-proof" && is.claim?.generation !== was.claim?.generation) return [];
    const earlier = judgeBefore(was).code;
    if (code === "ha-paused") return earlier === "protected" && before.cluster?.haPause !== after.cluster?.haPause ? lose(reason) : [];
    return earlier === "protected" || earlier === "ha-paused" ? lose(reason) : [];
  };
}

function compareReplica({ before, after }: Change): Comparison {
  const isReplicated = (view: View, { definition }: Vm): boolean =>
    definition.ha.maxLoss !== undefined && findLocalPool(view, definition) !== null && checkReplicable(view, definition) === null;
  const checkAvailable = (view: View, { id }: Vm): string | null => {
    const replica = view.diskReplicas.get(id);
    return replica === undefined ? "it has to be created again" : checkReplicaAvailable(view, replica);
  };
  return (was, is) => {
    // On shared storage, it needs no replica.
    if (!isReplicated(before, was) || findLocalPool(after, is.definition) === null) return [];
    const maxLossMs = getMaxLossMs(is.definition);
    if (maxLossMs === null) return ["no longer be replicated"];
    const obstacle = checkReplicable(after, is.definition) ?? (checkAvailable(before, was) === null ? checkAvailable(after, is) : null);
    if (obstacle !== null) return [`no longer have a usable replica: ${obstacle}`];
    const earlierMs = getMaxLossMs(was.definition)!;
    if (maxLossMs <= earlierMs) return [];
    return [`lose up to ${formatDurationExact(maxLossMs)} of writes in a failover, instead of ${formatDurationExact(earlierMs)}`];
  };
}

function compareBackups(change: Change): Comparison {
  const { before, after } = change;
  const schedulesBefore = indexSchedules(before, change);
  const schedulesAfter = indexSchedules(after, change);
  const countStores = (view: View, { id }: Vm): number =>
    new Set(listVmBackups(view, id).flatMap((backup) => (isIntact(backup) ? backup.storeId : []))).size;
  const compareSchedules = (was: readonly BackupSchedule[], is: readonly BackupSchedule[]): string[] => {
    if (was.length > 0 && is.length === 0) return ["no longer be backed up by any schedule"];
    return was.flatMap(({ id, copy }) => {
      const now = is.find((schedule) => schedule.id === id);
      if (now === undefined) return ["no longer be backed up by one of its schedules"];
      return copy !== undefined && now.copy === undefined ? ["no longer have its scheduled backups copied to a second store"] : [];
    });
  };
  return (was, is) => {
    const included = was.definition.disks.filter(isBackedUp).map(({ target }) => target);
    const leftOut = is.definition.disks.filter((disk) => isLeftOutOfBackups(disk) && included.includes(disk.target));
    const stores = countStores(after, is);
    return [
      ...new Set(compareSchedules(schedulesBefore.get(was.id) ?? [], schedulesAfter.get(is.id) ?? [])),
      ...(leftOut.length === 0 ? [] : [`no longer have ${formatList(leftOut.map(({ target }) => target))} in its backups`]),
      ...(stores < 2 && stores < countStores(before, was) ? [`have ${stores === 0 ? "no backup left" : "backups in only one store"}`] : []),
    ];
  };
}

/** The enabled backup schedules, by the ID of each VM that they apply to. */
function indexSchedules(view: View, change: Change): Map<string, BackupSchedule[]> {
  const vms = new Map(listConcernedVms(view, change).map((vm) => [vm.id, vm]));
  const enabled = [...view.backupSchedules.values()].filter(({ paused }) => paused !== true);
  const byVm = new Map<string, BackupSchedule[]>();
  for (const schedule of enabled) for (const { id } of listScheduledVms({ vms }, schedule)) byVm.getOrInsert(id, []).push(schedule);
  return byVm;
}

const DIRECTIONS: readonly Direction[] = ["inbound", "outbound"];

/** Compares each pair of firewall lists only once, because it can have thousands of rules, and as many VMs. */
function compareFirewalls(change: Change): Comparison {
  const { before, after } = change;
  const index = (view: View): Map<Vm, Firewall[]> => mapSelectors(listConcernedVms(view, change), [...view.firewalls.values()]);
  if (before.firewalls.size === 0) return () => [];
  const areSame =
    before.firewalls.size === after.firewalls.size && [...after.firewalls].every(([id, row]) => before.firewalls.get(id) === row);
  let firewallsBefore: Map<Vm, Firewall[]> | undefined;
  let firewallsAfter: Map<Vm, Firewall[]> | undefined;
  const known = new Map<Firewall[], Map<Firewall[], string[]>>();
  const describe = (was: Firewall[], is: Firewall[]): string[] => {
    if (was.length === is.length && was.every((firewall) => is.includes(firewall))) return [];
    if (is.length === 0) return ["no longer be protected by any firewall"];
    return DIRECTIONS.flatMap((direction) => {
      const rules = listOpenings(was, is, direction);
      if (rules.length === 0) return [];
      return `no longer have a firewall that blocks ${direction} ${rules[0] === "any" ? "traffic by default" : formatList(rules)}`;
    });
  };
  return (was, is) => {
    if (areSame && was.definition === is.definition) return [];
    firewallsBefore ??= index(before);
    firewallsAfter ??= index(after);
    const from = firewallsBefore.get(was)!;
    return known.getOrInsert(from, new Map()).getOrInsertComputed(firewallsAfter.get(is)!, (to) => describe(from, to));
  };
}

/** What the filters of a VM's networks block, whether or not it has a firewall. A host bridge has no filter. */
function compareNetworkFilters({ before, after }: Change): Comparison {
  const listNetworks = (view: View, { definition }: Vm): (Network | undefined)[] =>
    definition.nics.map(({ network = "" }) => view.networks.get(view.networkIdByName.get(network) ?? ""));
  const reachesHosts = (view: View, vm: Vm): boolean =>
    listNetworks(view, vm).some((network) => network === undefined || (network.lan !== undefined && isUnfiltered(network)));
  const acceptsIpv6 = (view: View, vm: Vm): boolean =>
    listNetworks(view, vm).some((network) => network !== undefined && network.lan === undefined && isUnfiltered(network));
  const blocksInbound = (vm: Vm): boolean => combineFirewalls(listVmFirewalls(after, vm.definition), "inbound").layers.length > 0;
  return (was, is) => {
    // Without a NIC, no filter has protected it.
    if (was.definition.nics.length === 0) return [];
    const losesHosts = reachesHosts(after, is) && !reachesHosts(before, was);
    const losesInbound = acceptsIpv6(after, is) && !acceptsIpv6(before, was) && !blocksInbound(is);
    return [
      ...(losesHosts ? ["no longer be kept from connecting to the nodes, storage servers and fence devices"] : []),
      ...(losesInbound ? ["accept IPv6 connections from outside the cluster"] : []),
    ];
  };
}
