/** roost audit … */
import { formatGeneration } from "../../../base/units.ts";
import type { AuditRunsResponse__Output, AuditedRun__Output } from "../../../gen/roost/v1/audit.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import { type Io, colorize } from "../../io.ts";
import { parseTime, formatTime } from "../../output/time.ts";
import { formatTable } from "../../output/table.ts";
import { addAuditLog } from "../access/audit-log.ts";

export function addAuditCommands(program: RoostCommand, io: Io): void {
  const audit = program.command("audit").description("who did what, and where VMs really ran (roost docs audit)");
  addAuditLog(audit, io);
  audit
    .command("runs [vm...]")
    .description("where and when each VM ran; exit code 1 if one ran in two places at the same time")
    .option("--from <time>", "only runs after this time: a time as tables print it, or how long ago, such as 2h")
    .option("--to <time>", "only runs before this time")
    .sessionAction(async (session, vms: string[], options: { from?: string; to?: string }) => {
      const fromMs = options.from === undefined ? 0 : parseTime("--from", options.from, io.nowMs());
      const toMs = options.to === undefined ? 0 : parseTime("--to", options.to, io.nowMs());
      const answer = await session.call("AuditService", "AuditRuns", { vms, fromMs, toMs });
      if (session.isStructured) await session.print(session.json("AuditRunsResponse")(answer));
      else io.out(formatAudit(io, answer));
      if (answer.overlaps > 0) throw new Exit(EXIT.failed);
    });
}

const formatSeconds = (ms: number): string => `${(ms / 1_000).toFixed(3)} s`;

function formatAudit(io: Io, answer: AuditRunsResponse__Output): string {
  const at = (ms: number): string => formatTime(ms, "milliseconds");
  const named = (run: AuditedRun__Output | null): string =>
    run === null ? "?" : `${run.node} (generation ${formatGeneration(run.generation)})`;
  const rows = answer.vms.flatMap(({ vm, vmId, runs }) =>
    runs.map((run) => [
      vm === "" ? vmId : vm,
      run.node,
      formatGeneration(run.generation),
      at(run.fromMs),
      run.toMs === 0 ? "runs" : at(run.toMs),
      `±${Math.ceil(run.boundMs)} ms`,
      run.endReason,
    ]),
  );
  const meetings = answer.vms.flatMap(({ vm, vmId, overlaps }) =>
    overlaps.map(({ kind, earlier, later, atLeastMs, atMostMs }) => {
      const pair = `${vm === "" ? vmId : vm}: ${named(earlier)} and ${named(later)}`;
      if (kind === "overlap") return colorize(io, "red", `OVERLAP ${pair} both ran for ${formatSeconds(atLeastMs)} or more`);
      if (kind === "by-claim")
        return `apart by its claim: ${pair}; the end of the first run was not recorded because its host went down, but its claim ended before the second run began`;
      const text = `unsure ${pair}: by the records both may have run for up to ${formatSeconds(atMostMs)} at the same time`;
      return colorize(io, "yellow", text);
    }),
  );
  const clocks = answer.nodes.map(({ node, problem, offsetMs, offsetBoundMs, sinceMs }) => [
    node,
    problem === "" ? `${offsetMs.toFixed(1)} ms` : "",
    problem === "" ? `±${offsetBoundMs.toFixed(1)} ms` : "",
    problem !== "" ? `no answer: ${problem}` : sinceMs === 0 ? "no records" : `records since ${at(sinceMs)}`,
  ]);
  const verdict =
    answer.overlaps > 0
      ? colorize(io, "red", `${answer.overlaps} ${answer.overlaps === 1 ? "overlap" : "overlaps"}`)
      : `${answer.uncertain === 0 && answer.warnings.length === 0 ? "no overlap" : "no overlap in the known records"}${answer.uncertain === 0 ? "" : `, ${answer.uncertain} unsure`}`;
  return [
    formatTable(["VM", "NODE", "GENERATION", "FROM", "TO", "BOUND", "ENDED"], rows),
    ...meetings.map((line) => `${line}\n`),
    "\n",
    formatTable(["NODE", "CLOCK", "BOUND", "RECORDS"], clocks),
    ...answer.warnings.map((line) => `not known: ${line}\n`),
    `\n${verdict}; times are by the clock of ${answer.node}\n`,
  ].join("");
}
