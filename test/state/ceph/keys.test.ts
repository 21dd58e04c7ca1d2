/** Which keys the cluster storage needs, and how long a replaced one stays. */
import t from "tap";
import { decryptCephKey } from "../../../src/cluster/secrets/resource-secrets.ts";
import { buildResealCommand } from "../../../src/cluster/secrets/vault.ts";
import { findCeph } from "../../../src/model/ceph/ceph.ts";
import { describeKeyWork, getClientKey, planKeys } from "../../../src/model/ceph/keys.ts";
import type { DiskDefinition, Vm } from "../../../src/model/vm/vm.ts";
import { cliHost } from "../../support/api/cli.ts";
import type { TestCluster } from "../../support/api/cluster.ts";
import { testPool, testVm } from "../../support/cluster/builders.ts";
import { storageCluster } from "../../support/cluster/storage.ts";
import { errorWith } from "../../support/messages.ts";

async function formed(existing?: TestCluster) {
  const cluster = await storageCluster(4, existing);
  const { state, node } = cluster;
  await cluster.addKeys();
  await cluster.report();
  const getCeph = () => findCeph(state)!;
  const putVm = (name: string, pool: string, host: string, changes: Partial<Vm> = {}): void => {
    const disks = [{ pool, source: null, target: "vda" } as DiskDefinition];
    state.write({ table: "vms", key: name, row: { ...testVm(name, { disks }, { claim: node(host).id }), ...changes } });
  };
  const getClient = (name: string): string => getClientKey(getCeph(), node(name).id);
  return { ...cluster, getCeph, putVm, getClient, plan: () => planKeys(state, getCeph()), notes: () => describeKeyWork(state, getCeph()) };
}

await t.test("a replaced client key stays for the VMs that may be using it", async (t) => {
  const { state, ask, node, addKeys, putVm, getClient, plan, notes } = await formed();
  const old = ["n1", "n2", "n3", "n4"].map(getClient);
  t.same([new Set(old).size, plan(), notes()], [4, { due: [], obsolete: [] }, []]);
  const luns = { ...testPool("luns", true), kind: "iscsi", settings: { backing: "cluster" } };
  state.write({ table: "pools", key: luns.id, row: luns });
  const claim = { nodeId: node("n2").id, generation: 2, deadline: true, sinceMs: 0 };
  putVm("moving", "cluster", "n1", { migration: { phase: "incoming", claim, why: null } });
  putVm("lun", "luns", "n3");
  putVm("local", "default", "n4");

  await ask({ type: "ceph.rotate-keys" });
  t.same([getClient("n1"), plan().obsolete], [old[0], []], "a node keeps its key until the next one exists");
  await addKeys();
  putVm("later", "cluster", "n4");
  t.notOk(old.includes(getClient("n1")));
  t.same(plan().obsolete, [old[3]], "a local disk needs no key, and a later VM has the new one");
  t.match(notes(), { length: 1, 0: /valid for VM lun, VM moving; migrate/ });
  putVm("moving", "cluster", "n2", { claim });
  t.same(plan().obsolete, [old[0], old[3]], "the target of a migration that had begun has the old key");
  putVm("moving", "cluster", "n2", { claim: { ...claim, generation: 3 } });
  putVm("lun", "luns", "n3", { claim: null });
  t.same([plan().obsolete, notes()], [old, []]);
});

await t.test("a removed node loses its keys, and a node that was left out does not", async (t) => {
  const { ask, node, editNode, addKeys, getClient, plan } = await formed();
  const first = getClient("n2");
  const removed = getClient("n3");
  editNode("n2", { leftOut: 1 });
  await ask({ type: "ceph.rotate-keys" });
  await addKeys();
  t.notOk(plan().obsolete.includes(first));
  const { id } = node("n3");
  const current = getClient("n3");
  editNode("n3", { state: "removed" });
  t.same(
    plan().obsolete.filter((name) => name.includes(id)),
    [removed, `mgr.${id}`, current],
  );
});

await t.test("keys survive a new encryption key, but one that is stored meanwhile is not lost", async (t) => {
  const { state, server, ask, node, addKeys, getCeph, getClient, notes } = await formed();
  const { vault } = server;
  const reseal = (...others: string[]) => {
    const holders = new Map(["n1", ...others].map((name) => [node(name).id, vault.own.publicKey]));
    return buildResealCommand(state, (secret) => vault.open(state, secret), holders, "test");
  };
  await ask(reseal("n2"));
  const stale = reseal();
  await ask({ type: "ceph.rotate-keys" });
  await addKeys({ "client.admin": "newer" });
  await t.rejects(ask(stale), errorWith("secrets-changed"));
  await addKeys();
  await ask(reseal());
  t.notMatch(getCeph().keys[getClient("n1")]!.secret, "key of");
  t.equal(decryptCephKey(vault, state, getClient("n1")), `key of ${getClient("n1")}`);
  t.match(notes(), [/a former voter knows the keys/]);
  await ask({ type: "ceph.rotate-keys" });
  await addKeys();
  t.same(notes(), []);
});

await t.test("the CLI rotates the keys, and says what is left to do", async (t) => {
  const host = await cliHost(4);
  t.teardown(() => host.close());
  const { addKeys, putVm, report, getCeph } = await formed(host.cluster);
  const run = (line: string) => host.run(line.split(" "));
  const { keyGeneration } = getCeph();
  t.match(await run("storage rotate-keys --dry-run"), { code: 0 });
  t.match(await run("storage rotate-keys"), { code: 2, err: /--yes/ });
  await report({ quorum: [] });
  t.match(await run("storage rotate-keys --yes"), { code: 4, err: /needs all storage monitors/ });
  await report();
  t.equal(getCeph().keyGeneration, keyGeneration);
  t.match(await run("storage rotate-keys --yes"), { code: 0, out: /roost storage show/ });
  t.match((await run("storage show")).out, /^Keys:? +new keys are being created/m);
  putVm("web1", "cluster", "n1");
  await addKeys();
  t.match((await run("storage show")).out, /^Keys:? +old keys stay valid for VM web1; migrate/m);
});
