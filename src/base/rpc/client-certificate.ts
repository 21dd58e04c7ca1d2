/** Reads the certificate that a client has shown for its connection. */
import type { ServerHttp2Session } from "node:http2";
import type { TLSSocket } from "node:tls";
import type { ClientCertificate } from "./grpc-call.ts";
import { certificateNodeId } from "./node-certificate.ts";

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
