/** Confirmation prompts for destructive commands. */
import { invalid } from "../../base/errors.ts";
import { EXIT, Exit } from "../exit.ts";
import { type Io, isDryRun } from "../io.ts";

export const YES = ["-y, --yes", "Skip the confirmation prompt"] as const;

/** Returns once the user confirms or passed `--yes`. `losses` lists what would be lost; if it is empty, there is no prompt. */
export async function confirm(io: Io, losses: readonly string[], question: string, yes: boolean): Promise<void> {
  if (yes || isDryRun(io) || losses.length === 0) return;
  for (const line of losses) io.err(`${line}\n`);
  if (io.ask === null) throw invalid("--yes", "required when not running in a terminal", "nothing was changed; add `--yes` to confirm");
  const answer = (await io.ask(`${question} [y/N] `)).toLowerCase();
  if (answer === "y" || answer === "yes") return;
  io.err("Cancelled. Nothing was changed.\n");
  throw new Exit(io.signal.aborted ? EXIT.interrupted : EXIT.failed);
}
