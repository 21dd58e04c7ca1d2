/** The current process: how it restarts itself, its name, its log, and how it exits. */
import { fstatSync, writeFileSync } from "node:fs";
import { execve } from "node:process";
import { createLogger, type LogFields, type Logger, type LogLevel } from "../log.ts";
import { IS_BINARY } from "../version.ts";

/** The program, and what comes before roost's own arguments: nothing for the binary, Node's script if the sources are run directly. */
export function selfCommand(): [string, ...string[]] {
  const script = process.argv[1];
  return IS_BINARY || script === undefined ? [process.execPath] : [process.execPath, "--disable-warning=ExperimentalWarning", script];
}

/** @param name at most 15 characters; the command line stays as it is */
export function setProcessName(name: string): void {
  try {
    writeFileSync("/proc/self/comm", name);
  } catch {
    // Only people would miss it.
  }
}

// The log of this process: its standard error, which leads to a file or to the journal.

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

// Ends a process in which file calls may hang.

const SHELL = "/bin/sh";

/**
 * Ends the process at once. `process.exit` would first wait for all threads with file calls, and a call on a dead mount or disk never returns.
 * So a shell takes the place of this process, which ends all its threads, and ends with the code.
 */
export function exitNow(code: number): never {
  execve!(SHELL, [SHELL, "-c", `exit ${code}`], {});
  throw new Error("the process has exited");
}
