/** What follows from a change to a row, whichever command has made it. settle.ts runs these, and says what they may rely on. */
import { findOwnerId } from "../model/volume/volume.ts";
import { forgetBackupStatus } from "./backup/backups.ts";
import { renameBackups } from "./backup/names.ts";
import { deleteFinishedTest, deleteInterruptedTests } from "./backup/restore.ts";
import { recallExpiredBackups } from "./backup/trash.ts";
import { recordLayouts } from "./ceph/layouts.ts";
import { advanceStorageTasks, followStorageNode } from "./ceph/tasks.ts";
import { dropInstanceSnapshots } from "./cloud/snapshots.ts";
import { expireConsent } from "./destruction.ts";
import { updateCloudGateways } from "./edge/cloud-gateways.ts";
import { meterRow, meterVm, updateRates } from "./pricing/metering.ts";
import { restartRetention, updateNodeReplicas, updateReplica } from "./replica/replicas.ts";
import { forgetRuns, recordScheduledTask } from "./schedule/history.ts";
import { markCanary, markCanaryEvents } from "./self-test/canaries.ts";
import type { FinalReactions, Reactions } from "./settle.ts";
import { checkCaptures } from "./snapshot/captures.ts";
import { expireOldSnapshots } from "./snapshot/retention.ts";
import { followSnapshotVolume, followVmRename, followVolumeRename } from "./snapshot/snapshots.ts";
import { moveBackgroundJobs, failIfHomeRemoved } from "./task/background.ts";
import { abandonNodeTasks, endTask, followTask } from "./task/hooks.ts";
import { countEndedTasks } from "./task/bulk.ts";
import { releaseNodeSlots } from "./task/slots.ts";
import { markThinGrowth, resizePlannedCopies } from "./task/vm-volumes.ts";
import { discardStaleImage } from "./vm/suspend.ts";
import { collectDeletedVm } from "./vm/trash.ts";
import { deleteUnusedUserData, releaseUserData } from "./vm/user-data.ts";
import { endDiskTransfers } from "./volume/disk-transfer.ts";
import { followFile } from "./volume/measurements.ts";
import { recordSourceNodes } from "./volume/save.ts";
import { advanceSwitches } from "./volume/switch.ts";
import { keepNeededName, recordWriter, releaseSources, keepGroups } from "./volume/foreign-files.ts";
import { revokeJoinTokens } from "./cluster/join-tokens.ts";
import { keepNvramRows } from "./volume/nvram-rows.ts";
import { followPlannedDisks } from "./volume/planned-disks.ts";
import { markRunningWritten } from "./volume/content.ts";
import { rehomeChangedVm } from "./node/inherited-pools.ts";
import { followDiskChanges, settleClusterRuns, settleNextRun, settleNodeRuns } from "./vm/next-run.ts";
import { keepClusterStarts, keepDrainStarts } from "./vm/owed-starts.ts";
import { bookCompanions } from "./vm/bookings.ts";
import { applyDeferredPower } from "./vm/power-requests.ts";
import { assignVmWorkers, assignWorker, followNodeAbilities } from "./task/assign.ts";
import { followLinkReports } from "./node/link-losses.ts";
import { recordFormerAddress } from "./node/former-addresses.ts";
import { followIncidents } from "./node/quarantine.ts";
import { followVdcChange } from "./vm/move-to-vdc.ts";
import { recordFormerBootDisk } from "./vm/boot-disk.ts";
import { recordFormerName } from "./vm/former-names.ts";
import { followVmNames } from "./vm/name-lists.ts";
import { revokeVmRoles } from "./access/vdcs.ts";

export const REACTIONS: Reactions = {
  tasks: {
    markCanary: markCanary("tasks"),
    assignWorker: (tx, { after }) => assignWorker(tx, after),
    failIfHomeRemoved: (tx, { after }) => void failIfHomeRemoved(tx, after),
    followTask,
    endTask,
    expireConsent,
    recordScheduledTask,
    releaseSources: releaseSources("tasks"),
  },
  nodes: {
    followNodeAbilities,
    abandonNodeTasks,
    releaseNodeSlots,
    followStorageNode,
    updateNodeReplicas,
    restartRetention,
    settleNodeRuns,
    followIncidents,
    followLinkReports,
    recordFormerAddress,
    keepDrainStarts,
  },
  vms: {
    discardStaleImage: (tx, { key }) => discardStaleImage(tx, key),
    followDiskChanges,
    settleNextRun,
    bookCompanions,
    followPlannedDisks,
    keepNvramRows,
    markRunningWritten,
    endDiskTransfers,
    recordSourceNodes,
    recordWriter,
    releaseSources: releaseSources("vms"),
    collectDeletedVm,
    rehomeChangedVm,
    checkCaptures,
    assignVmWorkers,
    moveBackgroundJobs,
    advanceSwitches: (tx, { key }) => advanceSwitches(tx, key),
    deleteFinishedTest: (tx, { key }) => deleteFinishedTest(tx, key),
    applyDeferredPower,
    markThinGrowth,
    followVmRename,
    recordFormerName,
    recordFormerBootDisk,
    renameBackups,
    forgetBackupStatus,
    updateReplica: (tx, { key }) => updateReplica(tx, key),
    updateCloudGateways,
    dropInstanceSnapshots,
    releaseUserData: releaseUserData("vms"),
    meterVm,
    revokeVmRoles: (tx, { key, before }) => revokeVmRoles(tx, key, before),
    followVdcChange: (tx, { key, before }) => followVdcChange(tx, key, before),
  },
  trash: {
    updateReplica: (tx, { key }) => updateReplica(tx, key),
    releaseUserData: releaseUserData("trash"),
    releaseSources: releaseSources("trash"),
    revokeVmRoles: (tx, { key, before }) => revokeVmRoles(tx, key, before?.vm),
    followVdcChange: (tx, { key, before }) => followVdcChange(tx, key, before?.vm),
  },
  volumes: {
    markCanary: markCanary("volumes"),
    discardStaleImage: (tx, { before }) => discardStaleImage(tx, findOwnerId(before, "memory") ?? before?.vmId ?? ""),
    followFile,
    followVolumeRename,
    followSnapshotVolume,
    resizePlannedCopies,
    keepNeededName,
    keepGroups,
    updateReplica: (tx, { before, after }) => updateReplica(tx, after?.vmId ?? findOwnerId(before, "replica") ?? ""),
    meter: (tx, { key }) => meterRow(tx, "volumes", key),
  },
  snapshots: {
    markCanary: markCanary("snapshots"),
    expireOldSnapshots,
    releaseUserData: releaseUserData("snapshots"),
    releaseSources: releaseSources("snapshots"),
  },
  vmBackups: { markCanary: markCanary("vmBackups"), recallExpiredBackups },
  services: { releaseUserData: releaseUserData("services"), releaseSources: releaseSources("services") },
  userData: { deleteIfUnused: (tx, { key }) => deleteUnusedUserData(tx, key) },
  diskReplicas: { updateReplica: (tx, { key }) => updateReplica(tx, key), settleNextRun },
  schedules: { forgetRuns },
  backupSchedules: { forgetRuns },
  ceph: { advanceStorageTasks },
  leases: { markCanary: markCanary("leases"), meter: (tx, { key }) => meterRow(tx, "leases", key) },
  review: { deleteInterruptedTests },
  users: { revokeJoinTokens },
  cluster: { updateRates, settleClusterRuns, keepClusterStarts },
};

/** For what must not see a command half settled. */
export const FINAL_REACTIONS: FinalReactions = {
  followVmNames: { table: "cluster", key: "self", react: followVmNames },
  countEndedTasks: { table: "cluster", key: "self", react: countEndedTasks },
  markCanaryEvents: { table: "selfTests", key: "self", react: markCanaryEvents },
  recordLayouts: { table: "ceph", key: "self", react: recordLayouts },
};
