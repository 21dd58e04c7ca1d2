/** roost ui: a link that opens the web page, logged in as the caller. */
import type { RoostCommand } from "../command.ts";
import type { Io } from "../io.ts";
import { isHumanFormat, printValue } from "../output.ts";

export function addUiCommand(program: RoostCommand, io: Io): void {
  program
    .command("ui")
    .description("print a link that opens the web page, logged in as you; it works once, and also without a quorum")
    .option("--print", "print the link only")
    .sessionAction(async ({ call, format }, { print = false }: { print?: boolean }) => {
      const { url, expiresAtMs } = await call("UserService", "CreateLoginLink", {});
      if (!isHumanFormat(format)) return await printValue(io, format, { url, expiresAtMs });
      if (!print) io.err("Open this link within a minute. It works once:\n");
      io.out(`${url}\n`);
    });
}
