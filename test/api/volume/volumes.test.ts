/** Imports of images as the API takes them, and copies for other nodes. */
import t from "tap";
import { imageService } from "../../../src/api/image/image.ts";
import type { Volume } from "../../../src/model/volume/volume.ts";
import { volumeService } from "../../../src/api/volume/volume.ts";
import { errorOf } from "../../storage/support.ts";
import { nodeInfo, testCluster } from "../../support/api/cluster.ts";
import { createPool } from "../../support/cluster/commands.ts";

async function withPool() {
  const cluster = await testCluster();
  const { store, nodeIds } = cluster;
  await store.propose(createPool({ name: "p", shared: true }), { actor: "test" });
  const status = { poolId: "p", available: true, problem: "", totalBytes: 1, freeBytes: 1 };
  const info = nodeInfo({ pools: [status] });
  await store.propose({ type: "node.info", nodeId: nodeIds[0] ?? "", info }, { actor: "test" });
  const importFrom = (path: string, checksum = "") =>
    volumeService.ImportVolume({ name: "p/debian.qcow2", path, checksum, node: "", requestId: "" }, cluster.as());
  return { cluster, store, importFrom };
}

t.test("an image is imported from a path on the node or a URL, and other sources are refused with every reason", async (t) => {
  const { store, importFrom } = await withPool();
  const sum = "ab".repeat(32);
  const wrong: [path: string, checksum: string, message: RegExp][] = [
    ["debian.qcow2", "", /^path: expected an https:\/\/ URL or the absolute path of an image on the node/],
    ["ftp://example.org/debian.qcow2", "", /^path: no node has a plugin for ftp:\/\/ URLs/],
    ["example.org/debian.qcow2", "", /^path: expected an https:\/\/ URL or the absolute path/],
    ["/srv/debian.qcow2", sum, /^checksum: is not supported/],
    ["https://", "", /^path: expected a URL such as/],
    ["https://me:secret@example.org/x", "abc", /^path: the URL must not contain a password.*; checksum: expected a SHA-256/],
    ["http://example.org/debian.qcow2", "", /^checksum: is required for an http:\/\/ URL/],
  ];
  for (const [path, checksum, message] of wrong) t.match((await errorOf(importFrom(path, checksum))).message, message, path);
  const { volume } = await importFrom("http://example.org/debian.qcow2?token=secret", sum.toUpperCase());
  t.equal(volume?.source, "http://example.org/debian.qcow2?...", "its query is not shown");
  t.match(store.view().volumes.get(volume?.id ?? ""), {
    source: "http://example.org/debian.qcow2?token=secret",
    checksum: sum,
    state: "making",
  });
});

t.test("a node can read another node's images, but not its VM disks", async (t) => {
  const cluster = await testCluster();
  const { store, nodeIds } = cluster;
  const [nodeId = ""] = nodeIds;
  const row = {
    pool: "p",
    nodeId,
    sizeBytes: 5,
    format: "raw",
    vdc: "default",
    vmId: null,
    role: { kind: "imported" },
    source: "",
    createdAtMs: 0,
    revision: 1,
  } as const;
  store.state.volumes.write("i1", { ...row, id: "i1", file: "image-debian", image: "debian", state: "ready" });
  store.state.volumes.write("i2", { ...row, id: "i2", file: "image-new", image: "new", state: "making" });
  store.state.volumes.write("v1", { ...row, id: "v1", file: "secret.raw", state: "ready" });
  const read = async (volume: string): Promise<string> => {
    let text = "";
    for await (const { data } of imageService.DownloadImage({ volume, image: "", from: 0, format: "", sparse: false }, cluster.as()))
      text += Buffer.from(data ?? []).toString();
    return text;
  };
  t.equal(await read("i1"), "image");
  for (const id of ["i2", "v1", "none"]) t.match((await errorOf(read(id))).fault, { kind: "not-found" }, id);

  store.state.volumes.write("i1", { ...store.state.volumes.get("i1")!, writerVdc: "db" });
  const { image } = await imageService.GetImage({ image: "debian", consistency: "CONSISTENCY_STALE" }, cluster.as());
  t.equal(image?.vdc, "db", "another datacenter must not take a written image for a public one");

  const context = cluster.as();
  async function* readLate(): AsyncGenerator<{ data: Uint8Array }> {
    store.state.write({ table: "volumes", key: "i1", row: null });
    yield { data: Buffer.from("another tenant's image with the same name") };
  }
  const subsystems = { ...context.subsystems, volumes: { ...context.subsystems.volumes, read: readLate } } as never;
  const late = imageService.DownloadImage({ volume: "i1", image: "", from: 0, format: "", sparse: false }, { ...context, subsystems });
  await t.rejects(Array.fromAsync(late), /not found/, "a download ends with its image");
});

t.test("a volume does not grow beyond what its pool can provide", async (t) => {
  const { cluster, store } = await withPool();
  const file = { id: "v", name: "data", pool: "p", file: "data.raw", nodeId: null, format: "raw", sizeBytes: 2 ** 20 } as const;
  const row: Volume = {
    ...file,
    role: { kind: "standalone" },
    vdc: "default",
    vmId: null,
    state: "ready",
    source: "",
    createdAtMs: 0,
    revision: 1,
  };
  store.state.write({ table: "volumes", key: "v", row });
  const context = cluster.as();
  const violation = { field: "disks[0].size", message: "requires 1023 MiB more" };
  context.subsystems.vms.checkDisks = async (definitions) =>
    definitions.map(({ disks: [disk] }) => (disk?.volumeId === "v" && disk.pool === "p" && disk.sizeBytes! > 2 ** 21 ? [violation] : []));
  const resize = (sizeBytes: number) => volumeService.ResizeVolume({ volume: "data", sizeBytes, requestId: "" } as never, context);
  await t.rejects(resize(2 ** 30), /^size: requires 1023 MiB more/);
  t.equal(store.view().volumes.get("v")!.sizeBytes, 2 ** 20);
  t.equal((await resize(2 ** 21)).volume?.sizeBytes, 2 ** 21);
});
