import t from "tap";
import { CephCoordinator } from "../../../src/agent/ceph/coordinator.ts";
import { CephObserver } from "../../../src/agent/ceph/observer.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { findCeph, findCoordinator } from "../../../src/model/ceph/ceph.ts";
import { checkLastCopy, STILL_CHECKING } from "../../../src/model/ceph/safety.ts";
import type { CephClient } from "../../../src/storage/ceph/client.ts";
import { toCephStatus } from "../../../src/storage/ceph/status.ts";
import { storageCluster } from "../../support/cluster/storage.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";

await t.test("a coordinator that cannot reach Ceph hands over to the next voter, and then stays quiet", async (t) => {
  const { store, state, node, report, addKeys } = await storageCluster();
  await addKeys();
  await report();
  let reconnects = 0;
  const client = {
    query: () => Promise.reject(unavailable("injected", "cannot connect")),
    close: () => reconnects++,
  } as unknown as CephClient;
  const admin = { client: () => client, readKey: () => "", restoreKey: async () => {} };
  const effects = { store, admin, clock: new ManualClock(), log: silentLogger };
  const tried: string[] = [];
  for (let round = 0; round < 5; round++) {
    const { id: nodeId, name } = findCoordinator(state, node("n1").id)!;
    const { index } = state;
    await t.rejects(new CephCoordinator({ ...effects, nodeId }).runRound());
    tried.push(state.index === index ? `${name} (no report)` : name);
  }
  t.same(tried, ["n1", "n2", "n3", "n1 (no report)", "n1 (no report)"]);
  t.equal(reconnects, 5, "each attempt may reach another monitor");
  t.match(findCeph(state)?.status, { problem: "cannot connect", spareNodes: { length: 0 } });
});

await t.test("the empty quorum that a monitor reports during an election is not taken for Ceph's", async (t) => {
  const { store, state, node, report, addKeys } = await storageCluster();
  await addKeys();
  await report();
  const answer = { quorum_names: [], monmap: { epoch: 1 }, osdmap: { epoch: 1 } };
  const client = { query: async () => answer, close() {} } as unknown as CephClient;
  const admin = { client: () => client, readKey: () => "", restoreKey: async () => {} };
  await t.rejects(new CephCoordinator({ store, admin, clock: new ManualClock(), log: silentLogger, nodeId: node("n1").id }).runRound());
  t.match(findCeph(state)?.status, { problem: "the monitor that answered is not in quorum" });
});

await t.test("inactive groups count as unavailable after half a minute, even if Ceph never settles", async (t) => {
  const { state, report } = await storageCluster();
  const ratios = { nearfull_ratio: 0.85, backfillfull_ratio: 0.9, full_ratio: 0.95 };
  const answers: Record<string, object> = {
    status: { health: { checks: {} }, quorum_names: ["n1"], monmap: { epoch: 1 }, osdmap: { epoch: 1 } },
    "mgr stat": { available: false },
    "osd dump": { osds: [], pools: [], ...ratios },
    "mon dump": { mons: [] },
    "config dump": [],
  };
  const client = { query: async ({ prefix }: { prefix: string }) => answers[prefix] ?? {} } as unknown as CephClient;
  const clock = new ManualClock();
  const observer = new CephObserver(clock, silentLogger);
  const assessAfter = async (seconds: number, inactive: number): Promise<string | null> => {
    await report({ groups: { total: 8, clean: 8 - inactive, degraded: 0, inactive }, unsettled: true });
    clock.advance(seconds * 1_000);
    return checkLastCopy(toCephStatus(state, await observer.observe(client, state), findCeph(state)!.status!, []));
  };
  t.equal(await assessAfter(0, 4), STILL_CHECKING);
  t.equal(await assessAfter(29, 4), STILL_CHECKING);
  t.equal(await assessAfter(1, 4), "some data is unavailable");
  t.equal(await assessAfter(1, 0), null);
  t.equal(await assessAfter(60, 4), STILL_CHECKING, "the next change gets its own time");
});
