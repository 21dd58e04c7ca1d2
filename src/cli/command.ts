/** Commander's `Command`, extended with actions that call the cluster. */
import { Command, type Option } from "commander";
import type { Io } from "./io.ts";
import { type Format, parseFormat } from "./output/format.ts";
import { type GlobalOptions, type Session, withSession } from "./client/session.ts";
import { invalid } from "../base/errors.ts";
import type { OptionRow } from "../base/text/option-values.ts";
import { FieldOption } from "./flag-names.ts";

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

  /** Commander would keep only the last of several values, and drop the others without a word. */
  override addOption(option: Option): this {
    const name = option.attributeName();
    const rejectSecondValue = (value: string | null): void => {
      const first: unknown = this.getOptionValue(name);
      if (this.getOptionValueSource(name) !== "cli" || typeof first !== "string" || first === value) return;
      throw invalid(option.long ?? name, "takes one value, but was given more than once");
    };
    this.on(`option:${option.name()}`, rejectSecondValue);
    // `--no-wait` makes waiting the default, even if the command gets `--wait` later.
    if (option.negate && !this.options.some((other) => other.attributeName() === name))
      this.setOptionValueWithSource(name, true, "default");
    return super.addOption(option);
  }

  /** `OptionValues` is the type of what the action then receives. */
  addOptions(options: readonly OptionRow[]): this {
    for (const [flags, description, field] of options)
      this.addOption(field === undefined ? this.createOption(flags, description) : new FieldOption(field, flags, description));
    return this;
  }

  /** An option that collects one value each time it is given. Unlike `<value...>`, it does not swallow the arguments after it. */
  repeatableOption(flags: string, description: string): this {
    return this.option(flags, description, (value: string, earlier: string[] | undefined) => [...(earlier ?? []), value]);
  }

  /** Like `action`, but `run` receives an open session as its first argument. */
  sessionAction<Args extends unknown[]>(run: (session: Session, ...args: Args) => Promise<void>, { votersOnly = false } = {}): this {
    return this.action((...args) => withSession(this.#io, this, (session) => run(session, ...(args as Args)), { votersOnly }));
  }
}

/** For `sessionAction` of commands that send or receive a secret. A non-voter is less trusted, and could record it. */
export const VOTERS_ONLY = { votersOnly: true };
