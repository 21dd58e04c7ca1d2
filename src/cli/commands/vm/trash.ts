/** `roost trash` and `roost vm undelete`: deleted VMs whose disks are retained. */
import { formatCount } from "../../../base/text/words.ts";
import { formatBytes } from "../../../base/units.ts";
import type { TrashedVm__Output } from "../../../gen/roost/v1/vm.ts";
import type { Volume__Output } from "../../../gen/roost/v1/volume.ts";
import { listObjects } from "../../client/objects.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { followTask, WAIT } from "../../client/follow-task.ts";
import { type Io, printWarnings } from "../../io.ts";
import { formatTime, filterByTime, TIME_RANGE, type TimeRangeOptions } from "../../output/time.ts";
import type { Column } from "../../output/format.ts";
import { expiryColumn } from "../../output/expiry.ts";
import { showRows } from "../../show-rows.ts";
import type { Session } from "../../client/session.ts";
import { invalid } from "../../../base/errors.ts";
import type { Snapshot__Output } from "../../../gen/roost/v1/snapshot.ts";
import { describeSnapshot, formatSnapshotSource } from "../snapshot/snapshot.ts";
import type { Backup__Output } from "../../../gen/roost/v1/backup.ts";
import { includesRole } from "../../../model/access/rbac.ts";
import {
  countTrash,
  EMPTY_TRASH,
  filterTrash,
  formatTrash,
  isExpiring,
  selectTrash,
  toEmptyTrashRequest,
  type TrashContents,
} from "../../../model/retention/trash-contents.ts";

function isMatch({ id, name }: TrashedVm__Output, text: string): boolean {
  return text === name || id.startsWith(text);
}

/** Unknown names are ignored here; the API reports them. */
function selectByName(vms: readonly TrashedVm__Output[], names: readonly string[]): TrashedVm__Output[] {
  const known = new Set(vms.map(({ name }) => name));
  return vms.filter((vm) => names.some((text) => (known.has(text) ? vm.name === text : vm.id.startsWith(text))));
}

export function addTrashCommands(program: RoostCommand, io: Io): void {
  const trash = program
    .command("trash")
    .description(
      "Manage the trash. Deleted VMs, volumes and backups, and expired backups and snapshots, stay there for a while (see `roost docs delete-vms`).",
    );

  trash
    .command("list")
    .description("List the VMs, volumes, snapshots and backups in the trash")
    .addOptions(TIME_RANGE)
    .sessionAction(async (session, range: TimeRangeOptions) => {
      const inRange = <Row extends Record<Key, number>, Key extends string>(rows: readonly Row[], key: Key): Row[] =>
        filterByTime([...rows], key, range, io.nowMs());
      const printVms = (rows: readonly TrashedVm__Output[]) =>
        session.printList("TrashedVm", inRange(rows, "deletedAtMs"), trashColumns(io));
      // Scripts get one type of row. They find the others with `roost volume list`, `roost snapshot list` and `roost backup list --trash`.
      if (session.isStructured) return await printVms(await listTrashedVms(session));
      const { vms, ...others } = await loadTrash(session);
      const volumes = inRange(others.volumes, "createdAtMs");
      const snapshots = inRange(others.snapshots, "createdAtMs");
      const backups = inRange(others.backups, "deletedAtMs");
      const tables = [
        { count: inRange(vms, "deletedAtMs").length, print: () => printVms(vms) },
        { count: volumes.length, print: () => session.printList("Volume", volumes, volumeColumns(io)) },
        { count: snapshots.length, print: () => session.printList("Snapshot", snapshots, snapshotColumns(io)) },
        { count: backups.length, print: () => session.printList("Backup", backups, backupColumns(io)) },
      ].filter(({ count }) => count > 0);
      if (tables.length === 0) return await printVms([]);
      for (const [i, { print }] of tables.entries()) {
        if (i > 0) io.out("\n");
        await print();
      }
    });

  trash
    .command("show <vm...>")
    .description("Show the details of deleted VMs")
    .sessionAction(async (session, names: string[]) => {
      const vms = await listTrashedVms(session);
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
  const { io, call } = session;
  const all =
    names.length === 0 ? await loadDeletable(session) : { ...EMPTY_TRASH, vms: selectByName(await listTrashedVms(session), names) };
  const due = includeHeld || names.length > 0 ? all : filterTrash(all, isExpiring);
  const held = countTrash(all) - countTrash(due);
  if (held > 0)
    io.err(
      `Keeping ${formatCount(held, "item")} that may hold newer data. To delete everything, run \`roost trash empty --include-held\`.\n`,
    );
  await confirm(io, listLosses(due), "Delete permanently? This cannot be undone.", yes);
  if (names.length + countTrash(due) === 0) return io.out(held > 0 ? "Nothing was deleted.\n" : "The trash is empty.\n");
  // The name may have passed to another VM during the prompt. The API reports one that is unknown or ambiguous.
  const toListedId = (name: string): string => {
    const [row, other] = due.vms.filter((one) => one.name === name);
    return row !== undefined && other === undefined ? row.id : name;
  };
  const request = names.length === 0 ? toEmptyTrashRequest(due) : { vms: names.map(toListedId) };
  const { tasks, kept, warnings } = await call("VmService", "EmptyTrash", request);
  printWarnings(io, warnings);
  for (const id of wait ? tasks : []) await followTask(session, { id, name: "trash" });
  const keptIds = new Set(kept);
  const count = formatTrash(filterTrash(due, ({ id }) => !keptIds.has(id)));
  if (count === "") return io.out("Nothing was deleted.\n");
  io.out(
    wait ? `Permanently deleted ${count}.\n` : `Permanently deleting ${count}${tasks.length === 0 ? "" : ` (task ${tasks.join(", ")})`}.\n`,
  );
}

function listLosses({ vms, volumes, snapshots, backups }: TrashContents): string[] {
  return [
    ...vms.map((row) => `VM ${row.name}: ${formatCount(row.volumes.length, "disk")}, ${formatBytes(row.sizeBytes)}`),
    ...volumes.map((row) => `Volume ${row.name}: ${formatBytes(row.sizeBytes)}`),
    ...snapshots.map((row) => `${describeSnapshot(row)}: ${formatBytes(row.sizeBytes)}`),
    ...backups.map((row) => `Backup ${row.id} of VM ${row.vm}, from ${formatTime(row.createdAtMs)}`),
  ];
}

async function listTrashedVms({ call, consistency }: Session): Promise<TrashedVm__Output[]> {
  return (await call("VmService", "ListTrash", { consistency })).vms;
}

async function loadTrash(session: Session): Promise<TrashContents> {
  return selectTrash({
    vms: await listTrashedVms(session),
    volumes: await listObjects(session, "volume"),
    snapshots: await listObjects(session, "snapshot"),
    backups: await listObjects(session, "backup", { trash: true }),
  });
}

/** A user may view more vdcs than they may change. If they may change none, the API says so. */
async function loadDeletable(session: Session): Promise<TrashContents> {
  const all = await loadTrash(session);
  const { grants } = await session.call("UserService", "GetCaller", {});
  const own = filterTrash(all, ({ vdc }) => [grants?.role, grants?.vdcs[vdc]].some((role) => includesRole(role, "operator")));
  return countTrash(own) === 0 ? all : own;
}

function volumeColumns(io: Io): Column<Volume__Output>[] {
  return [
    { header: "VOLUME", cell: (row) => row.name },
    { header: "FROM VM", cell: (row) => row.vm },
    { header: "CREATED", cell: (row) => formatTime(row.createdAtMs) },
    expiryColumn(io),
    { header: "SIZE", cell: (row) => formatBytes(row.sizeBytes), right: true },
    { header: "ID", cell: (row) => row.id, wide: true },
  ];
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
