/** Structured logging, one JSON object per line. Never put secrets in fields. */
import { formatJournalLine } from "./log-format.ts";
import { sanitize, sanitizeJson } from "./text/sanitize.ts";

export type LogLevel = "debug" | "info" | "warn" | "error";
export type LogFields = Record<string, string | number | boolean | null | undefined>;

export interface Logger {
  debug(message: string, fields?: LogFields): void;
  info(message: string, fields?: LogFields): void;
  warn(message: string, fields?: LogFields): void;
  error(message: string, fields?: LogFields): void;
  /** A logger with the same sink, whose lines also have this component name (`raft`, `agent`) and these fields. */
  child(component: string, fields?: LogFields): Logger;
}

const LEVEL_ORDER: Record<LogLevel, number> = { debug: 0, info: 1, warn: 2, error: 3 };

export interface LogOptions {
  level: LogLevel;
  /** Takes one finished line without its newline. */
  write: (line: string) => void;
  /** Wall clock in ms, for the time stamp only. */
  nowMs: () => number;
  /** Default: `json`. */
  format?: "json" | "journal";
}

/** Lines per message and period. Further lines are dropped, and the next one that is written reports how many. */
const RATE_LIMIT_LINES = 20;
const RATE_LIMIT_PERIOD_MS = 10_000;
/** Maximum number of distinct messages tracked. Messages are constants, so this should never be reached. */
const MAX_BUCKETS = 2_000;

interface RateBucket {
  sinceMs: number;
  lines: number;
  left: number;
}

export function createLogger(options: LogOptions, component = "roost", base: LogFields = {}): Logger {
  return buildLogger(options, component, base, new Map());
}

function buildLogger(options: LogOptions, component: string, base: LogFields, kinds: Map<string, RateBucket>): Logger {
  const emit = (level: LogLevel, message: string, fields: LogFields | undefined): void => {
    if (LEVEL_ORDER[level] < LEVEL_ORDER[options.level]) return;
    const nowMs = options.nowMs();
    const left = level === "debug" ? 0 : countSuppressed(kinds, `${component} ${message}`, nowMs);
    if (left === null) return;
    const more = left === 0 ? {} : { leftOut: left };
    const record = { time: new Date(nowMs).toISOString(), level, component, message, ...base, ...fields, ...more };
    options.write(options.format === "journal" ? sanitize(formatJournalLine(record)) : sanitizeJson(JSON.stringify(record)));
  };
  return {
    debug: (message, fields) => emit("debug", message, fields),
    info: (message, fields) => emit("info", message, fields),
    warn: (message, fields) => emit("warn", message, fields),
    error: (message, fields) => emit("error", message, fields),
    child: (name, fields) => buildLogger(options, name, { ...base, ...fields }, kinds),
  };
}

/** The number of suppressed lines before this one, or null if this one is suppressed too. */
function countSuppressed(kinds: Map<string, RateBucket>, key: string, nowMs: number): number | null {
  const known = kinds.get(key);
  // The wall clock may have been set back.
  if (known !== undefined && Math.abs(nowMs - known.sinceMs) < RATE_LIMIT_PERIOD_MS) {
    if (known.lines < RATE_LIMIT_LINES) {
      known.lines++;
      return 0;
    }
    known.left++;
    return null;
  }
  if (kinds.size >= MAX_BUCKETS) kinds.clear();
  kinds.set(key, { sinceMs: nowMs, lines: 1, left: 0 });
  return known?.left ?? 0;
}

/** A logger that drops everything, for tests. */
export const silentLogger: Logger = createLogger({ level: "error", write: () => {}, nowMs: () => 0 });
