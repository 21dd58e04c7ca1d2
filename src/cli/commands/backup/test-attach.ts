/** `roost backup test`, `attach` and `detach`. */
import { type OptionValues, parseDurationOption } from "../../../base/text/option-values.ts";
import { BOOT_TIMEOUT_MS } from "../../../model/backup/boot-test.ts";
import { followTask, WAIT } from "../../client/follow-task.ts";
import { forEachItem, type Session, withDefaultWait } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { isDryRun, printWarnings } from "../../io.ts";

const TEST_OPTIONS = [
  ["--pattern <text>", "Wait for this text on the serial console instead"],
  ["--boot-timeout <duration>", "How long the guest may take to boot (default: 10m)"],
  ["--pool <pool>", "Keep what the copy writes in this pool"],
  ["--node <node>", "Run the copy on this node"],
  WAIT,
] as const;

type TestOptions = OptionValues<typeof TEST_OPTIONS>;

export function addTestAndAttach(backup: RoostCommand): void {
  backup
    .command("test <backup...>")
    .summary("Check that backups boot")
    .description(
      "Boot a temporary copy of a backup without a network, and record whether its guest agent responds or it shows a login prompt. A VM's name stands for its newest backup.",
    )
    .addOptions(TEST_OPTIONS)
    .sessionAction(test);

  backup
    .command("attach <backup> [disk]")
    .summary("Attach a backup's disk to a VM, read-only")
    .description(
      "Attach a disk of a backup to a VM, read-only, to fetch single files. It stays attached until the VM stops. A VM's name stands for its newest backup.",
    )
    .requiredOption("--vm <vm>", "The VM that gets the disk")
    .option(...WAIT)
    .sessionAction(async (session, id: string, disk: string | undefined, { vm, wait = false }: { vm: string; wait?: boolean }) => {
      const { io, call } = session;
      const response = await call("BackupService", "AttachBackup", { backup: id, disk: disk ?? "", vm });
      const { task, target, guestPath } = response;
      printWarnings(io, response.warnings, id);
      if (wait && task !== "") await followTask(session, { id: task, name: vm });
      if (session.isStructured) return await session.print(session.json("AttachBackupResponse")(response));
      io.out(`${vm}: ${wait || task === "" ? "attached" : `attaching (task ${task})`} as ${target}; in the guest it is ${guestPath}\n`);
    });

  backup
    .command("detach <vm> [disk...]")
    .summary("Detach backups from a VM")
    .description("Detach the disks of backups from a VM; by default all of them. Unmount them in the guest first.")
    .option(...WAIT)
    .sessionAction(async (session, vm: string, targets: string[], { wait = false }: { wait?: boolean }) => {
      const { io, call } = session;
      const response = await call("BackupService", "DetachBackup", { vm, targets });
      for (const id of wait ? response.tasks : []) await followTask(session, { id, name: vm });
      if (session.isStructured) return await session.print(session.json("DetachBackupResponse")(response));
      io.out(`${vm}: ${wait || response.tasks.length === 0 ? "detached" : `detaching (task ${response.tasks.join(", ")})`}\n`);
    });
}

async function test(session: Session, names: string[], { pattern = "", bootTimeout, pool = "", node = "", wait = false }: TestOptions) {
  const { io, call } = session;
  const bootTimeoutMs = bootTimeout === undefined ? BOOT_TIMEOUT_MS.usual : parseDurationOption("--boot-timeout", bootTimeout);
  const responses: object[] = [];
  try {
    await forEachItem(io, names, async (name) => {
      const response = await call("BackupService", "TestBackup", { backup: name, pattern, bootTimeoutMs, pool, node });
      const { task, backupId } = response;
      printWarnings(io, response.warnings, name);
      responses.push(session.json("TestBackupResponse")(response));
      if (wait) await followTask(withDefaultWait(session, session.waitMs + bootTimeoutMs), { id: task, name });
      if (session.isStructured || isDryRun(io)) return;
      if (!wait) return io.out(`${name}: testing backup ${backupId}; follow it with \`roost task watch ${task}\`\n`);
      const { backup } = await call("BackupService", "GetBackup", { backup: backupId });
      io.out(`${name}: backup ${backupId} passed the test: ${backup?.test?.message ?? ""}\n`);
    });
  } finally {
    if (session.isStructured) await session.print(responses);
  }
}
