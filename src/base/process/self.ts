/** The current process: how it restarts itself, its name, its log, and how it exits. */
import { fstatSync, writeFileSync } from "node:fs";
import { execve } from "node:process";
import { ANY_ERRNO, ignoring } from "../failures.ts";
import { createLogger, type LogFields, type Logger, type LogLevel } from "../log.ts";
import { IS_BINARY } from "../version.ts";

/** True if this is the binary that npm has installed. */
export const IS_NPM_BINARY: boolean = IS_BINARY && process.execPath.endsWith("/node_modules/roost/dist/roost");

/** The command that starts roost: the binary alone, or else Node and the entry script. */
export function selfCommand(): [string, ...string[]] {
  const script = process.argv[1];
  return IS_BINARY || script === undefined ? [process.execPath] : [process.execPath, "--disable-warning=ExperimentalWarning", script];
}

/** @param name at most 15 characters; the command line stays as it is */
export function setProcessName(name: string): void {
  // The name is only cosmetic.
  ignoring(ANY_ERRNO, () => writeFileSync("/proc/self/comm", name));
}

// The process logs to standard error, which goes to a file or the journal.

export function createProcessLogger(level: LogLevel, component?: string, fields?: LogFields): Logger {
  const write = (line: string): void => void process.stderr.write(`${line}\n`);
  return createLogger({ level, nowMs: () => Date.now(), write, format: detectFormat(process.env) }, component, fields);
}

/** Text for the journal, which people read directly, and JSON elsewhere. `ROOST_LOG_FORMAT` overrides this. */
function detectFormat(env: NodeJS.ProcessEnv): "journal" | "json" {
  const wish = env["ROOST_LOG_FORMAT"];
  if (wish === "json" || wish === "text") return wish === "json" ? "json" : "journal";
  // systemd passes the device and inode of its stream. A child inherits the variable even if its stderr was redirected.
  const { dev, ino } = fstatSync(2);
  return env["JOURNAL_STREAM"] === `${dev}:${ino}` ? "journal" : "json";
}

/** Runs another binary of roost in this process, with the same arguments. */
export function replaceProgram(program: string): never {
  execve!(program, [program, ...process.argv.slice(2)], process.env as Record<string, string>);
  throw new Error("the process has been replaced");
}

const SHELL = "/bin/sh";

/**
 * Exits immediately. `process.exit` waits for threads that are in file calls, which never return on a dead mount or disk. Instead, this execs a
 * shell, which terminates all threads and then exits with the code.
 */
export function exitNow(code: number): never {
  execve!(SHELL, [SHELL, "-c", `exit ${code}`], {});
  throw new Error("the process has exited");
}
