/**
 * Looks at a foreign key before OpenSSL does. A limit on its size does not limit its cost: OpenSSL computes with a key's numbers while it decodes
 * it, which takes most of a minute for a DSA key of 8 kB. So only RSA, ECDSA and Ed25519 keys of usual sizes get that far. The same limits bound
 * every later use of the key, such as a TLS handshake.
 *
 * The functions return what they have examined. Hand only that to a parser, because it might find something else in the original text.
 */
import { invalid, type RoostError } from "../errors.ts";

const TAG = { integer: 0x02, bitString: 0x03, octetString: 0x04, oid: 0x06, sequence: 0x30, explicit0: 0xa0 } as const;

/** Object identifiers, as the hex of their DER content. */
const ALGORITHMS = { rsa: "2a864886f70d010101", ec: "2a8648ce3d0201", ed25519: "2b6570" } as const;
const CURVES = { "P-256": "2a8648ce3d030107", "P-384": "2b81040022", "P-521": "2b81040023" } as const;

/** Signing costs far more than verifying, so a CA's key may be larger than a private one. */
const RSA_BITS = { least: 2_048, mostPrivate: 4_096, mostPublic: 8_192 } as const;
const MAX_EXPONENT_BITS = 33;
/** That of P-521. */
const MAX_SCALAR_BYTES = 66;
const MAX_CHAIN_LENGTH = 10;

const USUAL_KEYS = `RSA ${RSA_BITS.least} to ${RSA_BITS.mostPrivate}, ECDSA on P-256, P-384 or P-521, or Ed25519`;

interface Element {
  tag: number;
  content: Buffer;
}

export interface ScreenedKey {
  der: Uint8Array;
  type: "pkcs1" | "pkcs8" | "sec1";
}

const KEY_FORMATS: Readonly<Record<string, { type: ScreenedKey["type"]; isUsual: (fields: Element[]) => boolean }>> = {
  "PRIVATE KEY": { type: "pkcs8", isUsual: isUsualPkcs8 },
  "RSA PRIVATE KEY": { type: "pkcs1", isUsual: isUsualRsaPrivateKey },
  "EC PRIVATE KEY": { type: "sec1", isUsual: isUsualEcPrivateKey },
};

/** Returns the first private key in a PEM text. @throws RoostError `invalid` */
export function screenPrivateKey(field: string, text: string): ScreenedKey {
  const block = readPem(text).find(({ label }) => label.endsWith("PRIVATE KEY") && !label.startsWith("ENCRYPTED"));
  if (block === undefined) throw invalid(field, "expected a private key in PEM, without a passphrase");
  const format = KEY_FORMATS[block.label];
  if (format?.isUsual(readSequence(block.der)) !== true) throw unusualKeyError(field, "a key");
  return { der: block.der, type: format.type };
}

/** Returns each distinct certificate of a PEM text, encoded again. @throws RoostError `invalid` */
export function screenCertificates(field: string, text: string): string[] {
  const blocks = readPem(text).filter(({ label }) => label === "CERTIFICATE");
  if (blocks.length === 0 || blocks.length > MAX_CHAIN_LENGTH)
    throw invalid(field, `expected 1 to ${MAX_CHAIN_LENGTH} certificates in PEM`);
  const certificates = blocks.map(({ der }) => {
    const fields = readFields(readSequence(der)[0]);
    // RFC 5280, 4.1: the version is optional. The key follows the serial number, the algorithm, the issuer, the validity and the subject.
    const publicKey = fields[fields[0]?.tag === TAG.explicit0 ? 6 : 5];
    if (publicKey === undefined) throw invalid(field, "expected X.509 certificates in PEM");
    if (!isUsualPublicKey(publicKey)) throw unusualKeyError(field, "certificates for keys");
    return `-----BEGIN CERTIFICATE-----\n${der.toString("base64").replaceAll(/.{1,64}/g, "$&\n")}-----END CERTIFICATE-----\n`;
  });
  return [...new Set(certificates)];
}

/** Returns the DER of a PKCS#10 request. @throws RoostError `invalid` */
export function screenCertificateRequest(field: string, text: string): Uint8Array<ArrayBuffer> {
  const der = readPem(text).find(({ label }) => label.endsWith("CERTIFICATE REQUEST"))?.der ?? Buffer.alloc(0);
  const [_version, _subject, publicKey] = readFields(readSequence(der)[0]);
  if (publicKey === undefined) throw invalid(field, "expected a PEM-encoded PKCS#10 certificate request");
  const [algorithm, curve] = readFields(readFields(publicKey)[0]);
  if (toOid(algorithm) !== ALGORITHMS.ec || toOid(curve) !== CURVES["P-256"])
    throw invalid(field, "expected a request for an ECDSA P-256 key");
  return new Uint8Array(der);
}

function unusualKeyError(field: string, what: string): RoostError {
  const hint = "create a key with `openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256`, and get a certificate for it";
  return invalid(field, `expected ${what} of one of these types: ${USUAL_KEYS}`, hint);
}

/** SubjectPublicKeyInfo, RFC 5280. */
function isUsualPublicKey(info: Element): boolean {
  const [identifier, key] = readFields(info);
  const [algorithm, parameters] = readFields(identifier);
  if (key?.tag !== TAG.bitString) return false;
  if (toOid(algorithm) === ALGORITHMS.ec) return isUsualCurve(parameters);
  if (toOid(algorithm) !== ALGORITHMS.rsa) return toOid(algorithm) === ALGORITHMS.ed25519;
  // A bit string begins with the number of its unused bits.
  const [modulus, exponent] = readSequence(key.content.subarray(1));
  return isUsualRsa(modulus, exponent, RSA_BITS.mostPublic);
}

/** PrivateKeyInfo, RFC 5208. */
function isUsualPkcs8([_version, identifier, key]: Element[]): boolean {
  const [algorithm, parameters] = readFields(identifier);
  if (key?.tag !== TAG.octetString) return false;
  if (toOid(algorithm) === ALGORITHMS.rsa) return isUsualRsaPrivateKey(readSequence(key.content));
  if (toOid(algorithm) === ALGORITHMS.ec) return isUsualCurve(parameters) && isUsualEcPrivateKey(readSequence(key.content));
  return toOid(algorithm) === ALGORITHMS.ed25519;
}

/** RSAPrivateKey, RFC 8017, with two primes. Signing uses each of the secret numbers, and nothing checks them against the modulus. */
function isUsualRsaPrivateKey([_version, modulus, exponent, ...secrets]: Element[]): boolean {
  const areSmall = secrets.length === 6 && secrets.every((secret) => countBits(secret) <= countBits(modulus));
  return areSmall && isUsualRsa(modulus, exponent, RSA_BITS.mostPrivate);
}

function isUsualRsa(modulus: Element | undefined, exponent: Element | undefined, maxBits: number): boolean {
  return countBits(modulus) >= RSA_BITS.least && countBits(modulus) <= maxBits && countBits(exponent) <= MAX_EXPONENT_BITS;
}

/** ECPrivateKey, RFC 5915. Its own parameters would override those of a PKCS#8 envelope. */
function isUsualEcPrivateKey([_version, scalar, ...optional]: Element[]): boolean {
  const parameters = optional.filter(({ tag }) => tag === TAG.explicit0).map(({ content }) => readElements(content)[0]);
  return scalar?.tag === TAG.octetString && scalar.content.length <= MAX_SCALAR_BYTES && parameters.every(isUsualCurve);
}

/** Only by name. Explicit parameters can describe a curve of any size. */
function isUsualCurve(parameters: Element | undefined): boolean {
  return Object.values<string>(CURVES).includes(toOid(parameters));
}

function toOid(element: Element | undefined): string {
  return element?.tag === TAG.oid ? element.content.toString("hex") : "";
}

/** Infinity for anything but an integer. */
function countBits(element: Element | undefined): number {
  if (element?.tag !== TAG.integer) return Infinity;
  const { content } = element;
  const start = content.findIndex((byte) => byte !== 0);
  return start < 0 ? 0 : (content.length - start - 1) * 8 + 32 - Math.clz32(content[start]!);
}

/** Blocks with headers, such as an encrypted key in OpenSSL's old format, are left out. */
function readPem(text: string): { label: string; der: Buffer }[] {
  const blocks = text.matchAll(/-----BEGIN ([A-Z ]{1,40})-----([A-Za-z0-9+/=\s]+)-----END \1-----/g);
  return [...blocks].map(([, label = "", body = ""]) => ({ label, der: Buffer.from(body, "base64") }));
}

/** Empty unless the bytes are exactly one sequence. */
function readSequence(der: Buffer): Element[] {
  const elements = readElements(der);
  return elements.length === 1 ? readFields(elements[0]) : [];
}

function readFields(element: Element | undefined): Element[] {
  return element?.tag === TAG.sequence ? readElements(element.content) : [];
}

/** Empty if they are malformed, or use a form that no key needs: a tag of several bytes, or a length that is indefinite or above 65,535. */
function readElements(der: Buffer): Element[] {
  const elements: Element[] = [];
  for (let at = 0; at < der.length;) {
    const tag = der[at]!;
    const first = der[at + 1] ?? 0x80;
    const lengthBytes = first < 0x80 ? 0 : first - 0x80;
    const start = at + 2 + lengthBytes;
    if ((tag & 0x1f) === 0x1f || first === 0x80 || lengthBytes > 2 || start > der.length) return [];
    at = start + (lengthBytes === 0 ? first : der.readUIntBE(at + 2, lengthBytes));
    if (at > der.length) return [];
    elements.push({ tag, content: der.subarray(start, at) });
  }
  return elements;
}
