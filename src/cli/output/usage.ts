/** What nodes and VMs use now, for commands that show it beside other things. */
import { formatBytes } from "../../base/units.ts";
import type { ListUsageResponse__Output, Usage__Output } from "../../gen/roost/v1/usage.ts";
import type { Session } from "../client/session.ts";

/** Nobody waits longer for something that is shown beside other things. */
const TIMEOUT_MS = 3_500;

/** @param nodes only these and their VMs; empty: all. What cannot be found out is missing in the answer */
export async function fetchUsage({ client, io }: Session, nodes: string[]): Promise<ListUsageResponse__Output> {
  try {
    return await client.call("UsageService", "ListUsage", { nodes }, { timeoutMs: TIMEOUT_MS, signal: io.signal });
  } catch {
    return { nodes: [], vms: [], unreachableNodes: [] };
  }
}

/** `12%`; `-` if it is not known. */
export function formatPercent(usage: Usage__Output | null | undefined): string {
  return usage === null || usage === undefined ? "-" : `${Math.round(usage.cpuPercent)}%`;
}

/** In words; empty if it is not known. */
export function formatUsage(usage: Usage__Output | null | undefined): string {
  if (usage === null || usage === undefined) return "";
  const { memoryBytes, diskReadRate, diskWriteRate, netRxRate, netTxRate } = usage;
  return (
    `CPUs ${formatPercent(usage)} busy, ${formatBytes(memoryBytes)} of memory, disks read ${formatBytes(diskReadRate)}/s and write ` +
    `${formatBytes(diskWriteRate)}/s, network in ${formatBytes(netRxRate)}/s and out ${formatBytes(netTxRate)}/s`
  );
}
