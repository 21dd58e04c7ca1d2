/** Streams a long-running program's output line by line. For programs that run to completion, see run.ts. */
import { createInterface } from "node:readline";
import { unavailable } from "../errors.ts";
import type { Confinement } from "./jail.ts";
import type { Command, NoPrivileges, Privileges } from "./privileges.ts";
import { describeExit, killProcessGroup, lastOutputLine, spawnChild } from "./run.ts";

const MAX_STDERR_LENGTH = 2_000;

/**
 * Kills the program when the caller stops iterating or the signal aborts.
 * @throws RoostError `unavailable` if it cannot be started, or fails
 */
export async function* streamLines<P extends Privileges = NoPrivileges>(
  program: Command<P>[0],
  args: readonly string[],
  options: Confinement<P> & { signal: AbortSignal },
): AsyncGenerator<string> {
  const { signal } = options;
  const child = spawnChild(program, args, options);
  let output = "";
  child.stderr.on("data", (part: Buffer) => (output = (output + part.toString("utf8")).slice(-MAX_STDERR_LENGTH)));
  const ended = new Promise<string | null>((resolve) => {
    child.once("error", (error) => resolve(error.message));
    child.once("close", (code, by) =>
      resolve(code === 0 || signal.aborted ? null : lastOutputLine(output) || `it ${describeExit(code, by)}`),
    );
  });
  const end = (): void => killProcessGroup(child.pid, "SIGTERM");
  signal.addEventListener("abort", end, { once: true });
  try {
    yield* createInterface({ input: child.stdout, crlfDelay: Infinity });
    const problem = await ended;
    if (problem !== null) throw unavailable("program-failed", `${program}: ${problem}`);
  } finally {
    signal.removeEventListener("abort", end);
    if (child.exitCode === null) end();
  }
}
