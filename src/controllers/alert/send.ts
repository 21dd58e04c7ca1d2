/** Sends alerts by webhook and email. */
import { once } from "node:events";
import { Socket } from "node:net";
import { unavailable, RoostError } from "../../base/errors.ts";
import { createTrust, HttpClient } from "../../base/http.ts";
import type { Delivery, Receiver } from "../../model/health/alert.ts";
import type { AlertNotification } from "./message.ts";
import { formatList } from "../../base/text/words.ts";

const TIMEOUT_MS = 10_000;

/** Throws if delivery fails. `secret` is the webhook URL or the SMTP password, if any. */
export type SendNotification = (receiver: Pick<Receiver, "by">, secret: string | null, message: AlertNotification) => Promise<void>;

export const sendNotification: SendNotification = async ({ by }, secret, message) => {
  if (by.kind === "mail") return await sendMail(by, secret, message);
  return await callWebhook(secret ?? "", message);
};

async function callWebhook(address: string, message: AlertNotification): Promise<void> {
  const url = new URL(address);
  const headers = { "content-type": "application/json", "idempotency-key": message.id, "user-agent": "roost" };
  const body = JSON.stringify({ ...message, text: `${message.title}\n${message.text}` });
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const http = new HttpClient({ route: "outbound" });
  const response = await http.send({ method: "POST", url, headers, body, signal }).catch((error: NodeJS.ErrnoException) => {
    // A proxy's refusal names only the two hosts.
    const cause = error.code === "ERR_PROXY_TUNNEL" ? error.message : (error.code ?? error.name);
    const reason = signal.aborted ? `timed out after ${TIMEOUT_MS / 1_000}s` : cause;
    // The URL often contains a token, so only its host may reach logs and state.
    throw unavailable("receiver-failed", `${url.host} is not responding: ${reason}`);
  });
  const { statusCode = 0, statusMessage = "" } = response.destroy();
  if (statusCode < 200 || statusCode > 299)
    throw unavailable("receiver-failed", `${url.host} responded with ${statusCode} ${statusMessage}`.trim());
}

async function sendMail(
  { server, from, to }: Extract<Delivery, { kind: "mail" }>,
  password: string | null,
  message: AlertNotification,
): Promise<void> {
  const url = new URL(server);
  const isTls = url.protocol === "smtps:";
  // Loaded lazily: it takes several MB, and only the leader sends email.
  const { createTransport } = await import("nodemailer");
  const host = url.hostname.replace(/^\[|\]$/g, "");
  const port = url.port === "" ? (isTls ? 465 : 25) : Number(url.port);
  // nodemailer would ask DNS before the system's resolver, so a name in /etc/hosts would not help while DNS is down.
  const connection = new Socket();
  const transport = createTransport({
    host,
    port,
    connection,
    secure: isTls,
    // A password never crosses the network in clear text.
    requireTLS: !isTls && password !== null,
    // Without a password, TLS is opportunistic: local relays often have self-signed certificates.
    tls: { rejectUnauthorized: isTls || password !== null, secureContext: createTrust({}) },
    ...(password === null ? {} : { auth: { user: decodeURIComponent(url.username), pass: password } }),
    greetingTimeout: TIMEOUT_MS,
    socketTimeout: TIMEOUT_MS,
    disableFileAccess: true,
    disableUrlAccess: true,
  });
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  try {
    await once(connection.connect({ host, port }), "connect", { signal }).catch((thrown: unknown) => {
      throw signal.aborted ? new Error(`timed out after ${TIMEOUT_MS / 1_000}s`) : thrown;
    });
    // An error before nodemailer listens would end the process. It notices a closed connection itself.
    connection.on("error", () => {});
    // Most mail clients hide duplicates that have the same Message-ID.
    const messageId = `<${message.id}@${from.split("@")[1] ?? "roost"}>`;
    const { rejected } = await transport.sendMail({
      from,
      to,
      subject: message.title,
      text: message.text,
      messageId,
      headers: { "Auto-Submitted": "auto-generated" },
    });
    if (rejected.length > 0)
      throw unavailable("recipient-rejected", `mail server ${url.host} rejected ${formatList(rejected.map(String))}`);
  } catch (thrown) {
    if (thrown instanceof RoostError) throw thrown;
    // If a name has several addresses, the error has only a code.
    const { message: text, code } = thrown as NodeJS.ErrnoException;
    // Node.js suggests one of its own options.
    const reason = text.replace(/; if the root CA.*/, "; add its CA to the trust store of each voter's host, and restart the agents");
    throw unavailable("receiver-failed", `mail server ${url.host}: ${reason || code}`);
  } finally {
    transport.close();
    connection.destroy();
  }
}
