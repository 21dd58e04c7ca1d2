/** roost limits: job concurrency limits and their queues. */
import { formatCount, formatList } from "../../base/text/words.ts";
import type { ExplainLimitsResponse__Output, LimitHolder__Output, LimitPool__Output } from "../../gen/roost/v1/task.ts";
import type { RoostCommand } from "../command.ts";
import type { Io } from "../io.ts";
import { formatElapsed, formatTaskLine } from "../output/task.ts";

function formatHolders(holders: readonly LimitHolder__Output[]): string {
  return formatList(holders.map((holder) => `${holder.objectName} ${holder.job} (${holder.task})`));
}

export function poolName(pool: Pick<LimitPool__Output, "kind" | "connection" | "vdc">): string {
  return `${pool.kind} on ${pool.connection}${pool.vdc === "" ? "" : `, vdc ${pool.vdc}`}`;
}

export function addLimitCommands(program: RoostCommand, io: Io): void {
  const limits = program
    .command("limits")
    .description("Show job concurrency limits and queues")
    .option("--all", "Include limits that no job is currently using")
    .sessionAction(async (session, options: { all?: boolean }) => {
      const { pools } = await session.call("LimitService", "ListLimits", { consistency: session.consistency });
      const structured = session.isStructured;
      const shown = pools.filter((pool) => structured || options.all === true || pool.holders.length + pool.waiting.length > 0);
      await session.printList("LimitPool", shown, [
        { header: "LIMIT", cell: poolName },
        { header: "USED", cell: (pool) => `${pool.holders.length}/${pool.limit}`, right: true },
        { header: "QUEUED", cell: (pool) => String(pool.waiting.length), right: true },
        { header: "RUNNING", cell: (pool) => formatHolders(pool.holders) },
        { header: "NEXT", cell: (pool) => formatHolders(pool.waiting) },
        { header: "REASON", cell: (pool) => pool.reason, wide: true },
      ]);
      if (!structured && shown.length === 0) io.err("No slots are in use. Run `roost limits --all` to see every limit.\n");
    });
  limits
    .command("explain <task>")
    .summary("Explain why a task is queued")
    .description("Show a task's position in the queue, the jobs ahead of it and the estimated wait.")
    .sessionAction(async (session, task: string) => {
      const answer = await session.call("LimitService", "ExplainLimits", { task, consistency: session.consistency });
      await session.printResult("ExplainLimitsResponse", answer, formatExplanation(io, answer));
    });
}

function formatExplanation(io: Io, { task, jobs }: ExplainLimitsResponse__Output): string {
  let text = task === null ? "" : `${task.id}  ${task.action} of ${task.objectName}: ${formatTaskLine(io, task)}\n`;
  for (const job of jobs) {
    text += `\n${job.job}: ${job.state}; ${job.reason}\n`;
    if (job.pool === null) continue;
    const { pool } = job;
    text += `  limit    ${poolName(pool)}: ${pool.holders.length} of ${formatCount(pool.limit, "slot")} in use (${pool.reason})\n`;
    if (job.queuePosition > 0) {
      text += `  position ${job.queuePosition} of ${pool.waiting.length}${job.expectedMs < 0 ? "" : `, starts in about ${formatElapsed(job.expectedMs)}`}\n`;
    }
    for (const holder of pool.holders) {
      text += `  running  ${holder.objectName} ${holder.job} (${holder.task}, vdc ${holder.vdc}) for ${formatElapsed(io.nowMs() - holder.sinceMs)}\n`;
    }
    for (const before of pool.waiting.slice(0, Math.max(0, job.queuePosition - 1))) {
      text += `  ahead    ${before.objectName} ${before.job} (${before.task}, vdc ${before.vdc})\n`;
    }
  }
  return text;
}
