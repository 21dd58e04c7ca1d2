/**
 * Finds out to which node a certificate belongs, whatever the time is. Between peers expiry does not count (CLU-4): a clock that jumps must not end
 * VMs, so no clock may decide whether a heartbeat is accepted. A node is kept out by its removal, which is by its id in the replicated state.
 */
import { X509Certificate } from "node:crypto";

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
