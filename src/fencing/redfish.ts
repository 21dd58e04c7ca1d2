/**
 * Power control by Redfish (DMTF DSP0266). The service root leads to the systems, and a system has a PowerState and an action to reset it. Always
 * uses TLS and checks the certificate: against the system's authorities, a given one, or a pinned fingerprint.
 */
import { isIP } from "node:net";
import { denied, RoostError, unavailable, type Violation } from "../base/errors.ts";
import { ignore, tryParseJson } from "../base/failures.ts";
import { joinHostPort, parseAddress } from "../base/host-port.ts";
import { sanitizeForeign } from "../base/text/sanitize.ts";
import { formatBytes } from "../base/units.ts";
import { CertificateError, describeHttpFailure, HttpClient, normalizeFingerprint, readBody } from "../base/http.ts";
import type { PowerFence, PowerState } from "./driver.ts";

const MAX_RESPONSE_BYTES = 1024 * 1024;
const REDFISH_PORT = 443;
const SERVICE_ROOT = "/redfish/v1/";
const REDIRECTS = new Set([301, 302, 303, 307, 308]);
const MAX_REDIRECTS = 5;
const MAX_PAGES = 50;

/** The supported options. */
const OPTIONS: Record<string, { required: boolean }> = {
  /** HOST or HOST:PORT. */
  ip: { required: true },
  username: { required: true },
  /** Id of the system, if the service has several. */
  system: { required: false },
  /** The issuer's certificate, as PEM. */
  ca: { required: false },
  /** SHA-256 of the certificate in hex, with or without colons. */
  fingerprint: { required: false },
};
const SECRETS = new Set(["password"]);

export function validateRedfishOptions(options: Readonly<Record<string, string>>, secrets: readonly string[]): Violation[] {
  const errors: Violation[] = [];
  const field = (name: string): string => `options.${name}`;
  for (const name of Object.keys(options)) {
    if (!Object.hasOwn(OPTIONS, name))
      errors.push({ field: field(name), message: `unknown option; valid options: ${[...Object.keys(OPTIONS), ...SECRETS].join(", ")}` });
  }
  for (const name of secrets)
    if (!SECRETS.has(name)) errors.push({ field: field(name), message: "unknown secret; only `password` is supported" });
  for (const [name, { required }] of Object.entries(OPTIONS)) {
    if (required && (options[name] ?? "") === "") errors.push({ field: field(name), message: "required" });
  }
  if (!secrets.includes("password")) errors.push({ field: field("password"), message: "required; pass it with `--secret-file`" });
  const { ip, ca, fingerprint } = options;
  if (ip !== undefined && parseHost(ip) === null) errors.push({ field: field("ip"), message: "expected HOST or HOST:PORT" });
  if (ca !== undefined && fingerprint !== undefined)
    errors.push({ field: field("ca"), message: "cannot be combined with `fingerprint`; use only one of them to verify the certificate" });
  if (ca !== undefined && !ca.includes("-----BEGIN CERTIFICATE-----"))
    errors.push({ field: field("ca"), message: "expected a PEM certificate" });
  if (fingerprint !== undefined && !/^[0-9a-f]{64}$/.test(normalizeFingerprint(fingerprint)))
    errors.push({ field: field("fingerprint"), message: "expected the certificate's SHA-256 fingerprint (64 hex digits)" });
  return errors;
}

export function redfishFence(options: Readonly<Record<string, string>>, secrets: Readonly<Record<string, string>>): PowerFence {
  const address = parseHost(options["ip"] ?? "");
  if (address === null)
    throw new RoostError({ kind: "invalid", violations: [{ field: "options.ip", message: "expected HOST or HOST:PORT" }] });
  const session: Session = {
    root: `https://${joinHostPort(address.host, address.port)}${SERVICE_ROOT}`,
    http: new HttpClient({ route: "direct", ca: options["ca"], fingerprint: options["fingerprint"] }),
    authorization: `Basic ${Buffer.from(`${options["username"] ?? ""}:${secrets["password"] ?? ""}`).toString("base64")}`,
    name: `redfish ${options["ip"] ?? ""}`,
  };
  const wanted = options["system"] ?? "";
  return {
    name: wanted === "" ? session.name : `${session.name} ${wanted}`,
    async off(signal) {
      const system = await findSystem(session, wanted, signal);
      const reset = asRecord(asRecord(system["Actions"])["#ComputerSystem.Reset"]);
      const types = await findResetTypes(session, reset, signal);
      if (Array.isArray(types) && !types.includes("ForceOff"))
        throw new RoostError({
          kind: "unsupported",
          what: `ForceOff on ${session.name} (it supports ${sanitizeForeign(types.join(", "))})`,
        });
      const reply = await call(session, resolveLink(session, reset["target"]), { ResetType: "ForceOff" }, signal);
      if (reply.status < 200 || reply.status > 299) throw httpError(session, reply);
    },
    async status(signal): Promise<PowerState> {
      const system = await findSystem(session, wanted, signal);
      const state = system["PowerState"];
      // PoweringOff, Paused and unknown states do not count as off.
      if (state === "Off") return "off";
      if (typeof state === "string") return "on";
      throw unavailable("fence-invalid-response", `${session.name} does not report a PowerState`);
    },
  };
}

interface Session {
  root: string;
  /** Kept once it is known, because a BMC can take seconds for each request. */
  systems?: URL;
  http: HttpClient;
  authorization: string;
  name: string;
}

interface Reply {
  status: number;
  location: string | undefined;
  /** Undefined if the body is not JSON. */
  json: unknown;
}

type Fields = Record<string, unknown>;

function asRecord(value: unknown): Fields {
  return typeof value === "object" && value !== null && !Array.isArray(value) ? (value as Fields) : {};
}

function asRecords(value: unknown): Fields[] {
  return Array.isArray(value) ? value.map(asRecord) : [];
}

function parseHost(text: string): { host: string; port: number } | null {
  const bare = isIP(text) !== 0 || /^[A-Za-z0-9.-]+$/.test(text);
  if (bare) return { host: text, port: REDFISH_PORT };
  return parseAddress(text);
}

async function findSystem(session: Session, wanted: string, signal: AbortSignal): Promise<Fields> {
  const members = await listSystems(session, signal);
  const ids = members.map(({ pathname }) => pathname.split("/").findLast((part) => part !== "") ?? "");
  const url = members[wanted === "" ? 0 : ids.indexOf(wanted)];
  if (url === undefined || (wanted === "" && members.length > 1)) {
    throw new RoostError(
      {
        kind: "invalid",
        violations: [
          {
            field: "options.system",
            message: `${session.name} has ${ids.length === 0 ? "no systems" : `these systems: ${ids.join(", ")}`}`,
          },
        ],
      },
      "choose one with `--option system=ID`",
    );
  }
  return await get(session, url, signal);
}

async function listSystems(session: Session, signal: AbortSignal): Promise<URL[]> {
  session.systems ??= await findSystemCollection(session, signal);
  const members: URL[] = [];
  for (let url = session.systems, pages = 0; pages < MAX_PAGES; pages++) {
    const { Members, "Members@odata.nextLink": next } = await get(session, url, signal);
    members.push(...asRecords(Members).map((member) => resolveLink(session, member["@odata.id"])));
    if (!next) return members;
    url = resolveLink(session, next, url);
  }
  throw unavailable("fence-invalid-response", `${session.name} returned more than ${MAX_PAGES} pages of systems`);
}

/** If the service root has no link to it, it is where the standard puts it. */
async function findSystemCollection(session: Session, signal: AbortSignal): Promise<URL> {
  const reply = await call(session, resolveLink(session, SERVICE_ROOT), null, signal);
  if (reply.status !== 200 && reply.status !== 404) throw httpError(session, reply);
  return resolveLink(session, asRecord(asRecord(reply.json)["Systems"])["@odata.id"] ?? "Systems");
}

/** A service lists them in the action, in a resource of their own, or not at all. Failing to read them must not prevent fencing. */
async function findResetTypes(session: Session, reset: Fields, signal: AbortSignal): Promise<unknown> {
  const { "ResetType@Redfish.AllowableValues": listed, "@Redfish.ActionInfo": link } = reset;
  if (listed !== undefined || link === undefined) return listed;
  const info = await Promise.try(() => get(session, resolveLink(session, link), signal)).catch(ignore("RoostError", null));
  return asRecords(info?.["Parameters"]).find(({ Name }) => Name === "ResetType")?.["AllowableValues"];
}

/** Every request carries the password, so links and redirects may lead only to this device. */
function resolveLink({ root, name }: Session, link: unknown, base: string | URL = root): URL {
  const url = typeof link === "string" && link !== "" ? URL.parse(link, base) : null;
  if (url === null) throw unavailable("fence-invalid-response", `${name} returned an invalid link: ${JSON.stringify(link)?.slice(0, 100)}`);
  if (url.protocol === "https:" && url.host === URL.parse(root)?.host) return url;
  const hint = "roost sends the password to no other address; if that is the same device, use its name and port in `--option ip=…`";
  throw unavailable("fence-invalid-response", `${name} refers to another server, ${url.protocol}//${url.host.slice(0, 300)}`, hint);
}

async function get(session: Session, url: URL, signal: AbortSignal): Promise<Fields> {
  const reply = await call(session, url, null, signal);
  if (reply.status !== 200) throw httpError(session, reply);
  if (reply.json === undefined) throw unavailable("fence-invalid-response", `${session.name} returned invalid JSON for ${url.pathname}`);
  return asRecord(reply.json);
}

function httpError(session: Session, { status, json }: Reply): RoostError {
  if (status === 401 || status === 403) return denied("fence-denied", `${session.name} rejected the username or password (HTTP ${status})`);
  const error = asRecord(asRecord(json)["error"]);
  const message = asRecords(error["@Message.ExtendedInfo"])[0]?.["Message"] ?? error["message"];
  const reason = typeof message === "string" ? `: ${sanitizeForeign(message.slice(0, 300))}` : "";
  return unavailable("fence-device-failed", `${session.name} returned HTTP ${status}${reason}`);
}

/** Follows redirects. @param body null for a GET, and otherwise what to POST */
async function call(session: Session, url: URL, body: object | null, signal: AbortSignal, redirects = 0): Promise<Reply> {
  const reply = await exchange(session, url, body, signal);
  if (!REDIRECTS.has(reply.status) || reply.location === undefined) return reply;
  if (redirects === MAX_REDIRECTS) throw unavailable("fence-invalid-response", `${session.name} redirects ${url.pathname} too often`);
  // Only 303 says that a POST was carried out.
  return await call(session, resolveLink(session, reply.location, url), reply.status === 303 ? null : body, signal, redirects + 1);
}

async function exchange(session: Session, url: URL, body: object | null, signal: AbortSignal): Promise<Reply> {
  const { http, authorization } = session;
  const headers = { authorization, accept: "application/json", "odata-version": "4.0" };
  const request =
    body === null
      ? { method: "GET", headers }
      : { method: "POST", headers: { ...headers, "content-type": "application/json" }, body: JSON.stringify(body) };
  try {
    const response = await http.send({ ...request, url, signal });
    const content = await readBody(response, MAX_RESPONSE_BYTES);
    if (content === null) throw new Error(`the response is larger than ${formatBytes(MAX_RESPONSE_BYTES)}`);
    return { status: response.statusCode ?? 0, location: response.headers.location, json: tryParseJson(content.toString()) };
  } catch (error) {
    signal.throwIfAborted();
    if (error instanceof CertificateError) throw explainCertificate(session, error);
    throw unavailable("unreachable", `${session.name} is unreachable: ${describeHttpFailure(error)}`, undefined, { cause: error });
  }
}

function explainCertificate({ name }: Session, { code, fingerprint }: CertificateError): RoostError {
  if (code === null)
    return denied(
      "fingerprint-mismatch",
      `the certificate of ${name} does not match the pinned fingerprint; the certificate's fingerprint is ${fingerprint}`,
      "if the certificate was renewed, set the new fingerprint",
    );
  return denied(
    "certificate-untrusted",
    `the certificate of ${name} is not trusted: ${code}; its fingerprint is ${fingerprint}`,
    "check that the fingerprint matches the one shown on the device, then pin it with `--option fingerprint=…`; or pass the issuer's certificate with `--option ca=@FILE`",
  );
}
