/**
 * Registers an ACME account with an external account binding (RFC 8555, 7.3.4). Debian's lego takes the HMAC key only on its command line,
 * which every user of the host can read. It then finds this account by its key.
 */
import { createHmac, createPublicKey, sign } from "node:crypto";
import { readFile } from "node:fs/promises";
import type { IncomingHttpHeaders } from "node:http";
import { getCACertificates } from "node:tls";
import { unavailable } from "../../base/errors.ts";
import { tryParseJson } from "../../base/failures.ts";
import { describeHttpFailure, HttpClient, readBody } from "../../base/http.ts";
import { sanitizeForeign } from "../../base/text/sanitize.ts";

const TIMEOUT_MS = 30_000;
const MAX_RESPONSE_BYTES = 2 ** 16;
/** A CA may refuse any nonce, and then sends a new one. */
const MAX_ATTEMPTS = 5;

export interface Registration {
  directory: URL;
  email: string;
  /** P-256, in PEM. */
  accountKey: string;
  binding: { keyId: string; key: string };
}

interface Reply {
  status: number;
  headers: IncomingHttpHeaders;
  json: Record<string, unknown>;
}

/** For an account that exists, the CA ignores the binding. So a key that works only once does not stop renewals. */
export async function registerAccount({ directory, email, accountKey, binding }: Registration, signal: AbortSignal): Promise<void> {
  const http = new HttpClient({ route: "outbound", ca: await readPrivateCas(), timeoutMs: TIMEOUT_MS });
  const call = (method: string, link: unknown, body?: object): Promise<Reply> => exchange(http, { method, link, body, signal });
  const { newNonce, newAccount: url } = (await call("GET", directory.href)).json;
  const jwk = createPublicKey(accountKey).export({ format: "jwk" });
  const externalAccountBinding = toJws({ alg: "HS256", kid: binding.keyId, url }, jwk, (data) =>
    createHmac("sha256", Buffer.from(binding.key, "base64url")).update(data).digest(),
  );
  const account = { termsOfServiceAgreed: true, contact: [`mailto:${email}`], externalAccountBinding };
  const signWithAccount = (data: Buffer): Buffer => sign("sha256", data, { key: accountKey, dsaEncoding: "ieee-p1363" });
  let reply = await call("HEAD", newNonce);
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    reply = await call("POST", url, toJws({ alg: "ES256", jwk, nonce: reply.headers["replay-nonce"], url }, account, signWithAccount));
    if (reply.status < 300) return;
    if (reply.json["type"] !== "urn:ietf:params:acme:error:badNonce") break;
  }
  const { detail } = reply.json;
  const reason = typeof detail === "string" ? sanitizeForeign(detail.slice(0, 300)) : `HTTP ${reply.status}`;
  throw unavailable("acme-failed", `the CA refused the external account binding: ${reason}`);
}

function toJws(header: object, content: object, signData: (data: Buffer) => Buffer): object {
  const encode = (value: object): string => Buffer.from(JSON.stringify(value)).toString("base64url");
  const jws = { protected: encode(header), payload: encode(content) };
  return { ...jws, signature: signData(Buffer.from(`${jws.protected}.${jws.payload}`)).toString("base64url") };
}

async function exchange(
  http: HttpClient,
  { method, link, body, signal }: { method: string; link: unknown; body: object | undefined; signal: AbortSignal },
): Promise<Reply> {
  const url = typeof link === "string" ? URL.parse(link) : null;
  if (url?.protocol !== "https:") throw unavailable("acme-failed", "the ACME directory's URL does not return a valid directory");
  const headers = { "user-agent": "roost", ...(body !== undefined && { "content-type": "application/jose+json" }) };
  try {
    const response = await http.send({ method, url, headers, body: body && JSON.stringify(body), signal });
    const json = tryParseJson(String(await readBody(response, MAX_RESPONSE_BYTES))) ?? {};
    return { status: response.statusCode!, headers: response.headers, json: json as Reply["json"] };
  } catch (error) {
    throw unavailable("acme-failed", `the connection to the CA at ${url.host} failed: ${describeHttpFailure(error)}`);
  }
}

/** The CAs that lego's variables make it trust. Undefined for the host's own. */
async function readPrivateCas(): Promise<string | undefined> {
  const { LEGO_CA_CERTIFICATES: paths, LEGO_CA_SYSTEM_CERT_POOL: withSystem = "" } = process.env;
  if (!paths) return undefined;
  const own = await Promise.all(paths.split(":").map((path) => readFile(path, "latin1")));
  return [...own, ...(/^(?:1|t|true)$/i.test(withSystem) ? getCACertificates("system") : [])].join("\n");
}
