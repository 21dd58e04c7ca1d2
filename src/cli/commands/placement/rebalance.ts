/** roost cluster rebalance, and the limits that it shares with `roost scheduler rebalance`. */
import { parseMib } from "../../../base/units.ts";
import { invalid } from "../../../base/errors.ts";
import type { PlanRebalanceResponse__Output, RebalanceStep__Output } from "../../../gen/roost/v1/scheduler.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import { followTask } from "../../client/follow-task.ts";
import type { Io } from "../../io.ts";
import { printValue } from "../../output/format.ts";
import { type Session, withSession } from "../../client/session.ts";
import { formatFields, formatTable } from "../../output/table.ts";

export interface RebalanceFlags {
  maxMib?: string;
  maxSteps?: string;
  minGain?: string;
}

/** Absent: no limit, and the planner's own smallest gain. */
export interface RebalanceLimits {
  maxMib?: number;
  maxSteps?: number;
  minGain?: number;
}

export function addRebalanceLimits(command: RoostCommand): RoostCommand {
  return command
    .option("--max-mib <size>", "how much memory may be moved in total, such as 64GiB; a number without a unit is MiB")
    .option("--max-steps <n>", "largest number of migrations")
    .option("--min-gain <x>", "stop when no migration lowers the score by at least this much (default 0.001)");
}

export function rebalanceLimits({ maxMib, maxSteps, minGain }: RebalanceFlags): RebalanceLimits {
  return {
    ...(maxMib === undefined ? {} : { maxMib: parseMibFlag("--max-mib", maxMib) }),
    ...(maxSteps === undefined ? {} : { maxSteps: parseNonNegativeInt("--max-steps", maxSteps) }),
    ...(minGain === undefined ? {} : { minGain: parseNonNegative("--min-gain", minGain) }),
  };
}

function parseMibFlag(option: string, text: string): number {
  const parsed = parseMib(text);
  if (parsed.ok) return parsed.value;
  throw invalid(option, `expected ${parsed.expected}, not ${JSON.stringify(text)}`);
}

export function addRebalance(cluster: RoostCommand, io: Io): void {
  addRebalanceLimits(
    cluster
      .command("rebalance")
      .description("find live migrations that spread the load more evenly, or make them")
      .option("--dry-run", "only show the migrations")
      .option("--execute", "move the VMs, one after the other; stops if one does not move"),
  )
    .option("--explain", "show the complete proof of each step")
    .addHelpText(
      "after",
      "\nExamples:\n  roost cluster rebalance --dry-run\n  roost cluster rebalance --execute --max-steps 10\n  roost cluster rebalance --dry-run --max-mib 64GiB --max-steps 10\n  roost cluster rebalance --dry-run --explain -o json\n",
    )
    .action(async (flags: RebalanceFlags & { dryRun?: boolean; execute?: boolean; explain?: boolean }, command: RoostCommand) => {
      const limits = rebalanceLimits(flags);
      if ((flags.dryRun === true) === (flags.execute === true))
        throw invalid("--dry-run", "expected --dry-run or --execute", "to see first what would move: roost cluster rebalance --dry-run");
      await withSession(io, command, async (session) => {
        const answer = await session.call("SchedulerService", "PlanRebalance", { ...limits, consistency: session.consistency });
        if (flags.execute === true) await execute(session, answer.steps);
        const form = command.outputFormat();
        if (form === "json" || form === "yaml") return printValue(io, form, session.json("PlanRebalanceResponse")(answer));
        io.out(
          formatSummary(answer) +
            (answer.steps.length === 0 ? "" : `\n${flags.explain === true ? formatChecks(answer) : stepTable(answer.steps)}`),
        );
      });
    });
}

/** One at a time, in the plan's order. Each step was proven with those before it done, and is checked again when it begins. */
async function execute(session: Session, steps: readonly RebalanceStep__Output[]): Promise<void> {
  const { io, client } = session;
  for (const [i, step] of steps.entries()) {
    io.err(`step ${i + 1} of ${steps.length}: ${step.vm}, ${step.from} → ${step.to}\n`);
    // The plan has checked that the preferences are no worse there.
    const wish = { vm: step.vm, node: step.to, mode: "live", force: true, requestId: io.newId() };
    const { vm, task } = await client.call("VmService", "MigrateVm", wish, session.limits);
    if (vm === null) continue;
    // One that fails is the last.
    if (task !== "") await followTask(session, { id: task, name: vm.name }, { onward: false });
    const after = (await client.call("VmService", "GetVm", { vm: vm.id, consistency: session.consistency }, session.limits)).vm;
    if (after?.node === step.to) continue;
    io.err(`${step.vm} is still on ${after?.node ?? "no node"}: ${after?.reason ?? ""}; nothing more is moved\n`);
    throw new Exit(EXIT.goal);
  }
}

function formatSummary({ steps, scoreBefore, scoreAfter, movedMib, stopReason }: PlanRebalanceResponse__Output): string {
  return formatFields([
    ["Steps", steps.length === 0 ? "none" : `${steps.length}, ${movedMib} MiB to move`],
    ["Score", `${scoreBefore.toFixed(4)} → ${scoreAfter.toFixed(4)} (0 is even)`],
    ["Stopped", STOP_REASONS[stopReason] ?? stopReason],
  ]);
}

const STOP_REASONS: Readonly<Record<string, string>> = {
  "min-gain": "no other migration gains enough",
  "max-mib": "the migrations that gain more are beyond --max-mib",
  "max-steps": "--max-steps",
};

function stepTable(steps: readonly RebalanceStep__Output[]): string {
  return formatTable(
    ["STEP", "VM", "FROM", "TO", "MIB", "BEFORE", "AFTER", "MEMORY ON THE TARGET", "VCPUS THERE"],
    steps.map((step, i) => [
      String(i + 1),
      step.vm,
      step.from,
      step.to,
      String(step.memoryMib),
      step.scoreBefore.toFixed(4),
      step.scoreAfter.toFixed(4),
      formatMemoryCheck(step),
      formatCpuCheck(step),
    ]),
    ["STEP", "MIB", "BEFORE", "AFTER"],
  );
}

/** A paragraph for each step: what the state's own check was asked, and what it found. */
function formatChecks({ steps, viewRevision }: PlanRebalanceResponse__Output): string {
  return steps
    .map((step, i) =>
      formatFields([
        [`Step ${i + 1}`, `${step.vm}: ${step.from} → ${step.to}, ${step.memoryMib} MiB`],
        ["  View", `revision ${viewRevision}${i === 0 ? "" : ` with ${i === 1 ? "step 1" : `steps 1 to ${i}`} done`}`],
        ["  Score", `${step.scoreBefore.toFixed(6)} − ${(step.scoreBefore - step.scoreAfter).toFixed(6)} = ${step.scoreAfter.toFixed(6)}`],
        ["  Memory", `${formatMemoryCheck(step)}, and ${step.from} keeps it until it has arrived`],
        ["  vCPUs", formatCpuCheck(step)],
        ["  CPUs", step.cpus.length === 0 ? "" : `${step.cpus.join(", ")}, its own`],
        ["  Filters", `no filter refuses ${step.to}, and the preferences are no worse there than on ${step.from}`],
      ]),
    )
    .join("\n");
}

function formatMemoryCheck({ usedMib, memoryMib, limitMib }: RebalanceStep__Output): string {
  return `${usedMib} + ${memoryMib} ≤ ${limitMib} MiB`;
}

function formatCpuCheck({ usedVcpus, vcpus, limitVcpus }: RebalanceStep__Output): string {
  return `${usedVcpus} + ${vcpus}${limitVcpus === undefined ? ", no limit" : ` ≤ ${limitVcpus}`}`;
}

function parseNonNegative(flag: string, text: string): number {
  const value = Number(text);
  if (text.trim() === "" || !Number.isFinite(value) || value < 0) throw invalid(flag, `must be a number from 0, not ${text}`);
  return value;
}

function parseNonNegativeInt(flag: string, text: string): number {
  const value = parseNonNegative(flag, text);
  if (!Number.isSafeInteger(value)) throw invalid(flag, `must be a whole number, not ${text}`);
  return value;
}
