/** roost ha … */
import { invalid } from "../../../base/errors.ts";
import { formatList } from "../../../base/text/format-list.ts";
import { formatDuration } from "../../../base/units.ts";
import type { Failover__Output } from "../../../gen/roost/v1/cluster.ts";
import type { GetHaResponse__Output, HaForecast__Output } from "../../../gen/roost/v1/ha.ts";
import type { RoostCommand } from "../../command.ts";
import { type Color, colorize, type Io } from "../../io.ts";
import { formatFields, formatTable } from "../../output/table.ts";
import { formatTimeline } from "../../output/failover-timeline.ts";

const COLORS: Record<string, Color> = { protected: "green", idle: "green", partial: "yellow", unproven: "yellow" };
const MAX_LISTED = 10;

export function addHaCommands(program: RoostCommand, io: Io): void {
  const ha = program.command("ha").description("which failures the cluster survives, and past failovers");
  addShow(ha, io);
  addForecast(ha, io);
}

function addShow(ha: RoostCommand, io: Io): void {
  ha.command("show [vm...]")
    .description("which failures the cluster survives now, what VMs and nodes wait for, and the time lines of failovers")
    .option("--tolerate <n>", "check the loss of any N nodes (default: ha.tolerate, or 1)")
    .option("--zones", "also check the loss of any zone")
    .option("--disable <nodes>", "check as if these nodes took no VMs; separated by commas")
    .addHelpText(
      "after",
      "\nExamples:\n  roost ha show\n  roost ha show web\n  roost ha show --tolerate 2\n  roost ha show --disable n3    before `roost node disable n3`\n",
    )
    .sessionAction(async (session, names: string[], options: { tolerate?: string; zones?: boolean; disable?: string }) => {
      const nodes = options.tolerate === undefined ? {} : { nodes: parseCount("--tolerate", options.tolerate) };
      const zones = options.zones === undefined ? {} : { zones: options.zones };
      const request = { ...nodes, ...zones, disabled: splitList(options.disable), consistency: session.consistency };
      const answer = await session.call("HaService", "GetHa", request);
      const shown = answer.failovers.filter(
        (failover) => names.length === 0 || names.includes(failover.vmName) || names.includes(failover.vmId),
      );
      // A name without a time line is a VM that never failed over, or no VM at all. Say which.
      for (const name of names.filter((one) => !shown.some((failover) => failover.vmName === one || failover.vmId === one)))
        await session.call("VmService", "GetVm", { vm: name, consistency: session.consistency });
      if (session.isStructured) return session.print(session.json("GetHaResponse")({ ...answer, failovers: shown }));
      io.out(names.length === 0 ? formatStatus(io, answer) : "");
      io.out(formatFailovers(io, shown, names.length === 0));
    });
}

function addForecast(ha: RoostCommand, io: Io): void {
  ha.command("forecast [node...]")
    .description("what would happen if a node died now: which VMs recover, where and when, and which do not; changes nothing")
    .option("--kill <nodes>", "these nodes die at the same time; separated by commas")
    .option("--zone <zone>", "all nodes of this zone die")
    .addHelpText("after", "\nExamples:\n  roost ha forecast\n  roost ha forecast n1\n  roost ha forecast --kill n1,n2 -o json\n")
    .sessionAction(async (session, names: string[], options: { kill?: string; zone?: string }) => {
      const kill = splitList(options.kill);
      if (kill.length > 0 && names.length > 0) throw invalid("--kill", "goes without other nodes");
      const { forecasts } = await session.call("HaService", "ForecastHa", {
        nodes: kill.length > 0 ? kill : names,
        together: kill.length > 0,
        zone: options.zone ?? "",
        consistency: session.consistency,
      });
      if (session.isStructured) return session.print(forecasts.map(session.json("HaForecast")));
      const isOverview = names.length === 0 && kill.length === 0 && options.zone === undefined && session.format !== "wide";
      io.out(isOverview ? formatOverview(forecasts) : forecasts.map((one) => formatForecast(io, one)).join("\n"));
    });
}

function splitList(text: string | undefined): string[] {
  return (text ?? "").split(",").filter((word) => word !== "");
}

function parseCount(option: string, text: string): number {
  if (!/^\d$/.test(text)) throw invalid(option, `expected 0 to 3, not ${JSON.stringify(text)}`);
  return Number(text);
}

function formatStatus(io: Io, answer: GetHaResponse__Output): string {
  const { verdict, nodes, zones, tolerate, tolerateZones, unsurvivable, unproven, unprovenCount, haEnabledVms, protection } = answer;
  const goal = [...(nodes > 0 ? [`any ${nodes === 1 ? "node" : `${nodes} nodes`}`] : []), ...(zones ? ["any zone"] : [])].join(" or ");
  const kept = tolerate > 0 || tolerateZones || haEnabledVms === 0 ? "" : "; none is reserved for failover (ha.tolerate is 0)";
  const says: Record<string, string> = {
    protected: haEnabledVms === 0 ? "no VM needs capacity for failover" : `enough for the failure of ${goal}`,
    overcommitted: `overcommitted: the cluster would not survive the loss of ${goal}`,
    unproven: `unproven: for ${unprovenCount} losses it could not be shown, such as that of ${unproven.join("; ")}`,
  };
  const rest = answer.votersMayFail === 0 ? "if one more fails, nothing can be recovered" : `${answer.votersMayFail} more may fail`;
  const silent = answer.votersUnreachable === 0 ? "" : `, ${answer.votersUnreachable} silent`;
  // Printed first, however much room there is: if a node's claims do not end with time, its VMs are not recovered when it dies.
  const stuck = answer.withoutExpiry.filter(({ hint }) => hint !== "");
  const voters = haEnabledVms > 0 && answer.votersMayFail === 0 ? votersWarning(io, answer.votersUnreachable) : "";
  const lines = formatFields([
    ["HA", colorize(io, COLORS[protection?.status ?? ""] ?? "red", protection?.summary ?? "unknown: upgrade the node that answered")],
    ["Capacity", `${colorize(io, COLORS[verdict] ?? "red", says[verdict] ?? verdict)}${kept}`],
    ...unsurvivable.slice(0, MAX_LISTED).map((one): [string, string] => ["Not survived", one.text]),
    ["Voters", `${answer.voters}${silent}; ${rest}`],
    ["Witness", answer.witnesses.join(", ")],
  ]);
  const many = (count: number): string => (count > MAX_LISTED ? `  … and ${count - MAX_LISTED} more: -o json\n` : "");
  const list = <T>(title: string, rows: readonly T[], line: (row: T) => string): string =>
    rows.length === 0
      ? ""
      : `${title}\n${rows
          .slice(0, MAX_LISTED)
          .map((row) => `  ${line(row)}\n`)
          .join("")}${many(rows.length)}`;
  const names = stuck.map(({ node }) => node).join(", ");
  const warning = `NOT SAFE: if ${names} ${stuck.length === 1 ? "dies, its" : "die, their"} VMs are not recovered by themselves`;
  return (
    voters +
    list(colorize(io, "red", warning), stuck, ({ node, reason, hint }) => `${node}: ${reason}\n    ${hint}`) +
    lines +
    list(
      "Recovered only with the help of their power devices:",
      answer.withoutExpiry.filter(({ hint }) => hint === ""),
      ({ node, reason }) => `${node}: ${reason}`,
    ) +
    list(
      "Not HA-protected:",
      [...Map.groupBy(protection?.unprotected ?? [], ({ reason }) => reason)],
      ([reason, vms]) => `${formatList(vms.map(({ vm }) => vm))}: ${reason}`,
    ) +
    list(
      "Under HA, but slow to recover (roost doctor says what to do):",
      answer.lockedPools,
      ({ pool, vms, lockedMs }) =>
        `pool ${pool}, ${vms} VMs: the disks of a dead node stay locked ${lockedMs === 0 ? "until it is back" : `for up to ${formatDuration(lockedMs)}`}`,
    ) +
    list(
      "Killed, and not frozen, if their node has no quorum for a short time:",
      [...Map.groupBy(answer.killedOnQuorumLoss, ({ reason }) => reason)],
      ([reason, vms]) => `${formatList(vms.map(({ vm }) => vm))}: ${reason}`,
    ) +
    list("Waiting:", answer.waits, ({ name, text }) => `${name}: ${text}`)
  );
}

/** For a cluster that has no quorum after the next loss of a voter. However much room there is, nothing is recovered then. */
function votersWarning(io: Io, silent: number): string {
  const what = `NOT SAFE: if ${silent === 0 ? "a voter" : "one more voter"} dies, no VM is recovered`;
  const todo =
    silent === 0
      ? "let another host join (roost token create); a witness is enough: roost join --witness. To promote a follower: roost node set NODE --voter"
      : "start the silent voters again; if one is gone for good: roost node remove NODE --dead";
  return `${colorize(io, "red", what)}\n  ${todo}\n`;
}

function formatFailovers(io: Io, failovers: readonly Failover__Output[], isBelow: boolean): string {
  if (failovers.length === 0) return isBelow ? "" : "no failover so far\n";
  return `${isBelow ? "\n" : ""}${failovers.map((failover) => formatTimeline(io, failover)).join("\n")}`;
}

function formatScenario({ failedNodes, zone }: HaForecast__Output): string {
  return zone === "" ? failedNodes.join(", ") : `zone ${zone}`;
}

const formatSeconds = (ms: number): string => `${(ms / 1_000).toFixed(2)}s`;

function formatOverview(forecasts: readonly HaForecast__Output[]): string {
  const rows = forecasts.map((one) => [
    formatScenario(one),
    String(one.recoveredCount),
    String(one.waitingCount),
    String(one.downCount),
    one.quorum ? (one.recoveredCount === 0 ? "" : formatSeconds(one.budgetMs)) : "never",
    one.expectedMs === 0 || one.recoveredCount === 0 ? "" : formatSeconds(one.expectedMs),
    [...(one.leader ? ["leader"] : []), ...(one.quorum ? [] : ["no quorum is left"])].join(", "),
  ]);
  return formatTable(["DIES", "RECOVER", "WAIT", "STAY DOWN", "WITHIN", "EXPECTED", "NOTE"], rows, [
    "RECOVER",
    "WAIT",
    "STAY DOWN",
    "WITHIN",
    "EXPECTED",
  ]);
}

function formatForecast(io: Io, one: HaForecast__Output): string {
  const within = one.recoveredCount === 0 ? "" : `, within ${formatSeconds(one.budgetMs)} of the last heartbeat`;
  const measured =
    one.expectedMs === 0 || one.recoveredCount === 0 ? "" : ` (${formatSeconds(one.expectedMs)} by ${one.measured} failovers measured)`;
  const quorum = one.quorum
    ? ""
    : "no quorum is left: no VM is recovered, and VMs under HA stop on all nodes, unless their on-quorum-loss is keep\n";
  const head = `${colorize(io, "bold", `If ${formatScenario(one)} died`)}${one.leader ? ", the leader with it" : ""}: ${one.recoveredCount} of ${one.vms.length} VMs recover${within}${measured}\n`;
  const rows = one.vms.map((fate) => [
    fate.vm,
    fate.from,
    fate.outcome === "recovers" ? fate.to : "",
    fate.outcome,
    fate.reasons.length === 0 ? fate.reason : `${fate.reason}: ${fate.reasons.map(({ detail }) => detail).join("; ")}`,
  ]);
  return head + quorum + (rows.length === 0 ? "" : formatTable(["VM", "FROM", "TO", "FATE", "WHY"], rows));
}
