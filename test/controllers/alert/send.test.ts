/** Alerts arrive at a real mail server and a real web server, or the sender says why not. */
import { execFile } from "node:child_process";
import { Resolver } from "node:dns";
import { readFile } from "node:fs/promises";
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { promisify } from "node:util";
import { SMTPServer, type SMTPServerOptions } from "smtp-server";
import t from "tap";
import { buildNotification } from "../../../src/controllers/alert/message.ts";
import { sendNotification } from "../../../src/controllers/alert/send.ts";
import type { Alert } from "../../../src/model/health/alert.ts";
import { CommandLog } from "../../state/log.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { findingSubject } from "../../../src/model/health/finding.ts";

const alert: Alert = {
  id: "a1",
  code: "pool-room",
  severity: "error",
  where: "n1",
  ...findingSubject("pool", "images"),
  about: { kind: "pool", name: "images" },
  what: "is full — ganz voll",
  do: "free space",
  beganAtMs: 1_000,
  told: {},
  revision: 1,
};
const { state } = CommandLog.withNodes(1);
const message = buildNotification(state, "ops", { began: [alert], lasting: [], ended: [] });

async function mailServer(t: Tap, options: SMTPServerOptions): Promise<{ port: number; mails: string[] }> {
  const mails: string[] = [];
  const server = new SMTPServer({
    ...options,
    onData(stream, _session, done) {
      let text = "";
      stream.on("data", (part: Buffer) => void (text += part.toString("utf8")));
      stream.on("end", () => (mails.push(text), done()));
    },
  });
  server.on("error", () => {});
  await new Promise<void>((resolve) => void server.listen(0, "127.0.0.1", resolve));
  t.teardown(() => new Promise<void>((resolve) => server.close(resolve)));
  return { port: (server.server.address() as AddressInfo).port, mails };
}
type Tap = Pick<typeof t, "teardown">;

t.test("an email has the alerts in its subject and its body", async (t) => {
  const { port, mails } = await mailServer(t, { disabledCommands: ["AUTH", "STARTTLS"] });
  const mail = {
    kind: "mail" as const,
    server: `smtp://127.0.0.1:${port}`,
    from: "roost@example.org",
    to: ["ann@example.org", "joe@example.org"],
  };
  await sendNotification({ by: mail }, null, message);
  const [text = ""] = mails;
  t.match(text, /^To: ann@example\.org, joe@example\.org\r?$/m);
  t.match(text, /^Message-ID: <a1\.began@example\.org>\r?$/m, "the same if it is sent again");
  t.match(text, /Since: 1970-01-01T00:00:01.000Z\s+Fix: free space/);
  await t.rejects(
    sendNotification({ by: mail }, "secret", message),
    /mail server 127\.0\.0\.1:\d+: .*STARTTLS/i,
    "no password in clear text",
  );
});

t.test("a mail server's refusal is quoted, and it gets no password unless its certificate is trusted", async (t) => {
  const cluster = await testCluster();
  const { cert, key } = await cluster.identity({ kind: "node", nodeId: cluster.nodeIds[0]! });
  const { port } = await mailServer(t, {
    cert,
    key,
    authOptional: true,
    onRcptTo: (_address, _session, done) => done(new Error("nobody of this name here")),
  });
  const mail = { kind: "mail" as const, server: `smtp://127.0.0.1:${port}`, from: "roost@example.org", to: ["ann@example.org"] };
  await t.rejects(sendNotification({ by: mail }, null, message), /nobody of this name here/);
  await t.rejects(sendNotification({ by: mail }, "secret", message), /certificate/);
});

t.test("a mail server in /etc/hosts needs no DNS", async (t) => {
  const { port, mails } = await mailServer(t, { disabledCommands: ["AUTH", "STARTTLS"] });
  const queries = t.capture(Resolver.prototype, "resolve4", () => {});
  await sendNotification(
    { by: { kind: "mail", server: `smtp://localhost:${port}`, from: "r@example.org", to: ["ann@example.org"] } },
    null,
    message,
  );
  t.same([mails.length, queries()], [1, []]);
});

t.test("a mail server's certificate is trusted if the host trusts it", async (t) => {
  const dir = t.testdir();
  const subject = ["-subj", "/CN=mail", "-addext", "subjectAltName=IP:127.0.0.1"];
  const run = promisify(execFile);
  await run("openssl", ["req", "-x509", "-newkey", "ed25519", "-nodes", "-keyout", "key", "-out", "cert", ...subject], { cwd: dir });
  const [cert, key] = await Promise.all([readFile(`${dir}/cert`), readFile(`${dir}/key`)]);
  const { port, mails } = await mailServer(t, { cert, key, secure: true, authOptional: true });
  const by = { kind: "mail" as const, server: `smtps://127.0.0.1:${port}`, from: "r@example.org", to: ["ann@example.org"] };
  await t.rejects(sendNotification({ by }, null, message), /self-signed certificate; add its CA to the trust store/);
  // A process reads the host's CAs only once.
  const script = `import { sendNotification } from "${import.meta.resolve("../../../src/controllers/alert/send.ts")}";
    await sendNotification(${JSON.stringify({ by })}, null, ${JSON.stringify(message)});`;
  await run(process.execPath, ["--input-type=module", "-e", script], { env: { SSL_CERT_FILE: `${dir}/cert` } });
  t.equal(mails.length, 1);
});

t.test("a webhook gets the alerts as data, and no error contains its URL", async (t) => {
  const got: { path: string; key: unknown; body: unknown }[] = [];
  let status = 200;
  const server = createServer((request: IncomingMessage, response) => {
    let text = "";
    request.on("data", (part: Buffer) => void (text += part.toString("utf8")));
    request.on("end", () => {
      got.push({ path: request.url ?? "", key: request.headers["idempotency-key"], body: JSON.parse(text) });
      response.writeHead(status, { location: "http://127.0.0.1:1/" }).end();
    });
  });
  await new Promise<void>((resolve) => void server.listen(0, "127.0.0.1", resolve));
  const host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const by = { kind: "webhook" as const, host };
  const url = `http://${host}/hooks/s3cret`;
  await sendNotification({ by }, url, message);
  t.match(got, [
    {
      path: "/hooks/s3cret",
      key: "a1.began",
      body: {
        cluster: "lab",
        text: /Pool images is running out of space on n1/,
        alerts: [{ state: "began", code: "pool-room", endedAtMs: null }],
      },
    },
  ]);
  const failure = (): Promise<string> => sendNotification({ by }, url, message).then(() => "", String);
  for (const [given, expected] of [
    [500, "responded with 500 Internal Server Error"],
    [302, "responded with 302 Found"],
  ] as const) {
    status = given;
    const told = await failure();
    t.ok(told.includes(expected) && !told.includes("s3cret"), told);
  }
  server.closeAllConnections();
  await new Promise<void>((resolve) => void server.close(() => resolve()));
  const told = await failure();
  t.ok(told.includes("is not responding") && !told.includes("s3cret"), told);
});

t.test("an additional alert produces a distinct message, so that it is not dropped as a duplicate", (t) => {
  const idOf = (...began: Alert[]): string => buildNotification(state, "ops", { began, lasting: [], ended: [] }).id;
  const other = { ...alert, id: "a2" };
  t.equal(idOf(alert, other), idOf(alert, other));
  t.equal(new Set([idOf(alert), idOf(alert, other), idOf(alert, { ...alert, id: "a3" })]).size, 3);
  t.end();
});

t.test("a recipient that the mail server rejects fails the delivery", async (t) => {
  const { port } = await mailServer(t, {
    disabledCommands: ["AUTH", "STARTTLS"],
    onRcptTo: ({ address }, _session, done) => done(address.startsWith("joe") ? new Error("no") : undefined),
  });
  const to = ["ann@example.org", "joe@example.org"];
  await t.rejects(
    sendNotification({ by: { kind: "mail", server: `smtp://127.0.0.1:${port}`, from: "r@example.org", to } }, null, message),
    /joe/,
  );
});
