/** The NBD server against hostile clients, and the client against a hostile server. test/storage/backup/qemu.real.test.ts runs both against QEMU. */
import { once } from "node:events";
import { stat } from "node:fs/promises";
import { connect, createServer, type Socket } from "node:net";
import { join } from "node:path";
import t, { type Test } from "tap";
import type { NbdAddress } from "../../../src/model/volume/disk.ts";
import { NbdClient } from "../../../src/storage/copy/nbd-client.ts";
import { ALLOCATION_CONTEXT, COMMAND, MAGIC, OPTION, OPTION_MAGIC, u16, u32, u64 } from "../../../src/storage/copy/nbd-protocol.ts";
import { type BlockSource, serveNbd } from "../../../src/storage/copy/nbd-server.ts";
import { createTempDir, MIB, readExport } from "../backup/support.ts";

/** Block n is filled with n, except that block 3 cannot be read. */
const SOURCE: BlockSource = {
  sizeBytes: 3 * 4 + 2,
  blockBytes: 4,
  isZero: async (block) => block === 0,
  withBlock: (block, use) => (block === 3 ? Promise.reject(new Error("damaged")) : use(block === 0 ? null : Buffer.alloc(4, block))),
};

async function serve(t: Test, source = SOURCE, socketPath?: string): Promise<NbdAddress & { stop(): Promise<void> }> {
  socketPath ??= join(await createTempDir(t), "nbd");
  const stop = await serveNbd(source, socketPath);
  t.teardown(stop);
  return { kind: "nbd", socketPath, exportName: "disk", stop };
}

const option = (type: number, ...data: Buffer[]): Buffer =>
  Buffer.concat([OPTION_MAGIC, u32(type), u32(Buffer.concat(data).length), ...data]);
const request = (command: number, offset: number, length: number): Buffer =>
  Buffer.concat([u32(MAGIC.request), u16(0), u16(command), u64(7), u64(offset), u32(length)]);
const simpleReply = (errno: number, ...data: number[]): Buffer =>
  Buffer.concat([u32(MAGIC.simpleReply), u32(errno), u64(7), Buffer.from(data)]);

/** Returns all that the server sends after its greeting, once it disconnects. */
async function exchange({ socketPath }: NbdAddress, ...messages: Buffer[]): Promise<Buffer> {
  const socket = connect(socketPath);
  socket.write(Buffer.concat([u32(3), ...messages]));
  return Buffer.concat(await socket.toArray()).subarray(18);
}

t.test("reads, holes, extents and errors", async (t) => {
  const address = await serve(t);
  t.equal((await stat(address.socketPath)).mode & 0o777, 0o600);
  using client = await NbdClient.connect(address, ALLOCATION_CONTEXT);
  const data = Buffer.alloc(8, 9);
  await t.rejects(client.read(8, Buffer.alloc(6)), /error 5/, "a damaged block");
  await t.rejects(client.read(8, Buffer.alloc(7)), /error 22/, "beyond the end");
  await client.read(2, data);
  t.same([...data], [0, 0, 1, 1, 1, 1, 2, 2]);
  const extents = [];
  for await (const extent of client.listExtents(1, 13)) extents.push(extent);
  t.same(extents, [
    { offset: 1, length: 3, flags: 3 },
    { offset: 4, length: 9, flags: 0 },
  ]);
  using other = await NbdClient.connect(address, "qemu:dirty-bitmap:none");
  t.equal(other.hasContext, false);

  await address.stop();
  await t.rejects(client.read(0, data), { name: "RoostError", fault: { kind: "unavailable" } });
  using again = await NbdClient.connect(await serve(t, SOURCE, address.socketPath), ALLOCATION_CONTEXT);
  await t.resolves(again.read(0, data), "a client can reconnect to a new server");
});

t.test("a client without structured replies can read, but not write", async (t) => {
  const requests = [request(COMMAND.write, 4, 2), Buffer.from("xx"), request(COMMAND.read, 3, 3), request(COMMAND.blockStatus, 0, 4)];
  const replies = await exchange(await serve(t), option(OPTION.exportName), ...requests, request(COMMAND.disconnect, 0, 0));
  t.same(replies.subarray(10), Buffer.concat([simpleReply(1), simpleReply(0, 0, 1, 1), simpleReply(22)]));
});

t.test("malformed input disconnects only that client", async (t) => {
  const address = await serve(t, { ...SOURCE, sizeBytes: 12 });
  for (const input of [
    Buffer.alloc(16, 1),
    Buffer.concat([OPTION_MAGIC, u32(OPTION.go), u32(2 ** 32 - 1)]),
    option(OPTION.setContexts, u32(0), u32(2 ** 32 - 1), u32(0)),
    option(OPTION.setContexts, u32(2 ** 31)),
    Buffer.concat([option(OPTION.exportName), Buffer.alloc(28, 1)]),
  ])
    t.ok((await exchange(address, input)).length <= 10);
  t.equal((await readExport(address)).length, 12);
});

t.test("a client that does not read its replies ties up a bounded number of blocks", async (t) => {
  const block = Buffer.alloc(MIB, 1);
  const saturated = Promise.withResolvers<void>();
  let inUse = 0;
  let peak = 0;
  const address = await serve(t, {
    ...SOURCE,
    sizeBytes: 32 * MIB,
    blockBytes: MIB,
    async withBlock(_, use) {
      if ((peak = Math.max(peak, ++inUse)) === 8) saturated.resolve();
      await use(block);
      inUse--;
    },
  });
  const socket = connect(address.socketPath);
  const flood = Array.from({ length: 1_000 }, () => request(COMMAND.read, 0, 32 * MIB));
  socket.write(Buffer.concat([u32(3), option(OPTION.structuredReply), option(OPTION.exportName), ...flood]));
  await saturated.promise;
  socket.destroy();
  t.equal((await readExport(address)).length, 32 * MIB, "they are released when it disconnects");
  t.equal(peak, 8);
});

t.test("the client rejects replies that do not fit its request", async (t) => {
  const upstream = await serve(t);
  const chunk = (type: number, cookie: number, ...payload: Buffer[]): Buffer =>
    Buffer.concat([u32(MAGIC.structuredReply), u16(1), u16(type), u64(cookie), u32(Buffer.concat(payload).length), ...payload]);
  const cases: [Buffer, RegExp][] = [
    [chunk(1, 1, u64(4), Buffer.alloc(5)), /outside the requested range/],
    [chunk(2, 1, u64(0), u32(4)), /outside the requested range/],
    [chunk(1, 1, u64(4), Buffer.alloc(3)), /sent 3 of 4 bytes/],
    [chunk(0, 2), /unexpected reply/],
    [Buffer.concat([chunk(5, 1).subarray(0, 16), u32(2 ** 31)]), /too long/],
  ];
  for (const [position, [reply, expected]] of cases.entries()) {
    const socketPath = `${upstream.socketPath}-${position}`;
    const proxy = createServer((socket: Socket) => {
      const server = connect(upstream.socketPath);
      server.pipe(socket.on("error", () => {}).on("close", () => server.destroy()));
      socket.on("data", (data: Buffer) => void (data.readUInt32BE(0) === MAGIC.request ? socket.write(reply) : server.write(data)));
    });
    await once(proxy.listen(socketPath), "listening");
    using client = await NbdClient.connect({ ...upstream, socketPath }, ALLOCATION_CONTEXT);
    await t.rejects(client.read(4, Buffer.alloc(4)), expected);
    proxy.close();
  }
});
