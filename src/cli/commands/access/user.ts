/** roost user …: who may do what, and with which tokens. */
import { invalid } from "../../../base/errors.ts";
import { formatCount } from "../../../base/text/plural.ts";
import { formatExpiry, parseDuration } from "../../../base/units.ts";
import type { Grants__Output, User__Output, UserToken__Output } from "../../../gen/roost/v1/user.ts";
import type { RoostCommand } from "../../command.ts";
import { serializeContext } from "../../client/context.ts";
import type { Io } from "../../io.ts";
import { formatTime } from "../../output/time.ts";
import { type Column, printValue } from "../../output/format.ts";
import { addProviderCommands } from "./identity-provider.ts";
import { addPasswordCommand } from "./login.ts";
import { addTotpCommands } from "./two-factor.ts";
import { forEachItem, type Session } from "../../client/session.ts";
import { formatFields, formatTable } from "../../output/table.ts";

interface RoleFlags {
  role?: string;
  vdc?: string[];
}

const ROLE = ["--role <role>", "viewer, operator or admin, in the whole cluster"] as const;
const VDC = ["--vdc <name=role...>", "a role in one vdc"] as const;

function parseGrants({ role = "", vdc = [] }: RoleFlags): { role: string; vdcs: Record<string, string> } {
  const vdcs = vdc.map((text) => {
    const [name = "", its = "", more] = text.split("=");
    if (name === "" || its === "" || more !== undefined)
      throw invalid("--vdc", `expected NAME=ROLE, such as web=operator, not ${JSON.stringify(text)}`);
    return [name, its];
  });
  return { role, vdcs: Object.fromEntries(vdcs) as Record<string, string> };
}

function formatGrants(grants: Grants__Output | null): string {
  const { role = "", vdcs = {} } = grants ?? {};
  return [...(role === "" ? [] : [role]), ...Object.entries(vdcs).map(([vdc, its]) => `${vdc}=${its}`)].join(", ");
}

const COLUMNS: Column<User__Output>[] = [
  { header: "NAME", cell: (user) => user.name },
  { header: "ROLE", cell: (user) => user.grants?.role ?? "" },
  { header: "VDCS", cell: ({ grants }) => formatGrants({ role: "", vdcs: grants?.vdcs ?? {} }) },
  { header: "TOKENS", cell: (user) => String(user.tokens.length), right: true },
  { header: "DESCRIPTION", cell: (user) => user.description },
  { header: "ID", cell: (user) => user.id, wide: true },
];

function tokenColumns(nowMs: number): Column<UserToken__Output>[] {
  return [
    { header: "NAME", cell: (token) => token.name },
    {
      header: "MAY",
      cell: ({ grants, allowedMethods }) =>
        formatGrants(grants) + (allowedMethods.length === 0 ? "" : `: only ${allowedMethods.join(", ")}`),
    },
    { header: "ENDS", cell: (token) => formatExpiry(token.expiresAtMs, nowMs) },
    { header: "BY", cell: (token) => token.createdBy, wide: true },
  ];
}

async function getUser({ call }: Session, name: string): Promise<User__Output> {
  const { user } = await call("UserService", "GetUser", { user: name });
  if (user === null) throw new Error("the answer has no user");
  return user;
}

function formatUser(user: User__Output, nowMs: number): string {
  const columns = tokenColumns(nowMs);
  return (
    formatFields([
      ["User", user.name],
      ["ID", user.id],
      ["Description", user.description],
      ["Two-factor", user.hasTotp ? `enabled, ${formatCount(user.recoveryCodesLeft, "recovery code")} left` : ""],
      ["May", formatGrants(user.grants) || "nothing: no role was given"],
      ["Made", `${formatTime(user.createdAtMs)} by ${user.createdBy}`],
    ]) +
    (user.tokens.length === 0
      ? ""
      : `\n${formatTable(
          columns.map(({ header }) => (header === "NAME" ? "TOKEN" : header)),
          user.tokens.map((token) => columns.map(({ cell }) => cell(token))),
        )}`)
  );
}

/** Who calls, also where he is no user: root on a node, or anybody before there are users. */
async function showCaller(session: Session): Promise<void> {
  const { io, call } = session;
  const caller = await call("UserService", "GetCaller", {});
  if (session.isStructured) return session.print(session.json("GetCallerResponse")(caller));
  io.out(
    formatFields([
      ["You are", caller.name],
      ["Token", caller.token],
      ["May", formatGrants(caller.grants) || "nothing: no role was given"],
      ["Until", caller.expiresAtMs === 0 ? "" : formatExpiry(caller.expiresAtMs, io.nowMs())],
      ["Cluster", caller.clusterName],
      ["Note", caller.hasUsers ? "" : "the cluster has no users yet: everybody with a certificate is admin (roost user create --help)"],
    ]),
  );
}

export function addUserCommands(program: RoostCommand, io: Io): void {
  const user = program.command("user").description("who may do what, and with which tokens");
  user
    .command("list")
    .alias("ls")
    .description("users and their roles")
    .sessionAction(async ({ call, printList }) => {
      const { users } = await call("UserService", "ListUsers", {});
      await printList("User", users, COLUMNS);
    });
  user
    .command("show [name]")
    .description("a user with all tokens; without a name: who you are to the cluster, and what you may do")
    .sessionAction(async (session, name: string | undefined) => {
      if (name === undefined) return showCaller(session);
      const found = await getUser(session, name);
      if (session.isStructured) return session.print(session.json("User")(found));
      io.out(formatUser(found, io.nowMs()));
    });
  user
    .command("create <name>")
    .description("make a user; the first one has to be an admin")
    .option(...ROLE)
    .option(...VDC)
    .option("--description <text>", "who that is")
    .addHelpText(
      "after",
      `
viewer looks; operator also works with VMs; admin also changes nodes, pools, settings and users. With a role in one vdc only, others' VMs are not seen.

  roost user create ann --role admin
  roost user create olga --vdc web=operator --vdc db=viewer
  roost context issue --user olga --out olga.yaml     what she calls the cluster with
`,
    )
    .sessionAction(async ({ call, format, json }, name: string, options: RoleFlags & { description?: string }) => {
      const request = { name, description: options.description ?? "", grants: parseGrants(options), requestId: io.newId() };
      const { user: made } = await call("UserService", "CreateUser", request);
      if (made === null) return;
      if (format === "json" || format === "yaml") return printValue(io, format, json("User")(made));
      io.out(
        `${name}: made, ${formatGrants(made.grants) || "without a role"}; roost context issue --user ${name} --out FILE gives access\n`,
      );
    });
  user
    .command("set <name>")
    .description("change roles; what is not named stays as it is")
    .option(`${ROLE[0]}`, `${ROLE[1]}; none takes it away`)
    .option(`${VDC[0]}`, `${VDC[1]}; NAME=none takes it away`)
    .option("--description <text>", "who that is")
    .sessionAction(async ({ call, format, json }, name: string, options: RoleFlags & { description?: string }) => {
      const { description } = options;
      if (options.role === undefined && options.vdc === undefined && description === undefined)
        throw invalid("", "expected --role, --vdc or --description");
      const { user: after } = await call("UserService", "UpdateUser", {
        user: name,
        grants: parseGrants(options),
        requestId: io.newId(),
        ...(description === undefined ? {} : { description }),
      });
      if (after === null) return;
      if (format === "json" || format === "yaml") return printValue(io, format, json("User")(after));
      io.out(`${name}: ${formatGrants(after.grants) || "no role"}\n`);
    });
  user
    .command("revoke <name...>")
    .description("end what a user calls with, at once, on all nodes: certificates, tokens, sessions, password")
    .option("--serial <hex>", "only the certificate with this serial number, which roost audit log shows")
    .sessionAction(async ({ call }, names: string[], { serial = "" }: { serial?: string }) => {
      await forEachItem(io, names, async (name) => {
        await call("UserService", "RevokeUser", { user: name, serial, requestId: io.newId() });
        if (serial !== "")
          return io.out(`${name}: a certificate with this serial is refused from now on; what was issued with it stays good\n`);
        io.out(
          `${name}: certificates, tokens, sessions and password are refused from now on; roost context issue --user ${name} gives access again\n`,
        );
      });
    });
  user
    .command("delete <name...>")
    .alias("rm")
    .description("a user is none any more: all certificates, tokens and sessions end at once")
    .sessionAction(async ({ call }, names: string[]) => {
      await forEachItem(io, names, async (name) => {
        await call("UserService", "DeleteUser", { user: name, requestId: io.newId() });
        io.out(`${name}: deleted\n`);
      });
    });
  addPasswordCommand(user, io);
  addTotpCommands(user, io);
  addProviderCommands(user, io);
  addUserTokenCommands(user, io);
}

function addUserTokenCommands(user: RoostCommand, io: Io): void {
  const token = user.command("token").description("API tokens, for programs");
  token
    .command("create <name>")
    .description("make a token; its text is shown this once")
    .option("--user <name>", "whose it is (default: yours)")
    .option(ROLE[0], `${ROLE[1]} (default: all that the user may)`)
    .option(...VDC)
    .option("--only <method...>", "of what changes something, only these methods of the API, such as RestartVm")
    .option("--ttl <duration>", "how long it is good (default 90d, at most 366d)")
    .option("--out <file>", "write a context file with the token, which only you can read")
    .addHelpText(
      "after",
      `
For a job that may restart the VMs of one vdc and nothing else:

  roost user token create nightly --user olga --vdc web=operator --only RestartVm --out nightly.yaml
  ROOST_CONTEXT=./nightly.yaml roost vm restart shop
`,
    )
    .sessionAction(async (session, name: string, options: RoleFlags & { user?: string; only?: string[]; ttl?: string; out?: string }) => {
      const { call } = session;
      const ttl = options.ttl === undefined ? null : parseDuration(options.ttl);
      if (ttl !== null && !ttl.ok) throw invalid("--ttl", `expected ${ttl.expected}`);
      const file = options.out === undefined ? null : await io.createFile(options.out);
      const request = {
        user: options.user ?? "",
        name,
        grants: parseGrants(options),
        allowedMethods: options.only ?? [],
        ttlMs: ttl?.value ?? 0,
      };
      const made = await call("UserService", "CreateUserToken", { ...request, requestId: io.newId() });
      if (file !== null) {
        const { clusterName } = await call("UserService", "GetCaller", {});
        const ids = made.endpoints.map(({ nodeId }) => nodeId);
        const text = await serializeContext({
          name: clusterName,
          endpoints: made.endpoints.map(({ address }) => address),
          ca: made.caCertificate,
          token: made.token,
          nodes: ids,
          voters: ids,
          seenMs: io.nowMs(),
        });
        await file.write(new TextEncoder().encode(text));
        await file.commit();
      }
      if (session.isStructured)
        return session.print(session.json("CreateUserTokenResponse")({ ...made, token: file === null ? made.token : "" }));
      const { info } = made;
      if (info !== null) {
        const only = info.allowedMethods.length === 0 ? "" : `; of what changes something, only ${info.allowedMethods.join(", ")}`;
        io.err(`Ends ${formatExpiry(info.expiresAtMs, io.nowMs())}; may: ${formatGrants(info.grants)}${only}\n`);
      }
      if (file !== null) return;
      if (io.isWorldReadable(null))
        io.err("warning: others on this machine can read the file that this is written to, and use the token\n");
      io.out(`${made.token}\n`);
    });
  token
    .command("list [user]")
    .alias("ls")
    .description("the tokens of a user, or yours; never their texts")
    .sessionAction(async (session, name: string | undefined) => {
      const { tokens } = await getUser(session, name ?? "");
      await session.printList("UserToken", tokens, tokenColumns(io.nowMs()));
    });
  token
    .command("revoke <name...>")
    .description("end tokens at once")
    .option("--user <name>", "whose they are (default: yours)")
    .sessionAction(async ({ call }, names: string[], options: { user?: string }) => {
      await forEachItem(io, names, async (name) => {
        await call("UserService", "RevokeUserToken", { user: options.user ?? "", name, requestId: io.newId() });
        io.out(`${name}: revoked\n`);
      });
    });
}
