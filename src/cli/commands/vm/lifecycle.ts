/** Commands that start, stop, migrate and delete VMs, one or many at a time. */
import { invalid, notFound, precondition } from "../../../base/errors.ts";
import { rejectShortPrefix } from "../../../base/ids.ts";
import { capitalize, formatCount } from "../../../base/text/words.ts";
import { formatBytes } from "../../../base/units.ts";
import type { Disk__Output, Vm__Output } from "../../../gen/roost/v1/vm.ts";
import { getRisk } from "../../../model/actions.ts";
import { type ActionCall, addActionCommands } from "../../actions.ts";
import type { RoostCommand } from "../../command.ts";
import { hasOpenNvram, isOwnDiskMessage } from "../../../model/volume/own-disk.ts";
import { addUndelete } from "./trash.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { onEachVm, runBulk, type BulkAction } from "../../client/bulk.ts";
import { BULK_FIELDS, toBulkMethod } from "../../../model/task/bulk.ts";
import { WAIT } from "../../client/follow-task.ts";
import { type Io, printWarnings } from "../../io.ts";
import { type Session, withDefaultWait } from "../../client/session.ts";
import { formatVmStatus } from "../../output/vm-status.ts";
import { addBatchCommand, describeVm, findVm, getVm, isBySelector, listAllVms, type Selection, selectVms } from "./select.ts";

interface VerbOptions extends Selection {
  wait?: boolean;
  node?: string;
  force?: boolean;
}

interface MigrateOptions extends VerbOptions {
  live?: boolean;
  cold?: boolean;
  abort?: boolean;
}

/** Runs the action and prints the VMs. With `--wait`, it follows the tasks first. */
async function forEachVm(
  session: Session,
  vms: Vm__Output[],
  { wait = false }: VerbOptions,
  action: BulkAction,
  describe: (vm: Vm__Output) => string = formatVmStatus,
): Promise<void> {
  const { io } = session;
  const done = new Map<string, Vm__Output>();
  const awaited = new Set<string>();
  try {
    await runBulk(session, vms, action, {
      wait,
      onResult({ id }, { vm, task }) {
        if (vm !== null) done.set(id, vm);
        if (vm !== null && wait && task !== "") awaited.add(id);
      },
      onFailure: ({ id }) => done.delete(id) && awaited.delete(id),
    });
  } finally {
    const fresh = awaited.size === 0 || io.signal.aborted ? null : await listAllVms(session, { ids: [...awaited] });
    for (const id of fresh === null ? [] : awaited) done.set(id, { ...done.get(id)!, state: "deleted", node: "", reason: "", tasks: [] });
    for (const vm of fresh ?? []) done.set(vm.id, vm);
    // Print in the order given, not the order of completion.
    const rows = vms.flatMap(({ id }) => done.get(id) ?? []);
    if (session.isStructured) await session.print(rows.map(session.json("Vm")));
    else for (const vm of rows) io.out(`${vm.name}: ${describe(vm)}${vm.tasks.length === 0 ? "" : ` (task ${vm.tasks.join(", ")})`}\n`);
    // The state printed is from before the task, which could look as if nothing happened.
    const [open] = rows.flatMap(({ tasks }) => tasks);
    if (open !== undefined && vms.length === 1 && !wait && io.ask !== null)
      io.err(`In progress. Follow it with \`roost task watch ${open}\`, or use \`--wait\` next time.\n`);
  }
}

export function addVmVerbs(vm: RoostCommand, io: Io): void {
  addBatchCommand(vm, "start")
    .description("Start VMs that are stopped, suspended or on hold")
    .option("--node <node>", "Start on this node; the VM can still migrate or fail over later")
    .option("--force", "With --node, override `prefer` policies; `must` policies still apply")
    .option(...WAIT)
    .sessionAction(async (session, names: string[], options: VerbOptions) => {
      const start = onEachVm("startVm", { node: options.node, force: options.force });
      await forEachVm(session, await selectVms(session, names, options), options, start);
    });

  addPowerVerbs(vm);
  addMigrate(vm);
  addMoveDisks(vm);
  addReplaceDisk(vm, io);
  addDelete(vm, io);
  addUndelete(vm, io);

  for (const protects of [true, false]) {
    const state = protects ? "on" : "off";
    addBatchCommand(vm, protects ? "protect" : "unprotect")
      .description(`Turn ${state} deletion protection`)
      .sessionAction(async (session, names: string[], options: Selection) => {
        const protect = onEachVm("protectVm", { protected: protects });
        await forEachVm(session, await selectVms(session, names, options), {}, protect, () => `deletion protection is ${state}`);
      });
  }
}

async function runAction(session: Session, call: ActionCall<"vm">): Promise<void> {
  const { action, names, input, options } = call;
  const verb = input["force"] === true ? `Force ${action.verb}` : capitalize(action.verb);
  const vms = await selectVms(session, names, options, {
    destroys: getRisk(action, input) === "destroys",
    state: action.selection?.states,
    confirmVerb: action.selection?.confirms && verb,
  });
  await forEachVm(
    session,
    vms,
    options,
    onEachVm(
      BULK_FIELDS.find((field) => toBulkMethod(field) === action.method)!,
      input,
    ),
  );
  if (action.warning !== undefined && vms.length > 0) printWarnings(session.io, [action.warning]);
}

function addPowerVerbs(vm: RoostCommand): void {
  addActionCommands(vm, "vm", () => ({ addCommand: (verb) => addBatchCommand(vm, verb), run: runAction }));

  addBatchCommand(vm, "resume")
    .description("Resume suspended or paused VMs")
    .option("--node <node>", "Resume on this node (default: chosen by the scheduler)")
    .option(...WAIT)
    .sessionAction(async (session, names: string[], options: VerbOptions) => {
      const { node = "" } = options;
      const vms = await selectVms(session, names, options, { state: ["suspended", "paused"] });
      await forEachVm(session, vms, options, onEachVm("resumeVm", { node }));
    });
}

/** A migration may wait in its queue for a long time, and has a timeout of its own once it has begun. */
const MIGRATE_WAIT_MS = 24 * 3_600_000;

function addMigrate(vm: RoostCommand): void {
  addBatchCommand(vm, "migrate")
    .description("Migrate VMs to another node. Running VMs are migrated live, and local disks are copied.")
    .option("--node <node>", "Target node; required for stopped VMs (default: chosen by the scheduler)")
    .option("--live", "Require a live migration; fail if the VM is not running")
    .option("--cold", "Require a cold migration; fail if the VM is not stopped")
    .option("--force", "With --node, override `prefer` policies; `must` policies still apply")
    .option("--abort", "Cancel a migration and leave the VM on its current node")
    .option(...YES)
    .option(...WAIT)
    .sessionAction(async (session, names: string[], options: MigrateOptions) => {
      const { node = "", force = false, live = false, cold = false, abort = false } = options;
      if (live && cold) throw invalid("--cold", "cannot be combined with `--live`");
      const mode = live ? "live" : cold ? "cold" : "";
      // Proxmox VE and virsh take the node as the second argument.
      if (names.length === 2 && node === "" && (await findVm(session, names[1] ?? "")) === null)
        throw notFound("VM", names[1] ?? "", `if you meant the target node, run \`roost vm migrate ${names.join(" --node ")}\``);
      const state = cold ? "stopped" : live || node === "" ? "running" : undefined;
      const action = abort ? onEachVm("abortMigration", {}) : onEachVm("migrateVm", { node, force, mode });
      const vms = await selectVms(session, names, options, abort ? { state: "migrating" } : { state, confirmVerb: "Migrate", action });
      await forEachVm(withDefaultWait(session, MIGRATE_WAIT_MS), vms, abort ? {} : options, action, (row) => formatMigration(row, node));
    });
}

/** A stopped VM has no node, so its status alone would not say whether it has arrived. */
function formatMigration(vm: Vm__Output, target: string): string {
  return formatVmStatus(vm.node === "" && vm.homeNode === target ? { ...vm, node: target } : vm);
}

function addMoveDisks(vm: RoostCommand): void {
  addBatchCommand(vm, "move-disks")
    .description("Move the disks of running or stopped VMs to another pool. The old copies go to the trash.")
    .requiredOption("--pool <pool>", "Target pool; HA requires a shared pool or a replica")
    .repeatableOption(
      "--disk <disk>",
      "Move only this disk, such as vdb; can be repeated. A file that is used in place is copied, and kept",
    )
    .option(...YES)
    .option(...WAIT)
    .sessionAction(async (session, names: string[], options: VerbOptions & { pool: string; disk?: string[] }) => {
      const { pool, disk: disks = [] } = options;
      const move = onEachVm("moveDisks", { pool, disks });
      const vms = await selectVms(session, names, options, { confirmVerb: "Move the disks of", action: move });
      await forEachVm(session, vms, options, move, (moved) => formatDiskMove(moved, pool, disks));
    });
}

function formatDiskMove(vm: Vm__Output, pool: string, targets: readonly string[]): string {
  const { definition, warnings } = vm;
  const chosen = (definition?.disks ?? []).filter(({ target }) => targets.length === 0 || targets.includes(target));
  const isDone = chosen.every((disk) => (isOwnDiskMessage(disk) ? disk.pool === pool : targets.length === 0));
  // A file that is used in place moves only if `--disk` names it.
  const leftBehind = targets.length > 0 ? [] : chosen.filter((disk) => isWritableFileElsewhere(disk, pool)).map(({ target }) => target);
  const notes = leftBehind.map(
    (target) => `${target} is a file that is used in place, and stays where it is unless you add \`--disk ${target}\``,
  );
  // Afterward, the VM's warnings say so.
  const nvram = hasOpenNvram(vm) ? ["its UEFI or TPM state cannot move while it is running, so repeat this once it is stopped"] : [];
  if (!isDone) return [`moving disks to pool ${pool}`, ...notes, ...nvram].join("; ");
  return [`${notes.length > 0 ? "its own disks" : "disks"} are in pool ${pool}`, ...notes, ...warnings].join("; ");
}

function isWritableFileElsewhere(disk: NonNullable<Vm__Output["definition"]>["disks"][number], pool: string): boolean {
  // The source of a host block device is an absolute path.
  const [sourcePool] = disk.source.split("/");
  return !isOwnDiskMessage(disk) && disk.readonly !== true && sourcePool !== "" && sourcePool !== pool;
}

function addDelete(vm: RoostCommand, io: Io): void {
  addBatchCommand(vm, "delete")
    .description("Delete VMs. Their disks stay in the trash for a while, so that `roost vm undelete` can restore them.")
    .option("--now", "Delete the disks immediately, bypassing the trash")
    .option("--keep-volumes", "Keep the volumes and the TPM state for use by other VMs")
    .option(...YES)
    .option(...WAIT)
    .sessionAction(async (session, names: string[], options: VerbOptions & { now?: boolean; keepVolumes?: boolean }) => {
      const { now = false, keepVolumes = false, yes = false } = options;
      const vms = await selectVms(session, names, options, { destroys: true });
      requireUnprotected(vms);
      // A named VM that is not running and has no data is deleted without a prompt.
      const listed = vms.filter((one) => isBySelector(options) || one.node !== "" || listDataDisks(one).length > 0);
      const question = `Delete ${listed.length === 1 ? "this VM" : formatCount(listed.length, "VM")}?`;
      const outlook = keepVolumes ? "The volumes will be kept." : describeUndo(listed, now);
      await confirm(io, listed.map(describeDataLoss), `${question} ${outlook}`, yes);
      const remove = onEachVm("deleteVm", { now, keepVolumes });
      await forEachVm(session, vms, options, remove, ({ state }) => (state === "deleted" ? "deleted" : "deleting"));
    });
}

export function requireUnprotected(vms: readonly Vm__Output[]): void {
  const guarded = vms.filter((one) => one.definition?.protected === true).map(({ name }) => name);
  if (guarded.length === 0) return;
  const hint = `turn it off with \`roost vm unprotect ${guarded.join(" ")}\``;
  throw precondition("deletion-protected", `deletion protection is on for ${guarded.join(", ")}; nothing was deleted`, hint);
}

/** Only a VM whose disks go to the trash can be restored. */
function describeUndo(vms: readonly Vm__Output[], bypassesTrash: boolean): string {
  const restorable = bypassesTrash ? 0 : vms.filter((vm) => vm.instance === null && listDataDisks(vm).length > 0).length;
  if (restorable === 0) return "This cannot be undone.";
  const which = restorable < vms.length ? "those with disks" : restorable === 1 ? "it" : "them";
  return `You can restore ${which} for a limited time with \`roost vm undelete\`.`;
}

function addReplaceDisk(vm: RoostCommand, io: Io): void {
  vm.command("replace-disk <vm> <disk>")
    .description("Replace a lost disk. When the VM next starts, the disk is recreated, either empty or from its original source.")
    .option(...YES)
    .sessionAction(async (session, text: string, disk: string, options: { yes?: boolean }) => {
      const found = await getVm(session, text);
      rejectShortPrefix("VM", text, found);
      const { id, name } = found;
      const loss = `All data that VM ${name} has written to ${disk} will be lost. If you can restore the disk's file, do that instead.`;
      await confirm(io, [loss], "Replace the disk?", options.yes === true);
      const { vm: row } = await session.call("VmService", "ReplaceDisks", { vm: id, disks: [disk] });
      const next = row?.desired === "on" ? "starting the VM now" : `start the VM with \`roost vm start ${name}\``;
      io.out(`${name}: ${disk} will be recreated at the next start if it is still missing; ${next}\n`);
    });
}

/** Disks are created when a VM is first placed, so until then it has no data. */
function listDataDisks(vm: Vm__Output): Disk__Output[] {
  return vm.node !== "" || vm.homeNode !== "" ? (vm.definition?.disks ?? []).filter(isOwnDiskMessage) : [];
}

export function describeDataLoss(vm: Vm__Output): string {
  if (vm.instance !== null) return `${describeVm(vm)}, and its disk in cloud ${vm.instance.cloud} does not go to the trash`;
  const disks = listDataDisks(vm);
  const saves = ((vm.nextDefinition ?? vm.definition)?.disks ?? []).flatMap(({ target, save, source }) =>
    save === "" ? [] : `; ${target} ${save === source ? "will overwrite" : "will be saved to"} ${save}`,
  );
  const advice = saves.length > 0 && vm.node !== "" ? " as after a power failure, unless you stop the VM first" : "";
  return `${describeVm(vm)}${disks.length === 0 ? "" : ` and has ${disks.map(formatDisk).join(", ")}${saves.join("")}${advice}`}`;
}

export function formatDisk({ target, pool, sizeBytes, source }: Disk__Output): string {
  return `disk ${target} (${sizeBytes === 0 ? `copy of ${source}` : formatBytes(sizeBytes)} in pool ${pool})`;
}
