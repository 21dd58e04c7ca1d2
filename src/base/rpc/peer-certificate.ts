/** Reads the certificate that the other end of a connection presented, and finds the node that it belongs to. */
import { X509Certificate } from "node:crypto";
import type { ServerHttp2Session } from "node:http2";
import type { TLSSocket } from "node:tls";
import type { ClientCertificate } from "./grpc-call.ts";

// Finds out to which node a certificate belongs, whatever the time is. Between peers expiry does not count: a clock that jumps must not end
// VMs, so no clock may decide whether a heartbeat is accepted. A node is kept out by its removal, which is by its id in the replicated state.

/** The certificates in a PEM text, one by one. While the CA is being replaced, two are trusted. */
export function splitPem(pem: string): string[] {
  return pem.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
}

/** True if one of the CAs itself signed the certificate; whether that has ended does not matter. @param casPem one certificate or several */
export function isSignedBy(certificate: X509Certificate, casPem: string): boolean {
  const cas = splitPem(casPem).map((pem) => new X509Certificate(pem));
  return cas.some((ca) => certificate.checkIssued(ca) && certificate.verify(ca.publicKey));
}

/**
 * Returns the node's id, or null unless one of the CAs itself signed this certificate for a node. TLS has already shown that the other side has the
 * key. TLS's own verdict is of no use here: of several faults it reports only the last one, which is the time.
 * @param casPem one certificate or several
 */
export function certificateNodeId(certificate: X509Certificate | undefined, casPem: string): string | null {
  if (certificate === undefined || certificate.ca || !isSignedBy(certificate, casPem)) return null;
  return /^CN=node:([A-Za-z0-9._@-]{1,128})$/.exec(certificate.subject)?.[1] ?? null;
}

/** A serial number as 32 hexadecimal digits in lower case. Other programs write it with colons, or without zeros in front. */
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
  // A name that a certificate has several times comes as an array.
  const { CN: name, OU: unit } = certificate.subject as { CN?: unknown; OU?: unknown };
  if (typeof name !== "string" || name === "") return null;
  return {
    name,
    unit: typeof unit === "string" ? unit : "",
    serial: normalizeSerial(certificate.serialNumber),
    endsMs: Date.parse(certificate.valid_to),
  };
}

/** A node's certificate, whatever the time is; null for any other client. */
export function getNodeCertificate(session: ServerHttp2Session, ca: string): ClientCertificate | null {
  const nodeId = certificateNodeId((session.socket as TLSSocket).getPeerX509Certificate(), ca);
  return nodeId === null ? null : { name: `node:${nodeId}`, unit: "", endsMs: Infinity };
}
