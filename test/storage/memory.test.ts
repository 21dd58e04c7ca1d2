/** A second driver beside `dir`, to keep the contract honest: its volumes are no files, and its pools have no folder. */
import t from "tap";
import { OpenPools } from "../../src/agent/jobs/pools.ts";
import { poolService } from "../../src/api/services/pool.ts";
import { systemClock } from "../../src/base/clock.ts";
import { silentLogger } from "../../src/base/log.ts";
import { KnownPools } from "../../src/agent/jobs/known-pools.ts";
import { POOL_DRIVERS } from "../../src/storage/open.ts";
import type { PoolDriver } from "../../src/storage/pool.ts";
import { poolContract } from "../contract/pool.ts";
import { storageFenceContract } from "../contract/storage-fence.ts";
import { guestBytes, MemoryPool, Shelf } from "../faults/memory-pool.ts";
import { nodeInfo, testCluster } from "../support/api.ts";
import { PROGRAM_LEVEL } from "../../src/state/levels.ts";
import { faultOf, poolRow } from "./support.ts";

const atOnce = async <T>(_operation: string, _subject: string, change: () => T): Promise<T> => change();
const shelf = new Shelf();

const MEMORY: PoolDriver = {
  about: "volumes in memory",
  settings: { monitors: { about: "who knows where volumes are", fault: (text) => (text === "" ? "expected HOST,…" : null) } },
  open: async (pool, { nodeId }) => new MemoryPool(pool, shelf, nodeId, atOnce),
};

async function open(): Promise<{ a: MemoryPool; b: MemoryPool }> {
  Object.assign(shelf, new Shelf());
  const pool = poolRow("", { kind: "memory" });
  return { a: new MemoryPool(pool, shelf, "n1", atOnce), b: new MemoryPool(pool, shelf, "n2", atOnce) };
}

await poolContract(t, { name: "memory", formats: ["raw"], open, bytes: guestBytes(shelf) });
await storageFenceContract(t, { open, connect: async (_at, holder) => async () => shelf.mayWrite(holder) });

await t.test("a new kind needs one line in the table: API, state and agents know no driver", async (t) => {
  POOL_DRIVERS.set("memory", MEMORY);
  t.teardown(() => POOL_DRIVERS.delete("memory"));
  const cluster = await testCluster(1);
  const { store, nodeIds } = cluster;
  const [nodeId = ""] = nodeIds;
  const create = (settings: Record<string, string>, path = ""): ReturnType<typeof poolService.CreatePool> =>
    poolService.CreatePool({ name: "fast", kind: "memory", path, settings, shared: false, requestId: "" }, cluster.as());

  const node = store.state.nodes.get(nodeId)!;
  store.state.write({ table: "nodes", key: nodeId, row: { ...node, info: nodeInfo({ level: PROGRAM_LEVEL }) } });
  await store.propose({ type: "level.raise", level: PROGRAM_LEVEL }, { actor: "test" });
  t.match(await faultOf(create({ monitor: "m1" }, "/srv")), {
    violations: [
      { field: "monitor", message: "a memory pool has no such setting; it takes monitors" },
      { field: "path" },
      { field: "monitors", message: "expected HOST,…" },
    ],
  });
  const { pool } = await create({ monitors: "m1,m2" });
  t.match(pool, { kind: "memory", path: "", settings: { monitors: "m1,m2" } });
  t.match(await poolService.ListPoolKinds({}, cluster.as()), {
    kinds: [{ kind: "dir" }, { kind: "memory", settings: [{ name: "monitors" }] }],
  });

  const folder = t.testdir();
  const opened = new OpenPools(nodeId, store, {
    known: await KnownPools.open(folder),
    folders: { allowed: [], data: folder },
    clock: systemClock,
    log: silentLogger,
  });
  t.match(await (await opened.opened())[0]?.status(), { available: true });
});
