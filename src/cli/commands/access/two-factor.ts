/** roost user totp: two-factor authentication for password logins. */
import { invalid } from "../../../base/errors.ts";
import { type RoostCommand, VOTERS_ONLY } from "../../command.ts";
import type { Io } from "../../io.ts";

type Ask = NonNullable<Io["ask"]>;

function requireTerminal({ ask, askSecret }: Io): { ask: Ask; askSecret: Ask } {
  if (ask === null || askSecret === null)
    throw invalid("", "this command asks for your password and a code, so it needs a terminal", "run it in a terminal, or use the web UI");
  return { ask, askSecret };
}

export function addTotpCommands(user: RoostCommand, io: Io): void {
  const totp = user.command("totp").description("Manage two-factor authentication for password logins");
  totp
    .command("enable")
    .description("Require a code from an authenticator app when you log in")
    .sessionAction(async ({ call }) => {
      io.dryRun?.()?.skip("enable two-factor authentication");
      const { ask, askSecret } = requireTerminal(io);
      const { secret, uri } = await call("UserService", "CreateTotpSecret", {});
      const password = await askSecret("Password: ");
      const { renderUnicodeCompact } = await import("uqr");
      io.err(`\nScan this QR code with your authenticator app:\n\n${renderUnicodeCompact(uri, { border: 2 })}\n\n`);
      io.err(`Or enter the setup key by hand: ${secret}\n\n`);
      const code = await ask("Code from the app: ");
      const { recoveryCodes } = await call("UserService", "EnableTotp", { secret, code, password });
      io.err("Two-factor authentication is enabled, and your other sessions have ended.\n");
      io.err("Store these recovery codes in a safe place. Each works only once, and they will not be shown again:\n\n");
      io.out(`${recoveryCodes.join("\n")}\n`);
    }, VOTERS_ONLY);
  totp
    .command("disable [user]")
    .description("Disable two-factor authentication for a user")
    .sessionAction(async ({ call }, name: string | undefined) => {
      const { user: found } = await call("UserService", "GetUser", { user: name ?? "" });
      const { name: whose = "", hasTotp = false } = found ?? {};
      if (!hasTotp) return io.out(`${whose}: two-factor authentication is not enabled\n`);
      const caller = await call("UserService", "GetCaller", {});
      const terminal = whose === caller.name ? requireTerminal(io) : null;
      const password = (await terminal?.askSecret("Password: ")) ?? "";
      const code = (await terminal?.ask("Authentication code or recovery code: ")) ?? "";
      await call("UserService", "DisableTotp", { user: whose, password, code });
      io.out(`${whose}: two-factor authentication disabled\n`);
    }, VOTERS_ONLY);
}
