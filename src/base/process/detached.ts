/** Starts a process that outlives this one: the agent of `roost up`, and its keeper. */
import { spawn } from "node:child_process";
import { closeSync, openSync } from "node:fs";
import { confine, type Confinement } from "./jail.ts";
import { withoutOomProtection } from "./priority.ts";
import type { Command, NoPrivileges, Privileges } from "./privileges.ts";
import { describeExit } from "./run.ts";

export interface DetachedProcess {
  /** Describes how the process exited; null while it is running. */
  exitReason(): string | null;
}

/** Its output is appended to the log file: a pipe would break when this process ends. */
export function startDetached<P extends Privileges = NoPrivileges>(
  words: Command<P>,
  options: Confinement<P> & { logPath: string },
): DetachedProcess & { pid: number | undefined } {
  const { command, cwd, env } = confine(words, options);
  const log = openSync(options.logPath, "a", 0o600);
  const child = withoutOomProtection(() => spawn(command[0], command.slice(1), { detached: true, stdio: ["ignore", log, log], cwd, env }));
  closeSync(log);
  let ended: string | null = null;
  child.once("exit", (code, signal) => (ended ??= describeExit(code, signal)));
  child.once("error", (error) => (ended = `failed to start: ${error.message}`));
  child.unref();
  return { pid: child.pid, exitReason: () => ended };
}
