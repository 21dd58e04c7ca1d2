/** Commander's `Command`, extended with actions that call the cluster. */
import { Command } from "commander";
import type { Io } from "./io.ts";
import { type Format, parseFormat } from "./output/format.ts";
import { type GlobalOptions, type Session, withSession } from "./client/session.ts";

export class RoostCommand extends Command {
  readonly #io: Io;

  constructor(io: Io, name?: string) {
    super(name);
    this.#io = io;
  }

  override createCommand(name?: string): RoostCommand {
    return new RoostCommand(this.#io, name);
  }

  /** The format selected with `-o`. */
  outputFormat(): Format {
    return parseFormat(this.optsWithGlobals<GlobalOptions>().output);
  }

  addOptions(options: readonly (readonly [flags: string, description: string])[]): this {
    for (const option of options) this.option(...option);
    return this;
  }

  /** Like `action`, but `run` receives an open session as its first argument. */
  sessionAction<Args extends unknown[]>(run: (session: Session, ...args: Args) => Promise<void>, { votersOnly = false } = {}): this {
    return this.action((...args) => withSession(this.#io, this, (session) => run(session, ...(args as Args)), { votersOnly }));
  }
}

/** For `sessionAction` of commands that send or receive a secret. A non-voter is less trusted, and could record it. */
export const VOTERS_ONLY = { votersOnly: true };
