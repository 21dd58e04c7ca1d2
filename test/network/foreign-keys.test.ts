import { execFileSync } from "node:child_process";
import { generateKeyPairSync, type KeyObject, X509Certificate } from "node:crypto";
import { writeFileSync } from "node:fs";
import t from "tap";
import { createKeyAndRequest } from "../../src/base/crypto/certificate-request.ts";
import { screenCertificateRequest, screenCertificates, screenPrivateKey } from "../../src/base/crypto/key-screening.ts";
import { invalid } from "../../src/base/errors.ts";
import { callWorker } from "../../src/base/process/worker-call.ts";
import { parseCertificate } from "../../src/network/edge/certificates.ts";
import { catchError, LIMITS, openTestApi } from "../support/api/users.ts";

const dir = t.testdir();
const UNUSUAL = /one of these types/;

function encode(tag: number, ...parts: Buffer[]): Buffer {
  const body = Buffer.concat(parts);
  return Buffer.concat([Buffer.from([tag, 0x82, body.length >> 8, body.length & 0xff]), body]);
}
const sequence = (...parts: Buffer[]): Buffer => encode(0x30, ...parts);
const integer = (bytes: number): Buffer => encode(2, Buffer.from([0]), Buffer.alloc(bytes, 0xff));
const oid = (hex: string): Buffer => encode(6, Buffer.from(hex, "hex"));
const toPem = (label: string, der: Buffer): string => `-----BEGIN ${label}-----\n${der.toString("base64")}\n-----END ${label}-----\n`;
const exportPem = (key: KeyObject, type: "pkcs1" | "pkcs8" | "sec1" = "pkcs8"): string => String(key.export({ type, format: "pem" }));
const generateEc = (namedCurve: string): KeyObject => generateKeyPairSync("ec", { namedCurve }).privateKey;

function runOpenSsl(args: string, key: KeyObject): string {
  writeFileSync(`${dir}/key`, exportPem(key));
  return execFileSync("openssl", args.split(" "), { cwd: dir, encoding: "utf8", stdio: "pipe" });
}
const certify = (key: KeyObject): string => runOpenSsl("req -x509 -key key -subj /CN=a -addext subjectAltName=DNS:a.test", key);

/** OpenSSL would take several seconds to derive its public half. */
const HUGE_DSA = sequence(
  integer(0),
  sequence(oid("2a8648ce380401"), sequence(integer(3_800), integer(20), integer(8))),
  encode(4, integer(1_900)),
);
const p256 = generateEc("P-256");

await t.test("the usual keys are accepted in their usual formats", async (t) => {
  const rsa = generateKeyPairSync("rsa", { modulusLength: 2_048 }).privateKey;
  const keys = [
    [rsa, "pkcs1"],
    [rsa, "pkcs8"],
    [p256, "sec1"],
    [generateEc("P-384"), "pkcs8"],
    [generateEc("P-521"), "pkcs8"],
    [generateKeyPairSync("ed25519").privateKey, "pkcs8"],
  ] as const;
  for (const [key, type] of keys) {
    const chain = certify(key);
    const parsed = await parseCertificate({ chain, key: exportPem(key, type) }, 0);
    t.match(parsed, { pem: chain + exportPem(key), issued: { names: ["a.test"] } });
  }
});

t.test("any other private key is refused before OpenSSL sees it", (t) => {
  const rsa = (modulus: number, exponent: number, secrets: number[]): string =>
    toPem("RSA PRIVATE KEY", sequence(...[0, modulus, exponent, ...secrets].map(integer)));
  const secrets = [256, 128, 128, 128, 128, 128];
  t.doesNotThrow(() => screenPrivateKey("key", rsa(256, 3, secrets)));
  const explicitCurve = sequence(integer(1), encode(4, Buffer.alloc(32)), encode(0xa0, sequence(integer(1))));
  const namedCurve = sequence(oid("2a8648ce3d0201"), oid("2a8648ce3d030107"));
  const refused = {
    DSA: toPem("PRIVATE KEY", HUGE_DSA),
    "DSA under the label of RSA": toPem("RSA PRIVATE KEY", HUGE_DSA),
    "DSA under the label of EC": toPem("EC PRIVATE KEY", HUGE_DSA),
    "DSA in its own format": toPem("DSA PRIVATE KEY", HUGE_DSA),
    "a small modulus": rsa(255, 3, [1, 1, 1, 1, 1, 1]),
    "a large modulus": rsa(513, 3, secrets),
    "a large exponent": rsa(256, 5, secrets),
    "a large prime": rsa(256, 3, secrets.with(1, 4_000)),
    "more primes": rsa(256, 3, [...secrets, 128]),
    "a binary curve": exportPem(generateEc("sect571r1")),
    "an explicit curve inside a named one": toPem("PRIVATE KEY", sequence(integer(0), namedCurve, encode(4, explicitCurve))),
    "a second key after a usual one": toPem("PRIVATE KEY", Buffer.concat([p256.export({ type: "pkcs8", format: "der" }), HUGE_DSA])),
    Ed448: exportPem(generateKeyPairSync("ed448").privateKey),
  };
  for (const [name, pem] of Object.entries(refused)) t.throws(() => screenPrivateKey("key", pem), UNUSUAL, name);
  t.end();
});

await t.test("so are certificates and requests for other keys", async (t) => {
  const odd = generateEc("sect571r1");
  t.throws(() => screenCertificates("chain", certify(p256) + certify(odd)), UNUSUAL);
  t.throws(() => screenCertificates("chain", certify(p256).repeat(11)), /1 to 10/);
  const der = new X509Certificate(certify(p256)).raw;
  for (let length = 1; length < der.length; length += 37)
    t.throws(() => screenCertificates("chain", toPem("CERTIFICATE", der.subarray(0, length))));
  t.throws(() => screenCertificateRequest("request", runOpenSsl("req -new -key key -subj /CN=a", odd)), /P-256/);
  t.ok(screenCertificateRequest("request", (await createKeyAndRequest()).requestPem));
});

await t.test("a key cannot begin in the field of the chain", async (t) => {
  const { root } = await openTestApi(t);
  const [first, ...rest] = exportPem(p256).split("\n");
  const request = { name: "split", chain: certify(p256) + first, key: rest.join("\n") };
  t.match(await catchError(root.call("ResourceService", "CreateCertificate", request, LIMITS)), { violations: [{ field: "key" }] });
});

await t.test("a thread that misses its deadline fails the call, and the next one runs", async (t) => {
  const upload = { chain: certify(p256), key: exportPem(p256) };
  const input = { chain: [upload.chain], key: screenPrivateKey("key", upload.key), nowMs: 0 };
  await t.rejects(callWorker("certificate", input, { timeoutMs: 0, limitError: () => invalid("key", "too slow") }), /too slow/);
  await t.resolves(parseCertificate(upload, 0));
});

await t.test("one file may hold the chain and its key", async (t) => {
  const chain = certify(p256) + exportPem(p256);
  t.match(await parseCertificate({ chain, key: "" }, Date.now()), { issued: { names: ["a.test"] } });
});
