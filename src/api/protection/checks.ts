/**
 * Checks what a VM would survive, and finds what closes each gap (docs/how-to/backups.md#protection). What is not known to work is a gap.
 *
 * It has no answers of its own. Failover is the HA verdict, backups and tests come from model/backup/evidence.ts, and every finding of
 * `roost doctor` about a VM's data turns one of its checks into a gap.
 */
import { DAY_MS } from "../../base/units.ts";
import type { VmVerdict } from "../../controllers/ha/verdict.ts";
import { listPastTicks } from "../../controllers/schedule/cron.ts";
import { getOrderMs, getOriginalId, isIntact, listVmBackups, type VmBackup } from "../../model/backup/backup.ts";
import { getBackupVolumeId, isBackedUp, isLeftOutOfBackups, listLeftOutByDefault } from "../../model/backup/contents.ts";
import { type BackupEvidence, getBackupEvidence } from "../../model/backup/evidence.ts";
import { type BackupSchedule, canBackUp, listScheduledVms } from "../../model/backup/schedule.ts";
import { countHosts } from "../../model/ceph/capacity.ts";
import { isExempt, listOverdueVms } from "../../model/health/backups.ts";
import { remedy, type Remedy, sharedStorageRemedies } from "../../model/health/remedy.ts";
import { formatText } from "../../model/messages/format.ts";
import type { Aspect } from "../../model/protection/aspects.ts";
import type { Evidence } from "../../model/protection/evidence.ts";
import { checkReplicable } from "../../model/replica/replica.ts";
import { sortedRows } from "../../model/resource.ts";
import type { View } from "../../model/view.ts";
import type { DiskDefinition, Vm } from "../../model/vm/vm.ts";
import { findDiskVolume } from "../../model/volume/expected-file.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import { findAttachedVolume, isGivenUp } from "../../model/volume/volume.ts";
import { listProblems } from "../../controllers/health/runner.ts";
import { unfiltered } from "../auth/vdc-scope.ts";
import { createScopedHaEvaluator } from "../messages/ha-verdicts.ts";
import { dedupeFindings } from "../../controllers/health/resources.ts";
import { type Check, type Gap, gap, skipped } from "./check.ts";
import { addFinding, indexFindings } from "./findings.ts";
import type { DataInspection } from "./inspection.ts";
import { createScheduleRemedies, type ScheduleRemedies } from "./schedule-remedies.ts";
import { nodeName } from "../../model/node/name.ts";

/** After this, a restore test says little about what the guest has become. */
const MAX_TEST_AGE_DAYS = 90;
/** How long a new backup may take to reach the second store. */
const MAX_COPY_DELAY_MS = DAY_MS;

interface Subject extends BackupEvidence {
  /** What the caller may see. Remedies name nothing else. */
  view: View;
  nowMs: number;
  vm: Vm;
  name: string;
  /** Its intact backups, newest first, whether or not their stores can be read. */
  backups: VmBackup[];
  /** The enabled schedules that apply to it. */
  schedules: BackupSchedule[];
  isOverdue: boolean;
  /** The last scheduled time whose backup should have been copied by now. */
  copyDueMs: number;
  suggest: ScheduleRemedies;
}

/** Returns a function that checks the VMs of this view. */
export function createProtectionChecker(
  view: View,
  nowMs: number,
  inspection: DataInspection,
  suggest = createScheduleRemedies(view),
  known = listProblems(unfiltered(view), nowMs, null),
): (vm: Vm) => Record<Aspect, Check> {
  // Tenants see neither the schedules that back up their VMs, nor all stores.
  const state = unfiltered(view);
  const problems = dedupeFindings([...known, ...inspection.problems]);
  const findings = indexFindings(state, problems);
  const judge = createScopedHaEvaluator(view, problems);
  const enabled = sortedRows(state.backupSchedules).filter(({ paused }) => paused !== true);
  const members = new Map(enabled.map((schedule) => [schedule, new Set(listScheduledVms(view, schedule))]));
  const overdue = new Set(enabled.flatMap((schedule) => listOverdueVms(view, schedule, nowMs, listPastTicks)));
  const copyTicks = new Map(enabled.map((one) => [one, listPastTicks(one.crons.backup, one.timeZone, nowMs - MAX_COPY_DELAY_MS, 1)]));
  return (vm) => {
    const backups = listVmBackups(view, vm.id).filter(isIntact);
    const schedules = enabled.filter((schedule) => members.get(schedule)!.has(vm));
    const copyDueMs = Math.max(0, ...schedules.flatMap((schedule) => copyTicks.get(schedule)!));
    const schedule = { schedules, isOverdue: overdue.has(vm), copyDueMs };
    const subject = { view, nowMs, vm, name: vm.definition.name, backups, ...getBackupEvidence(state, vm.id), ...schedule, suggest };
    const backup = { ...checkBackup(subject), atMs: backups[0]?.atMs ?? 0 };
    const withoutBackup = backup.state === "skipped" || backups.length === 0 ? skipped("", "") : null;
    const checks: Record<Aspect, Check> = {
      failover: checkFailover(subject, judge(vm)),
      backup,
      test: withoutBackup ?? checkRestoreTest(subject),
      copy: withoutBackup ?? checkCopy(subject),
      disks: checkDisks(subject, inspection),
    };
    const firstStoreIds = [backups[0]?.storeId, ...schedules.map(({ storeId }) => storeId)];
    for (const finding of findings.get(vm.id) ?? []) {
      const isOfCopy = backups.length > 0 && finding.storeId !== undefined && !firstStoreIds.includes(finding.storeId);
      const aspects = new Set<Aspect>([isOfCopy ? "copy" : finding.aspect]);
      // A store can be both the one that a schedule writes to, and the one with the second copy.
      if (finding.storeId !== undefined && finding.storeId === findSecondCopy(subject)?.storeId) aspects.add("copy");
      for (const aspect of aspects) checks[aspect] = addFinding(view, checks[aspect], finding);
    }
    return checks;
  };
}

function checkFailover({ view, nowMs, vm, name }: Subject, { code, reason }: VmVerdict): Check {
  const no = (...remedies: Remedy[]): Gap => ({
    ...gap("no-failover", "no", "it would not restart on another node", ...remedies),
    detail: reason,
  });
  const addNode = remedy("token create", []);
  switch (code) {
    case "protected": {
      const evidence: Evidence = { kind: "failover-planned", atMs: nowMs, nodes: [nodeName(view, vm.claim?.nodeId ?? "")] };
      return { state: "ok", label: "yes", detail: reason, evidence };
    }
    case "not-running":
      return skipped("not running", reason);
    case "ha-off":
      if (vm.instance !== undefined) return skipped("in a cloud", reason);
      return vm.definition.ha.enabled === false ? skipped("HA is off", reason) : no(remedy("vm stop", [name]));
    case "local-disk": {
      if (countHosts(view) < 2) return no(addNode);
      const replicate = checkReplicable(view, vm.definition) === null ? [remedy("vm set", [name], { "max-loss": "5m" })] : [];
      return no(...sharedStorageRemedies(view, [name]), ...replicate);
    }
    case "quorum":
    case "placement":
      return no(addNode);
    case "unproven":
      return { ...gap("no-failover", "unknown", "it may not restart on another node", addNode), detail: reason };
    case "replica":
      return { ...no(), restates: ["replica"] };
    // The hosts need attention, or only time helps.
    case "disk-lost":
    case "image":
    case "storage":
    case "ha-paused":
    case "no-proof":
    case "locked":
    case "unreachable":
      return no();
  }
}

function checkBackup(subject: Subject): Check {
  const { view, vm, name, backups, restorable, schedules, isOverdue, suggest } = subject;
  if (vm.definition.backup === "off") return skipped("left out", "it is left out of backup schedules on purpose (`backup: off`)");
  if (isExempt(vm)) return skipped("not needed", "it has the label backup=none");
  if (vm.instance !== undefined) return gap("unscheduled", "none", "roost cannot back up a VM in a cloud");
  if (!canBackUp(vm))
    return listLeftOutByDefault(vm.definition).length > 0
      ? gap("no-backup", "none", "backups leave out all of its disks")
      : vm.definition.disks.some(isLeftOutOfBackups) && !vm.definition.disks.some(isBackedUp)
        ? skipped("not needed", "all of its disks have `backup: false`")
        : skipped("no data", "it has no disks with data yet");
  const schedule = schedules.length === 0 ? [suggest.schedule(vm)] : [];
  const remedies = view.backupStores.size === 0 ? [remedy("backup store create", [])] : [...schedule, remedy("backup create", [name])];
  const lacking = (label: string, reason: string, ...restates: NonNullable<Gap["restates"]>): Gap => ({
    ...gap("no-backup", label, reason, ...remedies),
    restates,
  });
  const newestMs = backups[0]?.atMs ?? 0;
  const failure = Object.values(view.vmBackupStatus.get(vm.id)?.failures ?? {}).find(({ atMs }) => atMs >= newestMs);
  if (failure !== undefined)
    return { ...lacking("failed", "its last backup failed", "backup-failed"), detail: formatText(failure.message) };
  const lost = listVmBackups(view, vm.id).find((backup) => getOrderMs(backup) > getOrderMs(backups[0] ?? { atMs: 0 }));
  if (lost !== undefined) return lacking(lost.missing === true ? "missing" : "damaged", "its newest backup cannot be restored");
  if (backups.length === 0) return lacking("none", "it has no backup", "no-backup");
  const [newest] = restorable;
  if (newest?.atMs !== newestMs) return gap("no-backup", "unreachable", "the store of its newest backup cannot be read");
  const newer = listDisksNotIn(subject, newest).join(", ");
  if (newer !== "") return lacking(`${newer} not in it`, "it has a disk that its newest backup does not contain");
  if (hasReplacedDisks(subject, newest)) return lacking("disks replaced", "its disks were replaced after its newest backup");
  if (isOverdue) return lacking("overdue", "it has missed a scheduled backup", "backup-overdue");
  if (schedules.length === 0)
    return { ...gap("unscheduled", "no schedule", "no schedule backs it up", ...schedule), restates: ["backup-unscheduled"] };
  return proveBy(subject, newest, toStoredEvidence(view, newest));
}

/** The disks that it has gained or taken over since, or that backups left out then. */
function listDisksNotIn({ view, vm }: Subject, { id, volumeIds }: VmBackup): string[] {
  const withData = vm.definition.disks.filter(
    (disk) => isBackedUp(disk) && (!isOwnDisk(disk) || findAttachedVolume(view, vm.id, disk)?.state === "ready"),
  );
  // A disk that a restore brings back gets a new volume.
  const isRestoredFromIt = (disk: DiskDefinition): boolean => findAttachedVolume(view, vm.id, disk)?.restoredFromId === getOriginalId(id);
  return withData
    .filter((disk) => volumeIds?.includes(getBackupVolumeId(vm.id, disk)) === false && !isRestoredFromIt(disk))
    .map(({ target }) => target);
}

/** After a rollback, a swap of disks or a restore of anything else, the backup has other data than the VM, and not only older data. */
function hasReplacedDisks({ view, vm }: Subject, backup: VmBackup): boolean {
  const { replacement } = view.vmBackupStatus.get(vm.id) ?? {};
  return replacement !== undefined && getOrderMs(backup) <= replacement.newestOrderMs && getOriginalId(backup.id) !== replacement.backupId;
}

function checkRestoreTest(subject: Subject): Check {
  const { view, nowMs, name, test, restorable } = subject;
  const again = remedy("backup test", [name]);
  if (test?.passed === false) {
    const fix = getOrderMs(restorable[0] ?? { atMs: 0 }) < test.backupOrderMs ? remedy("backup create", [name]) : again;
    const failed = gap("test-failed", "failed", "a restore test failed, and no backup that is as new has passed one", fix);
    return { ...failed, detail: formatText(test.message), restates: ["backup-test"] };
  }
  const backup = restorable.find(({ id }) => id === test?.backupId);
  if (test === undefined || backup === undefined)
    return gap("untested", "none", "no backup that it could be restored from has passed a restore test", again);
  const { atMs } = test;
  // A date in the future must not keep a test young for ever.
  if (Math.abs(nowMs - atMs) > MAX_TEST_AGE_DAYS * DAY_MS)
    return { ...gap("untested", "outdated", `no restore has been tested for ${MAX_TEST_AGE_DAYS} days`, again), atMs };
  return { ...proveBy(subject, backup, { kind: "booted", atMs, ...describeBackup(view, backup) }), atMs };
}

function findSecondCopy({ restorable }: Subject): VmBackup | undefined {
  return restorable.find(({ storeId }) => storeId !== restorable[0]!.storeId);
}

function checkCopy(subject: Subject): Check {
  const { view, nowMs, backups, restorable, copyDueMs, schedules, suggest } = subject;
  const copy = findSecondCopy(subject);
  if (copy === undefined && restorable.length < backups.length)
    return gap("no-copy", "unreachable", "a store with its backups cannot be read");
  const [schedule] = schedules;
  const second =
    view.backupStores.get(schedule?.copy?.storeId ?? "") ??
    sortedRows(view.backupStores).find(({ id }) => id !== (schedule ?? backups[0]!).storeId);
  const fix =
    second === undefined
      ? remedy("backup store create", [])
      : ((schedule && suggest.copyTo(schedule, second)) ?? remedy("backup copy", [backups[0]!.id], { store: second.name }));
  if (copy === undefined) return gap("no-copy", "none", "all its backups are in one store", fix);
  const { atMs } = copy;
  // Retention may have deleted the backups that were never copied, so the schedule counts too.
  const isBehind = backups.some(
    (backup) => getOrderMs(backup) > getOrderMs(copy) && (atMs < copyDueMs || nowMs - backup.atMs > MAX_COPY_DELAY_MS),
  );
  if (isBehind) return { ...gap("no-copy", "behind", "its newer backups are in only one store", fix), atMs };
  return { ...proveBy(subject, copy, toStoredEvidence(view, copy)), atMs };
}

/** A restored state lists the backups that existed at its time, so only a scan shows whether they still do. */
function proveBy({ view }: Subject, { storeId }: VmBackup, evidence: Evidence): Check {
  if (unfiltered(view).backupStores.get(storeId)?.scannedAtMs !== undefined) return { state: "ok", evidence };
  return gap("backups-in-doubt", "not scanned", "its store has not been scanned since it was added, or since the cluster was recovered");
}

function toStoredEvidence(view: View, backup: VmBackup): Evidence {
  const { atMs, verifiedAtMs } = backup;
  return { kind: verifiedAtMs === undefined ? "stored" : "verified", atMs: verifiedAtMs ?? atMs, ...describeBackup(view, backup) };
}

function describeBackup(view: View, { id, storeId }: VmBackup): { backup: string; store: string } {
  return { backup: id, store: view.backupStores.get(storeId)?.name ?? "" };
}

function checkDisks(subject: Subject, { atMs, seenBy }: DataInspection): Check {
  const { view, vm } = subject;
  const { disks } = vm.definition;
  const omitted = listLeftOutByDefault(vm.definition).map(({ target }) => target);
  if (omitted.length > 0) {
    const label = `${omitted.join(", ")} left out`;
    const reason = `backups leave out ${omitted.join(", ")}, as they do by default with shareable disks and host block devices`;
    if (isExempt(vm)) return skipped(label, reason);
    return { ...gap("disks-left-out", label, reason), restates: ["backup-incomplete"] };
  }
  if (vm.instance !== undefined) return skipped("in a cloud", "its disks are in a cloud");
  // The next start recreates those that were given up.
  const kept = disks.filter((disk) => (isOwnDisk(disk) ? !isGivenUp(view, vm, disk) : !disk.readonly));
  const volumes = kept.flatMap((disk) => findDiskVolume(view, vm, disk) ?? []).filter(({ state }) => state === "ready");
  if (volumes.length === 0) return skipped("no data", "it has no disks with data yet");
  const nodeIds = volumes.flatMap(({ id }) => seenBy.get(id) ?? []);
  if (nodeIds.length < volumes.length) return gap("disks-in-doubt", "not seen", "the last inspection did not find all of its disks");
  const nodes = [...new Set(nodeIds)].map((id) => nodeName(view, id));
  const excluded = disks.filter(isLeftOutOfBackups).map(({ target }) => target);
  const label = excluded.length === 0 ? "ok" : `ok, ${excluded.join(", ")} left out`;
  return { state: "ok", label, evidence: { kind: "disks-seen", atMs, nodes } };
}
