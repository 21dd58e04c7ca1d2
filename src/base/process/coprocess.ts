/** A child process that exchanges lines of text with this one. */
import { spawn } from "node:child_process";
import type { Socket } from "node:net";
import { createInterface } from "node:readline";
import { cleanEnvironment, lastOutputLine } from "./run.ts";

const MAX_STDERR_LENGTH = 2_000;

export interface Coprocess {
  send(line: string): void;
  kill(): void;
}

export interface CoprocessListener {
  onLine(line: string): void;
  /** Called once, with its last line of error output or else how it ended. */
  onExit(reason: string): void;
}

/** The child does not keep this process alive. It must exit when its standard input closes. */
export function startCoprocess(program: string, args: readonly string[], listener: CoprocessListener): Coprocess {
  const child = spawn(program, args, { cwd: "/", env: cleanEnvironment(), stdio: "pipe" });
  let output = "";
  child.stderr.on("data", (part: Buffer) => (output = (output + part.toString("utf8")).slice(-MAX_STDERR_LENGTH)));
  createInterface({ input: child.stdout, crlfDelay: Infinity }).on("line", (line) => listener.onLine(line));
  child.on("error", (error) => (output = error.message));
  child.once("close", (code, by) => listener.onExit(lastOutputLine(output) || (by === null ? `exit code ${code}` : `killed by ${by}`)));
  // Ignore EPIPE: `onExit` reports the failure.
  child.stdin.on("error", () => {});
  for (const handle of [child, child.stdin as Socket, child.stdout as Socket, child.stderr as Socket]) handle.unref();
  return { send: (line) => void child.stdin.write(`${line}\n`), kill: () => void child.kill("SIGKILL") };
}
