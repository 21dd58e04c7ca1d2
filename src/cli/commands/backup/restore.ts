/** `roost restore`. */
import { invalid, notFound, precondition } from "../../../base/errors.ts";
import { formatCount } from "../../../base/text/words.ts";
import type { Backup__Output, RestoreBackupRequest, RestoreBackupResponse__Output } from "../../../gen/roost/v1/backup.ts";
import type { Vm__Output } from "../../../gen/roost/v1/vm.ts";
import { describeSkipped } from "../../../model/backup/skipped.ts";
import { followTask, WAIT } from "../../client/follow-task.ts";
import { listObjects } from "../../client/objects.ts";
import { forEachRow, type Session, withDefaultWait } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { isDryRun, printWarnings } from "../../io.ts";
import { formatTime } from "../../output/time.ts";
import { findVm } from "../vm/select.ts";
import { fetchChoices, followOpenRestores, requireChosen } from "./choices.ts";
import { describeRestart, printUndo } from "../snapshot/snapshot.ts";
import { confirmCall } from "../../client/consent.ts";
import { type OptionValues, parseKeyValues } from "../../../base/text/option-values.ts";

const OPTIONS = [
  ["--backup <id>", "Restore this backup instead of the newest"],
  ["--name <name>", "Restore it as a new VM, or with --disk as a new volume, and leave the original alone", "name"],
  ["--disk <disk...>", "Restore only these disks, such as vda"],
  ["--pool <pool>", "Put all restored disks in this pool"],
  ["--node <node>", "Restore on this node"],
  ["--start", "Start the VM afterwards; a VM that was running is started again anyway"],
  ["--force", "With --disk, force stop a running VM instead of shutting it down"],
  ["--live", "Start the VM at once, and fetch its data in the background"],
  ["--map-pool <old=new...>", "Use another pool in place of one in the backup", "pool_map"],
  ["--map-network <old=new...>", "Use another network, bridge:NAME or none for a NIC", "network_map"],
  ["--skip-missing", "Leave out disks that the backup does not contain"],
  ["--all", "Restore every VM in the store that does not exist, and wait"],
  ["--store <store>", "Use only the backups in this store"],
  ["--from-cluster <id>", "Use only the backups of this cluster, if several share a store", "cluster"],
  ["--resume", "Retry fetching the data of a live restore now"],
  ["--skip-damaged", "With --resume, use zeros in place of damaged data"],
  YES,
  WAIT,
] as const;

type Options = OptionValues<typeof OPTIONS>;

const LIST_HINT = "list the backups with `roost backup list`";
/** More would only compete for the store's bandwidth. */
const CONCURRENT_RESTORES = 4;
/** `--all` always waits, and one large VM can take hours. */
const ALL_WAIT_MS = 24 * 3_600_000;

export function addRestoreCommand(program: RoostCommand): void {
  program
    .command("restore [vm]")
    .description(
      "Restore a VM from its newest backup. If the VM exists, it is restarted once the data is copied, and what is replaced goes to the trash (see `roost docs restore`).",
    )
    .addOptions(OPTIONS)
    .addHelpText(
      "after",
      `
Examples:
  roost restore web1 --live
  roost restore web1 --backup 3f9a1c --name web1-old --wait
  roost restore db1 --disk vdb --name db-data
  roost restore --all --store nas --start`,
    )
    .sessionAction(async (session, name: string | undefined, options: Options) => {
      if (options.skipDamaged === true && options.resume !== true) throw invalid("--skip-damaged", "requires `--resume`");
      if (options.all === true) return await restoreAll(session, name, options);
      if (name === undefined) throw invalid("", "expected the name of a VM, or `--all`", LIST_HINT);
      await (options.resume === true ? resume : restoreOne)(session, name, options);
    });
}

function toRequest(options: Options): RestoreBackupRequest {
  const { name, disk: disks, pool, node, start, live, force, skipMissing } = options;
  const poolMap = parseKeyValues("--map-pool", options.mapPool);
  const networkMap = parseKeyValues("--map-network", options.mapNetwork);
  return {
    ...(disks === undefined ? { name } : { disks, volume: name }),
    pool,
    node,
    start,
    live,
    force,
    skipMissing,
    poolMap,
    networkMap,
  };
}

async function findNamedBackup(session: Session, vm: string, id: string, store = ""): Promise<Backup__Output> {
  const backups = await listObjects(session, "backup", { vm, store });
  // The ID of a backup is a prefix of those of its copies.
  const [backup, other] = backups.filter((one) => (one.copyOf === "" ? one.id.startsWith(id) : one.id === id));
  if (other !== undefined) throw invalid("--backup", `${JSON.stringify(id)} is ambiguous`, "use a longer prefix");
  if (backup === undefined)
    throw notFound(`backup of VM ${vm}`, id, `${LIST_HINT}; one in \`roost backup list --trash\` must be undeleted first`);
  return backup;
}

async function findBackup(session: Session, vm: string, options: Options): Promise<Backup__Output> {
  if (options.backup !== undefined) return await findNamedBackup(session, vm, options.backup, options.store);
  const [choice] = await fetchChoices(session, vm, options);
  printWarnings(session.io, describeSkipped(choice!.skipped));
  return requireChosen(choice!);
}

async function restoreOne(session: Session, text: string, options: Options): Promise<void> {
  const { io, call } = session;
  const { wait = false } = options;
  const backup = await findBackup(session, text, options);
  const request = { ...toRequest(options), backup: backup.id };
  const newName = options.name;
  const name = newName ?? backup.vm;
  const existing = newName === undefined ? await findVm(session, backup.vmExists ? backup.vmId : name) : null;
  // A name that belongs to no VM can still be a prefix of another VM's id.
  const vm = existing?.name === name ? existing : null;
  if (vm !== null) await confirmReplacement(session, vm, backup, options);
  const response = await call("BackupService", "RestoreBackup", { ...request, replace: vm !== null });
  printWarnings(io, response.warnings);
  if (wait)
    await followRestore(session, name, response, newName === undefined || options.disk === undefined ? ["deploy", "finish-restore"] : []);
  if (session.isStructured) return await session.print(session.json("RestoreBackupResponse")(response));
  const from = describeBackup(backup);
  io.out(`${name}: ${wait ? `restored from ${from}` : `restoring from ${from}; follow it with \`roost task watch ${response.task}\``}\n`);
  if (vm !== null) await printUndo(session, { vm: name }, response.task, wait);
}

function describeBackup({ id, createdAtMs, foreign, clusterId }: Backup__Output): string {
  return `backup ${id} (${formatTime(createdAtMs)}${foreign ? `, by cluster ${clusterId.slice(0, 8)}` : ""})`;
}

async function confirmReplacement(session: Session, vm: Vm__Output, backup: Backup__Output, options: Options): Promise<void> {
  const what = options.disk === undefined ? "The disks and configuration" : `Disk ${options.disk.join(", ")}`;
  const intro = [
    `${what} of VM ${vm.name} will be replaced with ${describeBackup(backup)}.`,
    ...(backup.vmId === vm.id ? [] : [`The backup is of another VM that was also named ${backup.vm}.`]),
    ...describeRestart(vm, options.force === true || options.disk === undefined),
  ];
  const request = { ...toRequest(options), backup: backup.id, replace: true };
  await confirmCall(session, ["BackupService", "RestoreBackup", request], { intro, question: "Restore?", yes: options.yes === true });
}

/** @param next the actions of the tasks that the restore starts when it ends, which are followed too */
async function followRestore(
  session: Session,
  name: string,
  { id, task }: Pick<RestoreBackupResponse__Output, "id" | "task">,
  next: readonly string[],
): Promise<void> {
  await followTask(session, { id: task, name });
  if (next.length === 0 || isDryRun(session.io)) return;
  const oldestFirst = (await listObjects(session, "task", { vm: id })).toReversed();
  const later = oldestFirst.slice(oldestFirst.findIndex((one) => one.id === task) + 1);
  for (const action of next) {
    const found = later.find((one) => one.action === action);
    if (found !== undefined) await followTask(session, { id: found.id, name }, { onward: true });
  }
}

async function resume(session: Session, vm: string, { skipDamaged = false, yes = false, wait = false }: Options): Promise<void> {
  const { io, call } = session;
  const losses = skipDamaged ? [`The parts of VM ${vm} that its backup cannot supply will be replaced with zeros.`] : [];
  await confirm(io, losses, "Continue? This cannot be undone.", yes);
  const response = await call("BackupService", "ResumeRestore", { vm, skipDamaged });
  if (wait) await followTask(session, { id: response.task, name: vm });
  if (session.isStructured) return await session.print(session.json("ResumeRestoreResponse")(response));
  io.out(`${vm}: ${wait ? "restored" : `restoring; follow it with \`roost task watch ${response.task}\``}\n`);
  if (skipDamaged) io.err(`Check the guest's file systems. \`roost task show ${response.task}\` shows how much was skipped.\n`);
}

/** Never replaces a VM, so repeating it continues where it stopped. */
async function restoreAll(caller: Session, name: string | undefined, options: Options): Promise<void> {
  const { yes = false } = options;
  if ([name, options.backup, options.name, options.disk, options.resume].some((value) => value !== undefined))
    throw invalid("--all", "cannot be combined with a VM, `--backup`, `--name`, `--disk` or `--resume`");
  const session = withDefaultWait(caller, ALL_WAIT_MS);
  const { io, call } = session;
  // An interrupted run leaves restores behind.
  await followOpenRestores(session);
  const choices = await fetchChoices(session, "", options);
  if (choices.length === 0) throw precondition("no-backups", "no backups found", "list the stores with `roost backup store list`");
  const rows = choices.filter(({ vmExists }) => !vmExists).map((choice) => ({ ...choice, name: choice.vm }));
  for (const { vm, skipped } of rows) printWarnings(io, describeSkipped(skipped), vm);
  const chosen = rows.flatMap(({ backup }) => backup ?? []);
  const plan = chosen.map((backup) => `VM ${backup.vm} in vdc ${backup.vdc}: ${describeBackup(backup)}`);
  const refused = rows.flatMap(({ vm, refusal }) => (refusal === null ? [] : `VM ${vm} is left out: ${refusal.message}`));
  await confirm(io, chosen.length === 0 ? [] : [...plan, ...refused], `Restore ${formatCount(chosen.length, "VM")}?`, yes);
  const restored: object[] = [];
  try {
    const restore = async ({ name, ...choice }: (typeof rows)[number]): Promise<void> => {
      const backup = requireChosen(choice);
      const response = await call("BackupService", "RestoreBackup", { ...toRequest(options), backup: backup.id });
      printWarnings(
        io,
        response.warnings.map((warning) => `${name}: ${warning}`),
      );
      await followRestore(session, name, response, []);
      restored.push(session.json("RestoreBackupResponse")(response));
      const rest = options.live === true ? "started; its data is being fetched" : "restored";
      if (!session.isStructured) io.out(`${name}: ${rest} from ${describeBackup(backup)}\n`);
    };
    await forEachRow(io, rows, restore, CONCURRENT_RESTORES);
  } finally {
    const failed = rows.length - restored.length;
    const rest = failed === 0 ? "" : ` ${failed} failed; run the command again to retry.`;
    if (session.isStructured) await session.print(restored);
    else io.out(`Restored ${formatCount(restored.length, "VM")}; ${choices.length - rows.length} already existed.${rest}\n`);
  }
}
