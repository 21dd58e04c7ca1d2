/** The time line of a failover for people: each step counted from the last heartbeat, and the total compared with the time limit. */
import type { Failover__Output } from "../../gen/roost/v1/cluster.ts";
import { colorize, type Io } from "../io.ts";
import { formatTime } from "./time.ts";

function formatSeconds(ms: number): string {
  return `+${(ms / 1000).toFixed(2)}s`;
}

/** `+4.25s` is counted from the last heartbeat. Steps that have not come yet are left out. */
export function formatTimeline(io: Io, failover: Failover__Output): string {
  const begin = failover.lastHeartbeatMs;
  const steps: [number, string][] = [
    [failover.lastHeartbeatMs, `last heartbeat of ${failover.fromNode}`],
    [failover.suspectMs, "suspect"],
    [failover.proofMs, `proof by ${failover.proofKind}: ${failover.proof}`],
    [failover.plannedMs, `planned on ${failover.toNode}`],
    [failover.startedMs, `started on ${failover.toNode}`],
    [failover.runningMs, `running on ${failover.toNode}`],
  ];
  // A release or a fence may come before the node was suspected.
  const known = steps.filter(([at], i) => i === 0 || at > 0).toSorted(([a], [b]) => a - b);
  const rows = known.map(([at, text]) => `  ${formatSeconds(at - begin).padStart(9)}  ${text}\n`).join("");
  const verdict = failover.budgetMs === 0 ? formatSinceProof(failover) : formatBudget(io, failover);
  const arrow = failover.toNode === "" ? `${failover.fromNode} → ?` : `${failover.fromNode} → ${failover.toNode}`;
  return `${colorize(io, "bold", failover.vmName)}  ${formatTime(begin)}  ${arrow}  ${verdict}\n${rows}`;
}

function formatBudget(io: Io, { lastHeartbeatMs, startedMs, budgetMs }: Failover__Output): string {
  if (startedMs === 0) return `not started yet; budget ${formatSeconds(budgetMs).slice(1)} from the last heartbeat`;
  const tookMs = startedMs - lastHeartbeatMs;
  const text = `started within ${formatSeconds(tookMs).slice(1)} of ${formatSeconds(budgetMs).slice(1)} budget`;
  return tookMs <= budgetMs ? colorize(io, "green", text) : colorize(io, "yellow", `${text}: ${formatSeconds(tookMs - budgetMs)} over`);
}

/** There is no time limit for a person. Only the time after his word counts for roost. */
function formatSinceProof({ proofMs, startedMs }: Failover__Output): string {
  return startedMs === 0
    ? "not started yet; it waited for a person, so there is no time limit"
    : `started ${formatSeconds(startedMs - proofMs).slice(1)} after a person confirmed it; there is no time limit`;
}
