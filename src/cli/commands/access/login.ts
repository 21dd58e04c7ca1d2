/** roost login, logout, ui and user password. A login session is saved as a context. */
import { alreadyExists, asRoostError, denied, invalid, unavailable } from "../../../base/errors.ts";
import { parseAddress } from "../../../base/host-port.ts";
import type { RpcClient } from "../../../base/rpc/client.ts";
import { sanitize } from "../../../base/text/sanitize.ts";
import { formatDuration } from "../../../base/units.ts";
import type { LoginResponse__Output } from "../../../gen/roost/v1/user.ts";
import {
  contextsDir,
  serializeContext,
  type ContextFile,
  currentContext,
  readContext,
  resolveContextPath,
  resolveTarget,
} from "../../client/context.ts";
import { type GlobalOptions, parseCallLimits } from "../../client/session.ts";
import { type RoostCommand, VOTERS_ONLY } from "../../command.ts";
import { confirm } from "../../input/confirm.ts";
import { type Io, readOptionalFile } from "../../io.ts";
import { formatCallbackPath } from "../../../model/access/login-callback.ts";

/** What is needed to verify a cluster before sending it a password. */
type LoginTarget = Pick<ContextFile, "endpoints" | "ca" | "voters"> & { datacenter?: string };

/** Fetches the CA of an unknown cluster and has the user verify its fingerprint, as ssh does. */
async function trustOnFirstUse(io: Io, address: string, flags: LoginFlags): Promise<LoginTarget> {
  if (parseAddress(address) === null)
    throw invalid("address", `expected HOST:PORT of a node's API, such as 10.0.0.1:7710, not ${JSON.stringify(address)}`);
  const { X509Certificate } = await import("node:crypto");
  const { fetchServerChain } = await import("../../../base/rpc/server-certificates.ts");
  const shown = await fetchServerChain(address, parseCallLimits(flags).timeoutMs).catch((error: Error) => {
    throw unavailable("unreachable", `${address}: ${error.message}`);
  });
  const ca = shown.map((der) => new X509Certificate(der)).find((certificate) => certificate.ca);
  if (ca === undefined) throw denied("not-a-roost-node", `the server at ${address} is not a roost node`);
  await confirmFingerprint(io, address, ca.fingerprint256, flags.fingerprint);
  return { endpoints: [address], ca: ca.toString() };
}

export async function confirmFingerprint(io: Io, address: string, found: string, expected: string | undefined): Promise<void> {
  const { normalizeFingerprint } = await import("../../../base/http.ts");
  const fingerprint = normalizeFingerprint(found);
  if (expected !== undefined && normalizeFingerprint(expected) !== fingerprint) {
    const hint = "check the address and the fingerprint; someone may be impersonating the cluster";
    throw denied("ca-mismatch", `fingerprint mismatch: the CA of ${address} has the fingerprint ${fingerprint}`, hint);
  }
  if (expected === undefined && io.ask === null)
    throw invalid(
      "--fingerprint",
      "is required to verify the cluster when not running in a terminal",
      "get it by running `roost cluster show` on a node",
    );
  const notice = `The CA fingerprint of ${address} is ${fingerprint}. Compare it with the output of \`roost cluster show\` on a node.`;
  await confirm(io, [notice], "Trust this cluster?", expected !== undefined);
}

/** The cluster that the current context or the local socket points to. */
async function currentTarget(io: Io, flags: LoginFlags): Promise<LoginTarget> {
  const current = flags.context ?? io.env["ROOST_CONTEXT"] ?? (await currentContext(io));
  if (flags.socket === undefined && flags.data === undefined && current !== null && current !== "")
    return await readContext(io, resolveContextPath(io, current));
  const { createClient } = await import("../../../base/rpc/client.ts");
  using client = createClient({ endpoints: (await resolveTarget(io, flags)).endpoints });
  const { endpoints, caCertificate: ca } = await client.call("UserService", "GetCaller", {}, parseCallLimits(flags));
  const voters = endpoints.filter(({ voter }) => voter);
  return { endpoints: voters.map(({ address }) => address), ca, voters: voters.map(({ nodeId }) => nodeId) };
}

export async function readPassword(io: Io, question: string): Promise<string> {
  const text = io.askSecret === null ? (await io.readStdin()).replace(/\r?\n$/, "") : await io.askSecret(question);
  if (text === "") throw invalid("", "the password is empty");
  return text;
}

export interface LoginFlags extends GlobalOptions {
  user?: string;
  fingerprint?: string;
  browser?: boolean;
  code?: string;
}

type LoginResult = Pick<LoginResponse__Output, "session" | "expiresAtMs">;

async function loginWithPassword(io: Io, loginClient: RpcClient, flags: LoginFlags): Promise<LoginResult> {
  const { user: given, code = "" } = flags;
  const user = given ?? (await io.ask?.("User: ")) ?? "";
  if (user === "") throw invalid("--user", "is required");
  const password = await readPassword(io, `Password for ${user}: `);
  try {
    return await loginClient.call("UserService", "Login", { user, password, code }, parseCallLimits(flags));
  } catch (thrown) {
    const { fault } = asRoostError(thrown);
    if (fault.kind !== "invalid" || !fault.violations.some(({ field }) => field === "code")) throw thrown;
  }
  const typed = (await io.ask?.("Authentication code or recovery code: ")) ?? "";
  if (typed === "") throw invalid("--code", `is required because ${user} has two-factor authentication enabled`);
  return await loginClient.call("UserService", "Login", { user, password, code: typed }, parseCallLimits(flags));
}

/** A browser on another machine cannot reach the local callback, so the user can also paste the redirect URL. */
async function loginWithBrowser(io: Io, loginClient: RpcClient, callbackPath: string, flags: LoginFlags): Promise<LoginResult> {
  const { listenForCallback } = await import("../../client/oidc-callback.ts");
  const browser = await listenForCallback(callbackPath);
  try {
    const { url, ticket } = await loginClient.call(
      "UserService",
      "BeginProviderLogin",
      { redirectUri: browser.redirectUri },
      parseCallLimits(flags),
    );
    io.err(`Open this URL in a browser to log in:\n\n  ${url}\n\n`);
    const typed =
      io.ask?.("If the browser is on another machine, paste the URL that you are redirected to: ") ?? new Promise<string>(() => {});
    const answer = await Promise.race([browser.url, typed]);
    if (!answer.trim().startsWith(`${browser.redirectUri}?`))
      throw denied(
        "sso-failed",
        `expected a URL that starts with ${browser.redirectUri}`,
        "this login may have been meant for another cluster",
      );
    return await loginClient.call("UserService", "FinishProviderLogin", { ticket, callbackUrl: answer }, parseCallLimits(flags));
  } finally {
    browser.close();
  }
}

/**
 * The server chooses `given`, so it must not be a path, replace a context that has a key, or take the name of another cluster's. A later login
 * there would send it that cluster's password.
 */
async function chooseContextName(io: Io, given: string, ca: string): Promise<string> {
  const wanted = given.replaceAll(/[^\w.@-]/g, "_");
  const { X509Certificate } = await import("node:crypto");
  const { splitPem } = await import("../../../base/rpc/peer-certificate.ts");
  const { normalizeFingerprint } = await import("../../../base/http.ts");
  const listFingerprints = (pems: string): string[] =>
    splitPem(pems).map((pem) => normalizeFingerprint(new X509Certificate(pem).fingerprint256));
  const fingerprints = listFingerprints(ca);
  const qualified = `${wanted}-${fingerprints[0]!.slice(0, 8)}`;
  for (const name of [wanted, qualified]) {
    const path = `${contextsDir(io)}/${name}.yaml`;
    if ((await readOptionalFile(io, path)) === null) return name;
    const old = await readContext(io, path);
    if (old.cert === undefined && fingerprints.every((one) => listFingerprints(old.ca).includes(one))) return name;
  }
  throw alreadyExists("context", qualified, `if you no longer need it, run \`roost context delete ${qualified}\``);
}

/** Saves the session as a context. Unless it is for another datacenter, that becomes the current one. */
async function saveSession(
  io: Io,
  { endpoints, ca, voters, datacenter }: LoginTarget,
  { session: token, expiresAtMs }: LoginResult,
  flags: LoginFlags,
): Promise<void> {
  const { createClient } = await import("../../../base/rpc/client.ts");
  using client = createClient({ endpoints, tls: { ca }, token, ...(voters === undefined ? {} : { nodes: voters }) });
  const caller = await client.call("UserService", "GetCaller", {}, parseCallLimits(flags));
  const voting = caller.endpoints.filter(({ voter }) => voter);
  const ids = voting.map(({ nodeId }) => nodeId);
  const name = datacenter ?? (await chooseContextName(io, `${caller.name}@${caller.clusterName || caller.clusterId}`, ca));
  const context: ContextFile = {
    name,
    // Keep the address that the user typed first: behind NAT, the nodes' own addresses are unreachable.
    endpoints: [...new Set([...endpoints, ...voting.map((one) => one.address)])],
    ca,
    token,
    nodes: ids,
    voters: ids,
    seenMs: io.nowMs(),
  };
  await io.writeFile(`${contextsDir(io)}/${name}.yaml`, await serializeContext(context));
  if (datacenter === undefined) await io.writeFile(`${contextsDir(io)}/current`, `${name}\n`);
  const next = datacenter === undefined ? `Switched to context ${name}.` : `To run a command there, add \`--context ${name}\`.`;
  io.out(`Logged in as ${sanitize(caller.name)} for ${formatDuration(expiresAtMs - io.nowMs())}. ${next}\n`);
}

/** During a CA rotation, a context has two CAs, and the API still serves the old one. */
async function findServingCa({ endpoints, ca }: LoginTarget, flags: LoginFlags): Promise<string> {
  const { X509Certificate } = await import("node:crypto");
  const { splitPem } = await import("../../../base/rpc/peer-certificate.ts");
  const { fetchPinnedCa } = await import("../../../base/rpc/pinned-ca.ts");
  const cas = splitPem(ca);
  if (cas.length === 1) return ca;
  const fetchCa = (pem: string): Promise<string> =>
    fetchPinnedCa({ endpoints, caFingerprint: new X509Certificate(pem).fingerprint256 }, parseCallLimits(flags).timeoutMs);
  return await Promise.any(cas.map(fetchCa)).catch(({ errors }: AggregateError) => Promise.reject(errors[0] as Error));
}

export async function logIn(io: Io, place: LoginTarget, flags: LoginFlags): Promise<void> {
  const { createClient } = await import("../../../base/rpc/client.ts");
  const { VOTER_NAME } = await import("../../../base/rpc/rpc.ts");
  const { X509Certificate } = await import("node:crypto");
  const { endpoints, voters } = place;
  // A single sign-on is bound to one CA, so no other may vouch for the server.
  const serving = new X509Certificate(flags.browser === true ? await findServingCa(place, flags) : place.ca);
  const ca = flags.browser === true ? serving.toString() : place.ca;
  using loginClient = createClient({ endpoints, tls: { ca }, serverName: VOTER_NAME, ...(voters === undefined ? {} : { nodes: voters }) });
  const login =
    flags.browser === true
      ? loginWithBrowser(io, loginClient, formatCallbackPath(serving.fingerprint256), flags)
      : loginWithPassword(io, loginClient, flags);
  await saveSession(io, place, await login, flags);
}

export const LOGIN_OPTIONS = [
  ["--user <name>", "Username; for a directory also DOMAIN\\user or user@domain (default: prompt)"],
  ["--code <code>", "Two-factor code or recovery code (default: prompt if needed)"],
  ["--browser", "Log in through the identity provider in a browser"],
  ["--fingerprint <hex>", "Expected CA fingerprint, from `roost cluster show` (default: prompt)"],
] as const;

export function addLoginCommands(program: RoostCommand, io: Io): void {
  program
    .command("login [address]")
    .description("Log in with a password or single sign-on. The address is the HOST:PORT of a voting node (default: the current cluster).")
    .addOptions(LOGIN_OPTIONS)
    .action(async (address: string | undefined, _options: object, command: RoostCommand) => {
      const flags = command.optsWithGlobals<LoginFlags>();
      await logIn(io, await (address === undefined ? currentTarget(io, flags) : trustOnFirstUse(io, address, flags)), flags);
    });
  program
    .command("logout")
    .description("Log out of all your sessions on every machine. Certificates and API tokens stay valid.")
    .sessionAction(async ({ call }) => {
      await call("UserService", "EndSessions", {});
      io.out("Logged out of all sessions.\n");
    });
}

export function addPasswordCommand(user: RoostCommand, io: Io): void {
  user
    .command("password [name]")
    .summary("Set a user's password, or your own")
    .description("Set a user's password, or your own. In a script, pass the password on standard input.")
    .option("--remove", "Remove the password")
    .sessionAction(async ({ call }, name: string | undefined, { remove = false }: { remove?: boolean }) => {
      const caller = await call("UserService", "GetCaller", {});
      const whose = name ?? caller.name;
      const { user: known } = await call("UserService", "GetUser", { user: whose });
      const isOwn = whose === caller.name && known?.hasPassword === true;
      const oldPassword = isOwn ? await readPassword(io, "Current password: ") : "";
      const password = remove ? "" : await readPassword(io, `New password for ${whose}: `);
      if (!remove && io.askSecret !== null && (await io.askSecret("Confirm password: ")) !== password)
        throw invalid("", "the passwords do not match", "nothing was changed");
      await call("UserService", "SetPassword", { user: whose, password, oldPassword });
      io.out(`${whose}: ${remove ? "password removed" : "password set"}\n`);
    }, VOTERS_ONLY);
}

export function addUiCommand(program: RoostCommand, io: Io): void {
  program
    .command("ui")
    .description("Print a single-use link that opens the web UI and logs you in. It works even without quorum.")
    .option("--print", "Print only the link")
    .sessionAction(async (session, { print = false }: { print?: boolean }) => {
      const { url, expiresAtMs } = await session.call("UserService", "CreateLoginLink", {});
      if (session.isStructured) return await session.print({ url, expiresAtMs });
      if (!print) io.err("Open this single-use link within one minute:\n");
      io.out(`${url}\n`);
    });
}
