import { hash } from "node:crypto";
import t from "tap";
import { settled } from "../../../src/base/failures.ts";
import { CATALOG_BYTES, CatalogFile, createCatalog, listWithDependents, toDependentName } from "../../../src/storage/block/catalog.ts";
import { createDeviceName } from "../../../src/storage/block/devices.ts";

const SECOND_COPY = CATALOG_BYTES / 2;

/** @param tearAt the write, counted from 0, during which the host loses power */
function open(disk: Buffer, tearAt = Infinity): CatalogFile {
  let writes = 0;
  return new CatalogFile({
    read: async (offset, length) => Buffer.from(disk.subarray(offset, offset + length)),
    async write(offset, data) {
      disk.set(writes === tearAt ? data.subarray(0, 90) : data, offset);
      if (writes++ === tearAt) throw new Error("power loss");
    },
  });
}

const readPoolId = async (disk: Buffer) => (await open(disk).read())?.poolId;

t.test("two torn writes in a row lose no version that could be read", async (t) => {
  for (const [first, second, expected] of [
    [0, 0, "1"],
    [1, 0, "2"],
    [0, 1, "3"],
    [1, 1, "3"],
  ] as const) {
    const disk = Buffer.alloc(CATALOG_BYTES);
    await open(disk).write(createCatalog("1"));
    await settled(open(disk, first).write(createCatalog("2")));
    await settled(open(disk, second).write(createCatalog("3")));
    t.equal(await readPoolId(disk), expected);
  }
});

t.test("damage neither brings back an old version, nor looks like a new pool", async (t) => {
  const disk = Buffer.alloc(CATALOG_BYTES);
  t.equal(await open(disk).read(), null);
  for (const id of ["old", "new"]) await open(disk).write(createCatalog(id));
  for (const offset of [0, SECOND_COPY]) t.equal(await readPoolId(Buffer.from(disk).fill(0, offset, offset + 512)), "new");
  await t.rejects(readPoolId(disk.fill(1, 100, SECOND_COPY + 100)), /both copies/);
});

t.test("a catalog that another node has forged is refused", async (t) => {
  const device = createDeviceName("web.vda");
  const volume = { device, format: "raw", sizeBytes: 512 };
  const user = { device, nodeId: "n1", owner: "vm", generation: 1, isWriter: true };
  const honest = { poolId: "p", volumes: [["a.raw", volume]], scratch: [[device, "n1"]], users: [user], marks: [], fences: [["vm", 1]] };
  const read = (changes: object): Promise<unknown> => {
    const body = JSON.stringify({ ...honest, ...changes });
    const disk = Buffer.alloc(CATALOG_BYTES);
    disk.write(`roost-catalog 1 ${body.length} ${hash("sha256", body)}\n${body}`);
    return open(disk).read();
  };
  await t.resolves(read({}));
  const forgeries = [
    ...["roost-catalog", "", "../sda", `${device} 0\n0 1 linear /dev/sda`].flatMap((other) => [
      { volumes: [["a.raw", { ...volume, device: other }]] },
      { scratch: [[other, "n1"]] },
      { users: [{ ...user, device: other }] },
    ]),
    ...[{ format: "vmdk" }, { sizeBytes: -512 }, { sizeBytes: "1" }].map((change) => ({ volumes: [["a.raw", { ...volume, ...change }]] })),
    { volumes: [["../../etc/passwd", volume]] },
    { marks: [["vm", [null]]] },
    { users: null },
  ];
  for (const forgery of forgeries) await t.rejects(read(forgery), /catalog is damaged/, JSON.stringify(forgery));
});

t.test("the volumes with checkpoints are found without a pass over the catalog for each", async (t) => {
  const catalog = createCatalog("pool");
  for (const [name, label] of Object.entries({ a: "checkpoint/daily/1", b: "increment/0", c: "checkpoint/weekly/2" })) {
    const volume = { device: createDeviceName(name), format: "raw", sizeBytes: 512 } as const;
    catalog.volumes.set(name, volume).set(toDependentName(volume, label), { ...volume, device: createDeviceName(name) });
  }
  const passes = t.capture(catalog.volumes, "keys", catalog.volumes.keys.bind(catalog.volumes));
  t.same(listWithDependents(catalog, "checkpoint/"), ["a", "c"]);
  t.equal(passes().length, 1);
});
