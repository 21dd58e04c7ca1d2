/** roost audit log: who did what, and what was refused. */
import { setTimeout as sleep } from "node:timers/promises";
import type { AuditEntry__Output } from "../../../gen/roost/v1/audit.ts";
import { asRoostError, invalid, isRetryable } from "../../../base/errors.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import { type Io, colorize } from "../../io.ts";
import { parseTime, formatTime } from "../../output/time.ts";
import { type Column, isHumanFormat, printLine } from "../../output/format.ts";
import type { Session } from "../../client/session.ts";

const FOLLOW_MS = 2_000;
const DEFAULT_LIMIT = 100;

const COLUMNS: Column<AuditEntry__Output>[] = [
  { header: "TIME", cell: (row) => formatTime(row.atMs) },
  { header: "WHO", cell: (row) => row.actor.replace(/^user:/, "") },
  { header: "FROM", cell: (row) => row.from },
  { header: "ACTION", cell: (row) => row.action },
  { header: "ABOUT", cell: (row) => row.subject },
  { header: "RESULT", cell: formatResult },
  { header: "NODE", cell: (row) => row.node, wide: true },
  { header: "REVISION", cell: (row) => (row.revision === 0 ? "" : String(row.revision)), right: true, wide: true },
];

function formatResult({ result: done, error: refused }: AuditEntry__Output): string {
  return refused === "" ? done : `refused: ${refused}`;
}

interface AuditFilter {
  user: string;
  sinceMs: number;
  limit: number;
}

/** What a node has that does not answer is missing, and is said to be. */
async function fetchEntries({ call, io }: Session, wanted: AuditFilter, known: Set<string>): Promise<AuditEntry__Output[]> {
  const { entries, unreachableNodes } = await call("AuditService", "ListAuditEntries", wanted);
  for (const { node, reason } of unreachableNodes) {
    if (known.has(node)) continue;
    known.add(node);
    io.err(`${colorize(io, "yellow", "warning:", "err")} the logins and refused calls of node ${node} are missing: ${reason}\n`);
  }
  return entries;
}

export function addAuditLog(audit: RoostCommand, io: Io): void {
  audit
    .command("log")
    .description("changes, logins, issued certificates, state backups and refused calls: who, from where, what, with which result")
    .option("--user <user>", "only what this user did, also with his tokens")
    .option("--since <time>", "only after this time: a time as tables print it, or how long ago, such as 2h")
    .option("--limit <n>", `the newest ones only (default ${DEFAULT_LIMIT}, at most 1000)`)
    .option("-f, --follow", "go on with what comes")
    .sessionAction(async (session, options: { user?: string; since?: string; limit?: string; follow?: boolean }) => {
      const limit = Number(options.limit ?? DEFAULT_LIMIT);
      if (!Number.isSafeInteger(limit) || limit < 1) throw invalid("--limit", "expected a number from 1 to 1000");
      const sinceMs = options.since === undefined ? 0 : parseTime("--since", options.since, io.nowMs());
      const wanted = { user: options.user ?? "", sinceMs, limit };
      const silent = new Set<string>();
      const first = await fetchEntries(session, wanted, silent);
      if (options.follow !== true) return await session.printList("AuditEntry", first, COLUMNS);
      await follow(session, wanted, first, silent);
    });
}

/** Each entry once, though two may have the same time. */
async function follow(session: Session, wanted: AuditFilter, first: AuditEntry__Output[], silent: Set<string>): Promise<void> {
  const { io } = session;
  let shown = new Set<string>();
  let entries = first;
  for (let { sinceMs } = wanted; !io.signal.aborted;) {
    const keys = entries.map((entry) => JSON.stringify(entry));
    entries.forEach((entry, i) => {
      if (shown.has(keys[i] ?? "")) return;
      if (!isHumanFormat(session.format)) return printLine(io, session.json("AuditEntry")(entry));
      const { atMs, actor, from, action, subject } = entry;
      io.out(
        `${[formatTime(atMs), actor.replace(/^user:/, ""), from, action, subject, formatResult(entry)].filter((text) => text !== "").join("  ")}\n`,
      );
    });
    // Clocks of nodes differ a little: what comes late is looked for as well.
    sinceMs = Math.max(sinceMs, (entries.at(-1)?.atMs ?? 0) - 10_000);
    shown = new Set([...shown, ...keys].slice(-2_000));
    // An interrupt ends the pause.
    await sleep(FOLLOW_MS, undefined, { signal: io.signal }).catch(() => {});
    if (io.signal.aborted) break;
    entries = await fetchEntries(session, { ...wanted, sinceMs, limit: 1_000 }, silent).catch((thrown: unknown) => {
      // The node that answered is gone, and another one answers soon.
      if (isRetryable(asRoostError(thrown).fault)) return [];
      throw thrown;
    });
  }
  throw new Exit(EXIT.interrupted);
}
