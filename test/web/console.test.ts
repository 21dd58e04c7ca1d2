/** Consoles in a browser (CON-2): a ticket, and a WebSocket that carries the bytes. */
import type { IncomingMessage } from "node:http";
import { PassThrough } from "node:stream";
import t from "tap";
import { WebSocketConnection } from "../../src/web/websocket.ts";
import { testCluster } from "../support/api.ts";
import { webDoor } from "../support/web.ts";

// Node's WebSocket has no other way to trust the test's certificate.
process.env["NODE_TLS_REJECT_UNAUTHORIZED"] = "0";

interface Browser {
  socket: WebSocket;
  /** Resolves when all that has come ends so; what is text in brackets. */
  until: (end: string) => Promise<string>;
  /** Code and reason of the end; 1006 if there was no connection. */
  closed: Promise<{ code: number; reason: string }>;
}

function browser(url: string, headers: Record<string, string>): Browser {
  const socket = new WebSocket(url, { headers } as never);
  socket.binaryType = "arraybuffer";
  let got = "";
  let heard = (): void => {};
  socket.addEventListener("message", ({ data }) => {
    got += typeof data === "string" ? `[${data}]` : Buffer.from(data as ArrayBuffer).toString();
    heard();
  });
  return {
    socket,
    async until(end) {
      while (!got.endsWith(end)) await new Promise<void>((resolve) => (heard = resolve));
      return got;
    },
    closed: new Promise((resolve) => socket.addEventListener("close", ({ code, reason }) => resolve({ code, reason }))),
  };
}

t.test("a browser shows a ticket once, then both sides talk", async (t) => {
  const { cluster, call, login, port } = await webDoor(t, await testCluster());
  const cookie = await login();
  await call("POST", "/v1/vms", { cookie }, { definitions: [{ name: "web", cpus: 1, memoryMib: 64, noNics: true }], hold: true });
  const { state } = cluster.store;
  const [vm] = state.vms.values();
  const claim = { nodeId: cluster.nodeIds[0]!, generation: 1, deadline: null } as never;
  state.write({ table: "vms", key: vm!.id, row: { ...vm!, state: "running", claim } });
  cluster.server.hooks.consoles = {
    ...cluster.server.hooks.consoles,
    async *serial(_vm, _wish, typed) {
      yield Buffer.from("login: ");
      for await (const bytes of typed) yield Buffer.from(bytes);
    },
  };
  const ticketFor = async (proof: string): Promise<string> => {
    const { body } = await call("POST", "/v1/vms/web/console-tickets", { cookie: proof }, { kind: "serial" });
    return (body as { ticket: string }).ticket;
  };
  const address = (ticket: string): string => `wss://127.0.0.1:${port}/v1/console?ticket=${ticket}`;
  const origin = `https://127.0.0.1:${port}`;
  const ticket = await ticketFor(cookie);
  const first = browser(address(ticket), { cookie, origin });
  t.equal(await first.until("login: "), '[{"status":"web on n1"}]login: ');
  first.socket.send(Buffer.from("root\n"));
  await first.until("root\n");
  first.socket.send("é".repeat(100_000));
  await first.until("é".repeat(100_000));
  t.match(await browser(address(ticket), { cookie, origin }).closed, { code: 4000, reason: /used already/ });
  first.socket.close();
  t.match(await first.closed, { code: 1000 });
  t.equal((await browser(address(await ticketFor(cookie)), { cookie, origin: "https://evil.example" }).closed).code, 1006);
  t.equal((await browser(address(await ticketFor(cookie)), { origin }).closed).code, 1006, "without a session");
  await call("POST", "/v1/users", { cookie }, { name: "ann", grants: { role: "admin" } });
  const other = await login({ kind: "user", name: "ann", grants: { role: "admin" }, endsMs: Infinity });
  t.match(await browser(address(await ticketFor(cookie)), { cookie: other, origin }).closed, { code: 4000, reason: /another user/ });
});

t.test("a browser that vanishes ends its console like one that leaves", async (t) => {
  const socket = new PassThrough();
  socket.on("error", () => {});
  const headers = { upgrade: "websocket", "sec-websocket-key": "k", "sec-websocket-version": "13" };
  const connection = new WebSocketConnection({ headers } as unknown as IncomingMessage, socket);
  socket.read();
  const received = connection.received(Buffer.alloc(0)).next();
  socket.destroy(new Error("read ECONNRESET"));
  t.same(await received, { done: true, value: undefined });
});
