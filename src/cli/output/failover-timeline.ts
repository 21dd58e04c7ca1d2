/** Formats a failover's timeline: each step relative to the last heartbeat, and the total against the time budget. */
import type { Failover__Output } from "../../gen/roost/v1/cluster.ts";
import { colorize, type Io } from "../io.ts";
import { formatTime } from "./time.ts";
import { formatDuration } from "../../base/units.ts";

function formatOffset(ms: number): string {
  return `+${(ms / 1000).toFixed(2)}s`;
}

/** Steps that have not happened yet are omitted. */
export function formatTimeline(io: Io, failover: Failover__Output): string {
  const begin = failover.lastHeartbeatMs;
  const steps: [number, string][] = [
    [failover.lastHeartbeatMs, `last heartbeat from ${failover.fromNode}`],
    [failover.suspectMs, `${failover.fromNode} became unreachable`],
    [failover.proofMs, `proof (${failover.proofKind}): ${failover.proof}`],
    [failover.plannedMs, `scheduled on ${failover.toNode}`],
    [failover.startedMs, `started on ${failover.toNode}`],
    [failover.runningMs, `running on ${failover.toNode}`],
  ];
  // A release or a fence may come before the node was suspected.
  const known = steps.filter(([at], i) => i === 0 || at > 0).toSorted(([a], [b]) => a - b);
  const rows = known.map(([at, text]) => `  ${formatOffset(at - begin).padStart(9)}  ${text}\n`).join("");
  const verdict = failover.budgetMs === 0 ? formatSinceProof(failover) : formatBudget(io, failover);
  const arrow = failover.toNode === "" ? `${failover.fromNode} → ?` : `${failover.fromNode} → ${failover.toNode}`;
  return `${colorize(io, "bold", failover.vmName)}  ${formatTime(begin)}  ${arrow}  ${verdict}\n${rows}${formatLoss(failover)}`;
}

function formatLoss({ lossMs, fromNode }: Failover__Output): string {
  if (lossMs === undefined) return "";
  return `  It restarted from its replica and lost up to ${formatDuration(lossMs)} of writes. Find its old disks on ${fromNode} with \`roost volume list\`.\n`;
}

function formatBudget(io: Io, { lastHeartbeatMs, startedMs, budgetMs }: Failover__Output): string {
  if (startedMs === 0) return `not started yet; the budget is ${formatOffset(budgetMs).slice(1)} from the last heartbeat`;
  const tookMs = startedMs - lastHeartbeatMs;
  const text = `started after ${formatOffset(tookMs).slice(1)} (budget ${formatOffset(budgetMs).slice(1)})`;
  return tookMs <= budgetMs
    ? colorize(io, "green", text)
    : colorize(io, "yellow", `${text}, ${formatOffset(tookMs - budgetMs).slice(1)} over budget`);
}

/** Manual fencing has no budget, so only the time after the operator's confirmation is reported. */
function formatSinceProof({ proofMs, startedMs }: Failover__Output): string {
  return startedMs === 0
    ? "not started yet (fenced manually, so no budget applies)"
    : `started ${formatOffset(startedMs - proofMs).slice(1)} after manual fencing (no budget applies)`;
}
