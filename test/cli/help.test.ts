/** The help pages stay short enough to scan. */
import type { Command } from "commander";
import t from "tap";
import { buildProgram } from "../../src/cli/program.ts";
import { cliHost } from "../support/api/cli.ts";

const cli = await cliHost(1);
t.teardown(() => cli.close());
const program = await buildProgram({ io: cli.io, handlers: {} as never, listDir: async () => [] });
const help = async (line: string): Promise<string> => (await cli.run(line.split(" "))).out;
const listVisible = (command: Command): Command[] => command.createHelp().visibleCommands(command);

for (const [short, all, command] of [
  ["--help", "help --all", program],
  ["vm --help", "help vm --all", program.commands.find((one) => one.name() === "vm")!],
] as const) {
  t.test(`roost ${short} fits 60 lines of 80 columns, and roost ${all} lists every command in a group`, async (t) => {
    const page = await help(short);
    const fullPage = await help(all);
    t.ok(page.split("\n").length <= 60, page);
    t.same(
      `${page}${fullPage}`.split("\n").filter((line) => line.length > 80),
      [],
    );
    for (const example of ["image import", "vm create web1 --image", "vm ssh"]) t.match(page, `roost ${example}`);
    const listMissing = (text: string): Command[] => listVisible(command).filter((one) => !text.includes(`\n  ${one.name()}  `));
    t.not(listMissing(page).length, 0, "rare commands are hidden");
    t.equal(listMissing(fullPage).length, 0);
    t.notMatch(fullPage, "Other commands:", "add new commands to src/cli/command-groups.ts");
  });
}

t.test("every summary fits one line, starts with a capital letter and has no period", async (t) => {
  const listBad = (group: Command): string[] => {
    const commands = listVisible(group);
    const width = 80 - 4 - Math.max(...commands.map((one) => one.name().length));
    return commands.flatMap((one) => {
      const summary = one.summary() || one.description();
      const isGood = summary.length <= width && /^[A-Z].*[^.]$/.test(summary);
      return [...(isGood ? [] : [`${group.name()} ${one.name()}: ${summary}`]), ...listBad(one)];
    });
  };
  t.same(listBad(program), []);
});
