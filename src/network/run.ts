/** Runs the host's networking tools. */
import { runProgram } from "../base/process/run.ts";
import { findPackage } from "./required-programs.ts";

const TIMEOUT_MS = 10_000;
/** A host with a thousand VMs has as many interfaces, and `ip` prints 2 KiB about each. */
const MAX_OUTPUT_BYTES = 64 * 2 ** 20;

/**
 * Returns the program's output.
 * @param what the activity that errors name: `configuring networks`
 * @param enter a command prefix that enters a network namespace
 */
export async function runNetworkTool(
  what: string,
  enter: readonly string[],
  [program = "", ...args]: readonly string[],
  input?: string,
): Promise<string> {
  const [first = "", ...rest] = [...enter, program, ...args];
  const packageName = findPackage(program);
  const { stdout } = await runProgram(first, rest, {
    what: `${what} (${program})`,
    timeoutMs: TIMEOUT_MS,
    maxBytes: MAX_OUTPUT_BYTES,
    ...(packageName !== undefined && { package: packageName }),
    ...(input !== undefined && { input }),
  });
  return stdout;
}
