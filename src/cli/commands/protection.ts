/** roost protection, and roost vm recovery-points. */
import { fetchAllPages } from "../../base/pagination.ts";
import { shellQuote } from "../../base/text/shell-quote.ts";
import { formatList } from "../../base/text/words.ts";
import { formatBytes, formatDuration } from "../../base/units.ts";
import type { Remedy__Output } from "../../gen/roost/v1/common.ts";
import type { ProtectionCheck__Output, VmProtection__Output } from "../../gen/roost/v1/protection.ts";
import { ASPECTS, isGap } from "../../model/protection/aspects.ts";
import { getObject } from "../client/objects.ts";
import type { RoostCommand } from "../command.ts";
import { colorize, type Io } from "../io.ts";
import { formatTime, parseTimeRange, TIME_RANGE, type TimeRangeOptions } from "../output/time.ts";
import { describeEvidence } from "../../model/protection/evidence.ts";
import { INSPECTION_TIMEOUT_MS, getCallLimits } from "../client/session.ts";

/** All pages share the inspection that the first one asks for. */
const LATER_PAGES_MS = 60_000;

export function addProtectionCommand(program: RoostCommand, io: Io): void {
  program
    .command("protection [text]")
    .description(
      "Show what each VM would survive, worst first, and how to close each gap. With a text, only VMs whose names contain it. For a single VM, it also shows the evidence.",
    )
    .sessionAction(async (session, search: string | undefined) => {
      let summary = "";
      const vms = await fetchAllPages(
        (pageToken) => {
          const maxInspectionAgeMs = pageToken ? LATER_PAGES_MS : 0;
          const request = { search, pageToken, maxInspectionAgeMs, consistency: session.consistency };
          return session.client.call("ProtectionService", "ListProtection", request, getCallLimits(session, INSPECTION_TIMEOUT_MS));
        },
        (page) => {
          ({ summary } = page);
          return page.vms;
        },
      );
      if (!session.isStructured) io.out(`${summary}\n\n`);
      await session.printList("VmProtection", vms, [
        { header: "VM", cell: ({ vm }) => vm },
        ...Object.values(ASPECTS).map((heading, i) => ({
          header: heading.toUpperCase(),
          cell: ({ checks }: VmProtection__Output) => formatCheck(io, checks[i]!),
        })),
        { header: "VDC", cell: ({ vdc }) => vdc, wide: true },
      ]);
      if (!session.isStructured) io.out(`${vms.length === 1 ? formatEvidence(io, vms[0]!) : ""}${formatGaps(vms)}${formatFindings(vms)}`);
    });
}

function formatCheck(io: Io, check: ProtectionCheck__Output): string {
  const { state, label, atMs } = check;
  const text = [atMs !== 0 && formatAgo(io, atMs), label].filter(Boolean).join(", ");
  return isGap(check) ? colorize(io, state === "error" ? "red" : "yellow", text) : text;
}

function formatAgo(io: Io, atMs: number): string {
  return `${formatDuration(Math.max(0, io.nowMs() - atMs))} ago`;
}

function formatEvidence(io: Io, { checks }: VmProtection__Output): string {
  const lines = checks.flatMap(({ aspect, evidence }) =>
    evidence === null ? [] : `  ${ASPECTS[aspect]}: ${describeEvidence(evidence)} ${formatAgo(io, evidence.atMs)}\n`,
  );
  return lines.length === 0 ? "" : `\nEvidence:\n${lines.join("")}`;
}

/** One paragraph for each finding. Its advice can involve a choice between losses, so that is left to `roost doctor`. */
function formatFindings(vms: readonly VmProtection__Output[]): string {
  const found = vms.flatMap(({ vm, checks }) =>
    checks.flatMap(({ findings, reason, remedies }) =>
      findings.map((finding) => ({ vm, ...finding, remedies: reason === "" && findings.length === 1 ? remedies : [] })),
    ),
  );
  const paragraphs = [...Map.groupBy(found, ({ label, title, message }) => (title === "" ? label : `${title}: ${message}`))].map(
    ([text, group]) => {
      const { title, remedies } = group[0]!;
      const fixes =
        remedies.map(formatRemedy).join(", or ") || `${title === "" ? "ask an admin to" : "for the steps,"} run \`roost doctor\``;
      return `\n${formatList([...new Set(group.map(({ vm }) => vm))])}: ${text}\n  Fix: ${fixes}\n`;
    },
  );
  return paragraphs.join("");
}

/** A finding says more than a reason without a remedy. */
function needsParagraph(check: ProtectionCheck__Output): boolean {
  return isGap(check) && check.reason !== "" && (check.findings.length === 0 || check.remedies.length > 0);
}

/** One paragraph for each reason, with the commands for the first VM that it applies to. */
function formatGaps(vms: readonly VmProtection__Output[]): string {
  const gaps = vms.flatMap(({ vm, checks }) => checks.filter(needsParagraph).map((check) => ({ vm, ...check })));
  const paragraphs = [...Map.groupBy(gaps, ({ reason, detail }) => (detail === "" ? reason : `${reason}: ${detail}`))].map(
    ([reason, group]) => {
      const fixes = group[0]!.remedies.map(formatRemedy).join(", or ") || "see `roost docs protection`";
      return `\n${formatList(group.map(({ vm }) => vm))}: ${reason}\n  Fix: ${fixes}\n`;
    },
  );
  return paragraphs.join("");
}

function formatRemedy({ command, arguments: words, options }: Remedy__Output): string {
  const flags = Object.entries(options).flatMap(([key, value]) => (value === "true" ? [`--${key}`] : [`--${key}`, value]));
  return `\`${["roost", command, ...[...words, ...flags].map(shellQuote)].join(" ")}\``;
}

export function addRecoveryPointsCommand(group: RoostCommand): void {
  group
    .command("recovery-points <vm>")
    .description("List the snapshots, backups and trash of a VM, newest first. The VM may have been deleted.")
    .addOptions(TIME_RANGE)
    .sessionAction(async (session, vm: string, options: TimeRangeOptions) => {
      const request = { vm, ...parseTimeRange(options, session.io.nowMs()), consistency: session.consistency };
      const points = await fetchAllPages(
        (pageToken) => session.call("ProtectionService", "ListRecoveryPoints", { ...request, pageToken }),
        (page) => page.points,
      );
      // Reports a mistyped name.
      if (points.length + request.sinceMs + request.untilMs === 0) await getObject(session, "vm", vm);
      await session.printList("RecoveryPoint", points, [
        { header: "TIME", cell: ({ atMs }) => formatTime(atMs) },
        { header: "KIND", cell: ({ kind }) => kind },
        { header: "ID", cell: ({ id }) => id },
        { header: "STATE", cell: ({ state }) => state },
        { header: "SIZE", cell: ({ sizeBytes }) => formatBytes(sizeBytes), right: true },
        { header: "DESCRIPTION", cell: ({ description }) => description },
      ]);
    });
}
