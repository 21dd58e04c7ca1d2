/** `roost trash` and `roost vm undelete`: deleted VMs whose disks are retained. */
import { formatCount } from "../../../base/text/words.ts";
import { formatBytes } from "../../../base/units.ts";
import type { TrashedVm__Output } from "../../../gen/roost/v1/vm.ts";
import type { Volume__Output } from "../../../gen/roost/v1/volume.ts";
import { listObjects } from "../../client/objects.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { followTask, WAIT } from "../../client/follow-task.ts";
import { type Io, printNote, printWarnings } from "../../io.ts";
import { formatTime, filterByTime, TIME_RANGE, type TimeRangeOptions } from "../../output/time.ts";
import type { Column } from "../../output/format.ts";
import { expiryColumn } from "../../output/expiry.ts";
import { showRows } from "../../show-rows.ts";
import type { Session } from "../../client/session.ts";
import { invalid } from "../../../base/errors.ts";
import { ignore } from "../../../base/failures.ts";
import type { Snapshot__Output } from "../../../gen/roost/v1/snapshot.ts";
import { describeSnapshot, formatSnapshotSource } from "../snapshot/snapshot.ts";
import type { Backup__Output } from "../../../gen/roost/v1/backup.ts";
import { toBatches } from "../backup/select.ts";

function isMatch({ id, name }: TrashedVm__Output, text: string): boolean {
  return text === name || id.startsWith(text);
}

/** Unknown names are ignored here; the API reports them. */
function selectByName(vms: readonly TrashedVm__Output[], names: readonly string[]): TrashedVm__Output[] {
  return names.length === 0 ? [...vms] : vms.filter((vm) => names.some((text) => isMatch(vm, text)));
}

export function addTrashCommands(program: RoostCommand, io: Io): void {
  const trash = program
    .command("trash")
    .description(
      "Manage the trash. Deleted VMs and backups, and expired backups and snapshots, stay there for a while (see `roost docs delete-vms`).",
    );

  trash
    .command("list")
    .description("List the VMs, snapshots and backups in the trash")
    .addOptions(TIME_RANGE)
    .sessionAction(async (session, range: TimeRangeOptions) => {
      const all = await session.call("VmService", "ListTrash", { consistency: session.consistency });
      const vms = filterByTime(all.vms, "deletedAtMs", range, io.nowMs());
      // Scripts get one type of row. They find the others with `roost snapshot list` and `roost backup list --trash`.
      if (session.isStructured) return await session.printList("TrashedVm", vms, trashColumns(io));
      const snapshots = filterByTime(await listTrashedSnapshots(session), "createdAtMs", range, io.nowMs());
      const backups = filterByTime(await listTrashedBackups(session), "deletedAtMs", range, io.nowMs());
      if (vms.length > 0 || snapshots.length + backups.length === 0) await session.printList("TrashedVm", vms, trashColumns(io));
      if (vms.length > 0 && snapshots.length > 0) io.out("\n");
      if (snapshots.length > 0) await session.printList("Snapshot", snapshots, snapshotColumns(io));
      if (vms.length + snapshots.length > 0 && backups.length > 0) io.out("\n");
      if (backups.length > 0) await session.printList("Backup", backups, backupColumns(io));
    });

  trash
    .command("show <vm...>")
    .description("Show the details of deleted VMs")
    .sessionAction(async (session, names: string[]) => {
      const { vms } = await session.call("VmService", "ListTrash", { consistency: session.consistency });
      await showRows(session, names, {
        what: "deleted VM",
        listCommand: "roost trash list -o wide",
        rows: vms,
        matches: isMatch,
        columns: [...trashColumns(io), { header: "VOLUMES", cell: (row) => row.volumes.join(", ") }],
        json: session.json("TrashedVm"),
      });
    });

  trash
    .command("delete [vm...]")
    .description("Permanently delete VMs from the trash")
    .option("--all", "Select everything in the trash")
    .option(...YES)
    .option(...WAIT)
    .sessionAction((session, names: string[], options: PurgeOptions & { all?: boolean }) => {
      if (names.length > 0 === (options.all === true)) throw invalid("", "expected either VM names or `--all`");
      return purge(session, names, options);
    });

  trash
    .command("empty [vm...]")
    .description("Permanently delete everything in the trash")
    .option("--include-held", "Also delete what does not expire, because it may hold newer data than a restored state or a replica")
    .option(...YES)
    .option(...WAIT)
    .sessionAction(purge);
}

interface PurgeOptions {
  yes?: boolean;
  wait?: boolean;
  includeHeld?: boolean;
}

/** Without names, purges everything. */
async function purge(session: Session, names: string[], { yes = false, wait = false, includeHeld = false }: PurgeOptions): Promise<void> {
  const { io, call, consistency } = session;
  let held = 0;
  const dropHeld = <Row extends { expiresAtMs: number }>(rows: Row[]): Row[] => {
    const due = rows.filter(({ expiresAtMs }) => expiresAtMs !== 0 || includeHeld || names.length > 0);
    held += rows.length - due.length;
    return due;
  };
  const vms = dropHeld((await call("VmService", "ListTrash", { consistency })).vms);
  const losses = selectByName(vms, names).map(
    (row) => `VM ${row.name}: ${formatCount(row.volumes.length, "disk")}, ${formatBytes(row.sizeBytes)}`,
  );
  const snapshots = names.length === 0 ? dropHeld(await listTrashedSnapshots(session)) : [];
  losses.push(...snapshots.map((row) => `${describeSnapshot(row)}: ${formatBytes(row.sizeBytes)}`));
  const volumes = names.length === 0 ? dropHeld(await listTrashedVolumes(session)) : [];
  losses.push(...volumes.map((row) => `Volume ${row.name}: ${formatBytes(row.sizeBytes)}`));
  const backups = names.length === 0 ? dropHeld(await listTrashedBackups(session)) : [];
  losses.push(...backups.map((row) => `Backup ${row.id} of VM ${row.vm}, from ${formatTime(row.createdAtMs)}`));
  if (held > 0)
    io.err(
      `Keeping ${formatCount(held, "item")} that may hold newer data. To delete everything, run \`roost trash empty --include-held\`.\n`,
    );
  await confirm(io, losses, "Delete permanently? This cannot be undone.", yes);
  // The name may have passed to another VM during the prompt. The API reports one that is unknown or ambiguous.
  const toListedId = (name: string): string => {
    const [row, other] = vms.filter((one) => one.name === name);
    return row !== undefined && other === undefined ? row.id : name;
  };
  const ids = names.length === 0 ? vms.map(({ id }) => id) : names.map(toListedId);
  if (ids.length + snapshots.length + volumes.length + backups.length === 0)
    return io.out(held > 0 ? "Nothing was deleted.\n" : "The trash is empty.\n");
  const request = { vms: ids, snapshots: snapshots.map(({ id }) => id) };
  // An empty request would delete whatever has entered the trash since it was listed.
  const tasks = ids.length + snapshots.length === 0 ? [] : (await call("VmService", "EmptyTrash", request)).tasks;
  const volumeTasks: string[] = [];
  for (const { id, name } of volumes) {
    const response = await call("VolumeService", "DeleteVolume", { volume: id, ifInTrash: true }).catch(ignore("not-in-trash"));
    if (response === undefined) printNote(io, "warning", `volume ${name} is kept, because it has just been restored`);
    else volumeTasks.push(response.taskId);
  }
  tasks.push(...volumeTasks);
  for (const batch of toBatches(backups)) {
    const { taskIds } = await call("BackupService", "DeleteBackups", { backups: batch.backups, now: true, ifInTrash: true });
    tasks.push(...taskIds);
  }
  for (const id of wait ? tasks : []) await followTask(session, { id, name: "trash" });
  const counts = [
    formatCount(new Set(ids).size, "VM"),
    formatCount(snapshots.length, "snapshot"),
    formatCount(volumeTasks.length, "volume"),
    formatCount(backups.length, "backup"),
  ];
  const count = counts.filter((text) => !text.startsWith("0 ")).join(" and ");
  if (count === "") return io.out("Nothing was deleted.\n");
  io.out(
    wait ? `Permanently deleted ${count}.\n` : `Permanently deleting ${count}${tasks.length === 0 ? "" : ` (task ${tasks.join(", ")})`}.\n`,
  );
}

async function listTrashedSnapshots(session: Session): Promise<Snapshot__Output[]> {
  return (await listObjects(session, "snapshot")).filter(({ state }) => state === "trash");
}

/** Those that are in the trash with their VM are deleted with it. */
async function listTrashedVolumes(session: Session): Promise<Volume__Output[]> {
  return (await listObjects(session, "volume")).filter(
    ({ state, attachment, usedBy }) => state === "trash" && attachment === "" && usedBy.length === 0,
  );
}

async function listTrashedBackups(session: Session): Promise<Backup__Output[]> {
  return (await listObjects(session, "backup", { trash: true })).filter(({ state }) => state !== "deleting");
}

function backupColumns(io: Io): Column<Backup__Output>[] {
  return [
    { header: "BACKUP", cell: (row) => row.id },
    { header: "VM", cell: (row) => row.vm },
    { header: "CREATED", cell: (row) => formatTime(row.createdAtMs) },
    { header: "STORE", cell: (row) => row.store },
    expiryColumn(io),
    { header: "SIZE", cell: (row) => formatBytes(row.sizeBytes), right: true },
  ];
}

function snapshotColumns(io: Io): Column<Snapshot__Output>[] {
  return [
    { header: "SNAPSHOT", cell: (row) => row.name },
    { header: "SOURCE", cell: formatSnapshotSource },
    { header: "CREATED", cell: (row) => formatTime(row.createdAtMs) },
    expiryColumn(io),
    { header: "SIZE", cell: (row) => formatBytes(row.sizeBytes), right: true },
    { header: "ID", cell: (row) => row.id, wide: true },
  ];
}

function trashColumns(io: Io): Column<TrashedVm__Output>[] {
  return [
    { header: "VM", cell: (row) => row.name },
    { header: "DELETED", cell: (row) => formatTime(row.deletedAtMs) },
    expiryColumn(io),
    { header: "DISKS", cell: (row) => String(row.volumes.length), right: true },
    { header: "SIZE", cell: (row) => formatBytes(row.sizeBytes), right: true },
    { header: "DELETED BY", cell: (row) => row.deletedBy, wide: true },
    { header: "ID", cell: (row) => row.id, wide: true },
  ];
}

export function addUndelete(vm: RoostCommand, io: Io): void {
  vm.command("undelete <vm>")
    .description("Restore a deleted VM from the trash, with its definition, disks and addresses. The VM is left stopped.")
    .option("--name <name>", "New name, if another VM now uses the original name")
    .sessionAction(async ({ call, printResult }, text: string, { name = "" }: { name?: string }) => {
      const answer = await call("VmService", "UndeleteVm", { vm: text, name });
      const row = answer.vm;
      if (row === null) return;
      printWarnings(io, answer.warnings);
      await printResult("Vm", row, `${row.name}: restored and ${row.state}; start it with \`roost vm start ${row.name}\`\n`);
    });
}
