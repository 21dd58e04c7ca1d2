/** The records in a real directory, as two generations of one cluster see them. */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t, { type Test } from "tap";
import { createPoolRecorder } from "../../../src/agent/pool/recorder.ts";
import { confirmDeletion, confirmStart } from "../../../src/agent/pool/records.ts";
import { supersededPoolFindings } from "../../../src/model/health/review.ts";
import { listOpenDifferences } from "../../../src/model/recovery/compare.ts";
import { findHold } from "../../../src/model/recovery/holds.ts";
import type { Command } from "../../../src/state/commands.ts";
import { RECORDS_NAME } from "../../../src/storage/dir/records.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import type { CommandLog } from "../../state/log.ts";
import { CHANGES, cluster, finish, restore, stop } from "../../state/recovery/support.ts";
import { acceptAllLosses } from "../../support/cluster/consent.ts";

async function openShared(t: Test) {
  const path = t.testdir();
  const row = { ...cluster("shared").state.pools.get("p-shared")!, path };
  const storage = await openPool(row, { nodeId: "n1", mayInitialise: true });
  return {
    storage,
    locate: (name: string) => join(path, RECORDS_NAME, name),
    /** One full pass of the recorder of n1. */
    async record(log: CommandLog): Promise<CommandLog> {
      const store = { view: () => log.state, propose: async (command: Command) => log.ok(command, { origin: "n1" }) };
      const recorder = createPoolRecorder({ nodeId: "n1", store, openPool: async () => storage, clock: { monotonicMs: () => 0 } } as never);
      await recorder.reconcile(null as never, log.state.pools.get(row.id)!);
      return log;
    },
    start: (log: CommandLog) => confirmStart(() => log.state, "n2", log.vm("v"), new Map([["shared", storage]])),
  };
}

t.test("a start records its VM by itself, and a pass removes what the state no longer has", async (t) => {
  const { locate, record, start } = await openShared(t);
  const log = cluster("shared");
  await start(log);
  t.same(readdirSync(locate("")).toSorted(), ["vm-v", `volume-${log.volume("v").id}`]);
  stop(log).ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null });
  log.done("v", "unconfigure");
  await record(log);
  t.notOk(readdirSync(locate("")).includes("vm-v"));
});

t.test("a node that finds a newer record first neither starts the VM, nor deletes its file, nor overwrites the record", async (t) => {
  const { storage, locate, record, start } = await openShared(t);
  const future = cluster("shared");
  CHANGES["rollback"]!(future);
  await record(future);
  const before = readFileSync(locate("vm-v"), "utf8");
  const log = restore(cluster("shared"));
  await t.rejects(start(log), /newer than the cluster's state/);
  await t.rejects(confirmDeletion(log.state, "n1", storage, [log.volume("v")]), /is not deleted/);
  await record(log);
  t.equal(readFileSync(locate("vm-v"), "utf8"), before);
  await t.resolves(start(finish(log, { discard: true })));
  t.equal(log.volume("v").file, future.volume("v").file);
});

t.test("a damaged or missing record holds its VM back only during a review", async (t) => {
  const { locate, record, start } = await openShared(t);
  await record(cluster("shared"));
  writeFileSync(locate("vm-v"), '\uFEFF{"stamp":');
  const log = await record(restore(cluster("shared")));
  t.match(listOpenDifferences(log.state), [{ name: "vm-v", is: "missing", absence: "unrecorded" }]);
  t.equal(finish(log, { discard: true }).vm("v").desired.power, "on");
  await start(log);
  t.match(JSON.parse(readFileSync(locate("vm-v"), "utf8")), { stamp: { generation: 2 }, record: { power: "on" } });
});

t.test("old voters start nothing in a pool that a later generation uses, until an admin takes it back", async (t) => {
  const { storage, record, start } = await openShared(t);
  const original = await record(cluster("shared"));
  const drill = await record(finish(await record(restore(cluster("shared"))), { discard: true }));
  await t.rejects(start(original), /generation 2 of this cluster is using pool shared/);
  await t.rejects(confirmDeletion(original.state, "n1", storage, [original.volume("v")]), /generation 2/);
  await record(original);
  t.match(supersededPoolFindings(original.state), [{ severity: "error", do: /roost pool take-over shared/ }]);
  t.equal(findHold(original.state, original.vm("v"))?.kind, "superseded");

  const takeBack = { type: "pool.take-over", name: "shared", nodeId: "n1" } as const;
  t.match(original.refused(takeBack), { reason: /may run twice/ });
  original.ok(takeBack, { acceptedLosses: acceptAllLosses(original.state, takeBack) });
  await record(original);
  await t.resolves(start(original));
  t.same(supersededPoolFindings(original.state), []);
  t.ok(original.vm("v").generation > drill.vm("v").generation, "the drill's marks do not lock the VM out");
  await t.rejects(start(drill), /is using pool shared/, "now the drill stays out");
});
