/** roost explain, what-if, scheduler: asked of a cluster, or of a plan file without any. */
import { invalid, RoostError } from "../../../base/errors.ts";
import type {
  ExplainVmResponse__Output,
  NodeVerdict__Output,
  WhatIfResponse__Output,
  WhyNot__Output,
} from "../../../gen/roost/v1/scheduler.ts";
import type { PendingReason__Output } from "../../../gen/roost/v1/vm.ts";
import type { RoostCommand } from "../../command.ts";
import type { Handlers, OfflineResult } from "../../handlers.ts";
import { colorize, type Io } from "../../io.ts";
import { formatTime } from "../../output/time.ts";
import { printValue } from "../../output/format.ts";
import { type Session, withSession } from "../../client/session.ts";
import { formatFields, formatTable } from "../../output/table.ts";
import { parseVmFile } from "../../input/definition-file.ts";
import { addRebalanceLimits, type RebalanceFlags, rebalanceLimits } from "./rebalance.ts";

export function addSchedulerCommands(program: RoostCommand, io: Io, handlers: Handlers): void {
  addExplain(program, io);
  addWhatIf(program, io);
  const scheduler = program.command("scheduler").description("make earlier plans again, and plans without a cluster (roost docs planfile)");
  addLive(scheduler, io, handlers);
  addOffline(scheduler, io, handlers);
}

function addExplain(program: RoostCommand, io: Io): void {
  program
    .command("explain <vm>")
    .description("why a VM is where it is: what was decided about every node, with the numbers of that time")
    .option("--why-not <node>", "the smallest change after which the VM would fit on this node; `all` for every node")
    .option("--revision <n>", "an earlier decision (default: the last)")
    .addHelpText("after", "\nExamples:\n  roost explain web\n  roost explain web --why-not n3\n  roost explain web --why-not all -o json\n")
    .sessionAction(async (session, vm: string, options: { whyNot?: string; revision?: string }) => {
      const revision = parseCount("--revision", options.revision ?? "0");
      const whyNot = options.whyNot ?? "";
      const answer = await session.call("SchedulerService", "ExplainVm", { vm, revision, whyNot, consistency: session.consistency });
      if (session.isStructured) return session.print(session.json("ExplainVmResponse")(answer));
      io.out(whyNot === "" ? formatExplanation(io, answer) : formatWhyNot(answer.whyNot));
    });
}

function addWhatIf(program: RoostCommand, io: Io): void {
  program
    .command("what-if <statements>")
    .description("try changes on a copy of the cluster's state, and say which VMs would move, wait or be lost; changes nothing")
    .option("-f, --file <file>", "file with VM definitions that `add` can use")
    .addHelpText(
      "after",
      `
Statements, divided by semicolons:
  fail NODE                    fail zone ZONE
  drain NODE                   disable NODE                 enable NODE
  add COUNT VM                 remove VM                    stop VM, start VM
  resize VM cpus=N memory=SIZE
  set KEY VALUE                enable policy POLICY         disable policy POLICY

Examples:
  roost what-if 'fail n1'
  roost what-if 'fail n1; add 20 web; drain n2' -o json
`,
    )
    .sessionAction(async (session, script: string, options: { file?: string }) => {
      const definitions = options.file === undefined ? [] : await readDefinitions(io, options.file);
      const answer = await session.call("SchedulerService", "WhatIf", { script, definitions, consistency: session.consistency });
      if (session.isStructured) return session.print(session.json("WhatIfResponse")(answer));
      io.out(formatWhatIf(io, answer));
    });
}

function addLive(scheduler: RoostCommand, io: Io, handlers: Handlers): void {
  scheduler
    .command("export [file]")
    .description("write the cluster as a plan file; without a name, to standard output")
    .option("--history", "include the recorded decisions, so that the file can be replayed")
    .sessionAction(async (session, file: string | undefined, options: { history?: boolean }) => {
      const request = { history: options.history ?? false, consistency: session.consistency };
      const { text } = await session.call("SchedulerService", "ExportPlanFile", request);
      if (file === undefined || file === "-") return io.out(text);
      await io.writeFile(file, text);
      io.err(`${file}: written\n`);
    });
  scheduler
    .command("replay")
    .description("make recorded plans again, and say whether a VM would be placed elsewhere now")
    .option("--from <revision>", "first revision (default: the oldest that is kept)")
    .option("--to <revision>", "last revision (default: the newest)")
    .option("--set <key=value...>", "use another value of this setting")
    .option("--cluster <file>", "use a plan file instead of the cluster; it needs a recording, or --request")
    .option("--request <file>", "with --cluster: a request file, instead of the recording")
    .option("--answer <file>", "with --request: what `scheduler plan -o json` printed earlier")
    .addHelpText("after", "\nExamples:\n  roost scheduler replay\n  roost scheduler replay --set scheduler.scoring=consolidate\n")
    .action(async (options: ReplayFlags, command: RoostCommand) => {
      const settings = parseSettings(options.set ?? []);
      const from = parseCount("--from", options.from ?? "0");
      const to = options.to === undefined ? null : parseCount("--to", options.to);
      const { cluster, request = null, answer = null } = options;
      if (cluster !== undefined) {
        if (request !== null && Object.keys(settings).length > 0)
          throw invalid("--set", "can be used with a recording, not with --request", "write the settings into the cluster's file");
        const files = { cluster, request };
        return printOffline(
          io,
          command,
          await handlers.schedulerReplay(files, { answer, from, to: to ?? Number.MAX_SAFE_INTEGER, settings }),
        );
      }
      if (request !== null || answer !== null)
        throw invalid(request === null ? "--answer" : "--request", "can be used with --cluster only");
      await withSession(io, command, (session) => replayLive(session, { from, to: to ?? 0, settings }));
    });
}

interface ReplayFlags {
  from?: string;
  to?: string;
  set?: string[];
  cluster?: string;
  request?: string;
  answer?: string;
}

async function replayLive(session: Session, asked: { from: number; to: number; settings: Record<string, string> }): Promise<void> {
  const { io } = session;
  const request = { fromRevision: asked.from, toRevision: asked.to, settings: asked.settings, consistency: session.consistency };
  const answer = await session.call("SchedulerService", "ReplayPlans", request);
  const { plans, oldestRevision } = answer;
  const rows = plans.map(({ placedOnReplay, differences, ...plan }) => ({
    ...plan,
    placedAgain: placedOnReplay < 0 ? null : placedOnReplay,
    differences: differences.map(({ vm, before, after, reasons }) => ({ vm, before: before || null, after: after || null, reasons })),
  }));
  if (session.isStructured) return session.print(session.json("ReplayPlansResponse")(answer));
  io.out(
    formatTable(
      ["REVISION", "TIME", "KIND", "VMS", "PLACED", "AGAIN", "SAME", "DIFFERENCES"],
      rows.map((row) => [
        String(row.revision),
        formatTime(row.atMs),
        row.kind,
        String(row.vms),
        String(row.placed),
        row.placedAgain === null ? "out of retention" : String(row.placedAgain),
        row.identical ? "yes" : "no",
        row.differences.length > 0
          ? row.differences.map(({ vm, before, after }) => `${vm}: ${before ?? "nowhere"} → ${after ?? "nowhere"}`).join(", ")
          : row.identical || row.placedAgain === null
            ? ""
            : "same nodes, other scores",
      ]),
      ["VMS", "PLACED"],
    ),
  );
  if (rows.length === 0) io.err(`no plan is recorded in this range; the history begins at revision ${oldestRevision}\n`);
}

function addOffline(scheduler: RoostCommand, io: Io, handlers: Handlers): void {
  const add = (name: string, about: string): RoostCommand =>
    scheduler
      .command(name)
      .description(about)
      .requiredOption("--cluster <file>", "the cluster, as a plan file; - reads standard input")
      .requiredOption("--request <file>", "the request, as a file");
  add("plan", "plan a request on a cluster in a file").action(
    async (options: { cluster: string; request: string }, command: RoostCommand) => {
      const { cluster, request } = options;
      await printOffline(io, command, await handlers.schedulerPlan({ cluster, request }));
    },
  );
  add("explain", "why each node was taken or refused for one VM of a file")
    .requiredOption("--vm <name>", "the VM in question")
    .option("--why-not <node>", "the smallest change after which the VM would fit on this node; `all` for every node")
    .action(async (options: { cluster: string; request: string; vm: string; whyNot?: string }, command: RoostCommand) => {
      const { cluster, request, vm, whyNot = null } = options;
      await printOffline(io, command, await handlers.schedulerExplain({ cluster, request }, { vm, whyNot }));
    });
  addRebalanceLimits(
    scheduler
      .command("rebalance")
      .description("show live migrations that would spread the load of a cluster in a file more evenly")
      .requiredOption("--cluster <file>", "the cluster, as a plan file; - reads standard input"),
  ).action(async ({ cluster, ...flags }: RebalanceFlags & { cluster: string }, command: RoostCommand) => {
    const { maxMib = null, maxSteps = null, ...rest } = rebalanceLimits(flags);
    await printOffline(io, command, await handlers.schedulerRebalance(cluster, { maxMib, maxSteps, ...rest }));
  });
  scheduler
    .command("what-if <statements>")
    .description("as `roost what-if`, on a cluster in a file")
    .requiredOption("--cluster <file>", "the cluster, as a plan file; - reads standard input")
    .action(async (script: string, options: { cluster: string }, command: RoostCommand) =>
      printOffline(io, command, await handlers.schedulerWhatIf(options.cluster, script)),
    );
}

async function printOffline(io: Io, command: RoostCommand, answer: OfflineResult): Promise<void> {
  const format = command.outputFormat();
  if (format === "json" || format === "yaml") return printValue(io, format, answer.json);
  io.out(formatTable(answer.table.head, answer.table.rows));
}

async function readDefinitions(io: Io, path: string): Promise<Awaited<ReturnType<typeof parseVmFile>>["definitions"]> {
  const text = path === "-" ? await io.readStdin() : await io.readFile(path);
  const file = await parseVmFile(path === "-" ? "stdin" : path, text);
  if (file.faults.length === 0) return file.definitions;
  const violations = file.faults.map(({ index, field, message }) => ({ field: `${file.locate(index, field).text} ${field}`, message }));
  throw new RoostError({ kind: "invalid", violations });
}

function parseCount(option: string, text: string): number {
  const value = Number(text);
  if (!/^\d+$/.test(text) || !Number.isSafeInteger(value)) throw invalid(option, `expected a revision, not ${JSON.stringify(text)}`);
  return value;
}

function parseSettings(pairs: readonly string[]): Record<string, string> {
  const settings: Record<string, string> = {};
  for (const pair of pairs) {
    const equals = pair.indexOf("=");
    if (equals < 1) throw invalid("--set", `expected KEY=VALUE, not ${JSON.stringify(pair)}`);
    settings[pair.slice(0, equals)] = pair.slice(equals + 1);
  }
  return settings;
}

function formatScore(score: number | undefined): string {
  return score === undefined ? "-" : score.toFixed(4);
}

function formatReasons(reasons: readonly PendingReason__Output[]): string {
  return reasons.map(({ code, nodes, detail }) => (nodes > 1 ? `${code} on ${nodes} nodes (${detail})` : detail)).join("; ");
}

function verdictTable(verdicts: readonly NodeVerdict__Output[]): string {
  let rank = 0;
  return formatTable(
    ["NODE", "VERDICT", "RANK", "SCORE", "CPU", "MEMORY", "WHY NOT"],
    verdicts.map((one) => [
      one.node,
      one.chosen ? "chosen" : one.refusals.length > 0 ? "refused" : one.tier > 0 ? "fits, less preferred" : "fits",
      one.refusals.length > 0 ? "" : String(++rank),
      formatScore(one.score),
      formatScore(one.cpuScore),
      formatScore(one.memoryScore),
      // The node's name is in its own column, so leave it out here.
      one.refusals.map(({ detail }) => detail.replace(`${one.node}: `, "")).join("; "),
    ]),
    ["RANK", "SCORE", "CPU", "MEMORY"],
  );
}

function formatExplanation(io: Io, answer: ExplainVmResponse__Output): string {
  const { decision } = answer;
  let text = formatFields([["VM", `${answer.vm}, ${answer.state}${answer.node === "" ? "" : ` on ${answer.node}`}`]]);
  if (decision !== null) {
    const ways = [`balanced ${decision.placedBalanced}`, `compact ${decision.placedCompact}`, `search ${decision.placedSearch}`];
    const tried = ways.filter((way) => !way.endsWith(" -1")).join(", ");
    text += formatFields([
      ["Decision", `${decision.node === "" ? "no node would do" : decision.node}, ${formatTime(decision.atMs)}`],
      ["Moved", decision.migrationReason === "" ? "" : `live, ${decision.migrationReason}`],
      [
        "Revision",
        `${decision.revision}, ${decision.migrationReason === "" ? "planned on" : "decided on"} the view at ${decision.viewRevision}`,
      ],
      [
        "Plan",
        decision.vms === 0 ? "" : `${decision.vms} ${decision.vms === 1 ? "VM" : "VMs"}; placed: ${tried}; ${decision.method} taken`,
      ],
      [
        "Proof",
        decision.migrationReason !== ""
          ? ""
          : decision.proven
            ? "proven: no plan places more of them"
            : "not proven: another plan may place more",
      ],
      [
        "Replay",
        answer.verdicts.length === 0 || decision.migrationReason !== ""
          ? ""
          : answer.identical
            ? "the same, byte for byte"
            : colorize(io, "yellow", "differs from the recorded plan"),
      ],
    ]);
  }
  if (answer.problem !== "") text += formatFields([["Note", answer.problem]]);
  if (answer.verdicts.length > 0) text += `\n${verdictTable(answer.verdicts)}`;
  else if (decision !== null) {
    const refused = Object.entries(decision.refused).map(([code, nodes]) => `${code} ${nodes}`);
    text += formatFields([
      ["Best then", decision.top.map(({ node, score }) => `${node} ${formatScore(score)}`).join(", ")],
      ["Refused then", refused.join(", ")],
    ]);
  }
  if (answer.verdictsNow.length > 0) text += `\nNow:\n${verdictTable(answer.verdictsNow)}`;
  return text;
}

function formatWhyNot(answers: readonly WhyNot__Output[]): string {
  const setText = (set: readonly { text: string }[]): string => set.map((one) => one.text).join(" and ");
  return formatTable(
    ["NODE", "FITS", "WHAT WOULD HAVE TO CHANGE"],
    answers.flatMap((one) => [
      [
        one.node,
        one.fits ? "yes" : "no",
        one.fits
          ? ""
          : one.possible
            ? setText(one.changes)
            : one.exact
              ? "no known change would help"
              : `the search ended early: try --why-not ${one.node}`,
      ],
      ...one.alternatives.map((set) => ["", "", `or ${setText(set.changes)}`]),
    ]),
  ).replaceAll(/^- +- +or /gm, (found) => " ".repeat(found.length - 3) + "or ");
}

function formatWhatIf(io: Io, answer: WhatIfResponse__Output): string {
  let text = "";
  for (const step of answer.steps) {
    text += `${colorize(io, "bold", step.text)}\n`;
    for (const { vm, from, to } of step.moves) text += `  ${vm}: ${from || "nowhere"} → ${to || "nowhere"}\n`;
    for (const note of step.notes) text += `  ${note}\n`;
    if (step.moves.length + step.notes.length === 0) text += "  nothing moves\n";
  }
  if (answer.stranded.length > 0) {
    text += `\n${colorize(io, "yellow", "Without a node at the end:")}\n`;
    text += formatTable(
      ["VM", "STATE", "HA", "WAS ON", "WHY"],
      answer.stranded.map((one) => [one.vm, one.state, one.haEnabled ? "yes" : "no", one.from, formatReasons(one.reasons)]),
    );
  }
  text += `\n${formatTable(
    ["NODE", "STATE", "VMS", "MEMORY MIB", "OF"],
    answer.nodes.map((one) => [
      one.node,
      one.stateBefore === one.stateAfter ? one.stateAfter : `${one.stateBefore} → ${one.stateAfter}`,
      one.vmsBefore === one.vmsAfter ? String(one.vmsAfter) : `${one.vmsBefore} → ${one.vmsAfter}`,
      one.memoryMibBefore === one.memoryMibAfter ? String(one.memoryMibAfter) : `${one.memoryMibBefore} → ${one.memoryMibAfter}`,
      String(one.memoryLimitMib),
    ]),
  )}`;
  const percent = (share: number): string => `${(share * 100).toFixed(1)} %`;
  const { balanceBefore: before, balanceAfter: after } = answer;
  text += `\n${formatFields([
    ["HA", answer.haFailed === 0 ? "" : formatHa(io, answer)],
    ["Memory in use", before === null || after === null ? "" : `mean ${percent(before.mean)} → ${percent(after.mean)}`],
    [
      "Spread",
      before === null || after === null ? "" : `${percent(before.spread)} → ${percent(after.spread)}, fullest ${percent(after.max)}`,
    ],
  ])}`;
  return text;
}

function formatHa(io: Io, { haFailed, haRecovered }: WhatIfResponse__Output): string {
  if (haRecovered === haFailed) return `all ${haFailed} HA VMs that failed run again`;
  return colorize(io, "red", `${haFailed - haRecovered} of ${haFailed} HA VMs that failed do not run again`);
}
