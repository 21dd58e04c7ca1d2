/** roost login, logout: a session by name and password, kept as a context. */
import { asRoostError, denied, invalid, unavailable } from "../../../base/errors.ts";
import { parseAddress } from "../../../base/host-port.ts";
import type { RpcClient } from "../../../base/rpc/client.ts";
import { formatDuration } from "../../../base/units.ts";
import type { LoginResponse__Output } from "../../../gen/roost/v1/user.ts";
import {
  contextsDir,
  serializeContext,
  type ContextFile,
  currentContext,
  readContext,
  resolveTarget,
  type TargetFlags,
} from "../../client/context.ts";
import type { GlobalOptions } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm } from "../../input/confirm.ts";
import type { Io } from "../../io.ts";
import { isHumanFormat, printValue } from "../../output/format.ts";

/** What has to be known of a cluster to show it a password. */
type LoginTarget = Pick<ContextFile, "endpoints" | "ca" | "voters">;

const LIMITS = { timeoutMs: 15_000 };

/** The cluster at an address that nobody on this machine has called before: its CA is for a person to compare, as with ssh. */
async function trustOnFirstUse(io: Io, address: string, expected: string | undefined): Promise<LoginTarget> {
  if (parseAddress(address) === null)
    throw invalid("address", `expected HOST:PORT of a node's API, such as 10.0.0.1:7710, not ${JSON.stringify(address)}`);
  const { X509Certificate } = await import("node:crypto");
  const { fetchServerChain } = await import("../../../base/rpc/server-certificates.ts");
  const shown = await fetchServerChain(address, LIMITS.timeoutMs).catch((error: Error) => {
    throw unavailable(`${address}: ${error.message}`);
  });
  const ca = shown.map((der) => new X509Certificate(der)).find((certificate) => certificate.ca);
  if (ca === undefined) throw denied(`who answers at ${address} is no node of a roost cluster`);
  const fingerprint = ca.fingerprint256.replaceAll(":", "").toLowerCase();
  if (expected !== undefined && expected.replaceAll(":", "").toLowerCase() !== fingerprint)
    throw denied(`the CA of ${address} has the fingerprint ${fingerprint}`, "somebody may pose as the cluster");
  if (expected === undefined && io.ask === null)
    throw invalid(
      "--fingerprint",
      "expected, because nobody can be asked here whether it is the right cluster",
      "`roost cluster show` on a node prints it",
    );
  const notice = `The cluster at ${address} has the CA ${fingerprint}. \`roost cluster show\` on a node says which is right.`;
  await confirm(io, [notice], "Is it this one?", expected !== undefined);
  return { endpoints: [address], ca: ca.toString() };
}

/** The cluster that would be called without a login. */
async function currentTarget(io: Io, flags: TargetFlags): Promise<LoginTarget> {
  const current = flags.context ?? io.env["ROOST_CONTEXT"] ?? (await currentContext(io));
  if (flags.socket === undefined && flags.data === undefined && current !== null && current !== "")
    return await readContext(io, current.includes("/") ? current : `${contextsDir(io)}/${current}.yaml`);
  const { createClient } = await import("../../../base/rpc/client.ts");
  const client = createClient({ endpoints: (await resolveTarget(io, flags)).endpoints });
  try {
    const { endpoints, caCertificate: ca } = await client.call("UserService", "GetCaller", {}, LIMITS);
    const voters = endpoints.filter(({ voter }) => voter);
    return { endpoints: voters.map(({ address }) => address), ca, voters: voters.map(({ nodeId }) => nodeId) };
  } finally {
    client.close();
  }
}

export async function readPassword(io: Io, question: string): Promise<string> {
  const text = io.askSecret === null ? (await io.readStdin()).replace(/\r?\n$/, "") : await io.askSecret(question);
  if (text === "") throw invalid("", "no password was given");
  return text;
}

interface LoginFlags extends GlobalOptions {
  user?: string;
  fingerprint?: string;
  browser?: boolean;
  code?: string;
}

type LoginResult = Pick<LoginResponse__Output, "session" | "expiresAtMs">;

async function loginWithPassword(io: Io, loginClient: RpcClient, { user: given, code = "" }: LoginFlags): Promise<LoginResult> {
  const user = given ?? (await io.ask?.("User: ")) ?? "";
  if (user === "") throw invalid("--user", "expected the name of a user");
  const password = await readPassword(io, `Password of ${user}: `);
  try {
    return await loginClient.call("UserService", "Login", { user, password, code }, LIMITS);
  } catch (thrown) {
    const { fault } = asRoostError(thrown);
    if (fault.kind !== "invalid" || !fault.violations.some(({ field }) => field === "code")) throw thrown;
  }
  const typed = (await io.ask?.("Authentication code or recovery code: ")) ?? "";
  if (typed === "") throw invalid("--code", `expected a code, because ${user} has two-factor authentication enabled`);
  return await loginClient.call("UserService", "Login", { user, password, code: typed }, LIMITS);
}

/** If the browser runs on another machine, it cannot reach this one. Then the user copies the last address of the browser into the terminal. */
async function loginWithBrowser(io: Io, loginClient: RpcClient): Promise<LoginResult> {
  const { listenForCallback } = await import("../../client/oidc-callback.ts");
  const browser = await listenForCallback();
  try {
    const { url, ticket } = await loginClient.call("UserService", "BeginProviderLogin", { redirectUri: browser.redirectUri }, LIMITS);
    io.err(`Open this address in a browser and log in:\n\n  ${url}\n\n`);
    const typed = io.ask?.("If the browser is on another machine, type the address that it ends at: ") ?? new Promise<string>(() => {});
    const answer = await Promise.race([browser.url, typed]);
    return await loginClient.call("UserService", "FinishProviderLogin", { ticket, callbackUrl: answer }, LIMITS);
  } finally {
    browser.close();
  }
}

/** Keeps the session as a context, which is in use from then on. */
async function saveSession(io: Io, { endpoints, ca, voters }: LoginTarget, { session: token, expiresAtMs }: LoginResult): Promise<void> {
  const { createClient } = await import("../../../base/rpc/client.ts");
  const client = createClient({ endpoints, tls: { ca }, token, ...(voters === undefined ? {} : { nodes: voters }) });
  try {
    const caller = await client.call("UserService", "GetCaller", {}, LIMITS);
    const voting = caller.endpoints.filter(({ voter }) => voter);
    const ids = voting.map(({ nodeId }) => nodeId);
    const name = `${caller.name}@${caller.clusterName === "" ? caller.clusterId : caller.clusterName}`;
    const context: ContextFile = {
      name,
      // Behind a router the nodes' own addresses lead nowhere.
      endpoints: [...new Set([...endpoints, ...voting.map((one) => one.address)])],
      ca,
      token,
      nodes: ids,
      voters: ids,
      seenMs: io.nowMs(),
    };
    await io.writeFile(`${contextsDir(io)}/${name}.yaml`, await serializeContext(context));
    await io.writeFile(`${contextsDir(io)}/current`, `${name}\n`);
    io.out(`You are ${caller.name} for ${formatDuration(expiresAtMs - io.nowMs())}; context ${name} is in use\n`);
  } finally {
    client.close();
  }
}

async function login(io: Io, address: string | undefined, flags: LoginFlags): Promise<void> {
  const place = address === undefined ? await currentTarget(io, flags) : await trustOnFirstUse(io, address, flags.fingerprint);
  const { createClient } = await import("../../../base/rpc/client.ts");
  const { endpoints, ca, voters } = place;
  const loginClient = createClient({ endpoints, tls: { ca }, ...(voters === undefined ? {} : { nodes: voters }) });
  try {
    await saveSession(
      io,
      place,
      await (flags.browser === true ? loginWithBrowser(io, loginClient) : loginWithPassword(io, loginClient, flags)),
    );
  } finally {
    loginClient.close();
  }
}

export function addLoginCommands(program: RoostCommand, io: Io): void {
  program
    .command("login [address]")
    .description("log in by password or in a browser: at HOST:PORT of a node that votes, or at the cluster that is in use")
    .option("--user <name>", "who you are (asked for otherwise)")
    .option("--code <code>", "Two-factor code or recovery code (default: prompt if needed)")
    .option("--browser", "log in at the identity provider, in place of a password")
    .option("--fingerprint <hex>", "of the cluster's CA, as `roost cluster show` prints it; without it you are asked")
    .action((address: string | undefined, _options: object, command: RoostCommand) =>
      login(io, address, command.optsWithGlobals<LoginFlags>()),
    );
  program
    .command("logout")
    .description("end all your sessions, on every machine; certificates and tokens go on")
    .sessionAction(async ({ call }) => {
      await call("UserService", "EndSessions", {});
      io.out("all your sessions have ended\n");
    });
}

export function addPasswordCommand(user: RoostCommand, io: Io): void {
  user
    .command("password [name]")
    .description("set a user's password, or yours; a script gives it on standard input")
    .option("--remove", "take the password away")
    .sessionAction(async ({ call }, name: string | undefined, { remove = false }: { remove?: boolean }) => {
      const caller = await call("UserService", "GetCaller", {});
      const whose = name ?? caller.name;
      const { user: known } = await call("UserService", "GetUser", { user: whose });
      const isOwn = whose === caller.name && known?.hasPassword === true;
      const oldPassword = isOwn ? await readPassword(io, "Your password until now: ") : "";
      const password = remove ? "" : await readPassword(io, `New password of ${whose}: `);
      if (!remove && io.askSecret !== null && (await io.askSecret("Once more: ")) !== password)
        throw invalid("", "the two are not the same", "nothing was changed");
      await call("UserService", "SetPassword", { user: whose, password, oldPassword });
      io.out(`${whose}: ${remove ? "has no password any more" : "password set; roost login asks for it"}\n`);
    });
}

// roost ui: a link that opens the web page, logged in as the caller.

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
