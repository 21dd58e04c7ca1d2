/** On real folders with raw volumes. */
import { mkdir, readdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { checkDisks } from "../../../../src/agent/vm/disks/preflight.ts";
import { validateDefinition } from "../../../../src/model/vm/validate.ts";
import type { VmDefinition } from "../../../../src/model/vm/vm.ts";
import type { Volume } from "../../../../src/model/volume/volume.ts";
import { asReceived } from "../../../support/api/received-definition.ts";
import { openPool } from "../../../../src/storage/drivers.ts";
import type { StoragePool } from "../../../../src/storage/pool.ts";
import { errorOf, poolRow } from "../../../storage/support.ts";

const MIB = 2 ** 20;

function definition(disks: object[], boot: object | null = null): VmDefinition {
  const checked = validateDefinition(asReceived({ name: "web", cpus: 1, memoryMib: 64, disks, boot }), { vmId: "v", arch: "x86_64" });
  if (!checked.ok) throw new Error(JSON.stringify(checked.violations));
  return checked.definition;
}

t.test("the preflight reports what would fail when the disks are prepared, and changes nothing", async (t) => {
  const folder = join(t.testdir(), "p");
  await mkdir(folder);
  await writeFile(join(folder, "base.raw"), Buffer.alloc(2 * MIB, "b"));
  const pool = await openPool(poolRow(folder), { nodeId: "a", mayInitialise: true });
  const pools = new Map([["p", pool]]);
  const before = (await readdir(folder)).toSorted();
  const copy = { pool: "p", source: "p/base.raw", format: "raw" };
  const check = (...all: VmDefinition[]): ReturnType<typeof checkDisks> =>
    checkDisks(
      { volumes: new Map() },
      "a",
      all.map((one, i) => ({ id: `v${i}`, definition: one })),
      pools,
    );

  t.same(await check(definition([copy]), definition([{ pool: "p", sizeBytes: 4096 * MIB }])), [[], []]);
  t.match(
    await check(
      definition([{ ...copy, source: "p/nope.raw" }], { kernel: "p/vmlinuz" }),
      definition([
        { pool: "p", sizeBytes: MIB },
        { ...copy, sizeBytes: MIB },
      ]),
    ),
    [
      [{ field: "boot.kernel" }, { field: "disks[0].source", message: /nope\.raw/ }],
      [{ field: "disks[1].size", message: "1MiB is smaller than the source p/base.raw (2MiB); use at least that size, or omit it" }],
    ],
  );

  // Room for one copy and a half.
  let space = { totalBytes: 10 * MIB, freeBytes: 3 * MIB };
  const full: Pick<StoragePool, "status"> = { status: async () => ({ ...(await pool.status()), ...space }) };
  pools.set(
    "p",
    new Proxy(pool, {
      get: (target, key) => {
        const value: unknown = key === "status" ? full.status : Reflect.get(target, key, target);
        return typeof value === "function" ? value.bind(target) : value;
      },
    }),
  );
  t.match(await check(definition([copy]), definition([copy])), [
    [],
    [{ field: "disks[0]", message: /requires 2.*MiB, but pool p has only 1.*MiB free/ }],
  ]);
  space = { totalBytes: 0, freeBytes: 0 };
  t.same(await check(definition([copy])), [[]], "a pool that has not reported its size is not full");
  t.same((await readdir(folder)).toSorted(), before);

  pools.set("p", await openPool(poolRow(join(folder, "gone")), { nodeId: "a", mayInitialise: false }));
  t.match((await errorOf(check(definition([copy])))).fault, { kind: "unavailable" }, "that is no fault of the definition");
});

t.test("a pool that allocates its volumes at once must have the space for new disks, and for what the others grow by", async (t) => {
  const pool = await openPool(poolRow(t.testdir()), { nodeId: "a", mayInitialise: true });
  const status = { ...(await pool.status()), totalBytes: 100 * MIB, freeBytes: 20 * MIB };
  const thick: Partial<StoragePool> = { status: async () => status, computeAllocation: ({ sizeBytes }) => sizeBytes };
  const volumes = new Map([["old", { id: "old", state: "ready", sizeBytes: 80 * MIB } as Volume]]);
  const check = async (...disks: object[]): Promise<string[]> => {
    const vms = [{ id: "v", definition: definition(disks.map((disk) => ({ pool: "p", ...disk }))) }];
    const [violations] = await checkDisks({ volumes }, "a", vms, new Map([["p", Object.assign(pool, thick)]]));
    return violations!.map(({ field }) => field);
  };

  // The last 5 MiB are not for new volumes.
  t.same(await check({ sizeBytes: 14 * MIB }), []);
  t.same(await check({ sizeBytes: 16 * MIB }), ["disks[0].size"]);
  t.same(await check({ sizeBytes: 8 * MIB }, { sizeBytes: 8 * MIB }), ["disks[1].size"]);
  t.same(await check({ volumeId: "old", sizeBytes: 99 * MIB }), []);
  t.same(await check({ volumeId: "old", sizeBytes: 101 * MIB }), ["disks[0].size"]);
});
