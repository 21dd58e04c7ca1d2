/** The thread in which OpenSSL parses one foreign certificate chain and its key. */
import { createPrivateKey, hash, X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import type { ScreenedKey } from "../../base/crypto/key-screening.ts";
import { invalid } from "../../base/errors.ts";
import { answerWorkerCall } from "../../base/process/worker-call.ts";
import type { Certificate } from "../../model/edge/certificate.ts";

export interface ScreenedCertificate {
  /** In PEM, the server's first. */
  chain: string[];
  key: ScreenedKey;
  nowMs: number;
}

export type ParsedCertificate = Pick<Required<Certificate>, "pem" | "issued">;

function parse({ chain: blocks, key: { der, type }, nowMs }: ScreenedCertificate): ParsedCertificate {
  const chain = expect("chain", "certificates in PEM", () => blocks.map((block) => new X509Certificate(block)));
  const key = expect("key", "a private key in PEM", () => createPrivateKey({ key: Buffer.from(der), format: "der", type }));
  const leaf = chain[0]!;
  if (!leaf.checkPrivateKey(key)) throw invalid("key", "does not belong to the first certificate of the chain");
  const startsAtMs = Math.max(0, Date.parse(leaf.validFrom));
  const expiresAtMs = Date.parse(leaf.validTo);
  if (expiresAtMs <= nowMs) throw invalid("chain", `the certificate expired on ${leaf.validTo}`);
  const pem = [...chain, key.export({ type: "pkcs8", format: "pem" })].join("");
  const options = { cert: pem, key: pem, ciphers: "DEFAULT:@SECLEVEL=2" };
  expect("chain", "keys as strong as RSA 2048, and no SHA-1 signatures", () => createSecureContext(options));
  const names = (leaf.subjectAltName ?? "").split(", ").flatMap((name) => /^DNS:([\w*.-]+)$/.exec(name)?.[1]?.toLowerCase() ?? []);
  const issuer = /^CN=(.*)/m.exec(leaf.issuer)?.[1] ?? "";
  return { pem, issued: { names, issuer, chainHash: hash("sha256", chain.join("")), startsAtMs, expiresAtMs } };
}

function expect<T>(field: string, expected: string, read: () => T): T {
  try {
    return read();
  } catch (thrown) {
    throw invalid(field, `expected ${expected} (${(thrown as Error).message.replace(/.*:/, "")})`);
  }
}

answerWorkerCall(parse);
