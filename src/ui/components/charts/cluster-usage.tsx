/** Measured CPU, memory and storage use of the whole cluster. The capacity map shows allocation, which is usually much higher. */
import type { JSX } from "preact";
import { formatCount } from "../../../base/text/plural.ts";
import { formatBytes } from "../../../base/units.ts";
import type { Pool__Output, PoolOnNode__Output } from "../../../gen/roost/v1/pool.ts";
import type { ListPoolsResponse__Output } from "../../../gen/roost/v1/resource.ts";
import type { ListUsageResponse__Output, NodeUsage__Output } from "../../../gen/roost/v1/usage.ts";
import { nodes, PERIODIC, useQuery } from "../../client/store.ts";
import { isNodeDown } from "../../view-models/node-state.ts";

/** The latest measurements of the nodes that respond. */
export function useNodeUsage(): NodeUsage__Output[] {
  return useQuery<ListUsageResponse__Output>("/usage?fields=nodes", [PERIODIC]).value.value?.nodes ?? [];
}

export function ClusterUsage(): JSX.Element {
  const measured = useNodeUsage().flatMap(({ usage, ...node }) => (usage === null ? [] : [{ ...node, ...usage }]));
  const pools = useQuery<ListPoolsResponse__Output>("/pools", ["pool", "node"]).value.value?.pools ?? [];
  const storage = pools.flatMap(distinctStorage);
  const ofBytes = (used: number, total: number): string => `${formatBytes(used)} of ${formatBytes(total)} in use`;
  return (
    <section class="usage" aria-label="Resource usage">
      <UsageMeter
        title="CPU"
        used={sum(measured, ({ cpus, cpuPercent }) => (cpus * cpuPercent) / 100)}
        total={sum(measured, ({ cpus }) => cpus)}
        describe={(used, total) => `${used.toFixed(1)} of ${formatCount(total, "CPU")} in use`}
      />
      <UsageMeter
        title="Memory"
        used={sum(measured, ({ memoryBytes }) => memoryBytes)}
        total={sum(measured, ({ memoryTotalBytes }) => memoryTotalBytes)}
        describe={ofBytes}
      />
      <UsageMeter
        title="Storage"
        used={sum(storage, ({ totalBytes, freeBytes }) => totalBytes - freeBytes)}
        total={sum(storage, ({ totalBytes }) => totalBytes)}
        describe={ofBytes}
      />
    </section>
  );
}

function sum<T>(items: readonly T[], getValue: (item: T) => number): number {
  return items.reduce((total, item) => total + getValue(item), 0);
}

/** Every node reports the same space for a shared pool, so it counts once. */
function distinctStorage(pool: Pool__Output): PoolOnNode__Output[] {
  const down = new Set(nodes.value.filter(isNodeDown).map(({ name }) => name));
  const reports = pool.nodes.filter(({ node, available }) => available && !down.has(node));
  return pool.shared ? reports.slice(0, 1) : reports;
}

interface UsageMeterProps {
  title: string;
  used: number;
  /** 0: nothing has been measured. */
  total: number;
  describe: (used: number, total: number) => string;
}

function UsageMeter({ title, used, total, describe }: UsageMeterProps): JSX.Element {
  return (
    <div>
      <div class="head">
        <span>{title}</span>
        <b>{total === 0 ? "–" : `${Math.round((used / total) * 100)}%`}</b>
      </div>
      <meter aria-label={`${title} usage`} max={total || 1} value={used} />
      <span class="small">{total === 0 ? "No data" : describe(used, total)}</span>
    </div>
  );
}
