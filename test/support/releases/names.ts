/** The names that users' scripts and files rely on, beyond those in proto/. */
import type { Command } from "commander";
import { errorCodesPage } from "../../../scripts/docs/error-codes.ts";
import { type MethodRule, METHODS } from "../../../src/api/methods.ts";
import { EXIT, EXIT_BY_KIND } from "../../../src/cli/exit.ts";
import { buildProgram } from "../../../src/cli/program.ts";
import { CONFIG_KEYS, fileKey } from "../../../src/model/node/config.ts";
import { SETTING_KEYS } from "../../../src/model/settings.ts";

/** One line for each, sorted. */
export async function listPublicNames(): Promise<string[]> {
  const program = await buildProgram({ io: { out() {}, err() {} } as never, handlers: {} as never, listDir: async () => [] });
  const methods = Object.values(METHODS).flatMap((service) => Object.entries<MethodRule>(service));
  const errors = [...errorCodesPage().matchAll(/^\| `([a-z0-9-]+)` \| ([A-Z_, ]+) \|/gm)];
  return [
    ...listCommands(program, "roost"),
    ...methods.flatMap(([name, { rest }]) => (rest ? `route ${rest} ${name}` : [])),
    ...errors.flatMap(([, code, reasons = ""]) => reasons.split(", ").map((reason) => `error ${code} ${reason}`)),
    ...Object.entries(EXIT).map(([meaning, code]) => `exit ${code} for ${meaning}`),
    ...Object.entries(EXIT_BY_KIND).map(([kind, code]) => `exit ${code} for an error of kind ${kind}`),
    ...SETTING_KEYS.map((key) => `setting ${key}`),
    ...CONFIG_KEYS.map((key) => `option ${fileKey(key)}`),
  ].toSorted();
}

function listCommands(command: Command, path: string): string[] {
  // Hidden flags count too: the help leaves out those that many commands share, such as `--data`.
  const flags = command.options.flatMap(({ long, short }) => [long ?? [], short ?? []].flat());
  return [
    path,
    ...flags.map((flag) => `${path} ${flag}`),
    ...command.commands.flatMap((one) => one.aliases().map((alias) => `${path} ${alias}`)),
    ...command.commands.flatMap((one) => listCommands(one, `${path} ${one.name()}`)),
  ];
}
