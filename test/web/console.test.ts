/** Consoles in a browser: a ticket, and a WebSocket that carries the bytes. */
import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import { Duplex } from "node:stream";
import { setImmediate as nextTurn } from "node:timers/promises";
import t from "tap";
import type { ApiDispatcher } from "../../src/api/server.ts";
import { serveConsole } from "../../src/web/console.ts";
import { testCluster } from "../support/api/cluster.ts";
import { startTestWeb, withSessionKey } from "../support/web/server.ts";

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
  const socket = new WebSocket(url, { headers: withSessionKey(headers) } as never);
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

t.test("a browser presents a ticket once, and then data flows both ways", async (t) => {
  const { cluster, call, login, port } = await startTestWeb(t, await testCluster());
  const cookie = await login();
  await call("POST", "/v1/vms", { cookie }, { definitions: [{ name: "web", cpus: 1, memoryMib: 64, noNics: true }], hold: true });
  const { state } = cluster.store;
  const [vm] = state.vms.values();
  const claim = { nodeId: cluster.nodeIds[0]!, generation: 1, deadline: null } as never;
  state.write({ table: "vms", key: vm!.id, row: { ...vm!, state: "running", claim } });
  cluster.server.subsystems.consoles = {
    ...cluster.server.subsystems.consoles,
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
  t.match(await browser(address(ticket), { cookie, origin }).closed, { code: 4000, reason: /already used/ });
  first.socket.close(1000);
  t.match(await first.closed, { code: 1000 });
  t.equal((await browser(address(await ticketFor(cookie)), { cookie, origin: "https://evil.example" }).closed).code, 1006);
  t.equal((await browser(address(await ticketFor(cookie)), { origin }).closed).code, 1006, "without a session");
  await call("POST", "/v1/users", { cookie }, { name: "ann", grants: { role: "admin" } });
  const other = await login({ kind: "user", name: "ann", grants: { role: "admin" }, endsMs: Infinity });
  t.match(await browser(address(await ticketFor(cookie)), { cookie: other, origin }).closed, { code: 4000, reason: /another user/ });
});

/** Serves a console on a socket whose writes complete one event loop turn later. The guest prints `output`, then reads its input. */
function openConsole(output: readonly Buffer[] = []) {
  const written: Buffer[] = [];
  const typed: string[] = [];
  const faults: unknown[] = [];
  const printed = Promise.withResolvers<void>();
  const socket = new Duplex({
    read() {},
    write(chunk: Buffer, _encoding, done) {
      written.push(chunk);
      setImmediate(done);
    },
  });
  socket.on("error", () => {}).once("finish", () => socket.push(null));
  async function* guest(requests: AsyncIterable<{ data?: Buffer }>): AsyncGenerator<object> {
    for (const data of output) yield { data };
    printed.resolve();
    for await (const { data } of requests) if (data !== undefined) typed.push(String(data));
  }
  const method = { kind: "duplex", decode: () => ({}), call: (requests: never) => ({ answers: guest(requests), check() {} }) };
  const calls = {
    methods: { get: () => method },
    toCallerError: (thrown: unknown) => (faults.push(thrown), { fault: { kind: "internal", reason: "" } }),
  };
  const headers = { upgrade: "websocket", "sec-websocket-key": Buffer.alloc(16).toString("base64"), "sec-websocket-version": "13" };
  const request = { method: "GET", headers, socket } as unknown as IncomingMessage;
  const ended = serveConsole(calls as unknown as ApiDispatcher, request, { socket, head: Buffer.alloc(0), token: null, ticket: "" });
  return { socket, written, typed, faults, printed: printed.promise, ended };
}

/** A short frame with a mask of zeros. `first` holds the FIN bit, the reserved bits and the opcode. */
function maskedFrame(first: number, payload: string): Buffer {
  return Buffer.concat([Buffer.from([first, 0x80 | payload.length, 0, 0, 0, 0]), Buffer.from(payload, "latin1")]);
}

t.test("a broken connection ends the console without an error", async (t) => {
  const { socket, faults, printed, ended } = openConsole();
  await printed;
  socket.destroy(new Error("read ECONNRESET"));
  await ended;
  t.same(faults, []);
});

t.test("blocked writes leak no listeners", async (t) => {
  const { socket, printed, ended } = openConsole(Array.from({ length: 50 }, () => Buffer.alloc(100_000)));
  await printed;
  t.ok(socket.listenerCount("close") + socket.listenerCount("drain") < 10);
  socket.destroy();
  await ended;
});

t.test("illegal frames close the connection and never reach the guest", async (t) => {
  const illegal = {
    "a reserved opcode": maskedFrame(0x83, "evil"),
    "a reserved control opcode": maskedFrame(0x8b, "evil"),
    "a reserved bit": maskedFrame(0xc2, "evil"),
    "a continuation without a start": maskedFrame(0x80, "evil"),
    "text that is not UTF-8": maskedFrame(0x81, "\xff"),
    "no mask": Buffer.from("\x82\x04evil", "latin1"),
  };
  for (const [name, frame] of Object.entries(illegal)) {
    const { socket, written, typed, faults, ended } = openConsole();
    socket.push(maskedFrame(0x82, "ls"));
    while (typed.length === 0) await nextTurn();
    socket.push(Buffer.concat([frame, maskedFrame(0x82, "after"), maskedFrame(0x88, "")]));
    await Promise.all([ended, once(socket, "finish")]);
    t.same({ typed, faults }, { typed: ["ls"], faults: [] }, name);
    t.ok([1002, 1007].includes(written.at(-1)!.readUInt16BE()), "the closing code reports the violation");
  }
});
