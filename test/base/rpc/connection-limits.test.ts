/** Limits on the connections, time and memory that clients without a certificate can use. */
import { EventEmitter, once } from "node:events";
import http2 from "node:http2";
import type { Socket } from "node:net";
import { text } from "node:stream/consumers";
import t from "tap";
import { CallListener } from "../../../src/base/rpc/call-listener.ts";
import { GrpcServer } from "../../../src/base/rpc/grpc-server.ts";
import { MessageReader } from "../../../src/base/rpc/grpc-call.ts";
import { UNAUTHENTICATED, ConnectionLimits } from "../../../src/base/rpc/connection-limits.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";
import { testCluster } from "../../support/api/cluster.ts";

class FakeSocket extends EventEmitter {
  readonly remoteAddress: string;
  readonly remotePort: number;
  destroyed = false;

  constructor(remoteAddress: string, remotePort: number) {
    super();
    this.remoteAddress = remoteAddress;
    this.remotePort = remotePort;
  }

  destroy(): void {
    if (this.destroyed) return;
    this.destroyed = true;
    this.emit("close");
  }
}

const MEMBER = "10.9.0.1";

function setUp() {
  const served: FakeSocket[] = [];
  const clock = new ManualClock();
  const limits = new ConnectionLimits(clock, (address) => address === MEMBER);
  let port = 0;
  const come = (address: string, count = 1): FakeSocket[] => {
    const sockets = Array.from({ length: count }, () => new FakeSocket(address, ++port));
    for (const socket of sockets) limits.accept(socket as unknown as Socket, () => void served.push(socket));
    return sockets;
  };
  return { served, clock, limits, come };
}

t.test("unauthenticated connections are limited per address, and further ones are queued", (t) => {
  const { served, limits, come } = setUp();
  const [first, second] = come("10.0.0.1", UNAUTHENTICATED.perAddress + 2);
  t.equal(served.length, UNAUTHENTICATED.perAddress);
  come("10.0.0.2");
  t.equal(served.length, UNAUTHENTICATED.perAddress + 1, "another address does not wait for it");
  limits.release(first as unknown as Socket);
  t.equal(served.length, UNAUTHENTICATED.perAddress + 2, "who has shown a certificate has left its place");
  second!.destroy();
  t.equal(served.length, UNAUTHENTICATED.perAddress + 3, "and so has who is gone");
  // One IPv6 network is one address.
  for (let i = 0; i < 20; i++) come(`2001:db8::${i}:1:2:3`);
  t.equal(served.length, 2 * UNAUTHENTICATED.perAddress + 3);
  limits.close();
  t.end();
});

t.test("unauthenticated connections have a total limit, and their queue is bounded", (t) => {
  const { served, limits, come } = setUp();
  for (let i = 0; i < 40; i++) come(`10.1.0.${i}`, 10);
  t.equal(served.length, UNAUTHENTICATED.most);
  come("10.2.0.1", UNAUTHENTICATED.waitingMost);
  t.equal(come("10.3.0.1")[0]!.destroyed, false, "one address does not fill it");
  const flood = Array.from({ length: 8 }, (_, i) => come(`10.4.0.${i}`, UNAUTHENTICATED.waitingPerAddress)).flat();
  t.ok(flood.filter(({ destroyed }) => !destroyed).length < UNAUTHENTICATED.waitingMost);
  limits.close();
  t.end();
});

t.test("a flood from many addresses does not lock out members, recent users or a newcomer", (t) => {
  const { served, clock, limits, come } = setUp();
  limits.markAuthenticated(come("10.8.0.1")[0]!);
  for (let i = 0; i < 100; i++) come(`10.1.0.${i}`, 40);
  t.ok(served.includes(come(`::ffff:${MEMBER}`)[0]!), "a member is served at once");
  t.ok(served.includes(come("10.8.0.1")[0]!), "so is an address from which someone authenticated");
  const [newcomer] = come("10.7.0.1");
  clock.advance(UNAUTHENTICATED.yieldMs + 500);
  t.ok(served.includes(newcomer!), "anyone else waits one turn, not behind the whole queue");
  limits.close();
  t.end();
});

t.test("an unauthenticated connection is closed after its time, and sooner if another is waiting", (t) => {
  const { served, clock, come } = setUp();
  const [first] = come("10.0.0.1", UNAUTHENTICATED.perAddress);
  const [alone] = come("10.0.0.2");
  const [late] = come("10.0.0.1");
  clock.advance(UNAUTHENTICATED.yieldMs + 500);
  t.ok(first!.destroyed);
  t.ok(served.includes(late!));
  t.notOk(alone!.destroyed, "nobody waits for that place");
  clock.advance(UNAUTHENTICATED.stayMs);
  t.ok(alone!.destroyed);
  t.end();
});

t.test("a partial message is copied out of the read buffer", (t) => {
  const message = Buffer.concat([Buffer.from([0, 0, 0, 0, 10]), Buffer.from("0123456789")]);
  const reader = new MessageReader(100);
  const read = Buffer.alloc(65_536);
  const all = [...message].flatMap((byte) => {
    read[1_000] = byte;
    const messages = reader.push(read.subarray(1_000, 1_001));
    return messages as Buffer[];
  });
  t.equal(String(all[0]), "0123456789", "though what it was read with is used again");
  t.end();
});

t.test("an unauthenticated client gets few concurrent calls, and a user gets many", async (t) => {
  const cluster = await testCluster(1);
  const server = new CallListener({ admit: () => null, toStatus: () => ({ code: 13, details: "" }) });
  const calls = new EventEmitter();
  server.route("/x/Take", 0, () => calls.emit("call"));
  const port = await server.listenTls(["127.0.0.1:0"], await cluster.identity({ kind: "node", nodeId: cluster.nodeIds[0]! }));
  t.teardown(() => server.close(0));
  const begin = async (tls: http2.SecureClientSessionOptions): Promise<http2.ClientHttp2Session> => {
    const session = http2.connect(`https://127.0.0.1:${port}`, { ...tls, rejectUnauthorized: false });
    t.teardown(() => session.destroy());
    session.on("error", () => {});
    await once(session, "remoteSettings");
    for (let i = 0; i <= UNAUTHENTICATED.callsAtOnce; i++) {
      const stream = session.request({ ":method": "POST", ":path": "/x/Take", "content-type": "application/grpc" });
      stream.on("error", () => {});
      stream.write(Buffer.alloc(3));
    }
    return session;
  };
  await once(await begin({}), "close");
  let open = 0;
  const all = new Promise<void>((resolve) => calls.on("call", () => ++open > UNAUTHENTICATED.callsAtOnce && resolve()));
  const session = await begin(await cluster.identity({ kind: "user", name: "alice" }));
  await all;
  t.notOk(session.destroyed);
});

t.test("the gRPC server renews its certificate and replaces its CA without a restart", { timeout: 20_000 }, async (t) => {
  const before = await testCluster(1);
  const after = await testCluster(1);
  const nodeIdentity = (cluster: typeof before) => cluster.identity({ kind: "node", nodeId: cluster.nodeIds[0]! });
  const server = new GrpcServer({ admit: () => null, toStatus: () => ({ code: 13, details: "" }) });
  const codec = { decode: () => null, encode: (name: unknown) => Buffer.from(String(name)) };
  server.add("/x/Who", { kind: "unary", ...codec, call: async (_request, { certificate }) => certificate?.name ?? "nobody" });
  const port = await server.listenTls(["127.0.0.1:0"], await nodeIdentity(before));
  t.teardown(() => server.close(0));
  const connect = (tls: http2.SecureClientSessionOptions): http2.ClientHttp2Session => {
    const session = http2.connect(`https://127.0.0.1:${port}`, tls).on("error", () => {});
    t.teardown(() => session.destroy());
    return session;
  };
  const who = async (session: http2.ClientHttp2Session): Promise<string> => {
    const stream = session.request({ ":method": "POST", ":path": "/x/Who", "content-type": "application/grpc" });
    return (await text(stream.end(Buffer.alloc(5)))).slice(5);
  };
  const alice = await before.identity({ kind: "user", name: "alice" });
  const bob = await after.identity({ kind: "user", name: "bob" });
  const open = connect(alice);
  t.match(await who(open), /alice/);

  const renewed = await nodeIdentity(after);
  server.updateIdentity({ ...renewed, ca: `${alice.ca}\n${renewed.ca}` });
  t.match(await who(open), /alice/, "open connections continue");
  t.match(await who(connect(bob)), /bob/, "new connections get the new certificate");

  const closed = new Promise((resolve) => open.once("close", resolve));
  server.updateIdentity(renewed);
  await closed;
  t.equal(await who(connect({ ...alice, ca: renewed.ca })), "nobody", "the old CA's certificates no longer authenticate");
});

t.test("the peer port closes connections of a CA that is no longer trusted", { timeout: 20_000 }, async (t) => {
  const nodeIdentity = async () => (await testCluster(1)).identity({ kind: "node", nodeId: "n" });
  const before = await nodeIdentity();
  const after = await nodeIdentity();
  const server = new CallListener({ nodesOnly: true, admit: () => null, toStatus: () => ({ code: 13, details: "" }) });
  const port = await server.listenTls(["127.0.0.1:0"], before);
  t.teardown(() => server.close(0));
  const session = http2.connect(`https://127.0.0.1:${port}`, before).on("error", () => {});
  await once(session, "remoteSettings");
  server.updateIdentity(after);
  await new Promise((resolve) => session.once("close", resolve));
  t.pass("closed");
});
