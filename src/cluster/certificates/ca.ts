/**
 * The cluster's own CA and the certificates that it signs. All keys are ECDSA P-256. Each certificate says what it may be
 * used for: only a node's can serve, so no user's certificate can pose as a node.
 */
// Must come before the X.509 library, which needs it when it is loaded.
import "reflect-metadata";
import { createHash, webcrypto, X509Certificate } from "node:crypto";
import { AsnConvert } from "@peculiar/asn1-schema";
import { GeneralName, GeneralSubtree, GeneralSubtrees, id_ce_nameConstraints, NameConstraints } from "@peculiar/asn1-x509";
import * as x509 from "@peculiar/x509";
import { damaged, invalid } from "../../base/errors.ts";
import { exportKey, generateKeys, KEY_ALGORITHM as ALGORITHM, normalizePem } from "../../base/crypto/certificate-request.ts";
import { screenCertificateRequest } from "../../base/crypto/key-screening.ts";
import { splitPem, certificateNodeId } from "../../base/rpc/peer-certificate.ts";
import { SERVER_NAME, type TlsIdentity } from "../../base/rpc/rpc.ts";
import { DAY_MS } from "../../base/units.ts";
import { defaultSettings } from "../../model/settings.ts";

export { createKeyAndRequest } from "../../base/crypto/certificate-request.ts";

/** The CA is backdated by this much, so that nodes with slightly skewed clocks accept it. */
const BACKDATE_MS = 10 * 60_000;
export const CA_TTL_MS = 20 * 365 * DAY_MS;
export const NODE_TTL_MS = defaultSettings()["node.certificateMs"];
export const USER_TTL_MS = 365 * DAY_MS;

export interface Ca {
  certificatePem: string;
  /** PKCS#8. */
  keyPem: string;
}

/** The certificate's owner, stored as its common name. `unit` holds extra data about a user, stored as its organizational unit. */
export type CertificateSubject = { kind: "node"; nodeId: string } | { kind: "user"; name: string; unit?: string };

export function commonName(subject: CertificateSubject): string {
  return subject.kind === "node" ? `node:${subject.nodeId}` : `user:${subject.name}`;
}

/** Reads a common name that this CA gives out; null for any other. */
export function parseCommonName(name: string): CertificateSubject | null {
  const match = /^(node|user):([A-Za-z0-9._@-]{1,128})$/.exec(name);
  if (match === null) return null;
  const rest = match[2] ?? "";
  return match[1] === "node" ? { kind: "node", nodeId: rest } : { kind: "user", name: rest };
}

/**
 * Makes a new CA.
 * @param options `serial`: at least 8 random bytes.
 */
export async function createCa(options: { clusterId: string; nowMs: number; serial: Uint8Array }): Promise<Ca> {
  const keys = await generateKeys();
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    serialNumber: formatSerial(options.serial),
    name: [{ CN: [`roost CA ${options.clusterId}`] }],
    notBefore: new Date(options.nowMs - BACKDATE_MS),
    notAfter: new Date(options.nowMs + CA_TTL_MS),
    keys,
    signingAlgorithm: ALGORITHM,
    extensions: [
      // Path length 0: certificates that this CA signs cannot sign others.
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  return { certificatePem: normalizePem(certificate.toString("pem")), keyPem: await exportKey(keys) };
}

/**
 * Returns a certificate for the CA's key that is valid only for these host names and IP addresses (RFC 5280, 4.2.1.10). A browser trusts an
 * imported CA for every site, so it gets this one, with which not even a stolen key can pose as another site.
 */
export async function createConstrainedCa(ca: Ca, hosts: readonly string[], serial: Uint8Array): Promise<string> {
  const { subjectName, notBefore, notAfter, publicKey, extensions } = new x509.X509Certificate(ca.certificatePem);
  const ips = hosts.filter(isIp);
  const names = [SERVER_NAME, ...hosts.filter((host) => isHost(host) && !isIp(host))];
  const toSubtrees = (bases: Partial<GeneralName>[]): GeneralSubtrees =>
    new GeneralSubtrees(bases.map((base) => new GeneralSubtree({ base: new GeneralName(base) })));
  const constraints = new NameConstraints({
    permittedSubtrees: toSubtrees([
      ...names.map((dNSName) => ({ dNSName })),
      // Without any address, all of them would be permitted.
      ...(ips.length === 0 ? ["0.0.0.0"] : ips).map((ip) => ({ iPAddress: `${ip}/${ip.includes(":") ? 128 : 32}` })),
    ]),
    // A name also permits its subdomains, and a node may be named like a top-level domain.
    excludedSubtrees: toSubtrees(
      names.flatMap((name) => (names.some((other) => other.endsWith(`.${name}`)) ? [] : { dNSName: `.${name}` })),
    ),
  });
  const certificate = await x509.X509CertificateGenerator.create({
    subject: subjectName,
    issuer: subjectName,
    notBefore,
    notAfter,
    publicKey,
    serialNumber: formatSerial(serial),
    signingKey: await importKey(ca.keyPem),
    signingAlgorithm: ALGORITHM,
    extensions: [
      ...extensions,
      new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth]),
      new x509.Extension(id_ce_nameConstraints, true, AsnConvert.serialize(constraints)),
    ],
  });
  return normalizePem(certificate.toString("pem"));
}

export interface IssueOptions {
  subject: CertificateSubject;
  /** Additional IP addresses and DNS names of a node. */
  names?: string[];
  nowMs: number;
  ttlMs: number;
  serial: Uint8Array;
}

/**
 * Signs the public key of a request. Nothing else is taken from the request: subject, names and key usages are decided here.
 * @throws RoostError `invalid` on field certificate_request if it is malformed, is not self-signed, or has the wrong key type.
 */
export async function issueCertificate(ca: Ca, requestPem: string, options: IssueOptions): Promise<string> {
  const publicKey = await readRequest(requestPem);
  const caCertificate = new x509.X509Certificate(ca.certificatePem);
  const isNode = options.subject.kind === "node";
  const uses = isNode ? [x509.ExtendedKeyUsage.serverAuth, x509.ExtendedKeyUsage.clientAuth] : [x509.ExtendedKeyUsage.clientAuth];
  const extensions: x509.Extension[] = [
    new x509.BasicConstraintsExtension(false, undefined, true),
    new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
    new x509.ExtendedKeyUsageExtension(uses, false),
    await x509.AuthorityKeyIdentifierExtension.create(caCertificate.publicKey),
    await x509.SubjectKeyIdentifierExtension.create(publicKey),
  ];
  if (options.subject.kind === "node") {
    // Nodes know each other by these ids, so a node must not get another's id as one of its names.
    const uuid = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\.*$/i;
    const requested = (options.names ?? []).filter((name) => isHost(name) && !uuid.test(name));
    const names = [SERVER_NAME, options.subject.nodeId, ...requested];
    extensions.push(
      new x509.SubjectAlternativeNameExtension(
        [...new Set(names)].map((name) => ({ type: isIp(name) ? ("ip" as const) : ("dns" as const), value: name })),
      ),
    );
  }
  const unit = options.subject.kind === "user" && options.subject.unit !== undefined ? [{ OU: [options.subject.unit] }] : [];
  const certificate = await x509.X509CertificateGenerator.create({
    serialNumber: formatSerial(options.serial),
    subject: [{ CN: [commonName(options.subject)] }, ...unit],
    issuer: caCertificate.subjectName,
    // Not the current time: if this node's clock is ahead, other nodes would not accept the certificate yet.
    notBefore: caCertificate.notBefore,
    notAfter: new Date(Math.min(options.nowMs + options.ttlMs, caCertificate.notAfter.getTime())),
    publicKey,
    signingKey: await importKey(ca.keyPem),
    signingAlgorithm: ALGORITHM,
    extensions,
  });
  return normalizePem(certificate.toString("pem"));
}

async function readRequest(pem: string): Promise<x509.PublicKey> {
  const field = "certificate_request";
  const der = screenCertificateRequest(field, pem);
  let request: x509.Pkcs10CertificateRequest;
  try {
    request = new x509.Pkcs10CertificateRequest(der);
  } catch {
    throw invalid(field, "expected a PEM-encoded PKCS#10 certificate request");
  }
  if (!(await request.verify())) throw invalid(field, "the request's signature does not match its public key");
  return request.publicKey;
}

/** The SHA-256 of the certificate's DER in lower-case hex, as join tokens carry it. Takes PEM or DER. */
export function fingerprint(certificate: string | Uint8Array): string {
  const der = typeof certificate === "string" ? new X509Certificate(certificate).raw : certificate;
  return createHash("sha256").update(der).digest("hex");
}

/** The fingerprint of the CA that signed a node's certificate; empty if it is not trusted. */
export function issuerFingerprint({ ca, cert }: Pick<TlsIdentity, "ca" | "cert">): string {
  const certificate = new X509Certificate(cert);
  const issuer = splitPem(ca).find((one) => certificateNodeId(certificate, one) !== null);
  return issuer === undefined ? "" : fingerprint(issuer);
}

/** The fingerprints of all certificates in a PEM text. */
export function fingerprints(pem: string): string[] {
  return splitPem(pem).map(fingerprint);
}

export function derToPem(der: Uint8Array): string {
  return normalizePem(new x509.X509Certificate(new Uint8Array(der)).toString("pem"));
}

/** A certificate's expiry in wall-clock ms. For a chain, that of its first certificate. */
export function expiresAtMs(certificatePem: string): number {
  return new X509Certificate(certificatePem).validToDate.getTime();
}

/** The chain that a node shows: its own certificate, then the CA's, so that a joining node can compare the CA's fingerprint. */
export function buildChain(certificatePem: string, caPem: string): string {
  return normalizePem(certificatePem) + normalizePem(caPem);
}

type SigningKey = Parameters<typeof x509.X509CertificateGenerator.create>[0] extends { signingKey: infer K } ? K : never;

async function importKey(pem: string): Promise<SigningKey> {
  const der = x509.PemConverter.decodeFirst(pem);
  try {
    return (await webcrypto.subtle.importKey("pkcs8", der, ALGORITHM, false, ["sign"])) as unknown as SigningKey;
  } catch (error) {
    throw damaged("the cluster CA key", undefined, { cause: error });
  }
}

/** Hex without a sign bit at the front, because X.509 wants positive serial numbers. */
function formatSerial(bytes: Uint8Array): string {
  const hex = Buffer.from(bytes).toString("hex");
  return (Number.parseInt(hex.slice(0, 2), 16) & 0x7f).toString(16).padStart(2, "0") + hex.slice(2);
}

function isIp(name: string): boolean {
  return /^\d+\.\d+\.\d+\.\d+$/.test(name) || name.includes(":");
}

/** False for a wildcard name, which would also match other hosts. */
function isHost(name: string): boolean {
  return /^[\w.:-]+$/.test(name);
}
