/** Commands for VM backups, their stores and their schedules. */
import { flag, type Infer, list, nullable, number, object, oneOf, optional, tagged, text, wholeNumber } from "../../base/schema.ts";
import { indexEntryFields } from "../../model/backup/backup.ts";
import { nameRecordSchema } from "../../model/backup/names.ts";
import { RUN_KINDS } from "../../model/backup/schedule.ts";
import { command } from "../define-command.ts";
import { vmConfigSchema } from "../../model/snapshot/snapshot.ts";

const BY_LEADER = { byLeader: true };
const newBackup = { vmId: text, backupId: text };

export const VM_BACKUP_COMMANDS = {
  "backup.create": command({ ...newBackup, storeId: text, description: text }),
  "backup.copy": command({ storeId: text, backupIds: list(text), schedule: optional(text) }),
  /** Moves backups to the trash. `now`: deletes them permanently, also from the trash. */
  "backup.delete": command({ backupIds: list(text), now: optional(flag), ifInTrash: optional(flag) }),
  "backup.undelete": command({ backupIds: list(text) }),
  /** Without `backupIds`: all backups in the store. */
  "backup.verify": command({ storeId: text, backupIds: optional(list(text)) }),
  /** What a store's task has found or done so far, from the node that runs it. There may be too much for the job's result. */
  "backup.index": command({
    taskId: text,
    attempt: wholeNumber,
    nodeId: text,
    added: optional(list(object(indexEntryFields))),
    /** The store's records of renames. */
    names: optional(list(nameRecordSchema)),
    /** `id`: of the backup that was read. */
    copied: optional(object({ id: text, addedBytes: wholeNumber, lockedUntilMs: optional(wholeNumber), isChecked: optional(flag) })),
    /** They were deleted on purpose, by this task or by another cluster. */
    removed: optional(list(text)),
    /** They were not purged, because by the store's clock they are still locked, or because they are not missing after all. */
    spared: optional(list(text)),
    /** The store does not list them, and has no record of their deletion. `found` reverses that. */
    missing: optional(list(text)),
    found: optional(list(text)),
    /** `damaged`: the targets of the affected disks; null if the backup is intact. */
    verified: optional(list(object({ id: text, damaged: nullable(list(text)) }))),
  }),
  /** From a node that came across damage while it read a store. Without `targets`, the manifest cannot be read. */
  "backup.report-damage": command({ nodeId: text, storeId: text, damaged: list(object({ id: text, targets: list(text) })) }),
  /** From a node that could not open or read a store or, with `backupId`, the data of that backup. */
  "backup-store.report-failure": command({ nodeId: text, storeId: text, backupId: optional(text), message: text, hint: text }),
  "backup-store.maintain": command({ storeId: text, action: oneOf("scan-backups", "collect-garbage", "record-names") }),
  /** Checks one part of the data of these VMs' backups. */
  "backup-store.scrub": command({ storeId: text, vmIds: list(text), part: wholeNumber, parts: wholeNumber }, BY_LEADER),
  /** Rewrites the damaged chunks that the VM still has. `backupId` names only its checkpoint. */
  "backup.repair": command({ ...newBackup, storeId: text }, BY_LEADER),
  /** Gives a store's task to a node that can reach the store. */
  "backup-store.reassign": command({ taskId: text }, BY_LEADER),
  /** Refused unless `lastRunMs` is when this kind of run last began. */
  "backup-schedule.run": command({ scheduleId: text, kind: oneOf(...RUN_KINDS), lastRunMs: nullable(number) }, BY_LEADER),
  /** Begins a run of backups on request. */
  "backup-schedule.trigger": command({ scheduleId: text }),
  /** Queues the next backups of a run. Refused unless `cursor` is the schedule's. */
  "backup-schedule.queue": command({ scheduleId: text, cursor: text, backups: list(object(newBackup)), isLast: flag }, BY_LEADER),
  /** Moves backups to the trash that the schedule at this revision no longer keeps. It has all such backups of each VM. */
  "backup-schedule.expire": command({ scheduleId: text, revision: wholeNumber, backupIds: list(text) }, BY_LEADER),
};

/** Commands that read backups: restores, tests and attachments. */
export type RestoreTarget = Infer<typeof restoreTargetSchema>;
const restoreTargetSchema = tagged("kind", {
  "new-vm": { vmId: text },
  /** An existing VM. With `targets`, only these disks are replaced, and it keeps its configuration. `force`: it is not asked to shut down. */
  vm: { vmId: text, targets: optional(list(text)), force: optional(flag) },
  volume: { target: text, name: text },
  /** A temporary VM. Without `pattern`, a guest agent or a login prompt proves that it has booted. */
  test: { vmId: text, pattern: optional(text), timeoutMs: wholeNumber },
});

export const RESTORE_COMMANDS = {
  /** `config` and `disks` come from the backup's manifest. The API has validated them, and adapted them to this cluster. */
  "restore.start": command({
    backupId: text,
    config: vmConfigSchema,
    /** As in `SourceDisk`. */
    disks: list(
      object({ target: text, volumeId: text, sizeBytes: wholeNumber, standaloneName: optional(text), wasInPlace: optional(flag) }),
    ),
    /** The disks of an existing VM that stay as they are, because backups leave them out. */
    kept: optional(list(text)),
    into: restoreTargetSchema,
    pool: optional(text),
    nodeId: optional(text),
    start: flag,
    live: flag,
  }),
  /** Continues a live restore. `skipDamaged`: what the backup cannot supply becomes zeros. */
  "restore.resume": command({ vmId: text, skipDamaged: optional(flag) }),
  /** Fails a test whose task is stuck, or a scheduled one that could not be started. */
  "restore.fail-test": command({ backupId: text, taskId: optional(text), message: text }, { byLeader: true }),
  "backup.attach": command({ backupId: text, disk: text, vmId: text }),
  "backup.detach": command({ vmId: text, targets: list(text) }),
};
