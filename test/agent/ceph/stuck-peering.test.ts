import t from "tap";
import { StuckPeering } from "../../../src/agent/ceph/stuck-peering.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { type CephClient, type CephCommand, CephError } from "../../../src/storage/ceph/client.ts";
import type { CephStats } from "../../../src/storage/ceph/maps.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";

/** All its OSDs are down. */
const ORPHAN = "2.0";

/** The function runs a round that many seconds after the last one, and resolves to the groups that it has restarted. */
function createRounds(): (seconds: number, peering: string[], options?: { isSettled: boolean }) => Promise<unknown[]> {
  const clock = new ManualClock();
  const stuck = new StuckPeering(clock, silentLogger);
  return async (seconds, peering, { isSettled } = { isSettled: true }) => {
    const restarted: unknown[] = [];
    const client = {
      query: async () => ({ pg_stats: peering.map((pgid) => ({ pgid })) }),
      command: async ({ pgid }: CephCommand) => (pgid === ORPHAN ? Promise.reject(new CephError("EAGAIN", "")) : restarted.push(pgid)),
    } as unknown as CephClient;
    const stats = { groups: { num_pg_by_state: [{ name: "remapped+peering", num: peering.length }] } } as CephStats;
    clock.advance(seconds * 1_000);
    await stuck.restartOverdue(client, { isSettled, stats });
    return restarted;
  };
}

await t.test("a group gets twice as long after each restart", async (t) => {
  const runRound = createRounds();
  t.same(await runRound(0, ["1.0"]), []);
  t.same(await runRound(29, ["1.0"]), []);
  t.same(await runRound(1, ["1.0"]), ["1.0"]);
  t.same(await runRound(59, ["1.0"]), []);
  t.same(await runRound(1, ["1.0"]), ["1.0"]);
});

await t.test("only uninterrupted peering in an unchanged cluster counts", async (t) => {
  const runRound = createRounds();
  await runRound(0, ["1.0"]);
  t.same(await runRound(30, ["1.1"]), []);
  t.same(await runRound(30, ["1.0"]), []);
  t.same(await runRound(30, ["1.0"], { isSettled: false }), []);
  t.same(await runRound(30, ["1.0"]), []);
});

await t.test("many groups take turns", async (t) => {
  const runRound = createRounds();
  const groups = ["1.0", "1.1", "1.2", "1.3", "1.4"];
  await runRound(0, groups);
  t.same(await runRound(30, groups), ["1.0", "1.1", "1.2", "1.3"]);
  t.same(await runRound(60, groups), ["1.4", "1.0", "1.1", "1.2"]);
});

await t.test("a group without a primary does not fail the round", async (t) => {
  const runRound = createRounds();
  await runRound(0, [ORPHAN, "1.0"]);
  t.same(await runRound(30, [ORPHAN, "1.0"]), ["1.0"]);
});
