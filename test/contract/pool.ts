/** What every pool driver must do; each driver's own test calls `poolContract` with a way to open it. */
import { open } from "node:fs/promises";
import type { Test } from "tap";
import type { StoragePool, VolumeFormat, VolumeLocation } from "../../src/storage/pool.ts";
import { faultOf, measuredVolume } from "../storage/support.ts";
import { generationMarksContract } from "./generation-marks.ts";
import { ownershipContract, type OwnershipUnderTest } from "./ownership.ts";
import { expectVolume } from "../../src/model/volume/expected-file.ts";
import { growVolume, openVolume } from "../../src/storage/open-volume.ts";
import { poolRecordsContract } from "./pool-records.ts";
import { getPoolDriver } from "../../src/model/pool/drivers.ts";

export interface PoolUnderTest {
  name: string;
  formats: readonly VolumeFormat[];
  /** A new, empty pool as seen by two nodes (shared pools), or twice by one. */
  open(t: Test): Promise<{ a: StoragePool; b: StoragePool }>;
  /** A text says what tests that instead. */
  ownership: OwnershipUnderTest | string;
  /** Writes and reads a raw volume as its guest would. Absent: it is a file or a device. */
  bytes?: VolumeBytes;
}

export interface VolumeBytes {
  write: (at: VolumeLocation, position: number, text: string) => Promise<void>;
  read: (at: VolumeLocation, position: number, bytes: number) => Promise<string>;
}

const MIB = 1024 * 1024;
const BAD_NAMES = [
  "",
  ".",
  "..",
  "../x.raw",
  "a/../../x.raw",
  "/etc/passwd",
  ".hidden",
  "a//b",
  "a/",
  "nbd:x",
  "x,y",
  "x\0y",
  "x\ny",
  "-rf",
  "a/b/c/d/e.raw",
  "é.raw",
  "x".repeat(201),
];

export async function poolContract(t: Test, under: PoolUnderTest): Promise<void> {
  const { write, read } = under.bytes ?? ON_THIS_NODE;
  await t.test(`${under.name}: status`, async (t) => {
    const { a, b } = await under.open(t);
    for (const pool of [a, b]) {
      const status = await pool.status();
      t.match(status, { poolId: pool.pool.id, available: true, problem: "" });
      t.ok(status.totalBytes > 0 && status.freeBytes > 0 && status.freeBytes <= status.totalBytes);
    }
  });

  if (typeof under.ownership !== "string") await ownershipContract(t, under.name, async (t) => (await under.open(t)).a, under.ownership);

  for (const format of under.formats) {
    await t.test(`${under.name}: a ${format} volume is opened only if it is as long as recorded`, async (t) => {
      const { a } = await under.open(t);
      const file = `v.${format}`;
      const { sizeBytes } = await a.create(file, { format, sizeBytes: MIB }, { confirm: null });
      const expect = (lengthBytes: number) => expectVolume(measuredVolume(a.pool.name, file, format, lengthBytes));
      t.match(await openVolume(a, expect(sizeBytes), { exclusive: false, isLookup: true }), { sizeBytes });
      const refusal = { code: "volume-damaged" };
      t.match(await faultOf(openVolume(a, expect(2 * sizeBytes), { exclusive: true })), refusal);
      t.match(await faultOf(growVolume(a, expect(2 * sizeBytes), 4 * sizeBytes)), refusal);
      t.match(await a.stat(file), { sizeBytes }, "it was not padded");
    });

    await t.test(`${under.name}: lifecycle of a ${format} volume`, async (t) => {
      const { a, b } = await under.open(t);
      t.equal(await a.stat(`v.${format}`), null);
      t.match(await a.create(`v.${format}`, { format, sizeBytes: MIB }, { confirm: null }), {
        name: `v.${format}`,
        format,
        sizeBytes: MIB,
      });
      t.match(await b.stat(`v.${format}`), { name: `v.${format}`, format, sizeBytes: MIB }, "the other node sees it");
      t.match(
        await faultOf(b.create(`v.${format}`, { format, sizeBytes: 2 * MIB }, { confirm: null })),
        { kind: "exists" },
        "and cannot make it again",
      );
      t.match(await b.stat(`v.${format}`), { sizeBytes: MIB }, "which changed nothing");

      t.match(await a.resize(`v.${format}`, 3 * MIB), { sizeBytes: 3 * MIB });
      t.match(await a.resize(`v.${format}`, 3 * MIB), { sizeBytes: 3 * MIB }, "twice is once");
      t.match(await faultOf(a.resize(`v.${format}`, MIB)), { kind: "invalid", violations: [{ field: "sizeBytes" }] }, "never smaller");
      t.match(await a.list(), [{ name: `v.${format}`, format, sizeBytes: 3 * MIB }]);

      await a.delete(`v.${format}`);
      await a.delete(`v.${format}`);
      t.same(await a.list(), []);
    });

    for (const other of under.formats) {
      await t.test(`${under.name}: full copy ${format} → ${other}`, async (t) => {
        const { a } = await under.open(t);
        await a.create(`from.${format}`, { format, sizeBytes: MIB }, { confirm: null });
        const source = await a.attach(`from.${format}`, { format: null, exclusive: false });
        t.equal(source.format, format);
        t.match(await faultOf(a.clone(source, "small", { format: other, sizeBytes: MIB / 2 }, { confirm: null })), {
          kind: "invalid",
          violations: [{ field: "sizeBytes" }],
        });
        t.equal(await a.stat("small"), null, "what is refused leaves nothing");
        t.match(await a.clone(source, `same.${other}`, { format: other, sizeBytes: null }, { confirm: null }), {
          format: other,
          sizeBytes: MIB,
        });
        t.match(await a.clone(source, `grown.${other}`, { format: other, sizeBytes: 2 * MIB }, { confirm: null }), {
          format: other,
          sizeBytes: 2 * MIB,
        });
        t.match(await a.stat(`from.${format}`), { sizeBytes: MIB }, "the source is as it was");
        t.match(await faultOf(a.clone(source, `same.${other}`, { format: other, sizeBytes: null }, { confirm: null })), { kind: "exists" });
        await a.delete(`from.${format}`);
        t.match(await a.attach(`same.${other}`, { format: other, exclusive: true }), { format: other }, "the copy stands alone");
        t.equal((await a.list()).length, 2, "nothing unfinished lies about");
      });
    }
  }

  await t.test(`${under.name}: the used space follows what was written, also while nobody has the volume open`, async (t) => {
    const { a, b } = await under.open(t);
    const sizeBytes = 32 * MIB;
    await a.create("used.raw", { format: "raw", sizeBytes }, { confirm: null });
    const holder = { owner: "vm-used", generation: 1 };
    await write(await a.attach("used.raw", { format: "raw", exclusive: true, holder }), 0, "data");
    await a.detach(holder);
    const { allocatedBytes } = (await b.list({ isExact: true })).find(({ name }) => name === "used.raw")!;
    const [least, most] = getPoolDriver(a.pool).isThick === true ? [sizeBytes, 2 * sizeBytes] : [1, sizeBytes / 2];
    t.ok(allocatedBytes >= least && allocatedBytes <= most, `${allocatedBytes} bytes`);
  });

  await t.test(`${under.name}: a copy has the source's bytes`, async (t) => {
    const { a } = await under.open(t);
    await a.create("from.raw", { format: "raw", sizeBytes: MIB }, { confirm: null });
    const source = await a.attach("from.raw", { format: "raw", exclusive: true });
    await write(source, 12_345, "roost was here");
    let last = source;
    for (const [i, format] of [...under.formats, "raw" as const].entries()) {
      await a.clone(last, `copy${i}.${format}`, { format, sizeBytes: null }, { confirm: null });
      last = await a.attach(`copy${i}.${format}`, { format, exclusive: true });
    }
    t.equal(await read(last, 12_345, 14), "roost was here");
  });

  await t.test(`${under.name}: a copy that is stopped just before it is published leaves nothing behind`, async (t) => {
    const { a, b } = await under.open(t);
    await a.create("from.raw", { format: "raw", sizeBytes: MIB }, { confirm: null });
    const source = await a.attach("from.raw", { format: "raw", exclusive: false });
    const refuse = async (): Promise<void> => {
      throw new Error("not yours any more");
    };
    await t.rejects(a.clone(source, "to.raw", { format: "raw", sizeBytes: null }, { confirm: refuse }), { message: /not yours any more/ });
    t.equal(await a.stat("to.raw"), null);

    // The other node makes the same volume while ours is complete but not yet named: theirs stays.
    const faster = async (): Promise<void> => void (await b.create("to.raw", { format: "raw", sizeBytes: 2 * MIB }, { confirm: null }));
    t.match(await faultOf(a.clone(source, "to.raw", { format: "raw", sizeBytes: null }, { confirm: faster })), { kind: "exists" });
    t.match(await a.stat("to.raw"), { sizeBytes: 2 * MIB }, "the faster node's volume is not replaced");

    const stop = AbortSignal.abort();
    t.match(await faultOf(a.clone(source, "late.raw", { format: "raw", sizeBytes: null }, { confirm: null, signal: stop })), {
      kind: "unavailable",
      reason: /was aborted/,
    });
    t.same(
      (await a.list()).map((volume) => volume.name),
      ["from.raw", "to.raw"],
    );
  });

  await t.test(`${under.name}: a delete with a stamp succeeds only if the volume is unchanged`, async (t) => {
    const { a, b } = await under.open(t);
    const make = async (name: string): Promise<string> => {
      let stamp = "";
      await a.create(name, { format: "raw", sizeBytes: MIB }, { confirm: async (given) => void (stamp = given) });
      return stamp;
    };
    const stamp = await make("x.raw");
    t.equal(await b.delete("x.raw", { stamp }), true, "untouched");
    t.equal(await b.delete("x.raw", { stamp }), false, "gone already");

    const written = await make("x.raw");
    await write(await a.attach("x.raw", { format: "raw", exclusive: true }), 4096, "the only copy");
    t.equal(await a.delete("x.raw", { stamp: written }), false, "written to");
    t.equal(await a.delete("x.raw", { stamp }), false, "another of that name");
    t.match(await a.stat("x.raw"), { sizeBytes: MIB });
    t.equal(await a.delete("x.raw"), true);
  });

  await t.test(`${under.name}: names never lead out of the pool`, async (t) => {
    const { a } = await under.open(t);
    for (const name of BAD_NAMES) {
      const shown = JSON.stringify(name.slice(0, 20));
      const invalid = { kind: "invalid", violations: [{ field: "name" }] };
      t.match(await faultOf(a.create(name, { format: "raw", sizeBytes: 512 }, { confirm: null })), invalid, `create ${shown}`);
      t.match(await faultOf(a.delete(name)), invalid, `delete ${shown}`);
      t.match(await faultOf(a.stat(name)), invalid, `stat ${shown}`);
      t.match(await faultOf(a.resize(name, 512)), invalid, `resize ${shown}`);
      t.match(await faultOf(a.attach(name, { format: "raw", exclusive: false })), invalid, `attach ${shown}`);
      t.match(await faultOf(a.file(name)), invalid, `file ${shown}`);
      t.match(await faultOf(a.marks.add(name, 1)), invalid, `mark ${shown}`);
    }
    t.match(
      await faultOf(a.create("folder/x.raw", { format: "raw", sizeBytes: 512 }, { confirm: null })),
      { kind: "invalid" },
      "volumes are made at the top",
    );
    t.same(await a.list(), []);
  });

  await t.test(`${under.name}: sizes`, async (t) => {
    const { a } = await under.open(t);
    for (const sizeBytes of [0, -512, 511, 1.5, NaN, Infinity, 2 ** 60]) {
      t.match(
        await faultOf(a.create("x.raw", { format: "raw", sizeBytes }, { confirm: null })),
        { kind: "invalid", violations: [{ field: "sizeBytes" }] },
        String(sizeBytes),
      );
    }
    t.match(await faultOf(a.attach("none.raw", { format: null, exclusive: false })), { kind: "not-found", name: "none.raw" });
    t.match(await faultOf(a.resize("none.raw", 512)), { kind: "not-found", name: "none.raw" });
    t.match(await faultOf(a.file("none")), { kind: "not-found", name: "none" });
  });

  await t.test(`${under.name}: detach is idempotent, and keeps the volume`, async (t) => {
    const { a } = await under.open(t);
    const want = { format: "raw", exclusive: true, holder: { owner: "vm-1", generation: 1 } } as const;
    await a.create("x.raw", { format: "raw", sizeBytes: MIB }, { confirm: null });
    await a.detach(want.holder);
    await write(await a.attach("x.raw", want), 0, "kept");
    await a.detach(want.holder);
    await a.detach(want.holder);
    t.equal(await read(await a.attach("x.raw", want), 0, 4), "kept");
  });

  await t.test(`${under.name}: generation marks`, async (t) => {
    const { a, b } = await under.open(t);
    await generationMarksContract(t, a.marks, b.marks);
    t.same(await a.list(), [], "marks are not volumes");
  });

  await poolRecordsContract(t, under);
}

const ON_THIS_NODE: VolumeBytes = {
  async write(at, position, text) {
    await using handle = await open(pathOf(at), "r+");
    await handle.write(text, position);
  },
  async read(at, position, bytes) {
    await using handle = await open(pathOf(at), "r");
    const { buffer } = await handle.read(Buffer.alloc(bytes), 0, bytes, position);
    return buffer.toString();
  },
};

function pathOf(at: VolumeLocation): string {
  if (!("path" in at)) throw new TypeError(`a ${at.kind} address is not a file, so the test needs its own way to read it`);
  return at.path;
}
