/** roost vm … */
import { asRoostError } from "../../../base/errors.ts";
import { formatBytes, formatDuration, formatGeneration, formatMib } from "../../../base/units.ts";
import type { Usage__Output } from "../../../gen/roost/v1/usage.ts";
import type { Nic__Output, Vm__Output } from "../../../gen/roost/v1/vm.ts";
import { describeChanges } from "../../../model/vm/definition-diff.ts";
import type { RoostCommand } from "../../command.ts";
import { formatVmStatus } from "../../output/vm-status.ts";
import { colorize, type Io, statePainter } from "../../io.ts";
import { formatTime } from "../../output/time.ts";
import { type Column, printLine } from "../../output/format.ts";
import { type Session, showEach } from "../../client/session.ts";
import { formatFields } from "../../output/table.ts";
import { formatPercent, fetchUsage, formatUsage } from "../../output/usage.ts";
import { addVmTasks } from "../task.ts";
import { addAdopt, printUnmanaged } from "./adopt.ts";
import { addConsoleCommands, addVncCommand } from "./console.ts";
import { type CreateOptions, createVms } from "./create.ts";
import { NEW_VM_OPTIONS } from "./create-options.ts";
import { exportVms } from "./export.ts";
import { addVmChanges } from "./update.ts";
import { addGuestCommands } from "./guest-agent.ts";
import { addSshCommands } from "./ssh.ts";
import { addVmVerbs, type FetchedVm, getVm, listAllVms, WAIT } from "./lifecycle.ts";
import { formatPairs } from "../../../base/text/option-values.ts";

export const colorVmState = statePainter({ running: "green", failed: "red", unknown: "red", recovering: "yellow", pending: "yellow" });

/** Without a quorum VMs under HA do not keep running, and nobody can write down that they stopped. */
function mayHaveStopped(vm: FetchedVm): boolean {
  return vm.isOld === true && vm.haEnabled && vm.state === "running";
}

function formatState(io: Io, vm: FetchedVm): string {
  return mayHaveStopped(vm) ? colorize(io, "yellow", "was running") : colorVmState(io, vm.state);
}

const STALE_NOTE = "an old state: without a quorum the VM is frozen or ended";

function columns(io: Io): Column<VmWithUsage>[] {
  return [
    { header: "NAME", cell: (vm) => vm.name },
    { header: "STATE", cell: (vm) => formatState(io, vm) },
    { header: "NODE", cell: (vm) => vm.node },
    { header: "ADDRESS", cell: primaryAddress },
    { header: "CPUS", cell: (vm) => String(vm.definition?.cpus ?? 0), right: true },
    { header: "MEMORY", cell: (vm) => formatMib(vm.definition?.memoryMib ?? 0), right: true },
    { header: "CPU USED", cell: ({ usage }) => formatPercent(usage), right: true, wide: true },
    { header: "MEMORY USED", cell: ({ usage }) => (usage ? formatBytes(usage.memoryBytes) : "-"), right: true, wide: true },
    { header: "HA", cell: (vm) => (isHaProtected(vm) ? "yes" : vm.ha?.code === "not-running" ? "" : "no") },
    { header: "GENERATION", cell: (vm) => formatGeneration(vm.generation), right: true, wide: true },
    { header: "ID", cell: (vm) => vm.id, wide: true },
    { header: "LABELS", cell: (vm) => formatPairs(vm.definition?.labels ?? {}), wide: true },
    { header: "AGE", cell: (vm) => formatDuration(io.nowMs() - vm.createdAtMs), right: true },
    { header: "NOTE", cell: vmNote },
  ];
}

function primaryAddress({ addresses }: Vm__Output): string {
  return addresses.map(({ ip }) => ip).join(",");
}

const ADDRESS_SOURCES: Record<string, string> = { confirmed: "confirms", guest: "says that it has", lease: "does not have" };

function formatGuest({ hasGuestAgent, addresses }: Vm__Output): string {
  if (!hasGuestAgent) return "";
  return addresses.map(({ ip, source }) => `${ADDRESS_SOURCES[source] ?? source} ${ip}`).join(", ") || "has no address";
}

function formatQuiesced({ quiescedBy, quiescedUntilMs }: Vm__Output): string {
  return quiescedBy === "" ? "" : `by ${quiescedBy} until ${formatTime(quiescedUntilMs)}`;
}

function formatNic({ mac, bridge, network, ip }: Nic__Output): string {
  return network === "" ? `Nic ${mac}: bridge ${bridge}\n` : `Nic ${mac}: network ${network}, ${ip}\n`;
}

/** The most important information: why the VM is not in the wanted state, otherwise its first warning. */
function vmNote(vm: FetchedVm): string {
  if (mayHaveStopped(vm)) return STALE_NOTE;
  if (vm.desired === "deleted" && vm.state !== "deleted") return "being deleted";
  if (vm.quiescedBy !== "") return `quiesced ${formatQuiesced(vm)}`;
  if (vm.hold) return `held: roost vm start ${vm.name}`;
  const first = vm.pendingReasons[0];
  if (first !== undefined && vm.requestedNode !== "")
    return `${first.code}: ${first.detail}; after roost vm start ${vm.name} any node may take it`;
  if (first !== undefined) return `${first.code}: ${first.detail}`;
  if (vm.unpinnedReason !== "") return `not pinned: ${vm.unpinnedReason}`;
  if (vm.reason !== "") return vm.reason;
  return vm.restartPendingFields.length > 0
    ? `waits for a restart: ${vm.restartPendingFields.join(", ")}`
    : shortenWarning(vm.warnings[0] ?? "");
}

/** Up to the first colon: a list has no room for a warning, which `vm show` prints in full. */
function shortenWarning(warning: string): string {
  return warning.split(": ")[0] ?? "";
}

/** A node of an older version sends no verdict. */
function isHaProtected({ ha, haEnabled }: Vm__Output): boolean {
  return ha === null ? haEnabled : ha.code === "protected";
}

function formatHa(vm: Vm__Output): string {
  const priority = `priority ${vm.definition?.ha?.priority ?? 0}`;
  if (isHaProtected(vm)) return `yes, ${priority}`;
  if (vm.ha?.code === "not-running") return `enabled, ${priority}`;
  return vm.ha === null ? "no" : `no: ${vm.ha.reason}`;
}

function formatCpu(vm: Vm__Output): string {
  const definition = vm.definition;
  const sockets = definition?.sockets ?? 0;
  const cpus = `${definition?.cpus ?? 0}${sockets > 1 ? ` in ${sockets} sockets` : ""}`;
  if (definition?.cpuPinning === null || definition?.cpuPinning === undefined) return cpus;
  const placement = definition.cpuPinning.numa === "one" ? "of one NUMA node" : "anywhere on the node";
  if (vm.pinnedCpus.length > 0) return `${cpus}, pinned to CPUs ${vm.pinnedCpus.join(",")}`;
  return vm.unpinnedReason === "" ? `${cpus}, to be pinned ${placement}` : `${cpus}, not pinned: ${vm.unpinnedReason}`;
}

/** With what it uses, if its node could be asked. */
type VmWithUsage = FetchedVm & { usage?: Usage__Output | null };

function formatVm(io: Io, vm: VmWithUsage): string {
  const definition = vm.definition;
  return [
    formatFields([
      ["Name", vm.name],
      ["Id", vm.id],
      ["State", `${formatState(io, vm)} since ${formatTime(vm.stateSinceMs)}`],
      ["Reason", mayHaveStopped(vm) ? STALE_NOTE : vm.reason],
      ["Waits for", vm.waitingFor],
      [
        "Wanted",
        vm.desired +
          (vm.hold ? ", held: the scheduler does not place it" : "") +
          (vm.requestedNode === "" ? "" : `, only on ${vm.requestedNode}`),
      ],
      ["Node", vm.node === "" ? "" : `${vm.node}, generation ${formatGeneration(vm.generation)}`],
      ["Home", vm.homeNode],
      ["Guest", formatGuest(vm)],
      ["Quiesced", formatQuiesced(vm)],
      ["HA", formatHa(vm)],
      ["CPUs", formatCpu(vm)],
      ["About", (definition?.description ?? "").replaceAll(/\s+/g, " ").trim()],
      ["VDC", definition?.vdc ?? ""],
      ["Partition", definition?.partition ?? ""],
      ["Requires", definition?.requirements ?? ""],
      ["Rank", definition?.rank ?? ""],
      ["Policies", vm.policies.join(", ")],
      ["Memory", formatMib(definition?.memoryMib ?? 0)],
      ["Machine type", vm.machineType],
      ["Firmware", definition?.firmware ?? ""],
      ["TPM", definition?.tpm === true ? "yes" : ""],
      ["System", definition?.os ?? ""],
      ["Uses", formatUsage(vm.usage)],
      ["Labels", formatPairs(definition?.labels ?? {})],
      ["Failures", vm.failures === 0 ? "" : String(vm.failures)],
      ["Tasks", vm.tasks.length === 0 ? "" : `${vm.tasks.join(", ")} (roost task show ${vm.tasks[0] ?? ""})`],
      ["Protected", definition?.protected === true ? "yes: it cannot be deleted" : ""],
    ]),
    ...(definition?.disks ?? []).map(
      (disk) =>
        `Disk ${disk.target}: pool ${disk.pool}${disk.sizeBytes === 0 ? "" : `, ${formatBytes(disk.sizeBytes)}`}${disk.source === "" ? "" : `, from ${disk.source}`}${disk.volumeId === "" ? "" : `, volume ${disk.volumeId}`}\n`,
    ),
    ...(definition?.nics ?? []).map(formatNic),
    ...vm.warnings.map((warning) => `${colorize(io, "yellow", "Warning:")} ${warning}\n`),
    ...describeChanges({ ...vm, nextDefinition: null }, vm).map((line) => `Changed: ${line}\n`),
    vm.pendingReasons.length === 0 ? "" : "Why no node takes it:\n",
    ...vm.pendingReasons.map((reason) => `  ${reason.nodes} × ${reason.code}: ${reason.detail}\n`),
  ].join("");
}

export function addVmCommands(program: RoostCommand, io: Io): void {
  const vm = program.command("vm").description("virtual machines");

  const create = vm
    .command("create [name]")
    .description("create a VM from an image or from a CD, or VMs from a file of definitions (roost help vm-file)")
    .option("-f, --file <file>", "YAML or JSON; - reads standard input")
    .option("--node <node>", "run only on this node")
    .option("--force", "with --node: use the node although a policy prefers others")
    .option("--hold", "do not place it until you start it by hand")
    .option("--ssh-key <file...>", "public keys that may log in to them, beside those of the file")
    .option("--stopped", "create it, but do not start it")
    .option("--dry-run", "say where it would run, or why it would wait, and what is wrong with it and its disks; create nothing")
    .option(...WAIT)
    .sessionAction((session, name: string | undefined, options: CreateOptions) => createVms(session, name, options));
  for (const [flags, about] of NEW_VM_OPTIONS) create.option(flags, about);

  vm.command("list")
    .alias("ls")
    .description("all VMs, or those of a node or with labels")
    .option("--node <node>", "only VMs on this node")
    .option("-l, --label <key=value...>", "only VMs with all these labels")
    .option("--foreign", "VMs that libvirt has on the nodes and roost did not make: roost vm adopt takes them over")
    .sessionAction(async (session, options: { node?: string; label?: string[]; foreign?: boolean }) => {
      if (options.foreign === true) return await printUnmanaged(session, options.node ?? "");
      const vms = await listAllVms(session, { labels: options.label ?? [], node: options.node ?? "", withHa: true });
      const shown = session.format === "wide" ? await withUsage(session, vms, []) : vms;
      await session.printList("Vm", shown, columns(io));
    });

  vm.command("show <vm...>")
    .alias("info")
    .description("all about VMs: definition, state, warnings, why pending")
    .sessionAction((session, names: string[]) =>
      showEach(session, names, {
        find: async (name) => {
          const vm = await getVm(session, name, true);
          return vm.node === "" ? vm : (await withUsage(session, [vm], [vm.nodeId]))[0]!;
        },
        json: session.json("Vm"),
        text: (found) => formatVm(io, found),
      }),
    );

  addVmChanges(vm);
  addVmVerbs(vm, io);
  addAdopt(vm, io);
  addConsoleCommands(vm);
  addSshCommands(vm);
  addGuestCommands(vm, io);
  addVncCommand(vm);

  vm.command("history <vm>")
    .description("all states of a VM, with time, node and reason; also of a deleted VM, as long as its tasks are kept")
    .sessionAction(async (session, name: string) => {
      const { history, deleted, vmId } = await session.call("VmService", "GetVmHistory", { vm: name, consistency: session.consistency });
      if (deleted) io.err(`${name} was deleted; its id was ${vmId}\n`);
      await session.printList("HistoryEntry", history, [
        { header: "TIME", cell: (entry) => formatTime(entry.atMs) },
        { header: "STATE", cell: (entry) => colorVmState(io, entry.state) },
        {
          header: "FOR",
          cell: (entry) => formatDuration((history[history.indexOf(entry) + 1]?.atMs ?? io.nowMs()) - entry.atMs),
          right: true,
        },
        { header: "NODE", cell: (entry) => entry.node },
        { header: "GENERATION", cell: (entry) => formatGeneration(entry.generation), right: true, wide: true },
        { header: "WHY", cell: (entry) => entry.reason },
      ]);
    });

  addVmTasks(vm);

  vm.command("export <vm...>")
    .description("print the definitions of VMs, without their data; `roost vm create` can make new VMs from them")
    .sessionAction((session, names: string[]) => exportVms(session, names));

  vm.command("watch <vm...>")
    .description("print each change of VMs, until they are deleted or you interrupt it")
    .sessionAction((session, names: string[]) => watchVms(session, names));
}

async function withUsage(session: Session, vms: FetchedVm[], nodes: string[]): Promise<VmWithUsage[]> {
  const byId = new Map((await fetchUsage(session, nodes)).vms.map(({ vmId, usage }) => [vmId, usage]));
  return vms.map((vm) => ({ ...vm, usage: byId.get(vm.id) ?? null }));
}

async function watchVms(session: Session, names: string[]): Promise<void> {
  const { io } = session;
  const watchOne = async (name: string): Promise<void> => {
    try {
      for await (const { vm, deleted } of session.client.watch("VmService", "WatchVm", { vm: name }, { signal: io.signal })) {
        if (session.format === "json") printLine(io, vm === null ? { name, state: "deleted" } : session.json("Vm")(vm));
        else io.out(`${formatTime(io.nowMs())}  ${vm?.name ?? name}  ${deleted || vm === null ? "deleted" : formatVmStatus(vm)}\n`);
      }
    } catch (error) {
      if (!io.signal.aborted) throw asRoostError(error);
    }
  };
  // All at once and without the usual limit: each holds one stream only.
  const results = await Promise.allSettled(names.map(watchOne));
  const failed = results.find((result) => result.status === "rejected");
  if (failed !== undefined) throw failed.reason;
}
