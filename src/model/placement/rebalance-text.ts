/** What the CLI and the web UI say about a rebalancing plan. */
import { formatList } from "../../base/text/words.ts";
import type { NodePressure__Output } from "../../gen/roost/v1/scheduler.ts";

/** One sentence on a plan, without a period. */
export function summarizePlan(mode: string, steps: number, nodes: readonly NodePressure__Output[]): string {
  const listNodes = (wanted: string): string[] => nodes.filter(({ state }) => state === wanted).map(({ node }) => node);
  const overloaded = listNodes("overloaded");
  const unknown = listNodes("unknown");
  if (steps > 0) return steps === 1 ? "1 migration is recommended" : `${steps} migrations are recommended`;
  if (mode === "off") return "Rebalancing is off";
  if (overloaded.length > 0) return `No migration can relieve ${formatList(overloaded)} now`;
  return unknown.length > 0 ? `The load of ${formatList(unknown)} is not known yet` : "No migration is needed";
}

export function formatGain(points: number | null | undefined): string {
  return typeof points === "number" ? `${points.toFixed(1)} points` : "-";
}

export function formatPressureChange({ before, after }: NodePressure__Output, field: "cpuPercent" | "memoryPercent"): string {
  const [from, to] = [before, after].map((pressure) => (pressure ? `${Math.round(pressure[field])}%` : "-"));
  return from === to ? from! : `${from} → ${to}`;
}
