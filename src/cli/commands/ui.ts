/** roost ui: a link that opens the web page, logged in as the caller. */
import type { Command } from "commander";
import type { Io } from "../io.ts";
import { isForPeople, printValue } from "../output.ts";
import { withSession } from "../session.ts";

export function addUiCommand(program: Command, io: Io): void {
  program
    .command("ui")
    .description("print a link that opens the web page, logged in as you; it works once, and also without a quorum")
    .option("--print", "print the link only")
    .action(({ print = false }: { print?: boolean }, command: Command) =>
      withSession(io, command, async ({ client, limits, format }) => {
        const { url, expiresAtMs } = await client.call("UserService", "CreateLoginLink", {}, limits);
        if (!isForPeople(format)) return await printValue(io, format, { url, expiresAtMs });
        if (!print) io.err("Open this link within a minute. It works once:\n");
        io.out(`${url}\n`);
      }),
    );
}
