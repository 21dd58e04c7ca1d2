/** What the guest agent of a running VM does: passwords, keys, and file systems that stand still (docs/how-to/guests.md). */
import { invalid } from "../../../base/errors.ts";
import { parseDuration } from "../../../base/units.ts";
import type { RoostCommand } from "../../command.ts";
import type { Io } from "../../io.ts";
import { formatTime } from "../../output/time.ts";
import type { Session } from "../../client/session.ts";
import { readPassword } from "../access/login.ts";
import { readKeys } from "./create.ts";
import { defaultAccount } from "./ssh.ts";

const LOGIN = ["-l, --login <user>", "account in the guest (default: that of `roost vm ssh`)"] as const;

export function addGuestCommands(vm: RoostCommand, io: Io): void {
  vm.command("password <vm>")
    .description("set a password in a VM, by its guest agent; a script gives it on standard input")
    .option(...LOGIN)
    .sessionAction(async (session, name: string, { login }: { login?: string }) => {
      const user = login ?? (await resolveAccount(session, name));
      const password = await readPassword(io, `New password of ${user} in ${name}: `);
      if (io.askSecret !== null && (await io.askSecret("Once more: ")) !== password)
        throw invalid("", "the two are not the same", "nothing was changed");
      await session.call("GuestService", "SetGuestPassword", { vm: name, user, password });
      io.out(`${name}: password of ${user} set\n`);
    });

  vm.command("keys <vm> <file...>")
    .description("add public SSH keys to an account in a VM, by its guest agent")
    .option(...LOGIN)
    .option("--remove", "take these keys away")
    .sessionAction(async (session, name: string, files: string[], { login, remove = false }: { login?: string; remove?: boolean }) => {
      const sshKeys = await readKeys(session, files);
      const user = login ?? (await resolveAccount(session, name));
      await session.call("GuestService", "ChangeGuestKeys", { vm: name, user, sshKeys, remove });
      io.out(`${name}: ${sshKeys.length === 1 ? "key" : "keys"} ${remove ? "removed from" : "added to"} ${user}\n`);
    });

  vm.command("quiesce <vm>")
    .description("let the file systems of a VM stand still while your storage takes a snapshot, by its guest agent")
    .option("--for <duration>", "after this time they go on by themselves; at most 10m", "30s")
    .sessionAction(async ({ call }, name: string, options: { for: string }) => {
      const time = parseDuration(options.for);
      if (!time.ok || time.value <= 0) throw invalid("--for", `expected a duration such as 30s, not ${JSON.stringify(options.for)}`);
      const { untilMs } = await call("GuestService", "QuiesceVm", { vm: name, durationMs: time.value, requestId: io.newId() });
      io.out(`${name}: quiesced until ${formatTime(untilMs)}, or until: roost vm unquiesce ${name}\n`);
    });

  vm.command("unquiesce <vm>")
    .description("let the file systems of a VM go on; fails if they have not stood still until now")
    .sessionAction(async ({ call }, name: string) => {
      await call("GuestService", "UnquiesceVm", { vm: name });
      io.out(`${name}: its file systems go on\n`);
    });
}

async function resolveAccount(session: Session, name: string): Promise<string> {
  const user = await defaultAccount(session, name);
  if (user === null) throw invalid("--login", `expected an account, because roost knows none of ${name}`, "such as: --login root");
  return user;
}
