import { setImmediate } from "node:timers/promises";
import t from "tap";
import { describeMembers } from "../../../src/agent/pool/members.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { testPool, testVm } from "../../support/cluster/builders.ts";
import type { View } from "../../../src/model/view.ts";

const { store, nodeIds } = await testCluster(1);
const [nodeId = ""] = nodeIds;

t.test("a node that is cut off does not take an unknown node for a removed one", async (t) => {
  let isCutOff = true;
  const read = () => (isCutOff ? Promise.reject(unavailable("no-leader", "no leader")) : Promise.resolve(store.view()));
  const members = describeMembers({ view: () => store.view(), read }, nodeId, "pool");
  const askTwice = async (): Promise<boolean[]> => [members.isRemoved("new"), await setImmediate().then(() => members.isRemoved("new"))];
  t.same(await askTwice(), [false, false]);
  isCutOff = false;
  t.same(await askTwice(), [false, true]);
});

t.test("a generation has ended only if the state knows it, and it has no claim", async (t) => {
  const vm = { ...testVm("db", {}, { claim: nodeId }), generation: 3 };
  store.state.write({ table: "vms", key: vm.id, row: vm });
  const members = describeMembers(store, nodeId, "pool");
  const ended = [1, 2, 3, 4].filter((generation) => members.hasEnded({ owner: "vm-db", generation }));
  t.same(ended, [2, 3], "those of aborted migrations");
  t.notOk(members.hasEnded({ owner: "vm-unknown", generation: 1 }));
});

t.test("a volume counts as deleted only if the current state lacks it, and was never restored", async (t) => {
  const listDeleted = (read: () => Promise<View>) => describeMembers({ view: () => store.view(), read }, nodeId, "pool").listDeleted(["a"]);
  const { cluster, pools, volumes } = store.view();
  t.same(await listDeleted(async () => store.view()), ["a"]);
  t.same(await listDeleted(() => Promise.reject(unavailable("no-leader", "no leader"))), []);
  t.same(await listDeleted(async () => ({ cluster: { ...cluster, generation: 2 }, pools, volumes }) as View), []);
});

t.test("a node that the pool leaves out can be cut off from it", async (t) => {
  const pool = testPool("san", true);
  const listFailed = (nodeIds: string[]): string[] => {
    store.state.write({ table: "pools", key: pool.id, row: { ...pool, nodeIds } });
    return describeMembers(store, "other", pool.id).listFailed();
  };
  t.notOk(listFailed([nodeId]).includes(nodeId));
  t.ok(listFailed(["other"]).includes(nodeId));
});

t.test("an eviction is put off for a node's guests in the pool, unless a failover from it is waiting", async (t) => {
  const pool = testPool("lun", true);
  const guest = testVm("guest", {}, { claim: "crashed" });
  const lost = { ...testVm("lost", {}), failover: { fromNodeId: "crashed", runningMs: null } };
  const hasGuestsToSpare = (...vms: { id: string }[]): boolean | undefined => {
    const volumes = new Map(vms.map(({ id }) => [id, { pool: pool.name, vmId: id }]));
    const view = { nodes: new Map(), pools: new Map([[pool.id, pool]]), vms: new Map(vms.map((vm) => [vm.id, vm])), volumes };
    return describeMembers({ read: () => store.read(), view: () => view as unknown as View }, nodeId, pool.id).hasGuestsToSpare?.(
      "crashed",
    );
  };
  t.same([hasGuestsToSpare(), hasGuestsToSpare(guest), hasGuestsToSpare(guest, lost)], [false, true, false]);
});
