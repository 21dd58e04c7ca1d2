/** Volumes and images that one node reads from another, with real tunnels, qemu-nbd and curl. */
import { execFileSync } from "node:child_process";
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { readFile, writeFile } from "node:fs/promises";
import { connect } from "node:net";
import { dirname, join } from "node:path";
import t, { type Test } from "tap";
import { type ExportRequest, VolumeTransfers } from "../../../src/agent/transfer/volumes.ts";
import type { RpcClient } from "../../../src/base/rpc/client.ts";
import type { Change } from "../../../src/cluster/store.ts";
import type { Volume } from "../../../src/model/volume/volume.ts";
import type { Task } from "../../../src/model/task/task.ts";
import type { View } from "../../../src/model/view.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { faultOf, poolRow } from "../../storage/support.ts";
import { testNode, testPool } from "../../support/cluster/builders.ts";
import { createTestCa, issueIdentity, openTransport } from "../../support/cluster/transports.ts";

const ca = await createTestCa();
const transports = {
  a: openTransport(t, await issueIdentity(ca, { kind: "node", nodeId: "a" })),
  b: openTransport(t, await issueIdentity(ca, { kind: "node", nodeId: "b" })),
};
const DATA = randomBytes(3 * 2 ** 20);
const { signal } = new AbortController();

/** Node a stores the volume, and node b runs a task that `task` describes. */
async function setUp(t: Test, task: Partial<Task>) {
  const dir = t.testdir({ a: {}, b: {}, "data.raw": DATA });
  execFileSync("qemu-img", ["convert", "-O", "qcow2", join(dir, "data.raw"), join(dir, "a", "disk.qcow2")]);
  const volume = {
    id: "v",
    pool: "p",
    file: "disk.qcow2",
    format: "qcow2",
    nodeId: "a",
    vmId: null,
    state: "ready",
    image: "os",
    role: { kind: "standalone" },
  } as Volume;
  const copy = { ...volume, id: "copy", nodeId: "b", state: "making" } as Volume;
  const job = { state: "sent", nodeId: "b" };
  const view = {
    nodes: new Map(["a", "b"].map((id) => [id, testNode(id, {})])),
    pools: new Map([["p", testPool("p", false)]]),
    poolIdByName: new Map([["p", "p"]]),
    volumes: new Map([volume, copy].map((row) => [row.id, row])),
    tasks: new Map([["t", { object: { id: "copy" }, jobs: [job], ...task }]]),
    tasksByNode: new Map([["b", new Set(["t"])]]),
    vms: new Map(),
    trash: new Map(),
    snapshots: new Map(),
  } as unknown as View;
  const listeners = new Set<(change: Change) => void>();
  const store = {
    view: () => view,
    subscribe: (listener: (change: Change) => void) => (listeners.add(listener), () => listeners.delete(listener)),
  };
  const openNode = async (nodeId: "a" | "b", client: object) => {
    const pool = await openPool(poolRow(join(dir, nodeId), { shared: false }), { nodeId, mayInitialise: true });
    const pools = () => Promise.resolve(new Map([["p", pool]]));
    return {
      pool,
      transfers: new VolumeTransfers({ nodeId, store, transport: transports[nodeId], pools, connect: () => client as RpcClient }),
    };
  };
  const a = await openNode("a", {});
  const b = await openNode("b", {
    call: (_service: string, _method: string, request: ExportRequest) => a.transfers.export("b", request),
    close: () => {},
    [Symbol.dispose]: () => {},
  });
  const endJob = (): void => {
    job.state = "done";
    for (const listener of listeners) listener({} as Change);
  };
  return { dir, volume, copy, a, b, endJob };
}

const READS: Partial<Task> = { uses: [{ kind: "volume", id: "v", access: "shared" }] };

t.test("a volume is copied from another node, and is a plain file on its own", async (t) => {
  const { dir, volume, a, b } = await setUp(t, READS);
  const disk = await b.transfers.open(volume, signal);
  t.match(disk, { location: { kind: "nbd", format: "raw" }, sizeBytes: DATA.length });
  await b.pool.clone(disk.location, "copy.raw", { format: "raw", sizeBytes: null }, { confirm: null });
  await disk.close();
  t.ok((await readFile(join(dir, "b", "copy.raw"))).equals(DATA));
  t.match(await a.transfers.open(volume, signal), { location: { kind: "file", format: "qcow2" }, sizeBytes: DATA.length });
  volume.file = "missing.qcow2";
  t.match(await faultOf(b.transfers.open(volume, signal)), { kind: "not-found" });
});

t.test("the program that serves a volume cannot reach the sockets of other transfers", async (t) => {
  const { dir, volume, b } = await setUp(t, READS);
  const disk = await b.transfers.open(volume, signal);
  const pid = execFileSync("pgrep", ["-f", `^qemu-nbd .*${dir}`], { encoding: "utf8" }).trim();
  const isInJail = (path: string): boolean => existsSync(`/proc/${pid}/root${path}`);
  t.same([join(dir, "a", "disk.qcow2"), dirname(await transports.a.newSocketPath())].map(isInJail), [true, false]);
  await disk.close();
});

t.test("a node reads a volume only while it has a job that needs it", async (t) => {
  const { volume, a, b, endJob } = await setUp(t, READS);
  const request = { volumeId: "v", asFile: false };
  t.match(await faultOf(a.transfers.export("c", request)), { kind: "denied" }, "another node");
  t.match(await faultOf(a.transfers.export("b", { ...request, volumeId: "copy" })), { kind: "denied" }, "another volume");
  const { location } = await b.transfers.open(volume, signal);
  const reader = connect(location.kind === "nbd" ? location.socketPath : "").on("error", () => {});
  await once(reader, "data");
  endJob();
  await new Promise((resolve) => reader.once("close", resolve));
  t.match(await faultOf(a.transfers.export("b", request)), { kind: "denied" }, "afterward");

  await t.test("a job that overwrites the volume does not allow reading it", async (t) => {
    const { a } = await setUp(t, { uses: [{ kind: "volume", id: "v", access: "exclusive" }] });
    t.match(await faultOf(a.transfers.export("b", request)), { kind: "denied" });
  });
});

t.test("an image arrives byte for byte, and resumes", async (t) => {
  const { dir, copy, b } = await setUp(t, { action: "copy-image" });
  const file = await readFile(join(dir, "a", "disk.qcow2"));
  const from = { name: "os", checksum: createHash("sha256").update(file).digest("hex"), open: () => b.transfers.openImage(copy, signal) };
  const receive = async (): Promise<string> => ((await b.pool.downloads!.receive("key", from)) as { path: string }).path;
  const path = await receive();
  t.equal(await receive(), path, "when it is complete already");
  await writeFile(path, file.subarray(0, 1_000_001));
  // The checksum would not match if the start were fetched again.
  await writeFile(join(dir, "a", "disk.qcow2"), Buffer.alloc(1_000), { flag: "r+" });
  t.ok((await readFile(await receive())).equals(file));
});

t.test("a volume is not read while its latest data is in an external snapshot", async (t) => {
  const { dir, volume, a, b } = await setUp(t, READS);
  execFileSync("qemu-img", ["create", "-q", "-f", "qcow2", "-F", "qcow2", "-b", "disk.qcow2", join(dir, "a", "disk.external")]);
  for (const { transfers } of [a, b])
    await t.rejects(
      transfers.open(volume, signal).then((disk) => disk.close()),
      /outside of roost/,
    );
  volume.role = { kind: "imported" };
  await t.resolves(a.transfers.open(volume, signal), "other disks may be based on an image");
});
