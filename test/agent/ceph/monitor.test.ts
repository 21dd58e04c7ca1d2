import { once } from "node:events";
import { mkdir, mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { inspectMonitor } from "../../../src/agent/ceph/monitor.ts";

await t.test("a monitor in quorum is of no use at another address than the state has", async (t) => {
  const dir = await mkdtemp(join(tmpdir(), "roost-mon-"));
  t.teardown(() => rm(dir, { recursive: true }));
  await mkdir(join(dir, "run"));
  const status = { name: "n1", state: "peon", monmap: { mons: [{ name: "n1", public_addr: "192.0.2.1:3300/0" }] } };
  // The first four bytes stand for the length.
  const server = createServer((socket) => socket.once("data", () => socket.end(`\0\0\0\0${JSON.stringify(status)}`)));
  await once(server.listen(join(dir, "run", "mon.asok")), "listening");
  t.teardown(() => server.close());
  const inspect = (address: string) => inspectMonitor(dir, { nodeId: "n1", address }, "192.0.2.1");
  t.equal(await inspect("192.0.2.1"), "in-quorum");
  t.equal(await inspect("198.51.100.1"), "no-address");
  t.equal(await inspect("127.0.0.1"), "no-address", "even if the host still has that one too");
  t.equal(await inspectMonitor(dir, undefined, "192.0.2.1"), "in-quorum", "a restored state may not list it");
});
