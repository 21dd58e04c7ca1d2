/** Commands for existing VMs, one or several at a time. All names are looked up before anything is done to the first. */
import { asRoostError, invalid, notFound, precondition } from "../../../base/errors.ts";
import { rejectShortPrefix } from "../../../base/ids.ts";
import { fetchAllPages } from "../../../base/pagination.ts";
import { formatBytes } from "../../../base/units.ts";
import type { ReadInfo__Output } from "../../../gen/roost/v1/common.ts";
import type { Disk__Output, Vm__Output } from "../../../gen/roost/v1/vm.ts";
import type { RoostCommand } from "../../command.ts";
import { addUndelete } from "./trash.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { followTask } from "../../client/follow-task.ts";
import type { Io } from "../../io.ts";
import { findAll, forEachRow, type Session } from "../../client/session.ts";
import { formatVmStatus } from "../../output/vm-status.ts";

export const WAIT = ["-w, --wait", "follow to the goal, up to --timeout (default 5m)"] as const;

interface VerbOptions {
  wait?: boolean;
  node?: string;
  force?: boolean;
}

interface MigrateOptions extends VerbOptions {
  live?: boolean;
  cold?: boolean;
  abort?: boolean;
}

/** A VM as a read found it. */
export interface FetchedVm extends Vm__Output {
  /** Its state is from before the node that answered lost the others. */
  isOld?: boolean;
}

/** A node that hears its leader knows its state to be younger. */
const STALE_MS = 3_000;

function toFetchedVm(vm: Vm__Output, read: ReadInfo__Output | null): FetchedVm {
  return read === null || read.linearizable || (read.ageMs >= 0 && read.ageMs < STALE_MS) ? vm : { ...vm, isOld: true };
}

interface VmResponse {
  vm: Vm__Output | null;
  task?: string;
}

export async function getVm(session: Session, name: string, withHa = false): Promise<FetchedVm> {
  const { vm, read } = await session.call("VmService", "GetVm", { vm: name, withHa, consistency: session.consistency });
  if (vm === null) throw invalid("vm", "the answer has no VM");
  return toFetchedVm(vm, read);
}

export async function listAllVms(session: Session, filter: { labels?: string[]; node?: string; withHa?: boolean }): Promise<FetchedVm[]> {
  const { call, consistency } = session;
  return await fetchAllPages(
    (pageToken) => call("VmService", "ListVms", { ...filter, consistency, pageToken }),
    ({ vms, read }) => vms.map((vm) => toFetchedVm(vm, read)),
  );
}

/** null if it is gone. */
async function findVm(session: Session, id: string): Promise<Vm__Output | null> {
  try {
    return await getVm(session, id);
  } catch (error) {
    if (asRoostError(error).fault.kind === "not-found") return null;
    throw error;
  }
}

export const resolveVms = (session: Session, names: string[], destroys = false): Promise<Vm__Output[]> =>
  findAll(session.io, names, { what: "vm", find: (name) => getVm(session, name), destroys });

/** Makes one call for each VM, by its id. With --wait it follows the task of each. */
async function forEachVm(
  session: Session,
  vms: Vm__Output[],
  options: VerbOptions,
  call: (id: string) => Promise<VmResponse>,
  says: (vm: Vm__Output) => string = formatVmStatus,
): Promise<void> {
  const { io } = session;
  const done = new Map<string, Vm__Output>();
  try {
    await forEachRow(io, vms, async ({ id, name }) => {
      const { vm, task = "" } = await call(id);
      if (vm === null) return;
      const waits = options.wait === true && task !== "";
      if (waits) await followTask(session, { id: task, name }, { onward: true });
      done.set(name, waits ? ((await findVm(session, vm.id)) ?? { ...vm, state: "deleted", node: "", reason: "", tasks: [] }) : vm);
    });
  } finally {
    // In the order in which they were named, not in that of the answers.
    const rows = vms.flatMap(({ name }) => done.get(name) ?? []);
    if (session.isStructured) await session.print(rows.map(session.json("Vm")));
    else for (const vm of rows) io.out(`${vm.name}: ${says(vm)}${vm.tasks.length === 0 ? "" : ` (${vm.tasks.join(", ")})`}\n`);
    // A person could take the state from before the task for a refusal.
    const [open] = rows.flatMap(({ tasks }) => tasks);
    if (open !== undefined && options.wait !== true && io.ask !== null)
      io.err(`it is under way: roost task watch ${open} follows it, and so does --wait\n`);
  }
}

export function addVmVerbs(vm: RoostCommand, io: Io): void {
  vm.command("start <vm...>")
    .alias("deploy")
    .description("start VMs that are stopped or held")
    .option("--node <node>", "run only on this node")
    .option("--force", "with --node: use the node although a policy prefers others; a must policy still applies")
    .option(...WAIT)
    .sessionAction(async (session, names: string[], options: VerbOptions) => {
      const { node = "", force = false } = options;
      await forEachVm(session, await resolveVms(session, names), options, (id) =>
        session.call("VmService", "StartVm", { vm: id, node, force, requestId: io.newId() }),
      );
    });

  vm.command("migrate <vm...>")
    .alias("move")
    .description("move VMs to another node; running VMs keep running")
    .option("--node <node>", "target node; for running VMs the scheduler can choose it")
    .option("--live", "only if the VM runs")
    .option("--cold", "only if the VM is stopped")
    .option("--force", "override preferred policies; also migrate if QEMU holds the only copy of a disk, which loses it")
    .option("--abort", "cancel the migration; the VM stays where it is")
    .option(...WAIT)
    .sessionAction(async (session, names: string[], options: MigrateOptions) => {
      const { node = "", force = false, live = false, cold = false, abort = false } = options;
      if (live && cold) throw invalid("--cold", "goes without --live");
      const mode = live ? "live" : cold ? "cold" : "";
      // Proxmox VE and virsh take the node as the second word.
      if (names.length === 2 && node === "" && (await findVm(session, names[1] ?? "")) === null)
        throw notFound("vm", names[1] ?? "", `if that is the node: roost vm migrate ${names.join(" --node ")}`);
      const vms = await resolveVms(session, names);
      await forEachVm(session, vms, abort ? {} : options, async (id) => {
        if (abort) return await session.call("VmService", "AbortMigration", { vm: id, requestId: io.newId() });
        return await session.call("VmService", "MigrateVm", { vm: id, node, force, mode, requestId: io.newId() });
      });
    });

  // The second is the word of Proxmox VE. As an alias it would make the help's first column too wide.
  for (const verb of ["move-disks", "move-disk"])
    vm.command(`${verb} <vm...>`, { hidden: verb === "move-disk" })
      .description("move the disks of VMs that are off to another pool; the old files go into the trash")
      .requiredOption("--pool <pool>", "where to; in a shared pool a VM can migrate, and HA protects it")
      .option(...WAIT)
      .sessionAction(async (session, names: string[], options: VerbOptions & { pool: string }) => {
        const { pool } = options;
        await forEachVm(
          session,
          await resolveVms(session, names),
          options,
          (id) => session.call("VmService", "MoveDisks", { vm: id, pool, requestId: io.newId() }),
          (moved) => formatDiskMove(moved, pool),
        );
      });

  for (const { verb, alias, method, force, about } of SIMPLE_VERBS) {
    const command = vm.command(`${verb} <vm...>`).description(about);
    if (alias !== null) command.alias(alias);
    if (force === false) command.option("--force", `the same as force-${verb}`);
    command.option(...WAIT).sessionAction(async (session, names: string[], options: VerbOptions) => {
      const forces = force === undefined ? undefined : force || options.force === true;
      const vms = await resolveVms(session, names, forces === true);
      await forEachVm(session, vms, options, (id) =>
        session.call("VmService", method, { vm: id, ...(forces === undefined ? {} : { force: forces }), requestId: io.newId() }),
      );
    });
  }

  addReplaceDisk(vm, io);
  addDelete(vm, io);
  addUndelete(vm, io);

  for (const protects of [true, false]) {
    vm.command(protects ? "protect <vm...>" : "unprotect <vm...>")
      .description(protects ? "forbid that VMs are deleted" : "let protected VMs be deleted")
      .sessionAction(async (session, names: string[]) => {
        await forEachVm(
          session,
          await resolveVms(session, names),
          {},
          (id) => session.call("VmService", "ProtectVm", { vm: id, protected: protects, requestId: io.newId() }),
          () => (protects ? "protected: it cannot be deleted" : "not protected any more"),
        );
      });
  }
}

function formatDiskMove({ definition, warnings }: Vm__Output, pool: string): string {
  const isThere = (definition?.disks ?? []).every((disk) => !isOwnedDisk(disk) || disk.pool === pool);
  return isThere ? [`its disks are in pool ${pool}`, ...warnings].join("; ") : `its disks are being copied to pool ${pool}`;
}

/** Commands that differ only in the method that they call. */
const SIMPLE_VERBS = [
  { verb: "shutdown", alias: "stop", method: "ShutdownVm", force: false, about: "ask guests to shut down" },
  { verb: "force-shutdown", alias: null, method: "ShutdownVm", force: true, about: "power VMs off at once" },
  { verb: "pause", alias: null, method: "PauseVm", force: undefined, about: "stop the CPUs of guests; their memory stays" },
  { verb: "unpause", alias: null, method: "UnpauseVm", force: undefined, about: "let the CPUs of paused guests go on" },
  { verb: "restart", alias: "reboot", method: "RestartVm", force: false, about: "ask guests to reboot" },
  { verb: "force-restart", alias: null, method: "RestartVm", force: true, about: "reset VMs at once, as their reset button would" },
] as const;

function addDelete(vm: RoostCommand, io: Io): void {
  vm.command("delete <vm...>")
    .alias("rm")
    .description("delete VMs; asks before if a VM runs or has data. The disks are kept for a while (roost trash list)")
    .option("--now", "also delete the disks at once")
    .option("--keep-volumes", "keep the volumes, so that you can attach them to another VM; UEFI and TPM state is deleted")
    .option("--force", "delete even if QEMU holds the only copy of a disk")
    .option(...YES)
    .option(...WAIT)
    .sessionAction(async (session, names: string[], options: VerbOptions & { yes?: boolean; now?: boolean; keepVolumes?: boolean }) => {
      const { now = false, keepVolumes = false } = options;
      const vms = await resolveVms(session, names, true);
      const guarded = vms.filter((one) => one.definition?.protected === true).map(({ name }) => name);
      if (guarded.length > 0) {
        throw precondition(
          `protected: ${guarded.join(", ")}; nothing was deleted`,
          `roost vm unprotect ${guarded.join(" ")} lets them be deleted`,
        );
      }
      const losses = vms.flatMap((one) => describeDataLoss(one) ?? []);
      const kept = now ? [] : vms.filter((one) => describeDataLoss(one) !== null && (one.definition?.disks ?? []).some(isOwnedDisk));
      const question = losses.length === 1 ? "Delete it?" : `Delete these ${losses.length} VMs?`;
      await confirm(
        io,
        losses,
        `${question} ${keepVolumes ? "The volumes are kept." : undeleteHint(losses.length, kept.length)}`,
        options.yes === true,
      );
      await forEachVm(session, vms, options, (id) =>
        session.call("VmService", "DeleteVm", { vm: id, now, keepVolumes, force: options.force === true, requestId: io.newId() }),
      );
    });
}

/** Says whether the VMs can be restored. `kept` counts those whose disks go to the trash. */
function undeleteHint(all: number, kept: number): string {
  const it = all === 1 ? "it" : "them";
  if (kept === 0) return `Nothing brings ${it} back.`;
  return `roost vm undelete brings ${kept === all ? it : "those with disks of their own"} back, for a while.`;
}

function addReplaceDisk(vm: RoostCommand, io: Io): void {
  vm.command("replace-disk <vm> <disk>")
    .description("give up the data of a lost disk: the next start makes a new disk, empty or from its source")
    .option(...YES)
    .sessionAction(async (session, text: string, disk: string, options: { yes?: boolean }) => {
      const found = await getVm(session, text);
      rejectShortPrefix("vm", text, found);
      const { id, name } = found;
      const loss = `this gives up all data that vm ${name} has written to ${disk}; if you can restore the file, do that instead`;
      await confirm(io, [loss], "Make a new disk?", options.yes === true);
      const { vm: row } = await session.call("VmService", "ReplaceDisks", { vm: id, disks: [disk], requestId: io.newId() });
      const next = row?.desired === "on" ? "it is tried now" : `roost vm start ${name}`;
      io.out(`${name}: if ${disk} is still missing at the next start, a new one is made: ${next}\n`);
    });
}

/** What would be lost with a VM; null if it does not run and never had a disk of its own. */
function describeDataLoss(vm: Vm__Output): string | null {
  const wasPlaced = vm.node !== "" || vm.homeNode !== "";
  const disks = wasPlaced ? (vm.definition?.disks ?? []).filter(isOwnedDisk) : [];
  if (vm.node === "" && disks.length === 0) return null;
  const where = vm.node === "" ? "" : ` on ${vm.node}`;
  return `vm ${vm.name} is ${vm.state}${where}${disks.length === 0 ? "" : `; its data: ${disks.map(formatDisk).join(", ")}`}`;
}

/** The volume was made for the VM, and is deleted with it. */
export function isOwnedDisk({ clone, source }: Disk__Output): boolean {
  return clone !== false || source === "";
}

export function formatDisk({ target, pool, sizeBytes, source }: Disk__Output): string {
  return `disk ${target} (${sizeBytes === 0 ? `made from ${source}` : formatBytes(sizeBytes)} in pool ${pool})`;
}
