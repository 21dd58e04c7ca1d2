/** roost cluster rebalance, and the limits that it shares with `roost scheduler rebalance`. */
import { sleep } from "../../../base/async/timeout.ts";
import { invalid } from "../../../base/errors.ts";
import { formatMib, parseMib } from "../../../base/units.ts";
import type { RebalanceMove__Output as Move } from "../../../gen/roost/v1/scheduler.ts";
import { explainCosts } from "../../../model/disruption/cost.ts";
import { formatGain, formatPressureChange, summarizePlan } from "../../../model/placement/rebalance-text.ts";
import type { Session } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import { isDryRun, printWarnings } from "../../io.ts";
import { type Column, formatTable } from "../../output/format.ts";
import { formatTime } from "../../output/time.ts";

const POLL_MS = 250;

export interface RebalanceFlags {
  maxMib?: string;
  maxSteps?: string;
  minGain?: string;
}

/** An absent field means the planner's default. */
export interface RebalanceLimits {
  maxMib?: number;
  maxSteps?: number;
  minGain?: number;
}

export function addRebalanceLimits(command: RoostCommand): RoostCommand {
  return command
    .option("--max-mib <size>", "Maximum memory and local disks to copy, such as 64GiB; a bare number is MiB")
    .option("--max-steps <n>", "Maximum number of migrations (default: 20)")
    .option("--min-gain <points>", "Percentage points that a migration must gain beyond its cost (default: 1)");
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

interface Flags extends RebalanceFlags {
  apply?: boolean;
  history?: boolean;
  even?: boolean;
}

export function addRebalance(cluster: RoostCommand): void {
  addRebalanceLimits(
    cluster
      .command("rebalance")
      .description("Recommend live migrations that relieve overloaded nodes")
      .option("--apply", "Run the migrations one at a time, stopping at the first failure")
      .option("--even", "Even out the allocated memory and vCPUs instead, whatever the load is")
      .option("--history", "List past migrations with their predicted and real gains"),
  )
    .addHelpText(
      "after",
      `
A gain is the number of percentage points by which a migration lowers the overload of its two nodes.

Examples:
  roost cluster rebalance
  roost cluster rebalance --apply --max-steps 5
  roost cluster rebalance --even --apply
  roost cluster rebalance --history
  roost settings set rebalance.mode automatic
`,
    )
    .sessionAction(async (session, flags: Flags) => {
      const request = { ...rebalanceLimits(flags), even: flags.even === true };
      if (flags.history !== true) return await (flags.apply === true ? apply : recommend)(session, request);
      if (flags.apply === true) throw invalid("--history", "cannot be combined with `--apply`");
      await session.printList("RebalanceMove", await listMoves(session), HISTORY_COLUMNS);
    });
}

type PlanRequest = RebalanceLimits & { even: boolean };

const STEP_COLUMNS: Column<Move>[] = [
  { header: "VM", cell: ({ vm }) => vm },
  { header: "FROM", cell: ({ from }) => from },
  { header: "TO", cell: ({ to }) => to },
  { header: "COPIES", cell: ({ copyMib }) => formatMib(copyMib), right: true },
  { header: "PREDICTED GAIN", cell: ({ predictedGain }) => formatGain(predictedGain), right: true },
];

const HISTORY_COLUMNS: Column<Move>[] = [
  { header: "TIME", cell: ({ atMs }) => formatTime(atMs) },
  ...STEP_COLUMNS,
  { header: "REAL GAIN", cell: ({ realGain }) => formatGain(realGain), right: true },
  { header: "STATE", cell: ({ state }) => state },
  { header: "REASON", cell: ({ reason, detail }) => (detail === "" ? reason : `${reason}; ${detail}`) },
];

async function recommend(session: Session, request: PlanRequest): Promise<void> {
  const plan = await session.call("SchedulerService", "PlanRebalance", { ...request, consistency: session.consistency });
  const { mode, steps, nodes } = plan;
  if (session.isStructured) return await session.printResult("PlanRebalanceResponse", plan, "");
  const rows = nodes.map((one) => [
    one.node,
    one.state,
    formatPressureChange(one, "cpuPercent"),
    formatPressureChange(one, "memoryPercent"),
  ]);
  const note = mode === "automatic" && !request.even ? " Rebalancing is automatic." : "";
  session.io.out(`${summarizePlan(request.even ? "" : mode, steps.length, nodes)}.${note}\n\n`);
  session.io.out(formatTable(["NODE", "STATE", "CPU", "MEMORY"], rows));
  if (steps.length === 0) return;
  session.io.out("\n");
  await session.printList("RebalanceMove", steps, [...STEP_COLUMNS, { header: "REASON", cell: ({ reason }) => reason }]);
  printWarnings(session.io, explainCosts(steps.flatMap(({ costs }) => costs)));
  session.io.err("To run them, add `--apply`.\n");
}

/** The leader runs the migrations, so they continue if this command is interrupted. */
async function apply(session: Session, request: PlanRequest): Promise<void> {
  const { io } = session;
  const { numbers, costs } = await session.call("SchedulerService", "ApplyRebalance", request);
  if (isDryRun(io)) return;
  printWarnings(io, explainCosts(costs));
  const ended: Move[] = [];
  for (const [i, number] of numbers.entries()) {
    const find = async (): Promise<Move> => (await listMoves(session)).find((move) => move.number === number)!;
    let move = await find();
    io.err(`step ${i + 1} of ${numbers.length}: ${move.vm}, ${move.from} → ${move.to}\n`);
    for (; move.state === "queued" || move.state === "migrating"; move = await find()) await sleep(POLL_MS, io.signal);
    ended.push(move);
  }
  if (ended.length === 0 && !session.isStructured) return await recommend(session, request);
  await session.printList("RebalanceMove", ended, HISTORY_COLUMNS);
  if (ended.some(({ detail }) => detail !== "")) throw new Exit(EXIT.goal);
}

async function listMoves({ call, consistency }: Session): Promise<Move[]> {
  return (await call("SchedulerService", "ListRebalanceMoves", { consistency })).moves;
}

function parseNonNegative(flag: string, text: string): number {
  const value = Number(text);
  if (text.trim() === "" || !Number.isFinite(value) || value < 0)
    throw invalid(flag, `expected a non-negative number, not ${JSON.stringify(text)}`);
  return value;
}

function parseNonNegativeInt(flag: string, text: string): number {
  const value = parseNonNegative(flag, text);
  if (!Number.isSafeInteger(value)) throw invalid(flag, `expected an integer, not ${JSON.stringify(text)}`);
  return value;
}
