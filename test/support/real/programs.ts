/** Programs that a test runs for itself, which need the machine's files. */
import type { Confinement } from "../../../src/base/process/jail.ts";
import { PRIVILEGES } from "../../../src/base/process/privileges.ts";
import { type RunLimit, type RunOptions, type RunResult, runProgram } from "../../../src/base/process/run.ts";

export const UNCONFINED = { privileges: PRIVILEGES.hook };

export function runUnconfined(
  program: string,
  args: readonly string[],
  options: RunOptions & RunLimit & Pick<Confinement, "cwd" | "env">,
): Promise<RunResult> {
  return runProgram(program, args, { ...options, ...UNCONFINED });
}
