/** The log of this process: its standard error, which leads to a file or to the journal. */
import { fstatSync } from "node:fs";
import { createLogger, type LogFields, type Logger, type LogLevel } from "../log.ts";

export function createProcessLogger(level: LogLevel, component?: string, fields?: LogFields): Logger {
  const write = (line: string): void => void process.stderr.write(`${line}\n`);
  return createLogger({ level, nowMs: () => Date.now(), write, format: detectFormat(process.env) }, component, fields);
}

/** Texts in the journal, because people read it as it is. Elsewhere JSON. `ROOST_LOG_FORMAT` says otherwise. */
function detectFormat(env: NodeJS.ProcessEnv): "journal" | "json" {
  const wish = env["ROOST_LOG_FORMAT"];
  if (wish === "json" || wish === "text") return wish === "json" ? "json" : "journal";
  // systemd names the device and inode of the stream that it gave. A program that was started from there may have another one by now.
  const { dev, ino } = fstatSync(2);
  return env["JOURNAL_STREAM"] === `${dev}:${ino}` ? "journal" : "json";
}
