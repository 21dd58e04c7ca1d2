/** roost backup delete and undelete. */
import { invalid } from "../../../base/errors.ts";
import { formatCount } from "../../../base/text/words.ts";
import type { Backup__Output } from "../../../gen/roost/v1/backup.ts";
import { followTask, WAIT } from "../../client/follow-task.ts";
import { listObjects } from "../../client/objects.ts";
import type { Session } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { formatTime } from "../../output/time.ts";
import { findBackups, toBatches } from "./select.ts";

interface DeleteOptions {
  now?: boolean;
  missing?: boolean;
  store?: string;
  yes?: boolean;
  wait?: boolean;
}

export function addDeleteCommands(backup: RoostCommand): void {
  backup
    .command("delete [backup...]")
    .summary("Move backups to the trash")
    .description("Move backups to the trash, by ID. Their space is freed when they expire there, or at once with `--now`.")
    .option("--now", "Delete them permanently, also from the trash")
    .option("--missing", "Give up all backups that their store no longer has")
    .option("--store <name>", "With `--missing`, only those of this store")
    .option(...YES)
    .option(...WAIT)
    .sessionAction(remove);

  backup
    .command("undelete <backup...>")
    .summary("Bring backups back from the trash")
    .description("Bring backups back from the trash. They are then kept until you delete them, whatever their schedule's retention says.")
    .sessionAction(async (session, texts: string[]) => {
      const restored: Backup__Output[] = [];
      for (const { backups } of toBatches(await findBackups(session, texts, true)))
        restored.push(...(await session.call("BackupService", "UndeleteBackups", { backups })).backups);
      const lines = restored.map(({ id }) => `${id}: restored from the trash, and kept until you delete it\n`);
      await session.printResult("UndeleteBackupsResponse", { backups: restored }, lines.join(""));
    });
}

async function remove(session: Session, texts: string[], options: DeleteOptions): Promise<void> {
  const { io } = session;
  const { now = false, missing = false, store = "", yes = false, wait = false } = options;
  if (missing === texts.length > 0)
    throw invalid("", "expected either backups or `--missing`", "list the backups with `roost backup list`");
  if (store !== "" && !missing) throw invalid("store", "applies only to `--missing`");
  const found = missing ? await listMissing(session, store) : await findBackups(session, texts, true);
  if (found.length === 0) return io.out("No backup is missing.\n");
  const fates = found.map(({ id, vm, createdAtMs, state }) => {
    const fate = now || state === "missing" ? "be deleted permanently" : "be moved to the trash";
    return `Backup ${id} of VM ${vm} from ${formatTime(createdAtMs)} will ${fate}.`;
  });
  await confirm(
    io,
    [...fates, ...(yes ? [] : await listLastBackups(session, found))],
    `Delete ${formatCount(found.length, "backup")}?`,
    yes,
  );
  // Someone may bring one back from the trash while the question is open.
  const groups = [...Map.groupBy(found, ({ deletedAtMs }) => now && deletedAtMs !== 0)];
  for (const { ifInTrash, ...batch } of groups.flatMap(([isTrashed, group]) =>
    toBatches(group).map((one) => ({ ...one, ifInTrash: isTrashed })),
  )) {
    const { taskIds, trashed } = await session.call("BackupService", "DeleteBackups", { backups: batch.backups, now, ifInTrash });
    for (const id of wait ? taskIds : []) await followTask(session, { id, name: batch.store });
    for (const id of batch.backups)
      io.out(trashed.includes(id) ? `${id}: moved to the trash; undo that with \`roost backup undelete ${id}\`\n` : `${id}: deleted\n`);
  }
}

/** Those in the trash block garbage collection too. */
async function listMissing(session: Session, store: string): Promise<Backup__Output[]> {
  const live = await listObjects(session, "backup", { store, damaged: true });
  const trashed = await listObjects(session, "backup", { store, damaged: true, trash: true });
  return [...live, ...trashed].filter(({ state }) => state === "missing");
}

/** A warning for each VM that would have no intact backup left. */
async function listLastBackups(session: Session, deleted: readonly Backup__Output[]): Promise<string[]> {
  const ids = new Set(deleted.map(({ id }) => id));
  const warnings: string[] = [];
  for (const { vm, vmId, vmExists } of new Map(deleted.map((backup) => [backup.vmId, backup])).values()) {
    const backups = await listObjects(session, "backup", { vm: vmId });
    if (!backups.some(({ id, state }) => state === "ok" && !ids.has(id)))
      warnings.push(`VM ${vm}${vmExists ? "" : " no longer exists, and"} will have no intact backup left.`);
  }
  return warnings;
}
