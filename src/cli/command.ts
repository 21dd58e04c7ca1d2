/** Commander's `Command`, extended with actions that call the cluster. */
import { Command } from "commander";
import type { Io } from "./io.ts";
import { type Session, withSession } from "./session.ts";

export class RoostCommand extends Command {
  readonly #io: Io;

  constructor(io: Io, name?: string) {
    super(name);
    this.#io = io;
  }

  override createCommand(name?: string): RoostCommand {
    return new RoostCommand(this.#io, name);
  }

  /** Like `action`, but `run` gets an open session before the arguments, the options and the command. */
  sessionAction<Args extends unknown[]>(run: (session: Session, ...args: Args) => Promise<void>, { votersOnly = false } = {}): this {
    return this.action((...args) => withSession(this.#io, this, (session) => run(session, ...(args as Args)), { votersOnly }));
  }
}
