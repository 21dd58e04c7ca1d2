/** The `roost vm` command group, and its read-only commands. */
import { formatDiskBackup, formatDiskLimits, formatNicHardware } from "../../../model/vm/hardware-options.ts";
import { Option } from "commander";
import { asRoostError } from "../../../base/errors.ts";
import { formatBytes, formatDuration, formatGeneration, formatMib, formatOptionalBytes } from "../../../base/units.ts";
import type { ListUsageRequest, VmUsage__Output } from "../../../gen/roost/v1/usage.ts";
import type { Disk__Output, Nic__Output, Vm__Output } from "../../../gen/roost/v1/vm.ts";
import type { Firewall__Output, PortForward__Output } from "../../../gen/roost/v1/network.ts";
import { describeFirewall } from "../../../model/network/firewall.ts";
import { findKind } from "../../../model/resources.ts";
import { describeRelations, listResources } from "../../resource.ts";
import { describeChanges } from "../../../model/vm/definition-diff.ts";
import { isIpv6 } from "../../../model/network/ipv6.ts";
import type { RoostCommand } from "../../command.ts";
import { formatPendingReason, formatVmStatus } from "../../output/vm-status.ts";
import { colorize, type Io, statePainter } from "../../io.ts";
import { formatTime, filterByTime, TIME_RANGE, type TimeRangeOptions } from "../../output/time.ts";
import { type Column, formatFields, printLine } from "../../output/format.ts";
import { type Session, showEach } from "../../client/session.ts";
import { formatPercent, fetchUsage, formatUsage, listPerformanceFields } from "../../output/usage.ts";
import { addVmTasks } from "../task.ts";
import type { Handlers } from "../../handlers.ts";
import { addImport } from "./import.ts";
import { addAdopt, printUnmanaged } from "./adopt.ts";
import { addConsoleCommands, addVncCommand } from "./console.ts";
import { addCloneCommand, addCreateCommand } from "./create.ts";
import { formatStartOrder } from "../../../model/vm/start-order.ts";
import { exportOva, exportVms } from "./export.ts";
import { addVmChanges } from "./update.ts";
import { addGuestCommands } from "./guest-agent.ts";
import { addExecCommands } from "./guest-exec.ts";
import { addSshCommands } from "./ssh.ts";
import { addVmVerbs } from "./lifecycle.ts";
import { type FetchedVm, getVm, listAllVms, SELECTOR } from "./select.ts";
import { formatPairs } from "../../../base/text/option-values.ts";
import { formatVmState } from "../../../model/vm/lifecycle.ts";
import { printVmsByDatacenter } from "../cluster/datacenter.ts";
import { formatReplica, formatReplicaAge } from "../../../model/replica/status.ts";
import { addFailoverCommand } from "../replica/failover.ts";
import { formatInstance } from "../../../model/cloud/format.ts";
import { formatCpuCount } from "../../../model/vm/cpu-share.ts";
import { formatCount } from "../../../base/text/words.ts";
import { isHostDisk } from "../../../model/volume/host-disk.ts";
import { listVmFields } from "../../../model/vm/fields.ts";
import { addRecoveryPointsCommand } from "../protection.ts";

export const colorVmState = statePainter({ running: "green", failed: "red", unknown: "red", recovering: "yellow", pending: "yellow" });

/** Without quorum, HA-protected VMs are frozen or stopped, but the cluster cannot record that. */
function mayHaveStopped(vm: FetchedVm): boolean {
  return vm.isOld === true && vm.haEnabled && vm.state === "running";
}

function formatState(io: Io, vm: FetchedVm): string {
  return mayHaveStopped(vm) ? colorize(io, "yellow", "was running") : colorVmState(io, formatVmState(vm.state));
}

const STALE_NOTE = "state is out of date: the VM is frozen or stopped while its node has no quorum";

/** The backup and replica columns take up space only once they have something to show. */
function columns(io: Io, hasBackups: boolean, hasReplicas: boolean): Column<VmWithUsage>[] {
  return [
    { header: "NAME", cell: (vm) => vm.name },
    { header: "STATE", cell: (vm) => formatState(io, vm) },
    { header: "NODE", cell: (vm) => vm.node },
    { header: "ADDRESS", cell: (vm) => formatAddresses(vm, false) },
    { header: "IPV6", cell: (vm) => formatAddresses(vm, true), wide: true },
    { header: "CPUS", cell: (vm) => formatCpuCount(vm.definition), right: true },
    { header: "MEMORY", cell: (vm) => formatMib(vm.definition?.memoryMib ?? 0), right: true },
    { header: "DISK USED", cell: (vm) => formatOptionalBytes(vm.usedBytes, "-"), right: true },
    { header: "CPU USED", cell: ({ measured }) => formatPercent(measured?.usage), right: true, wide: true },
    { header: "MEMORY USED", cell: ({ measured }) => formatOptionalBytes(measured?.usage?.memoryBytes, "-"), right: true, wide: true },
    {
      header: "HA",
      cell: (vm) => (isHaProtected(vm) ? "yes" : vm.ha?.code === "not-running" ? "" : "no"),
    },
    ...(hasReplicas ? [{ header: "REPLICA", cell: (vm: Vm__Output) => formatReplicaCell(io, vm) }] : []),
    { header: "BACKUP", cell: (vm) => formatAge(io, vm.lastBackupAtMs) || "none", right: true, wide: !hasBackups },
    { header: "TESTED", cell: (vm) => formatAge(io, vm.lastRestoreTestAtMs) || "none", right: true, wide: !hasBackups },
    { header: "GENERATION", cell: (vm) => formatGeneration(vm.generation), right: true, wide: true },
    { header: "ID", cell: (vm) => vm.id, wide: true },
    { header: "LABELS", cell: (vm) => formatPairs(vm.definition?.labels ?? {}), wide: true },
    { header: "AGE", cell: (vm) => formatDuration(io.nowMs() - vm.createdAtMs), right: true },
    { header: "NOTE", cell: vmNote },
  ];
}

function formatAge(io: Io, atMs: number): string {
  return atMs === 0 ? "" : `${formatDuration(Math.max(0, io.nowMs() - atMs))} ago`;
}

function formatReplicaCell(io: Io, { replica }: Vm__Output): string {
  if (replica === null || replica.syncedAtMs === 0) return replica?.state ?? "";
  const text = `${replica.node}, ${formatReplicaAge(replica, io.nowMs())} behind`;
  return replica.state === "behind" ? colorize(io, "yellow", text) : text;
}

function formatAddresses({ addresses }: Vm__Output, wantsIpv6: boolean): string {
  return addresses.flatMap(({ ip }) => (isIpv6(ip) === wantsIpv6 ? ip : [])).join(",");
}

const ADDRESS_SOURCES: Record<string, string> = { confirmed: "reports", guest: "reports", lease: "does not report" };

function formatGuest({ hasGuestAgent, addresses }: Vm__Output): string {
  if (!hasGuestAgent) return "";
  // Only IPv4 addresses are compared with what the guest reports.
  const compared = addresses.filter(({ ip, source }) => !isIpv6(ip) && source !== "dhcp");
  if (compared.length === 0) return addresses.length === 0 ? "reports no address" : "is responding";
  return compared.map(({ ip, source }) => `${ADDRESS_SOURCES[source] ?? source} ${ip}`).join(", ");
}

function formatQuiesced({ quiescedBy, quiescedUntilMs }: Vm__Output): string {
  return quiescedBy === "" ? "" : `by ${quiescedBy} until ${formatTime(quiescedUntilMs)}`;
}

function formatNic(nic: Nic__Output, { addresses }: Vm__Output): string {
  const { mac, bridge, network, ip, allowedAddresses, model } = nic;
  const hardware = appendParts(model !== "virtio" && model, formatNicHardware(nic));
  const ip6 = addresses.find((address) => address.mac === mac && isIpv6(address.ip))?.ip;
  const allowed = allowedAddresses.length === 0 ? "" : `, also allowed: ${allowedAddresses.join(", ")}`;
  return network === ""
    ? `NIC ${mac}: bridge ${bridge}${hardware}\n`
    : `NIC ${mac}: network ${network}, ${ip || "DHCP"}${ip6 === undefined ? "" : `, ${ip6}`}${hardware}${allowed}\n`;
}

/** Each part that is not empty, after a comma. */
function appendParts(...parts: (string | false)[]): string {
  return parts.map((part) => (part ? `, ${part}` : "")).join("");
}

/** The most important note: why the VM is not in its desired state, or else its first warning. */
function vmNote(vm: FetchedVm): string {
  if (mayHaveStopped(vm)) return STALE_NOTE;
  if (vm.desired === "deleted" && vm.state !== "deleted") return "deleting";
  if (vm.quiescedBy !== "") return `quiesced ${formatQuiesced(vm)}`;
  if (vm.hold) return `on hold; release it with \`roost vm start ${vm.name}\``;
  const first = vm.pendingReasons.find(({ code }) => code === "cloud") ?? vm.pendingReasons[0];
  if (first !== undefined && vm.requestedNode !== "")
    return `${first.detail}; run \`roost vm start ${vm.name}\` to let the VM start on any node`;
  if (first !== undefined) return first.detail;
  if (vm.unpinnedReason !== "") return `CPUs not pinned: ${vm.unpinnedReason}`;
  if (vm.reason !== "") return vm.reason;
  if (vm.instance !== null) return `in cloud ${vm.instance.cloud}`;
  return vm.restartPendingFields.length > 0
    ? `restart pending: ${vm.restartPendingFields.join(", ")}`
    : shortenWarning(vm.warnings[0] ?? "");
}

/** Keeps the part before the first colon. `vm show` prints the full warning. */
function shortenWarning(warning: string): string {
  return warning.split(": ")[0] ?? "";
}

/** There is no verdict for a VM that was deleted during the call. */
function isHaProtected({ ha, haEnabled }: Vm__Output): boolean {
  return ha === null ? haEnabled : ha.code === "protected";
}

function formatHa(vm: Vm__Output): string {
  const priority = `restart priority ${vm.definition?.ha?.priority ?? 0}`;
  if (vm.haOffPending) return "off, but its keeper has not dropped the deadline yet, so a network outage can still freeze or kill it";
  if (isHaProtected(vm)) return `protected, ${priority}${vm.ha?.reason ? `; ${vm.ha.reason}` : ""}`;
  if (vm.ha?.code === "not-running") return `enabled, ${priority}`;
  return vm.ha === null ? "no" : `not protected: ${vm.ha.reason}`;
}

function formatCpuChoice({ definition, runningCpuModel: running }: Vm__Output): string {
  const wanted = definition?.cpu?.model ?? "";
  return wanted === "" || running.includes(wanted) ? running : `${wanted}${running && `, running as ${running}`}`;
}

function formatCpu(vm: Vm__Output): string {
  const definition = vm.definition;
  const sockets = definition?.sockets ?? 0;
  const cpus = `${definition?.cpus ?? 0}${sockets > 1 ? ` in ${sockets} sockets` : ""}`;
  if (definition?.cpuPinning === null || definition?.cpuPinning === undefined) return cpus;
  const placement = definition.cpuPinning.numa === "one" ? "within one NUMA node" : "to any free CPUs";
  if (vm.pinnedCpus.length > 0) return `${cpus}, pinned to CPUs ${vm.pinnedCpus.join(",")}`;
  return vm.unpinnedReason === "" ? `${cpus}, will be pinned ${placement}` : `${cpus}, not pinned: ${vm.unpinnedReason}`;
}

/** `measured` is set if the VM's node responded. */
type VmWithUsage = FetchedVm & { measured?: VmUsage__Output | undefined };

interface NetworkRules {
  firewalls: Firewall__Output[];
  forwards: PortForward__Output[];
}

function formatNetworkRules(vmName: string, { firewalls, forwards }: NetworkRules): string[] {
  return [
    ...firewalls
      .filter(({ matchedVms }) => matchedVms.includes(vmName))
      .map((firewall) => `Firewall ${firewall.name}: ${describeFirewall(firewall)}\n`),
    ...forwards
      .filter(({ vm }) => vm === vmName)
      .map(({ name, protocol, port, ip, vmPort }) => `Port forward ${name}: ${protocol}/${port} → ${ip}:${vmPort}\n`),
  ];
}

const DESIRED_STATES: Readonly<Record<string, string>> = { on: "running", off: "stopped" };

function formatVm(io: Io, vm: VmWithUsage, rules: NetworkRules, relations: [string, string][]): string {
  const definition = vm.definition;
  const held = vm.hostDeviceAddresses.join(", ");
  return [
    formatFields([
      ["Name", vm.name],
      ["ID", vm.id],
      ["State", `${formatState(io, vm)} since ${formatTime(vm.stateSinceMs)}`],
      ["Reason", mayHaveStopped(vm) ? STALE_NOTE : vm.reason],
      ["Waiting for", vm.waitingFor],
      [
        "Desired state",
        (DESIRED_STATES[vm.desired] ?? vm.desired) +
          (vm.hold ? ", on hold (not scheduled)" : "") +
          (vm.requestedNode === "" ? "" : `, only on ${vm.requestedNode}`),
      ],
      ["Cloud", formatInstance(vm.instance)],
      ["Allowed clouds", definition?.clouds.join(", ") ?? ""],
      ["Node", vm.nodeId === "" ? "" : `${vm.node}, generation ${formatGeneration(vm.generation)}`],
      ["Booked on", vm.bookedNode],
      ["Home node", vm.homeNode],
      ["Guest agent", formatGuest(vm)],
      ["Quiesced", formatQuiesced(vm)],
      ["HA", formatHa(vm)],
      ["Replica", formatReplica(vm.replica, definition?.ha?.maxLoss ?? "", io.nowMs())],
      ["Start order", definition ? formatStartOrder(definition) : ""],
      ["Last backup", formatAge(io, vm.lastBackupAtMs) || "none"],
      ["Restore tested", formatAge(io, vm.lastRestoreTestAtMs) || (vm.lastBackupAtMs === 0 ? "" : "no")],
      ["CPUs", formatCpu(vm)],
      ["CPU model", formatCpuChoice(vm)],
      ["CPU features", definition?.cpu?.features.join(", ") ?? ""],
      ["CPU share", definition?.cpuShare ? `limited to the time of ${formatCount(definition.cpuShare, "CPU")}` : ""],
      ["Host devices", `${definition?.hostDevices.join(", ") ?? ""}${held === "" ? "" : ` (${held})`}`],
      ["Description", (definition?.description ?? "").replaceAll(/\s+/g, " ").trim()],
      ["VDC", definition?.vdc ?? ""],
      ["Partition", definition?.partition ?? ""],
      ["Requirements", definition?.requirements ?? ""],
      ["Rank", definition?.rank ?? ""],
      ["Policies", vm.policies.join(", ")],
      ["Memory", formatMib(definition?.memoryMib ?? 0)],
      ["Memory overhead", vm.overheadMib ? formatMib(vm.overheadMib) : ""],
      ...listVmFields("vm show").map(({ name, label, type }): [string, string] => [
        label,
        definition?.[name] ? type.format(definition[name]) : "",
      ]),
      ["Machine type", vm.machineType],
      ["SMBIOS UUID", vm.systemUuid === vm.id ? "" : vm.systemUuid],
      ["Firmware", definition?.firmware ?? ""],
      ["TPM", definition?.tpm === true ? "yes" : ""],
      ["Used space", vm.definition?.disks.length === 0 ? "" : formatOptionalBytes(vm.usedBytes, "unknown")],
      ["Usage", formatUsage(vm.measured?.usage)],
      ...listPerformanceFields(vm.measured),
      ["Labels", formatPairs(definition?.labels ?? {})],
      ["Failures", vm.failures === 0 ? "" : String(vm.failures)],
      ["Tasks", vm.tasks.length === 0 ? "" : `${vm.tasks.join(", ")} (see \`roost task show ${vm.tasks[0] ?? ""}\`)`],
      ["Deletion protection", definition?.protected === true ? "on" : ""],
      ...relations,
    ]),
    ...(definition?.disks ?? []).map(formatDiskLine),
    ...(definition?.nics ?? []).map((nic) => formatNic(nic, vm)),
    ...formatNetworkRules(vm.name, rules),
    ...vm.warnings.map((warning) => `${colorize(io, "yellow", "Warning:")} ${warning}\n`),
    ...describeChanges({ ...vm, nextDefinition: null }, vm).map((line) => `Pending change: ${line}\n`),
    vm.pendingReasons.length === 0 ? "" : "No node can run this VM:\n",
    ...vm.pendingReasons.map((reason) => `  ${formatPendingReason(reason)}\n`),
  ].join("");
}

export async function showVms(session: Session, names: string[]): Promise<void> {
  const [firewalls, forwards] = await Promise.all([listIfAllowed(session, "firewall"), listIfAllowed(session, "port-forward")]);
  const relations = new Map<string, [string, string][]>();
  await showEach(session, names, {
    find: async (name) => {
      const vm = await getVm(session, name, { withHa: true, withSpace: true });
      relations.set(vm.id, await describeRelations(session, { kind: "vm", name: vm.name }));
      return vm.nodeId === "" ? vm : (await withUsage(session, [vm], { vm: vm.id }))[0]!;
    },
    json: session.json("Vm"),
    text: (found) => formatVm(session.io, found, { firewalls, forwards } as NetworkRules, relations.get(found.id)!),
  });
}

export function addVmCommands(program: RoostCommand, io: Io, handlers: Handlers): void {
  const vm = program.command("vm").description("Create, run and manage virtual machines.");

  addCreateCommand(vm);
  addCloneCommand(vm);

  vm.command("list")
    .description("List VMs")
    .option("--node <node>", "Show only VMs on this node")
    .option(...SELECTOR)
    .option("--vdc <vdc>", "Show only VMs of this vdc")
    .option("--state <state>", "Show only VMs in this state, such as running, stopped or pending")
    .addOption(
      new Option("--foreign", "List libvirt VMs that roost does not manage; adopt them with `roost vm adopt`").conflicts([
        "selector",
        "vdc",
        "state",
      ]),
    )
    .addOption(
      new Option("--all-datacenters", "Also list the VMs of other datacenters").conflicts(["node", "selector", "vdc", "state", "foreign"]),
    )
    .sessionAction(
      async (
        session,
        options: { node?: string; selector?: string[]; vdc?: string; state?: string; foreign?: boolean; allDatacenters?: boolean },
      ) => {
        if (options.allDatacenters === true) return await printVmsByDatacenter(session);
        if (options.foreign === true) return await printUnmanaged(session, options.node ?? "");
        const { selector: labels = [], node = "", vdc = "", state = "" } = options;
        const vms = await listAllVms(session, { labels, node, vdc, state, withHa: true, withSpace: true, brief: !session.isStructured });
        const shown = session.format === "wide" ? await withUsage(session, vms, {}) : vms;
        const hasBackups = vms.some(({ lastBackupAtMs }) => lastBackupAtMs !== 0);
        const hasReplicas = vms.some(({ replica }) => replica !== null);
        await session.printList("Vm", shown, columns(io, hasBackups, hasReplicas));
      },
    );

  vm.command("show <vm...>").description("Show the state and configuration of VMs").sessionAction(showVms);

  addVmChanges(vm);
  addVmVerbs(vm, io);
  addFailoverCommand(vm);
  addImport(vm, io, handlers);
  addAdopt(vm, io);
  addConsoleCommands(vm);
  addSshCommands(vm);
  addGuestCommands(vm, io);
  addExecCommands(vm);
  addVncCommand(vm);

  vm.command("history <vm>")
    .description("Show the state changes of a VM. This also works for a deleted VM until its task history expires.")
    .addOptions(TIME_RANGE)
    .sessionAction(async (session, name: string, range: TimeRangeOptions) => {
      const { history, deleted, vmId } = await session.call("VmService", "GetVmHistory", { vm: name, consistency: session.consistency });
      if (deleted) io.err(`VM ${name} (ID ${vmId}) has been deleted.\n`);
      await session.printList("HistoryEntry", filterByTime(history, "atMs", range, io.nowMs()), [
        { header: "TIME", cell: (entry) => formatTime(entry.atMs) },
        { header: "STATE", cell: (entry) => colorVmState(io, formatVmState(entry.state)) },
        {
          header: "DURATION",
          cell: (entry) => formatDuration((history[history.indexOf(entry) + 1]?.atMs ?? io.nowMs()) - entry.atMs),
          right: true,
        },
        { header: "NODE", cell: (entry) => entry.node },
        { header: "GENERATION", cell: (entry) => formatGeneration(entry.generation), right: true, wide: true },
        { header: "REASON", cell: (entry) => entry.reason },
      ]);
    });

  addVmTasks(vm);
  addRecoveryPointsCommand(vm);

  vm.command("export <vm...>")
    .summary("Print VM definitions, or save a VM as an OVA")
    .description(
      "Print VM definitions in the format that `roost apply` reads, or save a VM with its disks as an OVA. See `roost docs export-vms`.",
    )
    .option("--ova <file>", "Save the VM and its disks to this new file (- for standard output)")
    .sessionAction((session, names: string[], { ova }: { ova?: string }) =>
      ova === undefined ? exportVms(session, names) : exportOva(session, names, ova),
    );

  vm.command("watch <vm...>")
    .description("Print state changes of VMs as they happen")
    .sessionAction((session, names: string[]) => watchVms(session, names));
}

/** For the text output only. Tenants may not list cluster-wide resources. */
async function listIfAllowed(session: Session, kind: string): Promise<unknown[]> {
  if (session.isStructured) return [];
  return await listResources(session, findKind(kind)!).catch((error: unknown) => {
    if (asRoostError(error).fault.kind !== "denied") throw error;
    return [];
  });
}

async function withUsage(session: Session, vms: FetchedVm[], request: ListUsageRequest): Promise<VmWithUsage[]> {
  const byId = new Map((await fetchUsage(session, request)).vms.map((measured) => [measured.vmId, measured]));
  return vms.map((vm) => ({ ...vm, measured: byId.get(vm.id) }));
}

async function watchVms(session: Session, names: string[]): Promise<void> {
  const { io } = session;
  const watchOne = async (name: string): Promise<void> => {
    let lastStatus = "";
    try {
      for await (const { vm, deleted } of session.client.watch("VmService", "WatchVm", { vm: name }, { signal: io.signal })) {
        const status = `${vm?.name ?? name}  ${deleted || vm === null ? "deleted" : formatVmStatus(vm)}`;
        if (session.format === "json") printLine(io, vm === null ? { name, state: "deleted" } : session.json("Vm")(vm));
        // The stream also reports changes to fields that this line does not show.
        else if (status !== lastStatus) io.out(`${formatTime(io.nowMs())}  ${status}\n`);
        lastStatus = status;
      }
    } catch (error) {
      if (!io.signal.aborted) throw asRoostError(error);
    }
  };
  // No concurrency limit: these streams never finish, so a limit would starve the later VMs.
  const results = await Promise.allSettled(names.map(watchOne));
  const failed = results.find((result) => result.status === "rejected");
  if (failed !== undefined) throw failed.reason;
}

function formatDiskLine(disk: Disk__Output): string {
  const { target, pool, sizeBytes, source, volumeId, type, device, bus, save } = disk;
  const backups = formatDiskBackup(disk);
  if (isHostDisk({ source })) return `Disk ${target}: host block device ${source}${backups && `, ${backups}`}\n`;
  const parts = [
    type || (device === "floppy" && device),
    `pool ${pool}`,
    sizeBytes > 0 && formatBytes(sizeBytes),
    source && `from ${source}`,
    volumeId && `volume ${volumeId}`,
    device === "disk" && bus !== "virtio" && `bus ${bus}`,
    disk.serial && `serial ${disk.serial}`,
    formatDiskLimits(disk),
    backups,
    save && `saved to ${save} on deletion`,
  ];
  return `Disk ${target}: ${parts.filter(Boolean).join(", ")}\n`;
}
