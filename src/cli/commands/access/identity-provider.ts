/** roost user provider …: the identity provider at which users may log in. */
import { invalid } from "../../../base/errors.ts";
import type { Provider__Output } from "../../../gen/roost/v1/user.ts";
import type { RoostCommand } from "../../command.ts";
import type { Io } from "../../io.ts";
import { printValue } from "../../output/format.ts";
import type { Session } from "../../client/session.ts";
import { formatFields } from "../../output/table.ts";

interface SetFlags {
  issuer: string;
  clientId: string;
  secretFile?: string;
  scope?: string;
  nameClaim?: string;
  grant: string[];
}

/** `groups=web:operator@web` */
function readRule(text: string): Provider__Output["rules"][number] {
  const [, claim = "", value = "", role = "", vdc = ""] = /^([^=]+)=(.+):([a-z]+)(?:@([a-z0-9-]+))?$/.exec(text) ?? [];
  if (claim === "")
    throw invalid(
      "--grant",
      `expected CLAIM=VALUE:ROLE or CLAIM=VALUE:ROLE@VDC, such as groups=web:operator@web, not ${JSON.stringify(text)}`,
    );
  return { claim, value, role, vdc };
}

async function show({ io, format, json }: Session, provider: Provider__Output | null): Promise<void> {
  if (format === "json" || format === "yaml") return await printValue(io, format, provider && json("Provider")(provider));
  if (provider === null) return io.out("no identity provider is set; roost user provider set --help\n");
  const rules = provider.rules.map(({ claim, value, role, vdc }): [string, string] => [
    `${claim}=${value}`,
    `${role}${vdc === "" ? "" : ` in vdc ${vdc}`}`,
  ]);
  io.out(
    formatFields([
      ["Issuer", provider.issuer],
      ["Client", `${provider.clientId}${provider.hasSecret ? "" : ", without a secret"}`],
      ["Scope", provider.scope],
      ["Name from", provider.nameClaim],
      ...rules,
    ]),
  );
}

export function addProviderCommands(user: RoostCommand, io: Io): void {
  const provider = user.command("provider").description("the identity provider (OpenID Connect) at which users may log in");
  provider
    .command("show")
    .description("the provider, and which claims give which role")
    .sessionAction(async (session) => show(session, (await session.call("UserService", "GetProvider", {})).provider));
  provider
    .command("set")
    .description("let users log in at this provider, with the roles that their claims give")
    .requiredOption("--issuer <url>", "the provider's URL")
    .requiredOption("--client-id <id>", "the id that the provider knows this cluster by")
    .requiredOption("--grant <claim=value:role...>", "who has this value in this claim gets the role; with @VDC in that vdc only")
    .option("--secret-file <file>", "the client's secret; - is standard input (default: as before, or none)")
    .option("--scope <text>", 'what to ask for (default "openid profile email")')
    .option("--name-claim <claim>", "the claim that becomes the user's name (default preferred_username)")
    .addHelpText(
      "after",
      `
At the provider, register http://127.0.0.1/done as an address to return to, with any port.

  roost user provider set --issuer https://id.example.org --client-id roost --secret-file secret.txt \\
    --scope "openid profile groups" --grant groups=vm-admins:admin groups=shop:operator@web
  roost login --browser
`,
    )
    .sessionAction(async (session, flags: SetFlags) => {
      const { issuer, clientId, secretFile, scope = "", nameClaim = "", grant } = flags;
      const secret = secretFile === undefined ? "" : secretFile === "-" ? await io.readStdin() : await io.readFile(secretFile);
      const provider = { issuer, clientId, scope, nameClaim, rules: grant.map(readRule) };
      const request = { provider, clientSecret: secret.trim(), requestId: io.newId() };
      await show(session, (await session.call("UserService", "SetProvider", request)).provider);
    });
  provider
    .command("unset")
    .description("nobody logs in there any more; sessions go on until they end, and the users stay")
    .sessionAction(async ({ call }) => {
      await call("UserService", "UnsetProvider", { requestId: io.newId() });
      io.out("no identity provider is set any more\n");
    });
}
