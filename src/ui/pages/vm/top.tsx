/** The running VMs with what they use now, busiest first, as in `roost top`. */
import type { JSX } from "preact";
import { formatBytes } from "../../../base/units.ts";
import type { ListUsageResponse__Output, Usage__Output, VmUsage__Output } from "../../../gen/roost/v1/usage.ts";
import { formatBottleneck, formatLatency } from "../../../model/health/bottlenecks.ts";
import { USAGE_SORTS } from "../../../model/health/usage-sorts.ts";
import { PERIODIC, useQuery } from "../../client/store.ts";
import { NodeName } from "../../components/basics.tsx";
import { type Column, Table } from "../../components/table.tsx";
import { compareNames, formatNames } from "../../format/text.ts";
import { objectPath } from "../../router.ts";

type Row = Pick<VmUsage__Output, "vm" | "vmId" | "node" | "cpus" | "bottlenecks"> & { usage: Usage__Output };

const PATH = "/usage?fields=vms.vm,vms.vmId,vms.node,vms.cpus,vms.bottlenecks,vms.usage,unreachableNodes";

const formatPercent = (percent: number | undefined): string => (percent === undefined ? "–" : `${Math.round(percent)}%`);
const formatRate = (bytes: number): string => `${formatBytes(bytes)}/s`;

const COLUMNS: readonly Column<Row>[] = [
  ["VM", ({ vm }) => <a href={objectPath({ kind: "vm", name: vm })}>{vm}</a>, "text"],
  ["Node", ({ node }) => <NodeName name={node} />, "lo"],
  ["CPU", ({ usage, cpus }) => `${formatPercent(usage.cpuPercent)} of ${cpus}`, "n", ["cpu", USAGE_SORTS.cpu]],
  ["CPU wait", ({ usage }) => formatPercent(usage.cpuWaitPercent), "n lo", ["cpu-wait", USAGE_SORTS.wait]],
  ["Memory", ({ usage }) => formatBytes(usage.memoryBytes), "n lo", ["memory", USAGE_SORTS.memory]],
  ["Network", (row) => formatRate(USAGE_SORTS.net(row)), "n lo", ["net", USAGE_SORTS.net]],
  ["Disk I/O", (row) => formatRate(USAGE_SORTS.disk(row)), "n lo", ["disk", USAGE_SORTS.disk]],
  ["IOPS", ({ usage }) => Math.round(usage.diskOpsRate), "n", ["iops", USAGE_SORTS.iops]],
  ["Latency", ({ usage }) => formatLatency(usage.diskLatencyMs), "n", ["latency", USAGE_SORTS.latency]],
  ["Space used", ({ usage }) => formatPercent(usage.filesystemPercent), "n", ["filesystem", ({ usage }) => usage.filesystemPercent ?? -1]],
  ["Waits for", ({ bottlenecks }) => bottlenecks.map(formatBottleneck).join(", ") || "–", "lo"],
];

export function TopVms(): JSX.Element {
  const { value, error } = useQuery<ListUsageResponse__Output>(PATH, [PERIODIC]).value;
  const rows = value?.vms.flatMap(({ usage, ...vm }) => (usage === null ? [] : { ...vm, usage })).sort((a, b) => compareNames(a.vm, b.vm));
  const missing = value?.unreachableNodes.map(({ node }) => node) ?? [];
  return (
    <>
      <div>
        <h1>Performance</h1>
        <p class="soft">What the running VMs use now. Space used is that of the guest's fullest file system, and needs a guest agent.</p>
      </div>
      {missing.length > 0 && (
        <p class="note">
          <b class="st wait">This list is incomplete.</b> {formatNames(missing)} did not respond.
        </p>
      )}
      {rows?.length === 0 && <p>No running VM has been measured yet.</p>}
      <Table rows={rows} error={error} rowKey={({ vmId }) => vmId} columns={COLUMNS} searchTerms={({ vm, node }) => [vm, node]} />
    </>
  );
}
