/** The agent takes a disk's file from its volume's row, on a real directory. */
import { rm, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { cleanDisks, type Pools, prepareDisks, rollbackPrepare } from "../../../../src/agent/vm/disks/disks.ts";
import { PoolStalledError } from "../../../../src/storage/errors.ts";
import { unavailable } from "../../../../src/base/errors.ts";
import { type Volume, buildVmVolumes } from "../../../../src/model/volume/volume.ts";
import type { Vm } from "../../../../src/model/vm/vm.ts";
import { openPool } from "../../../../src/storage/drivers.ts";
import { diskIn } from "../../../state/log.ts";
import { errorOf, faultOf, poolRow } from "../../../storage/support.ts";
import { testVm, testVolumes } from "../../../support/cluster/builders.ts";
import { DiskLostError } from "../../../../src/agent/vm/disks/errors.ts";

function vm(id: string, generation: number): Vm {
  const row = testVm(id, { disks: [{ ...diskIn("p"), volumeId: "data", sizeBytes: 4_096 }] }, {});
  return { ...row, history: [], generation, claim: { nodeId: "a", generation, deadline: true, sinceMs: 0 } };
}

t.test("a volume that moved to another VM keeps its file, and a node with the old row cannot touch it", async (t) => {
  const directory = t.testdir();
  const open = async (nodeId: string): Promise<Pools> =>
    new Map([["p", await openPool(poolRow(directory), { nodeId, mayInitialise: true })]]);
  const a = await open("a");
  const b = await open("b");
  const first = vm("first", 5);
  const [row] = buildVmVolumes(first, 0, 0);
  const rows = (changes: Partial<Volume>) => ({ volumes: new Map([["data", { ...row!, ...changes }]]) });
  const stale = rows({});
  const current = rows({ vmId: "second", role: { kind: "standalone" }, generation: 2 });
  const path = join(directory, "vol-data.raw");

  await prepareDisks(stale, first, a);
  t.match(await prepareDisks(current, vm("second", 1), b), { disks: [{ source: { path } }] });
  t.match(await faultOf(prepareDisks(current, first, a)), { code: "volume-detached" });
  for (const act of [prepareDisks, rollbackPrepare, cleanDisks])
    t.match(await faultOf(act(stale, first, a)), { reason: /generation 2 of volume-data/ }, act.name);
  await cleanDisks(current, first, a);
  await prepareDisks(current, vm("second", 2), a);
  await cleanDisks(current, vm("second", 2), a);
  t.equal((await stat(path)).size, 4_096, "it outlives both VMs");
  await rm(path);
  t.type(await errorOf(prepareDisks(current, vm("second", 3), b)), DiskLostError, "a missing file is not replaced with an empty one");
  await writeFile(path, "");
  await t.rejects(prepareDisks(current, vm("second", 4), b), { message: /is an empty file/ }, "nor does one grow into a blank disk");
  await t.resolves(prepareDisks(rows({ ...current.volumes.get("data"), isGivenUp: true }), vm("second", 5), b));
});

t.test("a VM waits for a network pool that is down, instead of failing to start", async (t) => {
  const dir = await openPool(poolRow(t.testdir()), { nodeId: "a", mayInitialise: true });
  const marks = { add: () => Promise.reject(unavailable("injected", "no quorum")) };
  const prepare = (kind: string, content: Partial<Volume>): Promise<unknown> => {
    const pools = new Map([["p", Object.create(dir, { pool: { value: { ...dir.pool, kind } }, marks: { value: marks } }) as typeof dir]]);
    return errorOf(prepareDisks(testVolumes(vm("web", 2), content), vm("web", 2), pools));
  };
  t.ok((await prepare("rbd", { writtenSince: 1 })) instanceof PoolStalledError);
  t.notOk((await prepare("rbd", {})) instanceof PoolStalledError, "a first start fails as usual");
});
