/** roost top: live resource usage of nodes and VMs. */
import { formatBytes } from "../../../base/units.ts";
import { invalid } from "../../../base/errors.ts";
import { sleep } from "../../../base/async/timeout.ts";
import type {
  DiskUsage__Output,
  ListUsageRequest,
  ListUsageResponse__Output,
  NodeUsage__Output,
  Usage__Output,
  VmUsage__Output,
} from "../../../gen/roost/v1/usage.ts";
import type { RoostCommand } from "../../command.ts";
import { type Io, colorize } from "../../io.ts";
import { formatTime } from "../../output/time.ts";
import { type Column, formatColumns, formatFields, isHumanFormat } from "../../output/format.ts";
import type { Session } from "../../client/session.ts";
import { formatPercent, listPerformanceFields } from "../../output/usage.ts";
import { USAGE_SORTS, type UsageRow } from "../../../model/health/usage-sorts.ts";
import { formatBottleneck, formatLatency } from "../../../model/health/bottlenecks.ts";

const REFRESH_MS = 5_000;

const rateColumn = (header: string, field: Extract<keyof Usage__Output, `${string}Rate`>): Column<UsageRow> =>
  measuredColumn(header, (usage) => `${formatBytes(usage[field])}/s`);

const COLUMNS: Column<UsageRow & { memoryTotalBytes: number }>[] = [
  { header: "CPU", cell: ({ usage }) => formatPercent(usage), right: true },
  { header: "CPUS", cell: ({ cpus }) => String(cpus), right: true },
  { header: "MEMORY", cell: ({ usage }) => (usage === null ? "-" : formatBytes(usage.memoryBytes)), right: true },
  { header: "TOTAL", cell: ({ memoryTotalBytes }) => formatBytes(memoryTotalBytes), right: true },
  rateColumn("READ", "diskReadRate"),
  rateColumn("WRITE", "diskWriteRate"),
  rateColumn("NET IN", "netRxRate"),
  rateColumn("NET OUT", "netTxRate"),
];

const NODE_COLUMNS: Column<NodeUsage__Output>[] = [{ header: "NODE", cell: ({ node }) => node }, ...COLUMNS];
const VM_COLUMNS: Column<VmUsage__Output>[] = [
  { header: "VM", cell: ({ vm }) => vm },
  { header: "NODE", cell: ({ node }) => node },
  ...COLUMNS,
  measuredColumn("CPU WAIT", ({ cpuWaitPercent }) => `${Math.round(cpuWaitPercent)}%`),
  measuredColumn("IOPS", ({ diskOpsRate }) => String(Math.round(diskOpsRate))),
  measuredColumn("LATENCY", ({ diskLatencyMs }) => formatLatency(diskLatencyMs)),
  measuredColumn("FS USED", ({ filesystemPercent }) => (filesystemPercent === undefined ? "-" : `${Math.round(filesystemPercent)}%`)),
  { header: "WAITS FOR", cell: ({ bottlenecks }) => bottlenecks.map(formatBottleneck).join(", ") },
];

const DISK_COLUMNS: Column<DiskUsage__Output & { vm: string }>[] = [
  { header: "VM", cell: ({ vm }) => vm },
  { header: "DISK", cell: ({ target }) => target },
  { header: "POOL", cell: ({ pool }) => pool },
  { header: "READS", cell: ({ readOpsRate }) => `${Math.round(readOpsRate)}/s`, right: true },
  { header: "WRITES", cell: ({ writeOpsRate }) => `${Math.round(writeOpsRate)}/s`, right: true },
  { header: "READ", cell: ({ readRate }) => `${formatBytes(readRate)}/s`, right: true },
  { header: "WRITE", cell: ({ writeRate }) => `${formatBytes(writeRate)}/s`, right: true },
  { header: "LATENCY", cell: ({ latencyMs }) => formatLatency(latencyMs), right: true },
];

function measuredColumn(header: string, format: (usage: Usage__Output) => string): Column<UsageRow> {
  return { header, cell: ({ usage }) => (usage === null ? "-" : format(usage)), right: true };
}

interface TopOptions {
  node?: string[];
  vm?: string;
  disks?: boolean;
  sort: string;
  once?: boolean;
}

export function addTopCommand(program: RoostCommand, io: Io): void {
  program
    .command("top")
    .description(
      "Show the CPU, memory, disk and network usage of nodes and VMs, busiest first. In a terminal, the view refreshes until you press Ctrl-C.",
    )
    .option("--node <node...>", "Show only these nodes and their VMs")
    .option("--vm <vm>", "Show only this VM, with its disks, its file systems and what it is waiting for")
    .option("--disks", "Show a row for each disk instead of each VM")
    .option("--sort <by>", `Sort by one of: ${Object.keys(USAGE_SORTS).join(", ")}`, "cpu")
    .option("--once", "Print all VMs once and exit")
    .addHelpText("after", "\nExamples:\n  roost top --sort latency --disks\n  roost top --vm db1\n  roost top -o json | jq '.vms[0]'\n")
    .sessionAction(async (session, options: TopOptions) => {
      const by = new Map(Object.entries(USAGE_SORTS)).get(options.sort);
      if (by === undefined)
        throw invalid("--sort", `expected one of ${Object.keys(USAGE_SORTS).join(", ")}, not ${JSON.stringify(options.sort)}`);
      const look = (): Promise<ListUsageResponse__Output> => fetchSorted(session, { nodes: options.node ?? [], vm: options.vm ?? "" }, by);
      if (!isHumanFormat(session.format)) return await session.print(session.json("ListUsageResponse")(await look()));
      if (io.screen === null || options.once === true) return io.out(formatScreen(io, await look(), options));
      while (!io.signal.aborted) {
        io.screen.show(
          `${colorize(io, "bold", "roost top")}  ${formatTime(io.nowMs())}  sorted by ${options.sort}\n\n${formatScreen(io, await look(), options)}`,
        );
        await sleep(REFRESH_MS, io.signal);
      }
    });
}

async function fetchSorted(
  { call }: Session,
  request: ListUsageRequest,
  by: (row: UsageRow) => number,
): Promise<ListUsageResponse__Output> {
  const answer = await call("UsageService", "ListUsage", request);
  return { ...answer, nodes: answer.nodes.toSorted((a, b) => by(b) - by(a)), vms: answer.vms.toSorted((a, b) => by(b) - by(a)) };
}

function formatScreen(io: Io, { nodes, vms, unreachableNodes }: ListUsageResponse__Output, options: TopOptions): string {
  const warnings = unreachableNodes.map(({ node, reason }) => `${colorize(io, "yellow", "no data:")} ${node}: ${reason}\n`);
  const disks = vms.flatMap(({ vm, disks: own }) => own.map((disk) => ({ vm, ...disk })));
  const table = options.disks === true ? formatColumns(disks, DISK_COLUMNS) : formatColumns(vms, VM_COLUMNS);
  const fields = formatFields(listPerformanceFields(vms[0])) || `VM ${options.vm} is not running, or has not been measured yet.\n`;
  return `${formatColumns(nodes, NODE_COLUMNS)}${warnings.join("")}\n${table}${options.vm === undefined ? "" : `\n${fields}`}`;
}
