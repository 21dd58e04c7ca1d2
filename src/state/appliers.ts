/** What each command does. apply.ts runs these. */
import * as alert from "./cluster/alerts.ts";
import * as backup from "./cluster/state-backup.ts";
import * as rebalance from "./placement/rebalance.ts";
import * as selfTest from "./self-test/self-test.ts";
import * as vmBackup from "./backup/backups.ts";
import * as backupSchedule from "./backup/schedules.ts";
import { reportDamage, updateIndex } from "./backup/store-index.ts";
import * as backupStore from "./backup/store-tasks.ts";
import * as bench from "./cluster/bench.ts";
import * as ca from "./cluster/ca.ts";
import * as ceph from "./ceph/ceph.ts";
import { recoverStorage } from "./ceph/recovery.ts";
import * as certificates from "./node/certificates.ts";
import * as cloud from "./cloud/clouds.ts";
import { refuseHostOnlyCommand } from "./cloud/instances.ts";
import * as cluster from "./cluster/cluster.ts";
import * as fencing from "./ha/fencing.ts";
import * as haPause from "./ha/pause.ts";
import * as digest from "./cluster/digest.ts";
import * as diskMove from "./volume/disk-move.ts";
import * as drain from "./node/drain.ts";
import * as edges from "./edge/claims.ts";
import { advanceLoss, excuseNode } from "./node/link-losses.ts";
import { updateQuarantine } from "./node/quarantine.ts";
import { reportLinks } from "./node/links.ts";
import * as node from "./node/node.ts";
import * as removal from "./node/removal.ts";
import * as policy from "./placement/policies.ts";
import * as pool from "./pool/pools.ts";
import * as recovery from "./cluster/recovery.ts";
import * as attachments from "./backup/attachments.ts";
import { importVms } from "./import/import.ts";
import * as restore from "./backup/restore.ts";
import * as secrets from "./cluster/secrets.ts";
import { recordCheck, recordScalingProblem } from "./service/reports.ts";
import { applyStep } from "./service/members.ts";
import * as service from "./service/services.ts";
import { advanceStartQueue } from "./vm/start-order.ts";
import * as reboot from "./cluster/reboot.ts";
import * as shutdown from "./cluster/shutdown.ts";
import * as snapshot from "./snapshot/snapshots.ts";
import * as subscription from "./cluster/subscriptions.ts";
import * as task from "./task/tasks.ts";
import * as token from "./cluster/join-tokens.ts";
import * as trash from "./vm/trash.ts";
import * as provider from "./access/identity-provider.ts";
import * as twoFactor from "./access/two-factor.ts";
import * as user from "./access/users.ts";
import * as disks from "./vm/disks.ts";
import * as migration from "./vm/migration.ts";
import * as deviceReports from "./vm/hotplug.ts";
import { recordObservedLease } from "./network/leases.ts";
import * as guests from "./vm/guest-agent.ts";
import { enrollCertificates } from "./vm/secure-boot.ts";
import * as suspension from "./vm/suspend.ts";
import * as changes from "./vm/update.ts";
import * as vm from "./vm/vm.ts";
import * as volumeManagement from "./volume/management.ts";
import { recordMerge } from "./replica/unmerged.ts";
import { exportImage } from "./cloud/export-image.ts";
import * as measurements from "./volume/measurements.ts";
import * as volume from "./volume/volumes.ts";
import type { Command, CommandType } from "./commands.ts";
import type { CommandResult } from "./outcome.ts";
import { createResource, deleteResource, updateResource } from "./resources.ts";
import { adoptOrphan, recordSurvey } from "./volume/orphans.ts";
import type { Transaction } from "./transaction.ts";
import * as diskReplicas from "./replica/replicas.ts";
import * as replicaFailover from "./replica/failover.ts";
import * as metering from "./pricing/metering.ts";
import * as schedule from "./schedule/runs.ts";
import { storeUserData } from "./vm/user-data.ts";
import * as backupTrash from "./backup/trash.ts";
import * as hold from "./retention/hold.ts";
import * as trashExpiry from "./retention/trash.ts";
import * as snapshotRetention from "./snapshot/retention.ts";
import { reportFailure } from "./backup/store-failures.ts";
import { place } from "./vm/place.ts";
import { applyUnlessBusy } from "./vm/overlaps.ts";
import { addToBulk, beginBulk, cancelTaskOrBulk } from "./task/bulk.ts";
import { recordStall } from "./task/stalls.ts";
import * as differences from "./recovery/differences.ts";
import * as review from "./recovery/finish.ts";
import { recordPower } from "./ha/holds.ts";
import { renameObject } from "./rename.ts";
import { setUpVdc } from "./access/team.ts";

type Applier<T extends CommandType> = (tx: Transaction, command: Command<T>) => CommandResult;

/** The applier of each command. The compiler checks that none is missing. */
const APPLIERS: { [T in CommandType]: Applier<T> } = {
  "cluster.init": cluster.init,
  "cluster.reboot": reboot.begin,
  "cluster.reboot-resume": reboot.resume,
  "cluster.reboot-cancel": reboot.cancel,
  "cluster.reboot-step": reboot.endStep,
  "node.reboot-report": reboot.report,
  "cluster.shutdown": shutdown.shutDown,
  "cluster.off": shutdown.markOff,
  "vm.dequeue-starts": advanceStartQueue,
  "cluster.outage": shutdown.recordOutage,
  "cluster.start": shutdown.start,
  "cluster.started": shutdown.markStarted,
  "setting.set": cluster.updateSetting,
  "setting.reset": cluster.resetSetting,
  "settings.profile": cluster.applyProfile,
  "claims.shorten": cluster.shortenClaims,
  "cluster.recover": recovery.recover,
  "secrets.seal": secrets.seal,
  "secrets.share": secrets.share,
  "secrets.tunnel-seed": secrets.setTunnelSeed,
  "secrets.recovery": secrets.setRecovery,
  "secrets.confirm-recovery": secrets.confirmRecovery,
  "ca.rotate": ca.rotate,
  "ca.issue": ca.issue,
  "ca.end": ca.end,
  "node.recertify": ca.recertify,
  "digest.ask": digest.requestDigest,
  "digest.report": digest.report,
  "node.join": node.join,
  "node.join-confirm": node.confirmJoin,
  "node.join-abort": node.abortJoin,
  "node.hello": node.hello,
  "node.info": node.report,
  "node.links": reportLinks,
  "node.cut-off": advanceLoss,
  "node.excuse": excuseNode,
  "node.quarantine": updateQuarantine,
  "node.readmit": certificates.readmit,
  "node.suspect": node.suspect,
  "node.alive": node.alive,
  "node.expire": node.expire,
  "node.park": node.park,
  "node.survey": recordSurvey,
  "node.enable": node.enable,
  "node.drain": drain.drain,
  "node.undrain": drain.undrain,
  "node.evict": drain.evict,
  "node.drain-report": drain.report,
  "node.fence": node.fence,
  "fencing.set": fencing.set,
  "fencing.delete": fencing.unset,
  "fencing.power": recordPower,
  "fencing.tested": fencing.recordTest,
  "fence.begin": fencing.begin,
  "fence.try": fencing.startTry,
  "fence.report": fencing.report,
  "fence.end": fencing.end,
  "ha.pause": haPause.pause,
  "ha.resume": haPause.resume,
  "ha.count-down": haPause.countDown,
  "node.pause": haPause.parkNode,
  "node.pause-accepted": haPause.accept,
  "node.unpause": haPause.unpause,
  "node.delete": removal.remove,
  "node.removed": removal.finishRemoval,
  "node.set": node.edit,
  "node.readdress": node.readdress,
  "policy.enable": policy.enable,
  "zone.set": policy.setZone,
  "token.create": token.create,
  "token.delete": token.revoke,
  "pool.take-over": pool.takeOver,
  "ceph.init": ceph.init,
  "ceph.rotate-keys": ceph.rotateKeys,
  "ceph.set-keys": ceph.setKeys,
  "ceph.delete": ceph.remove,
  "ceph.add-disks": ceph.addDisks,
  "ceph.delete-disks": ceph.removeDisks,
  "ceph.recover": recoverStorage,
  "ceph.report": ceph.report,
  "replica.assign": diskReplicas.assign,
  "replica.behind": diskReplicas.markBehind,
  "replica.report": diskReplicas.report,
  "vm.fail-over": replicaFailover.requestFailover,
  "replica.promote": replicaFailover.promote,
  "replica.merged": recordMerge,
  "volume.import": volume.importFile,
  "volume.create": volumeManagement.create,
  "volume.clone": volumeManagement.clone,
  "volume.set": volumeManagement.rename,
  "volume.resize": volumeManagement.resize,
  "volume.attach": volumeManagement.attach,
  "volume.detach": volumeManagement.detach,
  "volume.trash": volumeManagement.trash,
  "volume.undelete": volumeManagement.undelete,
  "volume.delete": volume.remove,
  "volume.adopt-orphan": adoptOrphan,
  "image.copy": volume.copyImage,
  "image.export": exportImage,
  "image.delete": volume.removeImage,
  "snapshot.create": snapshot.create,
  "snapshot.rollback": snapshot.rollBack,
  "snapshot.copy": snapshot.copyToVolume,
  "snapshot.delete": snapshot.remove,
  "snapshot.undelete": snapshotRetention.undelete,
  "template.import": snapshot.importTemplate,
  "template.collect": snapshot.collectTemplate,
  "vm.clone": snapshot.clone,
  "vm.import": importVms,
  "vm.create": vm.create,
  "vm.desire": vm.applyDesire,
  "vm.enroll-certificates": enrollCertificates,
  "vm.suspend": suspension.suspend,
  "vm.undelete": trash.undelete,
  "trash.purge": trash.purge,
  "trash.tick": trashExpiry.tick,
  "trash.expire": trashExpiry.expire,
  "retention.release": hold.release,
  "recovery.report": differences.report,
  "recovery.rival": differences.reportRival,
  "recovery.finish": review.finish,
  "recovery.end": review.end,
  "vm.set": changes.change,
  "vm.devices": deviceReports.recordDevices,
  "vm.unplugs": deviceReports.recordUnplugs,
  "guest.addresses": guests.recordAddresses,
  "guest.lease": recordObservedLease,
  "member.report": recordCheck,
  "service.scaling-problem": recordScalingProblem,
  "guest.quiesce": guests.quiesce,
  "guest.quiesce-own": guests.quiesceOwn,
  "guest.quiesced": guests.recordFreeze,
  "guest.unquiesced": guests.recordThaw,
  "vm.protect": changes.protect,
  "vm.move-disks": diskMove.moveDisks,
  "vm.rescue-disk": diskMove.rescueDisk,
  "volume.measure": measurements.recordMeasurements,
  "volume.overlay": measurements.recordOverlay,
  "volume.accept-file": measurements.acceptFile,
  "vm.rehome": vm.rehome,
  "vm.migrate": migration.migrate,
  "vm.abort-migration": migration.abort,
  "vm.place": place,
  "vm.report": vm.report,
  "vm.retry": vm.retry,
  "vm.replace-disks": disks.replaceDisks,
  "restore.start": restore.start,
  "restore.resume": restore.resume,
  "restore.fail-test": restore.failTest,
  "backup.attach": attachments.attach,
  "backup.detach": attachments.detach,
  "service.apply": service.applySpec,
  "service.power": service.setPower,
  "service.step": applyStep,
  "service.scale": service.scale,
  "cloud.observe": cloud.observe,
  "cloud.report": cloud.report,
  "cloud.report-devices": cloud.reportDevices,
  "cloud.terminate-strays": cloud.terminateStrays,
  "cloud.adopt": cloud.adopt,
  "cloud.abandon": cloud.abandon,
  "task.start": task.start,
  "task.cancel": cancelTaskOrBulk,
  "bulk.begin": beginBulk,
  "bulk.add": addToBulk,
  "task.dispatch": task.dispatch,
  "task.stall": recordStall,
  "task.begin": task.begin,
  "task.progress": task.progress,
  "task.answer": task.recordResult,
  "alert.change": alert.change,
  "alert.sent": alert.markSent,
  "state-backup.report": backup.report,
  "state-backup.report-store": backup.reportStore,
  "rebalance.queue": rebalance.queue,
  "rebalance.start": rebalance.start,
  "rebalance.skip": rebalance.skip,
  "rebalance.measure": rebalance.measure,
  "self-test.start": selfTest.start,
  "self-test.cancel": selfTest.cancel,
  "self-test.report": selfTest.report,
  "self-test.judge-guardian": selfTest.judgeGuardian,
  "self-test.advance": selfTest.advance,
  "backup.copy": vmBackup.copy,
  "backup.create": vmBackup.create,
  "backup.delete": backupTrash.remove,
  "backup.undelete": backupTrash.undelete,
  "backup.verify": backupStore.verify,
  "backup.index": updateIndex,
  "backup.report-damage": reportDamage,
  "backup-store.maintain": backupStore.maintain,
  "backup-store.report-failure": reportFailure,
  "backup-store.scrub": backupStore.scrub,
  "backup.repair": vmBackup.repair,
  "backup-store.reassign": backupStore.reassign,
  "backup-schedule.run": backupSchedule.run,
  "backup-schedule.trigger": backupSchedule.trigger,
  "backup-schedule.queue": backupSchedule.queue,
  "backup-schedule.expire": backupSchedule.expire,
  "alert.silence": alert.silence,
  "receiver.disable": alert.pause,
  "subscription.acknowledge": subscription.acknowledge,
  "vdc.set-up": setUpVdc,
  "provider.set": provider.set,
  "provider.delete": provider.unset,
  "provider.enter": provider.recordLogin,
  "provider.disable-user": provider.disableUser,
  "user.create": user.create,
  "user.set": user.update,
  "session.end": user.endSession,
  "user.end-sessions": user.endSessions,
  "user.set-password": user.setPassword,
  "user.enable-totp": twoFactor.enable,
  "user.disable-totp": twoFactor.disable,
  "user.use-totp": twoFactor.useCode,
  "user.use-recovery-code": twoFactor.useRecoveryCode,
  "user.revoke": user.revoke,
  "user.revoke-certificate": user.revokeCertificate,
  "user.delete": user.remove,
  "user.create-token": user.addToken,
  "user.delete-token": user.removeToken,
  "edge.place": edges.place,
  "edge.evict": edges.evict,
  "edge.report": edges.report,
  "edge.release": edges.release,
  "metering.tick": metering.tick,
  "schedule.run": schedule.run,
  "schedule.trigger": schedule.trigger,
  "schedule.step": schedule.step,
  "schedule.end": schedule.end,
  "bench.put": bench.put,
  "resource.create": createResource,
  "resource.set": updateResource,
  "object.rename": renameObject,
  "resource.delete": deleteResource,
};

/** Validates the command against the state, and writes its rows. @throws RoostError if it is rejected */
export function runApplier(tx: Transaction, command: Command): CommandResult {
  // Any command from a node shows that it is alive, so a later report that it is powered off must not count as a proof.
  fencing.cancelFenceAttempt(tx, tx.envelope.origin);
  return applyUnlessBusy(tx, command, () => {
    refuseHostOnlyCommand(tx, command);
    return (APPLIERS[command.type] as Applier<CommandType>)(tx, storeUserData(tx, command));
  });
}
