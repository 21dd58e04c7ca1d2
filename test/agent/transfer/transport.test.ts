/** Tunnels between transports, with real threads, TLS and sockets. */
// @slow
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { buffer } from "node:stream/consumers";
import { connect as connectTls } from "node:tls";
import t, { type Test } from "tap";
import { chooseEndpoint } from "../../../src/agent/transfer/endpoint.ts";
import type { Transport } from "../../../src/agent/transfer/transport.ts";
import { createTestCa, issueIdentity, openTransport } from "../../support/cluster/transports.ts";
import { errorWith } from "../../support/messages.ts";

const MIB = 2 ** 20;
const ca = await createTestCa();
const identify = (nodeId: string) => issueIdentity(ca, { kind: "node", nodeId });
const a = openTransport(t, await identify("a"));
const b = openTransport(t, await identify("b"));

async function listen(t: Test, transport: Transport, serve: (socket: Socket) => void): Promise<string> {
  const path = await transport.newSocketPath();
  const server = createServer({ allowHalfOpen: true }, (socket) => serve(socket.on("error", () => {})));
  await once(server.listen(path), "listening");
  t.teardown(() => void server.close());
  return path;
}

const echo = (socket: Socket): void => void socket.pipe(socket);
const exchange = (path: string, data: Buffer): Promise<Buffer> => buffer(connect({ path, allowHalfOpen: true }).end(data));
const whenClosed = async ({ closed }: { closed: AbortSignal }): Promise<unknown> => (
  closed.aborted || (await once(closed, "abort")),
  closed.reason
);
const getPort = (ticket: string): number => Number(ticket.split(":").at(-1));

async function openTunnel(t: Test, serve: (socket: Socket) => void) {
  const offer = await a.offer(await listen(t, a, serve), { peerId: "b" });
  t.teardown(() => offer.close());
  return { offer, tunnel: await b.connect(offer.ticket, { peerId: "a" }) };
}

t.test("several connections carry their bytes intact in both directions, up to each one's end", async (t) => {
  const { tunnel } = await openTunnel(t, echo);
  const sent = [0, 1, 16_384, 9 * MIB + 1, 12 * MIB].map((size) => randomBytes(size));
  const received = await Promise.all(sent.map((data) => exchange(tunnel.socketPath, data)));
  t.ok(received.every((data, index) => data.equals(sent[index]!)));
});

t.test("streams are spread over threads, and their connections arrive in order", async (t) => {
  const x = openTransport(t, await identify("x"), { threads: 2 });
  const y = openTransport(t, await identify("y"), { threads: 2 });
  let count = 0;
  const greet = (socket: Socket): void => {
    socket.write(Buffer.of(count++));
    echo(socket);
  };
  const offer = await x.offer(await listen(t, x, greet), { peerId: "y", streams: 3 });
  t.equal(new Set(offer.ticket.split(" ").map(getPort)).size, 2);
  const tunnel = await y.connect(offer.ticket, { peerId: "x" });
  const data = randomBytes(2 * MIB);
  const received = await Promise.all(Array.from({ length: 8 }, () => exchange(tunnel.socketPath, data)));
  t.same(
    received.map(([position]) => position),
    [0, 1, 2, 3, 4, 5, 6, 7],
  );
  t.ok(received.every((back) => back.subarray(1).equals(data)));
});

t.test("a reader that stalls holds back the writer, and then gets everything", async (t) => {
  const accepted = Promise.withResolvers<Socket>();
  const { tunnel } = await openTunnel(t, accepted.resolve);
  const writer = connect(tunnel.socketPath);
  const block = Buffer.alloc(MIB);
  const drains = (): Promise<boolean> => once(writer, "drain", { signal: AbortSignal.timeout(500) }).then(Boolean, () => false);
  let written = 1;
  while ((writer.write(block) || (await drains())) && written < 100) written++;
  t.ok(written < 100, `${written} MiB were buffered`);
  writer.end();
  t.equal((await buffer(await accepted.promise)).length, written * MIB);
});

t.test("runs of zeros come back intact, however late they are read", async (t) => {
  const sent = Buffer.concat([3, 40 * MIB, 0, 16_383, 16_385, 1, 9 * MIB].flatMap((zeros) => [randomBytes(5_000), Buffer.alloc(zeros)]));
  const finished = Promise.withResolvers<void>();
  const { tunnel } = await openTunnel(t, (socket) => socket.end(sent, finished.resolve));
  const reader = connect(tunnel.socketPath);
  // Without the encoding, the buffers on the way would be too small for this.
  await finished.promise;
  t.ok((await buffer(reader)).equals(sent));
});

t.test("a node that does not know runs of zeros gets them as they are", async (t) => {
  const sent = Buffer.alloc(MIB).fill(1, 5, 9);
  const offer = await a.offer(await listen(t, a, (socket) => socket.end(sent)), { peerId: "b" });
  t.teardown(() => offer.close());
  const options = { host: "127.0.0.1", port: getPort(offer.ticket), rejectUnauthorized: false, ...(await identify("b")) };
  const open = (purpose: string): Socket => connectTls({ ...options, servername: `${offer.ticket.slice(0, 32)}.${purpose}` });
  const control = open("control").on("error", () => {});
  await once(control, "data");
  t.ok((await buffer(open("data"))).equals(sent));
});

t.test("the bandwidth limit is shared by all connections", async (t) => {
  const { tunnel } = await openTunnel(t, (socket) => socket.resume().on("end", () => socket.end()));
  b.limitBandwidth(10);
  t.teardown(() => b.limitBandwidth(0));
  const startedMs = performance.now();
  await Promise.all([1, 2].map(() => exchange(tunnel.socketPath, Buffer.alloc(3 * MIB))));
  t.ok(performance.now() - startedMs > 450);
});

t.test("only the named node gets in, and only once", async (t) => {
  let connections = 0;
  const offer = await a.offer(await listen(t, a, () => connections++), { peerId: "b" });
  t.teardown(() => offer.close());
  const refused = /cannot open a data connection/;
  await t.rejects(openTransport(t, await identify("c")).connect(offer.ticket, { peerId: "a" }), refused, "another node");
  await t.rejects(b.connect(offer.ticket, { peerId: "c" }), /another node's certificate/);
  await t.rejects(b.connect(offer.ticket.replace(/^.{32}/, "0".repeat(32)), { peerId: "a" }), refused, "another key");
  await t.rejects(b.connect("x@127.0.0.1:0", { peerId: "a" }), /invalid ticket/);
  await b.connect(offer.ticket, { peerId: "a" });
  await t.rejects(b.connect(offer.ticket, { peerId: "a" }), refused, "a second time");

  const foreign = await issueIdentity(await createTestCa(), { kind: "node", nodeId: "b" });
  for (const identity of [{}, foreign, await issueIdentity(ca, { kind: "user", name: "b" })]) {
    const servername = `${offer.ticket.slice(0, 32)}.data`;
    const socket = connectTls({ host: "127.0.0.1", port: getPort(offer.ticket), servername, rejectUnauthorized: false, ...identity });
    await new Promise((resolve) =>
      socket
        .on("error", () => {})
        .on("close", resolve)
        .resume()
        .write("hello"),
    );
  }
  t.equal(connections, 0);
  t.notOk(offer.closed.aborted, "intruders do not end the transfer");
});

t.test("closing either end closes the other, its connections, its socket and its port", async (t) => {
  const { offer, tunnel } = await openTunnel(t, echo);
  const client = connect(tunnel.socketPath).on("error", () => {});
  client.write("x");
  await once(client, "data");
  const dropped = new Promise((resolve) => client.once("close", resolve));
  await tunnel.close();
  t.match(await whenClosed(offer), { message: "the other node closed the connection" });
  await dropped;
  t.notOk(existsSync(tunnel.socketPath));
  await t.rejects(b.connect(offer.ticket, { peerId: "a" }), { message: /ECONNREFUSED/, hint: /allow this TCP port/ });

  const second = await openTunnel(t, echo);
  a.closeRemoved((nodeId) => nodeId === "b");
  t.match(second.offer.closed.reason, errorWith("node-removed"));
  await whenClosed(second.tunnel);
});

t.test("a peer that goes silent is noticed on both sides, although its connections stay open", async (t) => {
  const offer = await a.offer(await listen(t, a, echo), { peerId: "b" });
  const sockets: Socket[] = [];
  const link = createServer((near) => {
    const far = connect(getPort(offer.ticket), "127.0.0.1");
    sockets.push(near, far);
    near.pipe(far).pipe(near);
  });
  await once(link.listen(0, "127.0.0.1"), "listening");
  t.teardown(() => [link.close(), sockets.map((socket) => socket.destroy())]);
  const tunnel = await b.connect(offer.ticket.replace(/\d+$/, String((link.address() as AddressInfo).port)), { peerId: "a" });
  for (const socket of sockets) socket.unpipe().pause();
  for (const end of [offer, tunnel]) t.match(await whenClosed(end), { message: "the other node stopped responding" });
});

t.test("a port that another program has taken is avoided", async (t) => {
  const taken = createServer();
  await once(taken.listen(0, "127.0.0.1"), "listening");
  t.teardown(() => void taken.close());
  const x = openTransport(t, await identify("x"), { port: (taken.address() as AddressInfo).port });
  const offer = await x.offer(await listen(t, x, echo), { peerId: "b" });
  t.equal(String(await exchange((await b.connect(offer.ticket, { peerId: "x" })).socketPath, Buffer.from("hi"))), "hi");
});

t.test("the migration network selects the address", async (t) => {
  const node = { name: "n1", apiListen: "0.0.0.0:7710", apiAddress: "10.0.0.1:8710" };
  const choose = (network: string) => chooseEndpoint(node, network, {}, () => ["::1", "10.0.0.9", "10.0.0.1", "10.1.0.1"]);
  t.same(choose(""), { listen: { host: "0.0.0.0", port: 7713 }, advertise: { host: "10.0.0.1", port: 8713 } });
  t.same(choose("10.0.0.0/24"), choose(""));
  t.same(choose("10.1.0.0/24"), { listen: { host: "10.1.0.1", port: 7713 }, advertise: { host: "10.1.0.1", port: 7713 } });
  t.throws(() => choose("10.2.0.0/24"), errorWith("no-migration-address", "n1"));
});

t.test("a transfer uses the cluster network while the migration network's cable is out", async (t) => {
  const createNode = (number: number, isUp: boolean) => {
    const link = { nics: [], isUp: true, downTo: [] };
    const cluster = { ...link, role: "cluster" as const, address: `10.0.0.${number}`, subnet: "10.0.0.0/24" };
    return {
      id: `n${number}`,
      links: [cluster, { ...link, role: "transfer" as const, address: `10.1.0.${number}`, subnet: "10.1.0.0/24", isUp }],
    };
  };
  const node = { name: "n1", apiListen: "10.0.0.1:7710", apiAddress: "10.0.0.1:7710" };
  const endpoint = chooseEndpoint(node, "10.1.0.0/24", { own: createNode(1, false), peer: createNode(2, true) }, () => ["10.0.0.1"]);
  t.same(endpoint.advertise, { host: "10.0.0.1", port: 7713 });
});
