/** roost backup. Its subcommands `store` and `schedule` are resource kinds. */
import { invalid, precondition } from "../../../base/errors.ts";
import { formatBytes, formatDuration } from "../../../base/units.ts";
import type { Backup__Output } from "../../../gen/roost/v1/backup.ts";
import type { Vm__Output } from "../../../gen/roost/v1/vm.ts";
import { describeFreezeError } from "../../../model/backup/freeze.ts";
import { followTask, WAIT } from "../../client/follow-task.ts";
import { getObject, listObjects } from "../../client/objects.ts";
import { forEachItem, type Session, showEach } from "../../client/session.ts";
import { type RoostCommand, VOTERS_ONLY } from "../../command.ts";
import { type Io, isDryRun, printWarnings, statePainter } from "../../io.ts";
import { type Column, formatFields } from "../../output/format.ts";
import { formatTime, filterByTime, TIME_RANGE, type TimeRangeOptions } from "../../output/time.ts";
import { onEachVm, runBulk } from "../../client/bulk.ts";
import { ignore } from "../../../base/failures.ts";
import { addBatchCommand, isBySelector, type Selection, selectVms } from "../vm/select.ts";
import { addTestAndAttach } from "./test-attach.ts";
import { KEY_FILE, readKey } from "../../input/secrets.ts";
import { addFileCommands } from "./files.ts";
import { addDeleteCommands } from "./delete.ts";
import { findBackups, getBackup, toBatches } from "./select.ts";
import { expiryColumn } from "../../output/expiry.ts";

const STORE = ["--store <name>", "Backup store, if there are several"] as const;

const colorState = statePainter({ ok: "green", damaged: "red", missing: "red" });

const CONSISTENCY: Readonly<Record<Backup__Output["consistency"], string>> = {
  stopped: "the VM was stopped",
  quiesced: "the guest agent had frozen the file systems",
  crash: "crash-consistent, as after a power failure",
};

export function addBackupCommands(program: RoostCommand, io: Io): void {
  const backup = program.command("backup").description("Back up VMs, and manage backup stores and schedules. See `roost docs backups`.");

  addBatchCommand(backup, "create")
    .summary("Back up VMs")
    .description("Back up VMs while they keep running. Only the blocks that have changed since the last backup are read.")
    .option(...STORE)
    .option("--description <text>", "Note to keep with the backup")
    .option(...WAIT)
    .addHelpText("after", "\nExamples:\n  roost backup create web1 --wait\n  roost backup create -l app=db --store offsite")
    .sessionAction(create);

  backup
    .command("list [vm]")
    .description("List backups, newest first")
    .option("--store <name>", "Show only the backups in this store")
    .option("--damaged", "Show only damaged and missing backups")
    .option("--trash", "Show the backups in the trash instead")
    .addOptions(TIME_RANGE)
    .sessionAction(
      async (session, vm: string | undefined, options: TimeRangeOptions & { store?: string; damaged?: boolean; trash?: boolean }) => {
        const { store = "", damaged = false, trash = false } = options;
        const backups = await listObjects(session, "backup", { vm: vm ?? "", store, damaged, trash });
        const columns = [...listColumns(io), ...(trash ? [expiryColumn(io)] : [])];
        await session.printList("Backup", filterByTime(backups, "createdAtMs", options, io.nowMs()), columns);
      },
    );

  backup
    .command("show <backup...>")
    .summary("Show the details of backups")
    .description("Show the details of backups. The name of a VM stands for its newest intact backup.")
    .sessionAction((session, names: string[]) =>
      showEach(session, names, {
        find: (name) => getBackup(session, name),
        json: session.json("Backup"),
        text: (one) => formatBackup(io, one),
      }),
    );

  backup
    .command("verify [backup...]")
    .summary("Check backups for damaged data")
    .description("Read backups in full and compare their data with its checksums. The name of a VM stands for its newest intact backup.")
    .option("--all", "Verify all backups in a store")
    .option(...STORE)
    .option(...WAIT)
    .sessionAction(verify);

  backup
    .command("copy <backup...>")
    .summary("Copy backups to another store")
    .description("Copy backups to another store, sending only the data that it lacks. A VM's name stands for its newest intact backup.")
    .requiredOption("--store <name>", "The store that gets the copies")
    .option(...WAIT)
    .sessionAction(async (session, backups: string[], { store, wait = false }: { store: string; wait?: boolean }) => {
      const response = await session.call("BackupService", "CopyBackups", { backups, store });
      printWarnings(io, response.warnings);
      const outcome = await followStoreTask(session, { id: response.taskId, name: store }, wait);
      await session.printResult("CopyBackupsResponse", response, `${store}: ${outcome}\n`);
    });

  addDeleteCommands(backup);
  addFileCommands(backup);
  addTestAndAttach(backup);
}

export function addBackupStoreVerbs(group: RoostCommand): void {
  const add = (verb: string, method: "ScanBackupStore" | "CollectBackupGarbage", description: string): RoostCommand =>
    group
      .command(`${verb} <backup-store>`)
      .description(description)
      .option(...WAIT)
      .sessionAction(async (session, store: string, { wait = false }: { wait?: boolean }) => {
        const response = await session.call("BackupService", method, { store });
        const outcome = await followStoreTask(session, { id: response.taskId, name: store }, wait);
        await session.printResult(`${method}Response`, response, `${store}: ${outcome}\n`);
      });
  addStoreKeyVerbs(group);
  add("scan", "ScanBackupStore", "Update the list of backups from a store's contents");
  add("gc", "CollectBackupGarbage", "Free the space that no backup needs");
}

/** Returns what to print about the task: its last step once it is done, and otherwise how to follow it. */
async function followStoreTask(session: Session, task: { id: string; name: string }, wait: boolean): Promise<string> {
  if (!wait || isDryRun(session.io)) return `started; follow it with \`roost task watch ${task.id}\``;
  await followTask(session, task);
  const step = (await session.call("TaskService", "GetTask", { task: task.id })).task?.jobs[0]?.steps.at(-1);
  return step === undefined ? "done" : `${step.name} (${step.detail})`;
}

async function create(
  session: Session,
  names: string[],
  options: Selection & { store?: string; description?: string; wait?: boolean },
): Promise<void> {
  const { io } = session;
  const { store = "", description = "", wait = false } = options;
  const findSkipReason = ({ homeNode, definition }: Vm__Output): string | null => {
    if (!isBySelector(options)) return null;
    if (definition?.backup === "off") return "it has `backup: off`";
    return homeNode === "" || definition?.disks.length === 0 ? "it has no disks yet" : null;
  };
  const selected = await selectVms(session, names, options, { user: "backup batch" });
  const vms = selected.filter((vm) => findSkipReason(vm) === null);
  for (const vm of selected.filter((one) => findSkipReason(one) !== null)) io.err(`${vm.name}: skipped, because ${findSkipReason(vm)}\n`);
  const started = new Map<string, { vm: string; backupId: string; taskId: string; warnings: string[] }>();
  try {
    await runBulk(session, vms, onEachVm("createBackup", { store, description }), {
      wait,
      onResult({ name }, { backupId, task: taskId, warnings }) {
        printWarnings(io, warnings, name);
        started.set(name, { vm: name, backupId, taskId, warnings });
      },
      onFailure: ({ name }) => started.delete(name),
    });
  } finally {
    const rows = [...started.values()].toSorted((a, b) => (a.vm < b.vm ? -1 : 1));
    await printCreated(session, rows, wait && !isDryRun(io) && !io.signal.aborted);
  }
}

/** @param isOver their tasks have ended, so a backup that does not exist has failed */
async function printCreated(
  session: Session,
  started: readonly { vm: string; backupId: string; taskId: string; warnings: string[] }[],
  isOver: boolean,
): Promise<void> {
  const made: object[] = [];
  for (const row of started) {
    const { vm, backupId, taskId, warnings } = row;
    const backup = isOver ? await getObject(session, "backup", backupId).catch(ignore("not-found", null)) : null;
    if (isOver && backup === null) continue;
    const flaws = backup?.freezeError ? [`the backup is ${describeFreezeError(backup.freezeError)}`] : [];
    made.push({ ...row, warnings: [...warnings, ...flaws] });
    if (session.isStructured) continue;
    if (backup === null) session.io.out(`${vm}: creating backup ${backupId}; follow it with \`roost task watch ${taskId}\`\n`);
    else
      session.io.out(
        `${vm}: created backup ${backupId} (${formatBytes(backup.sizeBytes)}, ${formatBytes(backup.addedBytes)} added to ${backup.store})\n`,
      );
  }
  if (session.isStructured) await session.print(made);
}

async function verify(session: Session, names: string[], options: { all?: boolean; store?: string; wait?: boolean }): Promise<void> {
  const { io } = session;
  const { all = false, store = "", wait = false } = options;
  if (all === names.length > 0) throw invalid("", "expected either backups or `--all`", "list the backups with `roost backup list`");
  const requests = all ? [{ store, backups: [] }] : toBatches(await findBackups(session, names, false));
  const taskIds: string[] = [];
  await forEachItem(io, Object.keys(requests), async (at) => {
    const request = requests[Number(at)]!;
    const { taskId } = await session.call("BackupService", "VerifyBackups", request);
    taskIds.push(taskId);
    const name = request.store || "all backups";
    const outcome = await followStoreTask(session, { id: taskId, name }, wait);
    if (!session.isStructured) io.out(`${name}: ${outcome}\n`);
  });
  if (session.isStructured) await session.print({ taskIds });
}

function formatVmName({ vm, vmExists, foreign }: Backup__Output): string {
  return vmExists ? vm : `${vm} (${foreign ? "other cluster" : "deleted"})`;
}

function listColumns(io: Io): Column<Backup__Output>[] {
  const ago = (atMs: number): string => `${formatDuration(Math.max(0, io.nowMs() - atMs))} ago`;
  return [
    { header: "ID", cell: ({ id }) => id },
    { header: "VM", cell: formatVmName },
    { header: "CREATED", cell: ({ createdAtMs }) => formatTime(createdAtMs) },
    { header: "SIZE", cell: ({ sizeBytes }) => formatBytes(sizeBytes), right: true },
    { header: "ADDED", cell: ({ addedBytes }) => formatBytes(addedBytes), right: true },
    { header: "STORE", cell: ({ store }) => store },
    { header: "SCHEDULE", cell: ({ schedule }) => schedule },
    { header: "STATE", cell: ({ state }) => colorState(io, state) },
    { header: "TEST", cell: ({ test }) => (test === null ? "" : test.passed ? "passed" : "failed") },
    { header: "VERIFIED", cell: ({ verifiedAtMs }) => (verifiedAtMs === 0 ? "never" : ago(verifiedAtMs)), wide: true },
    { header: "CONSISTENCY", cell: ({ consistency }) => consistency, wide: true },
    { header: "VDC", cell: ({ vdc }) => vdc, wide: true },
    { header: "DESCRIPTION", cell: ({ description }) => description, wide: true },
  ];
}

function describeRetention({ schedule, foreign, deletedAtMs, expiresAtMs }: Backup__Output): string {
  if (deletedAtMs !== 0)
    return `in the trash since ${formatTime(deletedAtMs)}${expiresAtMs === 0 ? "" : `, until ${formatTime(expiresAtMs)}`}`;
  return schedule === "" || foreign ? "kept until you delete it" : `by schedule ${schedule}`;
}

function formatBackup(io: Io, backup: Backup__Output): string {
  const { state, damagedDisks, test } = backup;
  return formatFields([
    ["Backup", backup.id],
    ["VM", formatVmName(backup)],
    ["Created", formatTime(backup.createdAtMs)],
    ["Description", backup.description],
    ["State", colorState(io, state)],
    ["Damaged disks", damagedDisks.join(", ")],
    ["Consistency", backup.freezeError === "" ? CONSISTENCY[backup.consistency] : describeFreezeError(backup.freezeError)],
    ["Size", `${formatBytes(backup.sizeBytes)}; it added ${formatBytes(backup.addedBytes)} to the store`],
    ["Store", backup.store],
    ["Cluster", backup.foreign ? backup.clusterId : ""],
    ["Copy of", backup.copyOf],
    ["Locked until", formatTime(backup.lockedUntilMs)],
    ["Retention", describeRetention(backup)],
    ["Checked", formatTime(backup.checkedAtMs) || "not yet"],
    ["Verified", formatTime(backup.verifiedAtMs) || "never"],
    ["Restore test", test === null ? "never" : `${test.passed ? "passed" : "failed"} at ${formatTime(test.atMs)}: ${test.message}`],
    ["Used by", backup.usedBy.join(", ")],
    ["VDC", backup.vdc],
  ]);
}

/** `roost backup store show-key` and `confirm-key`. */
export function addStoreKeyVerbs(group: RoostCommand): void {
  group
    .command("show-key <backup-store>")
    .summary("Show a store's encryption key again")
    .description("Show a store's encryption key again. Once the key has been confirmed, this needs root on a voter.")
    .sessionAction(async (session, store: string) => {
      const answer = await session.call("BackupService", "ShowBackupStoreKey", { store });
      session.io.dryRun?.()?.skip("show the key");
      if (session.isStructured) return session.print(answer);
      session.io.out(`${answer.key}\n`);
    }, VOTERS_ONLY);
  group
    .command("confirm-key <backup-store>")
    .summary("Prove that you have saved a store's encryption key")
    .description("Check your saved copy of a store's encryption key. Until it is confirmed, `roost doctor` reports the key as a problem.")
    .option(...KEY_FILE)
    .sessionAction(async (session, name: string, { file }: { file?: string }) => {
      const { backupStore: store } = await session.call("ResourceService", "GetBackupStore", { name });
      if (store?.encrypt !== true) throw precondition("store-not-encrypted", `backup store ${name} is not encrypted`);
      const key = (await readKey(session.io, file, "Encryption key")).trim();
      if (key === "") throw invalid("key", "is required");
      const { backupStore } = await session.call("ResourceService", "SetBackupStore", { name, key });
      await session.printResult("BackupStore", backupStore!, `${name}: the key is correct\n`);
    }, VOTERS_ONLY);
}
