/** A child process that exchanges lines of text with this one. */
import type { Socket } from "node:net";
import type { Confinement } from "./jail.ts";
import type { Command, NoPrivileges, Privileges } from "./privileges.ts";
import { killProcessGroup, lastOutputLine, spawnChild } from "./run.ts";

const MAX_STDERR_LENGTH = 2_000;
/** Reading pauses after a large chunk of error output, so that a flood slows down the child instead of this process. */
const FLOOD = { length: 4_096, pauseMs: 20 };
/** How long to read after the child has exited. A daemon that it started may keep the pipes open forever. */
const DRAIN_MS = 500;

export interface Coprocess {
  /** Undefined if it failed to start. */
  readonly pid: number | undefined;
  send(line: string): void;
  /** Also kills its children, unless they have left its process group. */
  kill(): void;
}

export interface CoprocessListener {
  onLine(line: string): void;
  /** Called once, with its last line of error output or else how it ended. */
  onExit(reason: string): void;
}

export interface CoprocessOptions {
  /** It is killed if it prints a longer line. */
  maxLineLength?: number;
  /** By default, this process can exit while the child is running. */
  keepsParentAlive?: boolean;
}

/** The child must exit when its standard input closes. */
export function startCoprocess<P extends Privileges = NoPrivileges>(
  program: Command<P>[0],
  args: readonly string[],
  listener: CoprocessListener,
  options: CoprocessOptions & Confinement<P> = {},
): Coprocess {
  const { maxLineLength = Infinity, keepsParentAlive = false } = options;
  const child = spawnChild(program, args, { ...options, stdin: "pipe" });
  const stdin = child.stdin as Socket;
  let output = "";
  let partial = "";
  const disconnect = (): void => [child.stdout, child.stderr].forEach((pipe) => pipe.destroy());
  const kill = (): void => {
    if (child.exitCode === null && child.signalCode === null) killProcessGroup(child.pid, "SIGKILL");
    disconnect();
  };
  child.stderr.setEncoding("utf8").on("data", (part: string) => {
    output = (output + part).slice(-MAX_STDERR_LENGTH);
    if (part.length < FLOOD.length) return;
    child.stderr.pause();
    setTimeout(() => child.stderr.resume(), FLOOD.pauseMs).unref();
  });
  child.stdout.setEncoding("utf8").on("data", (part: string) => {
    const lines = part.split("\n");
    lines[0] = partial + lines[0];
    if (lines.some((line) => line.length > maxLineLength)) {
      output = `it printed a line of more than ${maxLineLength} characters`;
      return kill();
    }
    partial = lines.pop() ?? "";
    for (const line of lines) listener.onLine(line);
  });
  child.on("error", (error) => (output = error.message));
  child.once("exit", () => {
    killProcessGroup(child.pid, "SIGKILL");
    setTimeout(disconnect, DRAIN_MS).unref();
  });
  child.once("close", (code, by) => listener.onExit(lastOutputLine(output) || (by === null ? `exit code ${code}` : `killed by ${by}`)));
  // Ignore EPIPE: `onExit` reports the failure.
  stdin.on("error", () => {});
  if (!keepsParentAlive) for (const handle of [child, stdin, child.stdout as Socket, child.stderr as Socket]) handle.unref();
  return { pid: child.pid, send: (line) => void stdin.write(`${line}\n`), kill };
}
