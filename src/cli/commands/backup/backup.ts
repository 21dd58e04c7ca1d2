/** roost backup: list and show. The subcommands `store` and `schedule` are resource kinds. */
import { fetchAllPages } from "../../../base/pagination.ts";
import { formatBytes } from "../../../base/units.ts";
import type { Backup__Output } from "../../../gen/roost/v1/backup.ts";
import type { Session } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import type { Io } from "../../io.ts";
import { formatTime } from "../../output/time.ts";

export function addBackupCommands(program: RoostCommand, _io: Io): void {
  const backup = program.command("backup").description("Back up VMs, and manage backup stores and schedules.");
  backup
    .command("list")
    .alias("ls")
    .description("List backups, newest first")
    .sessionAction(async (session) =>
      session.printList("Backup", await listBackups(session, {}), [
        { header: "ID", cell: ({ id }) => id },
        { header: "VM", cell: ({ vm }) => vm },
        { header: "CREATED", cell: ({ createdAtMs }) => formatTime(createdAtMs) },
        { header: "SIZE", cell: ({ sizeBytes }) => formatBytes(sizeBytes), right: true },
      ]),
    );
}

export function listBackups(
  { call, consistency }: Session,
  filter: { vm?: string; store?: string; damaged?: boolean },
): Promise<Backup__Output[]> {
  return fetchAllPages(
    (pageToken) => call("BackupService", "ListBackups", { ...filter, consistency, pageToken }),
    ({ backups }) => backups,
  );
}
