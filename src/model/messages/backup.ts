/** Messages about backups and restores. */
import { formatCount } from "../../base/text/words.ts";
import { formatBytes } from "../../base/units.ts";
import { describeFreezeError } from "../backup/freeze.ts";

export const BACKUP_MESSAGES = {
  "by-schedule": (v: { schedule: string }) => `schedule ${v.schedule}`,
  "after-deleted-backups": () => "deleted backups",
  "backup-added": (v: { addedBytes: number; store: string }) => `added ${formatBytes(v.addedBytes)} to store ${v.store}`,
  "backup-copied": (v: { addedBytes: number; store: string }) => `copied to store ${v.store}, adding ${formatBytes(v.addedBytes)}`,
  "backup-not-frozen": (v: { why: string; what?: string }) => `the ${v.what ?? "backup"} is ${describeFreezeError(v.why)}`,
  "after-possible-repair": () => "damage may have been repaired",
  "to-repair-backups": () => "repair of damaged backups",
  "backup-chunks-repaired": (v: { count: number; store: string }) =>
    `replaced ${formatCount(v.count, "damaged chunk")} in store ${v.store}; check that store's disks`,
  "backup-run-started": (v: { kind: string }) => `started a ${v.kind} run`,
  "backups-expired": (v: { count: number; backups: string }) => `${formatCount(v.count, "backup")} expired: ${v.backups}`,
  "routine-maintenance": () => "routine maintenance",
  "backups-missing": (v: { count: number; backups: string }) => `${formatCount(v.count, "backup")} no longer in the store: ${v.backups}`,
  "backups-found": (v: { count: number; backups: string }) => `${formatCount(v.count, "backup")} back in the store: ${v.backups}`,
  "backup-trashed": () => "was moved to the trash",
  "backup-untrashed": () => "was restored from the trash",
  "backup-recalled": (v: { brokenId: string }) => `was restored from the trash, because backup ${v.brokenId} is damaged or missing`,
  "backup-not-missing": () => "was not deleted, because it is back in its store",
  "backup-purged": () => "is being deleted permanently",
  "backup-repaired": () => "is intact again",
  "backup-unreadable": () => "cannot be read",
  "backup-damaged": (v: { disks: string[] }) => `has damaged data on ${v.disks.join(", ")}`,
  "backup-changed": (v: { vm: string; what: string }) => `backup of VM ${v.vm} ${v.what}`,
  "backup-store-deleted": () => "the backup store was deleted",
  "backup-attached": (v: { disk: string; backupId: string; target: string }) =>
    `disk ${v.disk} of backup ${v.backupId} attached as ${v.target}`,
  "backup-detached": (v: { target: string }) => `the backup at ${v.target} was detached`,
  backup: (v: { backupId: string }) => `backup ${v.backupId}`,
  "from-backups": (v: { backupIds: string[] }) => `from backup ${v.backupIds.join(", ")}`,
  "disk-restored": (v: { disk: string; backupId: string }) => `disk ${v.disk} is fully restored and no longer needs backup ${v.backupId}`,
  "backup-schedule": (v: { cron: string; timeZone: string }) => `runs at ${v.cron} (${v.timeZone})`,
  "backup-store": (v: { address: string; isEncrypted: boolean }) => `${v.isEncrypted ? "encrypted " : ""}store at ${v.address}`,
};
