/** What makes a node or a VM the busiest, for `roost top` and the web UI. Pure. */
import type { VmUsage__Output } from "../../gen/roost/v1/usage.ts";

export type UsageRow = Pick<VmUsage__Output, "cpus" | "usage">;

/** Sort keys. Rows are sorted in descending order. */
export const USAGE_SORTS = {
  cpu: ({ cpus, usage }) => (usage?.cpuPercent ?? 0) * cpus,
  memory: ({ usage }) => usage?.memoryBytes ?? 0,
  disk: ({ usage }) => (usage?.diskReadRate ?? 0) + (usage?.diskWriteRate ?? 0),
  net: ({ usage }) => (usage?.netRxRate ?? 0) + (usage?.netTxRate ?? 0),
  wait: ({ usage }) => usage?.cpuWaitPercent ?? 0,
  iops: ({ usage }) => usage?.diskOpsRate ?? 0,
  latency: ({ usage }) => usage?.diskLatencyMs ?? 0,
} satisfies Record<string, (row: UsageRow) => number>;
