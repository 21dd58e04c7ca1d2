/** Presents the cluster's certificates for the web UI, and answers their ACME challenges. */
import { createServer } from "node:http";
import type { Socket } from "node:net";
import { createSecureContext, type SecureContext } from "node:tls";
import { decryptEdgeKey } from "../cluster/secrets/edge-keys.ts";
import type { Vault } from "../cluster/secrets/vault.ts";
import { type Certificate, CHALLENGE_PATH, findChallenged, isIssuedFor } from "../model/edge/certificate.ts";
import type { View } from "../model/view.ts";

const contexts = new WeakMap<Certificate, SecureContext>();

/** The one that expires last comes first. */
export function listWebCertificates({ certificates }: View): Certificate[] {
  return [...certificates.values()]
    .filter(({ webUi }) => webUi)
    .toSorted((a, b) => (b.issued?.expiresAtMs ?? 0) - (a.issued?.expiresAtMs ?? 0));
}

/** Clients that use an IP address or another name get the node's own certificate, so a bad one locks nobody out. */
export function findSecureContext(vault: Vault, view: View, serverName: string): SecureContext | undefined {
  const row = listWebCertificates(view).find((one) => isIssuedFor(one, serverName));
  if (row === undefined || !vault.canRead(view)) return undefined;
  if (!contexts.has(row)) {
    const pem = decryptEdgeKey(vault, view, row.id);
    contexts.set(row, createSecureContext({ cert: pem, key: pem }));
  }
  return contexts.get(row);
}

export function answerChallenge(view: View, socket: Socket): void {
  const server = createServer(({ url = "", headers: { host = "" } }, response) => {
    const token = new RegExp(CHALLENGE_PATH).exec(url)?.[1];
    const account = findChallenged(listWebCertificates(view), host.replace(/:\d+$/, ""))?.account;
    const body = token && account && `${token}.${account.thumbprint}`;
    response.writeHead(body ? 200 : 404, { "content-type": "text/plain", connection: "close" }).end(body);
  });
  server.emit("connection", socket.resume());
}
