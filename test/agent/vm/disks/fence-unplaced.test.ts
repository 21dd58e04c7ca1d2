import t from "tap";
import { createDiskFencer } from "../../../../src/agent/vm/disks/fence-unplaced.ts";
import { ManualClock } from "../../../support/fakes/manual-clock.ts";
import { createControllers } from "../../../support/cluster/controllers.ts";
import { MemoryStore } from "../../../support/cluster/memory-store.ts";
import type { StoragePool, VolumeHolder } from "../../../../src/storage/pool.ts";
import { CommandLog, diskIn, expiry, pool } from "../../../state/log.ts";

t.test("a VM without a node is fenced once, and only after the proof", async (t) => {
  const log = CommandLog.withNodes(2, {
    pools: [{ poolId: "p-ceph", available: true, problem: "", freeBytes: 2 ** 40, totalBytes: 2 ** 40 }],
  });
  log.ok(pool("ceph", true));
  log.running("web", "n1", { disks: [diskIn("ceph")] });
  const fences: VolumeHolder[] = [];
  const fence = async (holder: VolumeHolder): Promise<void> => void fences.push(holder);
  const pools = new Map([["ceph", { pool: log.state.pools.get("p-ceph"), fence } as unknown as StoragePool]]);
  const store = new MemoryStore("n2", log.state);
  const clock = new ManualClock();
  createControllers(t, clock, store).start(createDiskFencer({ nodeId: "n2", store, pools: () => pools, clock }));
  const settle = async (): Promise<void> => {
    store.notify([{ table: "vms", key: "web", row: log.vm("web") }]);
    clock.advance(1_000);
    await new Promise(setImmediate);
  };

  log.ok({ type: "node.suspect", nodeId: "n1", silentMs: 1_500 }, { term: 1 });
  await settle();
  t.same(fences, []);
  log.ok(expiry("n1", 1), { term: 1 });
  await settle();
  await settle();
  t.same(fences, [{ owner: "vm-web", generation: log.vm("web").generation + 1 }]);
});
