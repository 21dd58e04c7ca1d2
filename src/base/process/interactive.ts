/** Programs that a person uses at the terminal of this process, such as an editor. */
import { spawn } from "node:child_process";
import { precondition } from "../errors.ts";

/** Runs a program until the person leaves it. Returns its exit code, or as a shell does 128 and more if a signal ended it. */
export async function runInteractive([program, ...args]: readonly [string, ...string[]]): Promise<number> {
  const child = spawn(program, args, { stdio: "inherit" });
  // The terminal sends Ctrl-C to both processes. SIGTERM comes to this one only.
  const passOn = (): void => void child.kill("SIGTERM");
  process.on("SIGTERM", passOn);
  return await new Promise<number>((resolve, reject) => {
    child.once("error", reject);
    child.once("exit", (code) => resolve(code ?? SIGNAL_EXIT_BASE));
  }).finally(() => process.off("SIGTERM", passOn));
}

const SIGNAL_EXIT_BASE = 128;

/**
 * Runs a program with one more argument until the person leaves it.
 * @param command may have arguments, such as `code --wait`. So a shell reads it, as git does with the same variables.
 */
export async function runInteractiveWith(command: string, argument: string): Promise<void> {
  const code = await runInteractive(["/bin/sh", "-c", `${command} "$1"`, "sh", argument]);
  if (code === 0) return;
  throw precondition(`${command} ${code === SIGNAL_EXIT_BASE ? "was killed by a signal" : `exited with code ${code}`}`);
}
