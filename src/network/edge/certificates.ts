/** Checks TLS certificates, and orders them with the ACME client lego. */
import { createPrivateKey, generateKeyPairSync, hash, X509Certificate } from "node:crypto";
import { mkdir, realpath, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { createSecureContext } from "node:tls";
import { invalid } from "../../base/errors.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import type { Certificate } from "../../model/edge/certificate.ts";
import { readFile } from "../../base/files/no-follow.ts";

type Complete = Required<Certificate>;

const LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory";
export const ORDER_TIMEOUT_MS = 180_000;

/**
 * Refuses what would stop HAProxy from loading, and encodes the rest again, so that HAProxy never parses a tenant's text.
 * @param text a chain and its key @throws RoostError `invalid`
 */
export function parseCertificate(text: string, nowMs: number): Pick<Complete, "pem" | "issued"> {
  const blocks = text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [""];
  const chain = expect("chain", "certificates in PEM", () => [...new Set(blocks)].map((block) => new X509Certificate(block)));
  const key = expect("key", "a private key in PEM, without a passphrase", () => createPrivateKey(text));
  const leaf = chain[0]!;
  if (!leaf.checkPrivateKey(key)) throw invalid("key", "does not belong to the first certificate of the chain");
  const [startsAtMs, expiresAtMs] = [Math.max(0, Date.parse(leaf.validFrom)), Date.parse(leaf.validTo)];
  if (expiresAtMs <= nowMs) throw invalid("chain", `the certificate expired on ${leaf.validTo}`);
  const pem = [...chain, key.export({ type: "pkcs8", format: "pem" })].join("");
  const options = { cert: pem, key: pem, ciphers: "DEFAULT:@SECLEVEL=2" };
  expect("chain", "keys as strong as RSA 2048, and no SHA-1 signatures", () => createSecureContext(options));
  const names = (leaf.subjectAltName ?? "").split(", ").flatMap((name) => /^DNS:([\w*.-]+)$/.exec(name)?.[1]?.toLowerCase() ?? []);
  const issuer = /^CN=(.*)/m.exec(leaf.issuer)?.[1] ?? "";
  return { pem, issued: { names, issuer, chainHash: hash("sha256", chain.join("")), startsAtMs, expiresAtMs } };
}

function expect<T>(field: string, expected: string, parse: () => T): T {
  try {
    return parse();
  } catch (thrown) {
    throw invalid(field, `expected ${expected} (${(thrown as Error).message.replace(/.*:/, "")})`);
  }
}

/** The thumbprint is that of RFC 7638. */
export function generateAccount(): Complete["account"] {
  const { privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
  const jwk = JSON.stringify(privateKey.export({ format: "jwk" }), ["crv", "kty", "x", "y"]);
  return { key: String(privateKey.export({ type: "sec1", format: "pem" })), thumbprint: hash("sha256", jwk, "base64url") };
}

/** Returns the chain and a new key. @param dir is created for lego's files, and deleted afterwards */
export async function orderCertificate(acme: Complete["acme"], accountKey: string, dir: string, signal: AbortSignal): Promise<string> {
  const { domains, email } = acme;
  const server = new URL(acme.directory || LETS_ENCRYPT);
  const keys = join(dir, "accounts", server.host.replace(":", "_"), email, "keys");
  try {
    await mkdir(keys, { recursive: true, mode: 0o700 });
    await writeFile(join(keys, `${email}.key`), accountKey);
    // Nothing serves the web root, because load balancers and nodes compute the responses themselves.
    const args = [`--path=${dir}`, `--server=${server.href}`, `--email=${email}`, "--accept-tos", "--http", `--http.webroot=${dir}`];
    await runProgram("lego", [...args, ...domains.map((domain) => `--domains=${domain}`), "--pem", "run"], {
      privileges: PRIVILEGES.acmeClient,
      files: { trusted: [dir] },
      what: "the ACME client",
      package: "lego",
      signal,
      timeoutMs: ORDER_TIMEOUT_MS,
    });
    // A hostile CA may have taken lego over, and left a link to one of this node's own keys.
    return (await readFile(join(await realpath(dir), "certificates", `${domains[0]}.pem`))).toString("utf8");
  } finally {
    await rm(dir, { recursive: true, force: true });
  }
}
