/** Reads the certificate that the other end of a connection presented, and finds the node that it belongs to. */
import { X509Certificate } from "node:crypto";
import type { ServerHttp2Session } from "node:http2";
import type { TLSSocket } from "node:tls";
import type { ClientCertificate } from "./grpc-call.ts";

// Peers ignore certificate expiry: a clock jump must not kill VMs, so no clock may decide whether a heartbeat is accepted. A node is locked
// out by removing it, which is recorded by id in the replicated state.

/** Splits a PEM bundle into certificates. Two CAs are trusted during a rotation. */
export function splitPem(pem: string): string[] {
  return pem.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
}

/** True if one of the CAs directly signed the certificate, regardless of expiry. @param casPem one certificate or several */
export function isSignedBy(certificate: X509Certificate, casPem: string): boolean {
  const cas = splitPem(casPem).map((pem) => new X509Certificate(pem));
  return cas.some((ca) => certificate.checkIssued(ca) && certificate.verify(ca.publicKey));
}

/**
 * Returns the node's id, or null unless one of the CAs directly signed this certificate for a node. TLS has already proved possession of the key.
 * Its verdict is useless here, because it reports only the last of several errors, which is the expiry.
 * @param casPem one certificate or several
 */
export function certificateNodeId(certificate: X509Certificate | undefined, casPem: string): string | null {
  if (certificate === undefined || certificate.ca || !isSignedBy(certificate, casPem)) return null;
  return /^CN=node:([A-Za-z0-9._@-]{1,128})$/.exec(certificate.subject)?.[1] ?? null;
}

/** Normalizes a serial number to 32 lowercase hex digits. Other tools add colons or drop leading zeros. */
export function normalizeSerial(text: string): string {
  return text.toLowerCase().replaceAll(":", "").padStart(32, "0");
}

/**
 * The client's certificate; null unless OpenSSL has verified one against the cluster's CA. `authorized` alone is not enough: a
 * resumed TLS 1.3 session counts as authorized even if the client never showed a certificate. So check that there is one, too.
 */
export function getClientCertificate(session: ServerHttp2Session): ClientCertificate | null {
  const socket = session.socket as TLSSocket;
  if (!socket.authorized) return null;
  const certificate = socket.getPeerCertificate();
  // Without a certificate Node returns an empty object, or undefined.
  if ((certificate as Partial<typeof certificate> | undefined)?.raw === undefined) return null;
  // A repeated attribute comes as an array.
  const { CN: name, OU: unit } = certificate.subject as { CN?: unknown; OU?: unknown };
  if (typeof name !== "string" || name === "") return null;
  return {
    name,
    unit: typeof unit === "string" ? unit : "",
    serial: normalizeSerial(certificate.serialNumber),
    endsMs: Date.parse(certificate.valid_to),
  };
}

/** A node's certificate, even if expired; null for any other client. */
export function getNodeCertificate(session: ServerHttp2Session, ca: string): ClientCertificate | null {
  const nodeId = certificateNodeId((session.socket as TLSSocket).getPeerX509Certificate(), ca);
  return nodeId === null ? null : { name: `node:${nodeId}`, unit: "", endsMs: Infinity };
}
