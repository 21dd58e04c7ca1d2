/** The API's gRPC server against what callers may send: whole calls, half ones, too large ones, other protocols, and leaving early. */
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import http2 from "node:http2";
import type { ClientHttp2Session, IncomingHttpHeaders } from "node:http2";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import grpc from "@grpc/grpc-js";
import t from "tap";
import { denied, precondition } from "../../../src/base/errors.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { type CallInfo, frameMessage, MAX_REQUEST_BYTES } from "../../../src/base/rpc/grpc-call.ts";
import { GrpcServer } from "../../../src/base/rpc/grpc-server.ts";
import { sendChunks } from "../../../src/raft/transport/chunks.ts";
import { receiveFrames } from "../../../src/raft/transport/grpc.ts";
import type { WireChunk } from "../../../src/raft/transport/links.ts";

type Test = Pick<typeof t, "teardown">;

const raw = { decode: (bytes: Buffer): unknown => bytes, encode: (value: unknown): Buffer => value as Buffer };
const identity = (bytes: Buffer): Buffer => bytes;

async function serving(test: Test): Promise<{ server: GrpcServer; socket: string; calls: CallInfo[]; taken: Buffer[] }> {
  const folder = await mkdtemp(join(tmpdir(), "roost-grpc-"));
  const socket = join(folder, "s");
  const calls: CallInfo[] = [];
  const taken: Buffer[] = [];
  const server = new GrpcServer({
    admit: ({ path }, headers) =>
      path === "/x/Closed" || headers["who"] === "stranger" ? { code: 16, details: "not you", trailers: { ours: "5" } } : null,
    toStatus: (error) => ({ code: 9, details: error.message, trailers: { "why-bin": Buffer.from("because").toString("base64") } }),
  });
  server.add("/x/Echo", { kind: "unary", ...raw, call: async (request, info) => (calls.push(info), request) });
  server.add("/x/Closed", { kind: "unary", ...raw, call: async (request) => request });
  server.add("/x/Fail", {
    kind: "unary",
    ...raw,
    call: () => Promise.reject(precondition("injected", "100 % of “it”")),
  });
  server.add("/x/Count", {
    kind: "stream",
    ...raw,
    async *call(request, info) {
      calls.push(info);
      for (let i = 0; i < (request as Buffer)[0]!; i++) yield Buffer.alloc(100_000, i);
    },
  });
  server.add("/x/Wait", {
    kind: "stream",
    ...raw,
    async *call(_request, info) {
      calls.push(info);
      yield Buffer.from("begun");
      await new Promise<void>((resolve) => info.signal.addEventListener("abort", () => resolve()));
    },
  });
  server.route("/x/Flood", 0, (stream, call) => {
    calls.push(call);
    async function* chunks(): AsyncGenerator<WireChunk> {
      for (;;) yield { id: "", number: 0, crc: 0, bytes: Buffer.alloc(1_000_000) };
    }
    sendChunks(stream, call, chunks, { log: silentLogger, takeLimitMs: 50 });
  });
  server.add("/x/Talk", {
    kind: "duplex",
    ...raw,
    call(requests, info) {
      calls.push(info);
      const answers = async function* (): AsyncGenerator<Buffer> {
        for await (const request of requests) {
          taken.push(request as Buffer);
          yield request as Buffer;
        }
      };
      const check = (): void => {
        if (taken.at(-1)?.toString() === "evil") throw denied("injected", "not any more");
      };
      return { answers: answers(), check };
    },
  });
  server.route("/x/Intake", 0, (stream, call) =>
    receiveFrames(stream, call, (message) => {
      taken.push(message);
      return message.toString("latin1", 0, 4) === "stop" ? { code: 9, details: "enough" } : null;
    }),
  );
  await server.listenUnix(socket);
  test.teardown(async () => {
    await server.close(0);
    await rm(folder, { recursive: true, force: true });
  });
  return { server, socket, calls, taken };
}

function clientOf(test: Test, socket: string): grpc.Client {
  const client = new grpc.Client(`unix:${socket}`, grpc.credentials.createInsecure(), { "grpc.max_send_message_length": -1 });
  test.teardown(() => client.close());
  return client;
}

function unary(client: grpc.Client, path: string, bytes: Buffer): Promise<Buffer | grpc.ServiceError> {
  return new Promise((resolve) => {
    client.makeUnaryRequest(path, identity, identity, bytes, (error, answer) => resolve(error ?? answer ?? Buffer.alloc(0)));
  });
}

/** Sends bytes as they are; the status that comes back, from headers or trailers. */
function send(session: ClientHttp2Session, headers: IncomingHttpHeaders, body: Buffer | null): Promise<IncomingHttpHeaders> {
  return new Promise((resolve, reject) => {
    const stream = session.request({ ":method": "POST", "content-type": "application/grpc", te: "trailers", ...headers });
    let all: IncomingHttpHeaders = {};
    stream.on("response", (got) => (all = { ...all, ...got }));
    stream.on("trailers", (got) => (all = { ...all, ...got }));
    stream.on("close", () => resolve(all));
    stream.on("error", reject);
    stream.resume();
    if (body === null) stream.end();
    else stream.end(body);
  });
}

t.test("unary calls work with empty messages, and with large ones that arrive in pieces", async (t) => {
  const { socket } = await serving(t);
  const client = clientOf(t, socket);
  for (const bytes of [Buffer.alloc(0), Buffer.from("a"), Buffer.alloc(MAX_REQUEST_BYTES, 7)]) {
    const answer = await unary(client, "/x/Echo", bytes);
    t.ok(Buffer.isBuffer(answer) && answer.equals(bytes), `${bytes.length} bytes`);
  }
  const many = await Promise.all(Array.from({ length: 500 }, (_, i) => unary(client, "/x/Echo", Buffer.from(String(i)))));
  t.same(
    many.map(String),
    Array.from({ length: 500 }, (_, i) => String(i)),
  );
});

t.test("one caller's large requests are queued and limited, while other callers are served", async (t) => {
  const { server, socket } = await serving(t);
  const client = clientOf(t, socket);
  let begun = 0;
  let answerAll = (): void => {};
  const mayAnswer = new Promise<void>((resolve) => (answerAll = resolve));
  const two = new Promise<void>((resolve) => {
    server.add("/x/Hold", {
      kind: "unary",
      ...raw,
      async call() {
        if (++begun === 2) resolve();
        await mayAnswer;
        return Buffer.alloc(0);
      },
    });
  });
  const large = Buffer.alloc(3_500_000);
  const send = (): { call: grpc.ClientUnaryCall; code: Promise<number> } => {
    let call: grpc.ClientUnaryCall | null = null;
    const code = new Promise<number>((resolve) => {
      call = client.makeUnaryRequest("/x/Hold", identity, identity, large, (error) => resolve(error?.code ?? grpc.status.OK));
    });
    return { call: call!, code };
  };
  const held = [send(), send()];
  await two;
  const waiting = Array.from({ length: 8 }, send);
  t.equal(await send().code, grpc.status.RESOURCE_EXHAUSTED, "no more may wait");

  const other = new grpc.Metadata();
  other.set("authorization", "Bearer other");
  const answer = await new Promise<Buffer | undefined>((resolve) =>
    client.makeUnaryRequest("/x/Echo", identity, identity, large, other, (_error, got) => resolve(got)),
  );
  t.equal(answer?.length, large.length, "another caller has room of his own");
  t.equal(begun, 2, "nothing more is read until an answer has left");

  for (const { call } of waiting) call.cancel();
  answerAll();
  t.same(await Promise.all(held.map(({ code }) => code)), [grpc.status.OK, grpc.status.OK]);
  // The server notices a moment later that those which waited have left. Then as many others can wait, and all are answered.
  const isAnswered = async (): Promise<boolean> =>
    (await Promise.all(Array.from({ length: 10 }, () => send().code))).every((code) => code === grpc.status.OK);
  while (!(await isAnswered()));
});

t.test("a call's signal is aborted when the call ends", async (t) => {
  const { socket, calls } = await serving(t);
  await unary(clientOf(t, socket), "/x/Echo", Buffer.from("one"));
  t.equal(calls.length, 1);
  const { signal } = calls[0]!;
  if (!signal.aborted) await new Promise<void>((resolve) => signal.addEventListener("abort", () => resolve(), { once: true }));
});

t.test("errors carry their status, message and trailers", async (t) => {
  const { socket } = await serving(t);
  const client = clientOf(t, socket);
  const failed = (await unary(client, "/x/Fail", Buffer.alloc(0))) as grpc.ServiceError;
  t.equal(failed.code, 9);
  t.equal(failed.details, "100 % of “it”");
  t.same(failed.metadata.get("why-bin"), [Buffer.from("because")]);
  t.match(await unary(client, "/x/Closed", Buffer.alloc(100)), { code: 16, details: "not you" });
  t.match(await unary(client, "/x/None", Buffer.alloc(0)), { code: grpc.status.UNIMPLEMENTED });
  t.match(await unary(client, "/x/Echo", Buffer.alloc(MAX_REQUEST_BYTES + 1)), {
    code: grpc.status.RESOURCE_EXHAUSTED,
    details: /is too large .*the limit is/,
  });
});

t.test("a malformed gRPC call gets an error, and the connection stays open", async (t) => {
  const { socket } = await serving(t);
  const session = http2.connect("http://x", { createConnection: () => connect(socket) });
  t.teardown(() => session.destroy());
  const path = { ":path": "/x/Echo" };
  t.match(await send(session, { ...path, "content-type": "application/json" }, Buffer.from("{}")), { ":status": 415 });
  t.match(await send(session, { ":path": "/x/Echo", ":method": "GET" }, null), { ":status": 415 });
  t.match(await send(session, path, null), { "grpc-status": "12" }, "no message");
  t.match(await send(session, path, Buffer.from([0, 0, 0, 0, 9, 1])), { "grpc-status": "12" }, "half a message");
  t.match(await send(session, path, Buffer.from([1, 0, 0, 0, 0])), { "grpc-status": "12" }, "a compressed message");
  t.match(await send(session, path, Buffer.from([0, 0, 0, 0, 0, 0, 0, 0, 0, 0])), { "grpc-status": "12" }, "two messages");
  t.match(await send(session, path, Buffer.from([0, 0, 0, 0, 1, 65])), { ":status": 200, "grpc-status": "0" });
});

t.test("a response stream arrives complete at the caller's pace, and ends at its deadline", async (t) => {
  const { socket, calls } = await serving(t);
  const client = clientOf(t, socket);
  const got: Buffer[] = [];
  for await (const chunk of client.makeServerStreamRequest("/x/Count", identity, identity, Buffer.from([50]))) got.push(chunk as Buffer);
  t.same(
    got.map((chunk) => [chunk.length, chunk[0]]),
    Array.from({ length: 50 }, (_, i) => [100_000, i]),
  );

  const late = client.makeServerStreamRequest("/x/Wait", identity, identity, Buffer.alloc(0), { deadline: Date.now() + 200 });
  const code = await new Promise((resolve) => {
    late.on("data", () => {});
    late.on("error", (error: grpc.ServiceError) => resolve(error.code));
  });
  t.equal(code, grpc.status.DEADLINE_EXCEEDED);

  const left = client.makeServerStreamRequest("/x/Wait", identity, identity, Buffer.alloc(0));
  left.on("error", () => {});
  await new Promise((resolve) => left.once("data", resolve));
  const info = calls.at(-1)!;
  const gone = new Promise<void>((resolve) => info.signal.addEventListener("abort", () => resolve()));
  left.cancel();
  await gone;
  t.equal(info.signal.aborted, true, "who leaves is noticed");
});

t.test("a caller that does not read a bounded stream is disconnected", async (t) => {
  const { socket, calls } = await serving(t);
  const session = http2.connect("http://x", { createConnection: () => connect(socket) });
  t.teardown(() => session.destroy());
  // Nothing is read of a stream before somebody listens for data: the server has no more than its window to send.
  const flood = session.request({ ":path": "/x/Flood", ":method": "POST", "content-type": "application/grpc" });
  flood.on("error", () => {});
  flood.end(Buffer.alloc(5));
  while (calls.length === 0) await new Promise((resolve) => setImmediate(resolve));
  const info = calls[0]!;
  if (!info.signal.aborted) await new Promise((resolve) => info.signal.addEventListener("abort", resolve));
  t.ok(info.signal.aborted);
});

t.test("a request stream yields whole messages in order, however it is split, until one side ends it", async (t) => {
  const { socket, taken } = await serving(t);
  const client = clientOf(t, socket);
  const open = (metadata = new grpc.Metadata()): { call: grpc.ClientWritableStream<Buffer>; ended: Promise<grpc.StatusObject> } => {
    const call = client.makeClientStreamRequest("/x/Intake", identity, identity, metadata, () => {});
    call.on("error", () => {});
    return { call, ended: new Promise((resolve) => call.once("status", resolve)) };
  };
  const sizes = [0, 1, 70_000, 5, 3_000_000, 2, 0, 16_384, 9];
  const first = open();
  for (const [i, size] of sizes.entries()) first.call.write(Buffer.alloc(size, i));
  first.call.end();
  t.equal((await first.ended).code, grpc.status.OK);
  t.same(
    taken.map((message) => message.length),
    sizes,
  );
  t.ok(taken.every((message, i) => message.every((byte) => byte === i)));

  taken.length = 0;
  const second = open();
  second.call.write(Buffer.from("go"));
  second.call.write(Buffer.from("stop"));
  second.call.write(Buffer.from("lost"));
  t.match(await second.ended, { code: 9, details: "enough" });
  t.same(taken.map(String), ["go", "stop"], "nothing after the end");

  const third = open();
  third.call.write(Buffer.alloc(8 * 2 ** 20 + 1));
  t.match(await third.ended, { code: grpc.status.RESOURCE_EXHAUSTED });

  const stranger = new grpc.Metadata();
  stranger.set("who", "stranger");
  const refused = await open(stranger).ended;
  t.match(refused, { code: 16, details: "not you" });
  t.same(refused.metadata.get("ours"), ["5"]);
  t.equal(taken.length, 2);
});

t.test("closing the server does not wait for a peer that keeps its connection open", { timeout: 10_000 }, async (t) => {
  const { server, socket } = await serving(t);
  const peer = connect({ path: socket, allowHalfOpen: true });
  t.teardown(() => peer.destroy());
  // The preface of HTTP/2 and empty settings (RFC 9113, 3.4): a session, on which nothing follows.
  peer.write(Buffer.concat([Buffer.from("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), Buffer.from([0, 0, 0, 4, 0, 0, 0, 0, 0])]));
  await new Promise((resolve) => peer.once("data", resolve));
  await server.close(10);
  t.pass("it has ended");
});

t.test("a bidirectional stream works until one side ends it or the caller loses access", async (t) => {
  const { socket, calls } = await serving(t);
  const client = clientOf(t, socket);
  const talk = (): { call: grpc.ClientDuplexStream<Buffer, Buffer>; status: Promise<grpc.StatusObject> } => {
    const call = client.makeBidiStreamRequest("/x/Talk", identity, identity, new grpc.Metadata());
    call.on("error", () => {});
    return { call, status: new Promise((resolve) => call.once("status", resolve)) };
  };
  const heard = (call: grpc.ClientDuplexStream<Buffer, Buffer>): Promise<string> =>
    new Promise((resolve) => call.once("data", (data: Buffer) => resolve(data.toString())));
  const first = talk();
  first.call.write(Buffer.from("one"));
  t.equal(await heard(first.call), "one");
  first.call.write(Buffer.from("two"));
  t.equal(await heard(first.call), "two");
  first.call.end();
  t.equal((await first.status).code, 0);
  const second = talk();
  second.call.write(Buffer.from("evil"));
  await heard(second.call);
  t.match(await second.status, { code: 9, details: /not any more/ }, "although it says nothing more");
  t.ok(calls.every(({ signal }) => signal.aborted));
});

t.test("the server stops reading from a caller that does not read", async (t) => {
  const { socket, taken } = await serving(t);
  const session = http2.connect("http://localhost", { createConnection: () => connect(socket) });
  t.teardown(() => session.destroy());
  const stream = session.request({ ":method": "POST", ":path": "/x/Talk", "content-type": "application/grpc", te: "trailers" });
  stream.pause();
  const message = Buffer.concat([Buffer.from([0, 0, 1, 0, 0]), Buffer.alloc(65_536)]);
  let sent = 0;
  // Stops when the server takes nothing more: a write is done when its bytes were sent.
  for (;;) {
    const isTaken = await Promise.race([
      new Promise((resolve) => void stream.write(message, () => resolve(true))),
      new Promise((resolve) => void setTimeout(resolve, 500, false)),
    ]);
    if (isTaken === false) break;
    sent += message.length;
    if (sent > 64 * 2 ** 20) return t.fail("the server takes all");
  }
  t.ok(taken.length * message.length < 8 * 2 ** 20, `${taken.length} messages were taken`);
});

t.test("callers that disconnect at once do not crash the server", async (t) => {
  const { socket } = await serving(t);
  const session = http2.connect("http://x", { createConnection: () => connect(socket) });
  t.teardown(() => session.destroy());
  // What is destroyed before that is never sent.
  await new Promise((resolve) => session.once("connect", resolve));
  const left: Promise<void>[] = [];
  for (const path of ["/x/Echo", "/x/Wait", "/x/Talk", "/x/None"])
    for (let i = 0; i < 20; i++) {
      const stream = session.request({ ":path": path, ":method": "POST", "content-type": "application/grpc", te: "trailers" });
      left.push(new Promise((resolve) => stream.once("close", resolve)));
      stream.on("error", () => {});
      stream.write(Buffer.alloc(5));
      stream.destroy();
    }
  await Promise.all(left);
  t.same(await unary(clientOf(t, socket), "/x/Echo", Buffer.from("still here")), Buffer.from("still here"));
});

t.test("grpc-js answers, and input that it would mishandle never reaches it", async (t) => {
  const { server, socket } = await serving(t);
  const session = http2.connect("http://x", { createConnection: () => connect(socket) });
  t.teardown(() => session.destroy());
  const echo = { ":path": "/x/Echo" };
  const talk = { ":path": "/x/Talk" };
  const message = frameMessage(Buffer.from("a"));
  t.match(await send(session, echo, message), { "grpc-status": "0", "content-type": "application/grpc+proto" });
  t.match(await send(session, { ...talk, "grpc-encoding": "gzip" }, Buffer.from([1, 0, 0, 0, 0])), { "grpc-status": "12" }, "compression");
  t.match(await send(session, talk, frameMessage(Buffer.alloc(300_000))), { "grpc-status": "8" }, "a large duplex message");
  t.match(await send(session, echo, Buffer.concat([message, Buffer.from([0, 0, 1])])), { "grpc-status": "12" }, "part of a second request");

  server.add("/x/Slow", { kind: "unary", ...raw, call: (request) => new Promise((resolve) => setTimeout(resolve, 20, request)) });
  t.match(await send(session, { ":path": "/x/Slow", "grpc-timeout": "1000H" }, message), { "grpc-status": "0" }, "a distant deadline");
  const truncated = precondition("injected", "😀".slice(0, 1));
  server.add("/x/Cut", { kind: "unary", ...raw, call: () => Promise.reject(truncated) });
  t.match(await send(session, { ":path": "/x/Cut" }, message), { "grpc-status": "9" }, "a lone surrogate in the status");
});

t.test("a finished call is closed even if the client keeps its side open", async (t) => {
  const { socket } = await serving(t);
  const session = http2.connect("http://x", { createConnection: () => connect(socket) });
  t.teardown(() => session.destroy());
  const stream = session.request({ ":path": "/x/Echo", ":method": "POST", "content-type": "application/grpc", "grpc-timeout": "1m" });
  stream.resume().write(Buffer.from([0]));
  const [[headers]] = await Promise.all([once(stream, "response"), once(stream, "close")]);
  t.match(headers, { "grpc-status": String(grpc.status.DEADLINE_EXCEEDED) });
});
