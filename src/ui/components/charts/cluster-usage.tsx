/** Measured CPU, memory and storage use of the whole cluster. The capacity map shows allocation, which is usually much higher. */
import type { ComponentChildren, JSX } from "preact";
import { formatCount } from "../../../base/text/words.ts";
import { formatBytes } from "../../../base/units.ts";
import type { Pool__Output, PoolOnNode__Output } from "../../../gen/roost/v1/pool.ts";
import type { ListPoolsResponse__Output } from "../../../gen/roost/v1/resource.ts";
import type { GetStorageResponse__Output, Storage__Output } from "../../../gen/roost/v1/cluster_storage.ts";
import type { ListUsageResponse__Output, NodeUsage__Output } from "../../../gen/roost/v1/usage.ts";
import { nodes, PERIODIC, type QueryResult, useQuery } from "../../client/store.ts";
import { StatusBadge } from "../basics.tsx";
import { isNodeDown } from "../../view-models/node-state.ts";

/** The latest measurements of the nodes that respond. */
export function useNodeUsage(): NodeUsage__Output[] {
  return useQuery<ListUsageResponse__Output>("/usage?fields=nodes", [PERIODIC]).value.value?.nodes ?? [];
}

/** Polled, because Ceph's reports cause no events. */
export function useStorage(): QueryResult<GetStorageResponse__Output> {
  return useQuery<GetStorageResponse__Output>("/cluster-storage", [PERIODIC, "task", "node", "pool"]).value;
}

export function describeBytes(used: number, total: number): string {
  return `${formatBytes(used)} of ${formatBytes(total)} in use`;
}

export function ClusterUsage(): JSX.Element {
  const measured = useNodeUsage().flatMap(({ usage, ...node }) => (usage === null ? [] : [{ ...node, ...usage }]));
  const pools = useQuery<ListPoolsResponse__Output>("/pools", ["pool", "node"]).value.value?.pools ?? [];
  const cluster = useStorage().value?.storage ?? null;
  // A pool with a backing pool takes its space from that one. Asking its driver would add all drivers to the first page.
  const storage = pools.filter(({ managed, settings }) => !managed && !("backing" in settings)).flatMap(distinctStorage);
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
        describe={describeBytes}
      />
      {cluster !== null && <ClusterStorageMeter storage={cluster} />}
      <UsageMeter
        title={cluster === null ? "Storage" : "Other pools"}
        used={sum(storage, ({ totalBytes, freeBytes }) => totalBytes - freeBytes)}
        total={sum(storage, ({ totalBytes }) => totalBytes)}
        describe={describeBytes}
      />
    </section>
  );
}

const HEALTH_BADGES = {
  forming: ["go", "starting"],
  warning: ["wait", "needs attention"],
  error: ["bad", "needs attention"],
  unknown: ["wait", "state unknown"],
} as const;

function ClusterStorageMeter({ storage: { health, usedBytes, usableBytes } }: { storage: Storage__Output }): JSX.Element {
  const badge = health === "ok" ? null : HEALTH_BADGES[health];
  return (
    <UsageMeter title="Cluster storage" href="/cluster-storage" used={usedBytes} total={usableBytes} describe={describeBytes}>
      {badge !== null && <StatusBadge shape={badge[0]}>{badge[1]}</StatusBadge>}
    </UsageMeter>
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
  href?: string;
  children?: ComponentChildren;
  used: number;
  /** 0: nothing has been measured. */
  total: number;
  describe: (used: number, total: number) => string;
}

export function UsageMeter({ title, href, used, total, describe, children }: UsageMeterProps): JSX.Element {
  return (
    <div>
      <div class="head">
        {href === undefined ? <span>{title}</span> : <a href={href}>{title}</a>}
        <b>{total === 0 ? "–" : `${Math.round((used / total) * 100)}%`}</b>
      </div>
      <meter aria-label={`${title} usage`} max={total || 1} value={used} />
      <span class="small">{total === 0 ? "No data" : describe(used, total)}</span>
      {children}
    </div>
  );
}
