/** Asks before something is destroyed. */
import { invalid } from "../../base/errors.ts";
import { EXIT, Exit } from "../exit.ts";
import { type Io, isDryRun } from "../io.ts";

export const YES = ["-y, --yes", "do not ask for a confirmation; needed in scripts"] as const;

/** Returns once the user confirms or passed `--yes`. `losses` lists what would be lost; if it is empty, there is no prompt. */
export async function confirm(io: Io, losses: readonly string[], question: string, yes: boolean): Promise<void> {
  if (yes || isDryRun(io) || losses.length === 0) return;
  for (const line of losses) io.err(`${line}\n`);
  if (io.ask === null)
    throw invalid(
      "--yes",
      "is needed, because there is no terminal to ask on",
      "nothing was done; use --yes to do it without a confirmation",
    );
  const answer = (await io.ask(`${question} [y/N] `)).toLowerCase();
  if (answer === "y" || answer === "yes") return;
  io.err("nothing was done\n");
  throw new Exit(io.signal.aborted ? EXIT.interrupted : EXIT.failed);
}
