/**
 * Chooses the backup that a VM's name stands for. Everything that takes "the newest backup" calls this. It prefers a question to a guess, because a
 * restore of the wrong backup looks like a success (docs/design/backups.md). Pure.
 */
import { notFound, precondition, type RoostError } from "../../base/errors.ts";
import { formatCount, formatList } from "../../base/text/words.ts";
import type { View } from "../view.ts";
import { compareBackups, isCopy, isDateInDoubt, isIntact, isSameBackup, type VmBackup } from "./backup.ts";
import { findLastNamed, getNamedAtMs } from "./names.ts";
import type { SkipReason } from "./skipped.ts";
import { type BackupStoreRow, isStoreReadable, hasStoreNode } from "./store.ts";
import { isCanary } from "../self-test/canaries.ts";

export type ChoiceView = Pick<View, "cluster" | "nodes" | "vms" | "trash" | "vmIdByName" | "vmBackups" | "backupStores">;

export interface ChoiceOptions {
  /** Only backups in this store. */
  storeId?: string;
  /** The store that the backup is to be copied to. It may be new, and need not have been scanned. */
  targetStoreId?: string;
  /** Only backups of the cluster whose id begins with this. */
  cluster?: string;
  /** What the caller has just failed to read, and why, by the id of the store or backup. A bucket shows its failure in no other way. */
  readErrors?: ReadonlyMap<string, string>;
}

export interface SkippedBackup {
  backup: VmBackup;
  reason: SkipReason;
  /** The error of a read that failed, or empty. */
  detail: string;
}

export type BackupChoice = {
  /** Those that would have been taken otherwise, newest first. */
  skipped: SkippedBackup[];
} & ({ backup: VmBackup; refusal: null } | { backup: null; refusal: RoostError });

/** Returns the backups of the VM with this name or id, and of deleted and foreign VMs whose last name it is, newest first. */
export function listBackupsOfName(view: Pick<View, "vms" | "vmIdByName" | "vmBackups">, vm: string): VmBackup[] {
  const vmId = view.vmIdByName.get(vm) ?? vm;
  return [...view.vmBackups.values()]
    .filter((backup) => backup.vmId === vmId || (backup.vmName === vm && !view.vms.has(backup.vmId)))
    .toSorted(compareBackups);
}

/** Returns the name of every VM that has a backup, with what `listBackupsOfName` returns for it. A deleted VM goes by its last name. */
export function groupBackupsByName(view: ChoiceView, options: ChoiceOptions): Map<string, VmBackup[]> {
  const getName = ({ vmId, vmName }: VmBackup): string => view.vms.get(vmId)?.definition.name ?? vmName;
  const groups = Map.groupBy([...view.vmBackups.values()].filter((backup) => !isCanary(backup)).toSorted(compareBackups), getName);
  const { storeId } = options;
  const isListed = (backup: VmBackup): boolean => (storeId ?? backup.storeId) === backup.storeId && isOfCluster(view, backup, options);
  return new Map([...groups].filter(([, backups]) => backups.some(isListed)));
}

/**
 * @param name the name or id of a VM, which need not exist
 * @param backups what `listBackupsOfName` returns for it
 */
export function chooseBackup(view: ChoiceView, name: string, backups: readonly VmBackup[], options: ChoiceOptions = {}): BackupChoice {
  // Which VM a name means does not depend on the store.
  const inScope = backups.filter((backup) => isOfCluster(view, backup, options));
  const owner = findOwner(view, name, inScope, options);
  const doubt = checkScanned(view, options) ?? checkOneCluster(view, name, inScope, owner);
  if (doubt !== null) return { backup: null, skipped: [], refusal: doubt };
  const verdicts = backups.map((backup) => ({
    backup,
    reason: checkOwner(view, backup, owner) ?? checkReadable(view, backup, options),
    detail: options.readErrors?.get(backup.id) ?? options.readErrors?.get(backup.storeId) ?? "",
  }));
  const usable = verdicts.flatMap(({ backup, reason }) => (reason === null ? backup : []));
  const best = chooseAmongCopies(view, usable);
  const skipped = verdicts.flatMap(({ backup, reason, detail }): SkippedBackup | [] => {
    const isSame = best !== undefined && isSameBackup(backup, best);
    if (isSame && (reason === null || reason === "other-store")) return [];
    if (reason === null) return isDateInDoubt(backup) ? { backup, reason: "future-date", detail } : [];
    // A restore takes the name, and then the other cluster's VM would not be restored by `--all`.
    const isRival = reason === "other-cluster" && owner?.exists === false && backups.find(({ vmId }) => vmId === backup.vmId) === backup;
    return best === undefined || isSame || isRival || compareBackups(backup, best) < 0 ? { backup, reason, detail } : [];
  });
  const refusal = best === undefined ? null : (checkDate(name, best, inScope) ?? checkNewerInReach(view, name, best, skipped));
  if (refusal === null && best !== undefined) return { backup: best, skipped, refusal };
  return { backup: null, skipped, refusal: refusal ?? explainNoBackup(view, name, skipped) };
}

/** The VM whose backups are wanted. */
interface Owner {
  vmId: string;
  clusterId: string;
  /** Then no other VM that had its name can be meant. */
  exists: boolean;
}

function findOwner(view: ChoiceView, name: string, inScope: readonly VmBackup[], { cluster = "" }: ChoiceOptions): Owner | undefined {
  const ownId = view.cluster?.id ?? "";
  const current = view.vms.get(view.vmIdByName.get(name) ?? name);
  if (current !== undefined && ownId.startsWith(cluster)) return { vmId: current.id, clusterId: ownId, exists: true };
  // If its backups are all damaged, those of a VM that had the name before it are still not wanted.
  const clusterId = inScope[0] && getClusterId(view, inScope[0]);
  const last = findLastNamed(inScope.filter((backup) => getClusterId(view, backup) === clusterId));
  if (last === undefined) return undefined;
  // A later VM of that name may have no backup.
  const later = [...view.trash.values()].find(
    ({ vm, atMs }) =>
      vm.definition.name === name && atMs > getNamedAtMs(last) && ![vm.id, ...(vm.formerIds ?? [vm.instanceId])].includes(last.vmId),
  );
  if (later !== undefined && ownId.startsWith(cluster)) return { vmId: later.vm.id, clusterId: ownId, exists: false };
  return { vmId: last.vmId, clusterId: getClusterId(view, last), exists: false };
}

export function getClusterId({ cluster }: Pick<View, "cluster">, { foreign, foreignClusterId = "unknown" }: VmBackup): string {
  return foreign === true ? foreignClusterId : (cluster?.id ?? "");
}

function isOfCluster(view: ChoiceView, backup: VmBackup, { cluster = "" }: ChoiceOptions): boolean {
  return getClusterId(view, backup).startsWith(cluster);
}

/**
 * The newest backup of each VM that the name does not stand for, because another VM has it or had it later. A VM that was restored after its
 * deletion has a new ID, but is not another VM.
 * @param backups what `listBackupsOfName` returns for the name
 */
export function listShadowed(view: ChoiceView, name: string, backups: readonly VmBackup[], options: ChoiceOptions): VmBackup[] {
  const inScope = backups.filter((backup) => isOfCluster(view, backup, options));
  const current = view.vms.get(view.vmIdByName.get(name) ?? "");
  const meant = current === undefined ? [findOwner(view, name, inScope, options)?.vmId] : [current.id, current.instanceId];
  const others = inScope.filter(({ vmId, storeId }) => !meant.includes(vmId) && storeId === (options.storeId ?? storeId));
  return [...Map.groupBy(others, ({ vmId }) => vmId).values()].map((own) => own.find(isIntact) ?? own[0]!);
}

/** For a name that no backup goes by. */
export function toNotBackedUpError({ vmBackups }: Pick<View, "vmBackups">, name: string): RoostError {
  const [renamed] = [...vmBackups.values()].filter(({ formerName }) => formerName === name).toSorted(compareBackups);
  const hint = renamed && `a VM with that name was renamed to ${renamed.vmName}; see \`roost backup list ${renamed.vmName}\``;
  return notFound("backed-up VM", name, hint ?? "list the backups with `roost backup list`");
}

function checkOwner(view: ChoiceView, backup: VmBackup, owner: Owner | undefined): SkipReason | null {
  if (owner !== undefined && getClusterId(view, backup) !== owner.clusterId) return "other-cluster";
  return backup.vmId === owner?.vmId ? null : "other-vm";
}

function checkReadable(view: ChoiceView, backup: VmBackup, { storeId = backup.storeId, readErrors }: ChoiceOptions): SkipReason | null {
  if (backup.storeId !== storeId) return "other-store";
  if (backup.damaged !== undefined) return "damaged";
  if (!isIntact(backup) || readErrors?.has(backup.id) === true) return "missing";
  const store = view.backupStores.get(storeId);
  if (store === undefined || !hasStoreNode(view, store)) return "store-unreachable";
  return readErrors?.has(storeId) === true ? "store-failing" : null;
}

/** Of the newest backup, the original, unless its store was last seen failing. */
function chooseAmongCopies(view: ChoiceView, usable: readonly VmBackup[]): VmBackup | undefined {
  const rank = (backup: VmBackup): number => (isStoreReadable(view, backup.storeId) ? 0 : 2) + Number(isCopy(backup));
  return usable.filter((backup) => isSameBackup(backup, usable[0]!)).toSorted((a, b) => rank(a) - rank(b))[0];
}

function toHint(name: string): string {
  return `list the backups with \`roost backup list ${name}\`, and choose one by its ID`;
}

function listSourceStores({ backupStores }: ChoiceView, { storeId, targetStoreId }: ChoiceOptions): BackupStoreRow[] {
  return [...backupStores.values()].filter(({ id }) => id === (storeId ?? id) && id !== targetStoreId);
}

/** A manifest that cannot be read does not say whose backup it is, so it concerns every choice. */
export function describeUnreadable(view: ChoiceView, options: ChoiceOptions): string[] {
  return listSourceStores(view, options).flatMap(({ name, unreadable = 0 }) =>
    unreadable === 0
      ? []
      : `${formatCount(unreadable, "backup")} in store ${name} cannot be read, and may be newer; see \`roost backup store show ${name}\``,
  );
}

/** Any store may hold a newer backup of any VM. A state restore or a recovery makes each count as never scanned. */
export function checkScanned(view: ChoiceView, options: ChoiceOptions): RoostError | null {
  const stale = listSourceStores(view, options).filter(({ scannedAtMs }) => scannedAtMs === undefined);
  const [first] = stale.map(({ name }) => name).toSorted();
  if (first === undefined) return null;
  return precondition(
    "store-not-scanned",
    `backup store ${first} has not been scanned since it was added or the cluster was recovered, so it may hold newer backups than are listed`,
    `run \`roost backup store scan ${first} --wait\`; if the store is lost, choose a backup from \`roost backup list\` by its ID`,
  );
}

/** If this cluster made the newest backup, it is the one that is meant, as after it has taken over another's VMs. */
function checkOneCluster(view: ChoiceView, name: string, inScope: readonly VmBackup[], owner: Owner | undefined): RoostError | null {
  if (owner === undefined || owner.exists || owner.clusterId === view.cluster?.id) return null;
  const ids = new Set(inScope.map((backup) => getClusterId(view, backup)));
  if (ids.size === 1) return null;
  const clusters = [...ids].map((id) => `${id.slice(0, 8)}${id === view.cluster?.id ? " (this one)" : ""}`);
  return precondition("ambiguous-backup", `several clusters have backed up a VM named ${name}: ${formatList(clusters)}`, toHint(name));
}

function checkDate(name: string, best: VmBackup, inScope: readonly VmBackup[]): RoostError | null {
  if (!isDateInDoubt(best) || inScope.every((backup) => isSameBackup(backup, best))) return null;
  const reason = `backup ${best.id} of VM ${name} was dated in the future, so it is unknown whether it is the newest`;
  const hint = `if this cluster's clock was behind when it scanned the store, delete the store and add it again; otherwise ${toHint(name)}`;
  return precondition("backup-date-untrusted", reason, hint);
}

/** A store may come back, so only the user can decide to go further back in time. */
function checkNewerInReach(view: ChoiceView, name: string, best: VmBackup, skipped: readonly SkippedBackup[]): RoostError | null {
  const newer = skipped.find((one) => isOutOfReach(one) && !isSameBackup(one.backup, best));
  return newer === undefined ? null : toUnreachableError(view, name, newer, true);
}

function isOutOfReach({ reason }: SkippedBackup): boolean {
  return reason === "store-unreachable" || reason === "store-failing";
}

function toUnreachableError(view: ChoiceView, name: string, { backup, detail }: SkippedBackup, hasOlder: boolean): RoostError {
  const store = view.backupStores.get(backup.storeId)?.name ?? "";
  const why = detail === "" ? "no node can reach" : `cannot be read: ${detail}`;
  const reason = `the newest backup of VM ${name}, ${backup.id}, is only in backup store ${store}, which ${why}`;
  const hint = `see why with \`roost backup store show ${store}\``;
  if (!hasOlder) return precondition("no-reachable-backup", reason, hint);
  return precondition("newest-backup-unreachable", reason, `${hint}; for an older one, ${toHint(name)}`);
}

function explainNoBackup(view: ChoiceView, name: string, skipped: readonly SkippedBackup[]): RoostError {
  const unreachable = skipped.find(isOutOfReach);
  if (unreachable !== undefined) return toUnreachableError(view, name, unreachable, false);
  const [newest] = skipped;
  const isOfOtherVm = ({ reason }: SkippedBackup): boolean => reason === "other-cluster" || reason === "other-vm";
  const isTrashed = [...view.trash.values()].some(({ vm }) => vm.definition.name === name);
  if (newest === undefined || !skipped.every(isOfOtherVm) || !(view.vmIdByName.has(name) || isTrashed))
    return precondition("no-intact-backup", `there is no intact backup of VM ${name} to choose`, toHint(name));
  const owner = newest.reason === "other-cluster" ? "another cluster's VM" : "an earlier VM";
  const reason = `backup ${newest.backup.id} is not of the ${view.vmIdByName.has(name) ? "current" : "last"} VM ${name}, but of ${owner} with that name`;
  return precondition("backup-of-other-vm", reason, toHint(name));
}
