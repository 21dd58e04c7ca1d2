/** A generated key counts as lost until someone presents it. These tests follow the commands that the findings suggest. */
import t from "tap";
import { listProblems } from "../../src/controllers/health/runner.ts";
import { buildResealCommand } from "../../src/cluster/secrets/vault.ts";
import { openRecovery } from "../../src/cluster/secrets/recovery-key.ts";
import { isStateBackupDue, stateBackupProblems } from "../../src/model/cluster/state-backup.ts";
import { errorWith } from "../support/messages.ts";
import { keyHints } from "../../src/model/health/keys.ts";
import { RESOURCE_KINDS } from "../../src/model/resources.ts";
import { catchError, create, LIMITS, openTestApi } from "../support/api/users.ts";
import { startBackups } from "../support/cluster/backups.ts";
import { createBalancer, withEdgeNodes } from "../support/cluster/edges.ts";

const { root, cluster, certified } = await openTestApi(t);
const { store, server } = cluster;
const holders = new Map([[cluster.nodeIds[0]!, server.vault.own.publicKey]]);
const reseal = (open: Parameters<typeof buildResealCommand>[1]): Promise<unknown> =>
  store.propose(buildResealCommand(store.state, open, holders, "test"), { actor: "leader", term: 1 });
await reseal(({ text }) => text);
const backups = await startBackups(t, cluster);
await create(root, "alice", "admin");
await create(root, "olga", "operator");
const alice = await certified("alice");
const olga = await certified("olga");
const listUnconfirmed = (): string[] =>
  listProblems(store.state, store.nowMs, null).flatMap(({ code, subject }) => (code === "key-unconfirmed" ? subject : []));

t.test("every kind that shows a secret once is tested here", async (t) => {
  const kinds = RESOURCE_KINDS.flatMap(({ name, shownOnce }) => (shownOnce === undefined ? [] : name));
  t.same(kinds.toSorted(), ["backup-store", "vpn-peer"]);
});

const replace = async (): Promise<string> => (await root.call("ClusterService", "CreateRecoveryKey", {}, LIMITS)).recoveryKey;

await t.test("the recovery key", async (t) => {
  const confirm = (recoveryKey: string): Promise<unknown> => alice.call("ClusterService", "ConfirmRecoveryKey", { recoveryKey }, LIMITS);
  t.match(keyHints(store.state), [{ code: "no-recovery-key" }]);
  const first = await replace();
  t.same(listUnconfirmed(), ["recovery key"]);
  await confirm(first);
  await reseal((secret) => server.vault.open(store.state, secret));
  t.same(listUnconfirmed(), [], "a rotation of the cluster's own key keeps the confirmation");
  const second = await replace();
  t.match(await catchError(confirm(first)), { kind: "invalid" });
  t.same(listUnconfirmed(), ["recovery key"]);
  await confirm(second);
});

await t.test("a replaced recovery key and an old backup do not open later secrets", async (t) => {
  const old = await replace();
  const stolen = openRecovery(store.state.cluster!, old);
  const current = await replace();
  t.notSame(server.vault.requireKey(store.state), stolen);
  t.same(openRecovery(store.state.cluster!, current), server.vault.requireKey(store.state));
});

await t.test("a rotation that was under way does not bring the old recovery key back", async (t) => {
  const late = buildResealCommand(store.state, (secret) => server.vault.open(store.state, secret), holders, "test");
  await replace();
  await t.rejects(store.propose(late, { actor: "leader", term: 1 }), errorWith("secrets-changed"));
});

await t.test("a state backup counts only if the current recovery key opens it", async (t) => {
  const { state } = store;
  const nodeId = cluster.nodeIds[0]!;
  state.write({ table: "nodes", key: nodeId, row: { ...state.nodes.get(nodeId)!, role: "voter" } });
  const report = (index: number): Promise<unknown> =>
    store.propose({ type: "state-backup.report", nodeId, place: "/mnt/nas", made: { bytes: 7, index }, problem: null }, { actor: "test" });
  const before = state.index;
  await root.call("ClusterService", "ConfirmRecoveryKey", { recoveryKey: await replace() }, LIMITS);
  await report(before);
  t.ok(isStateBackupDue(state, { nodeId, leading: true }, store.nowMs));
  t.match(stateBackupProblems(state, store.nowMs), [{ code: "backup" }]);
  await report(state.index);
  t.same(stateBackupProblems(state, store.nowMs), []);
});

await t.test("the key of a backup store", async (t) => {
  const reveal = async (by = alice): Promise<string> =>
    (await by.call("BackupService", "ShowBackupStoreKey", { store: "nas" }, LIMITS)).key;
  const update = (changes: object): Promise<unknown> =>
    alice.call("ResourceService", "SetBackupStore", { name: "nas", ...changes }, LIMITS);
  const remove = (): Promise<unknown> => alice.call("ResourceService", "DeleteBackupStore", { name: "nas" }, LIMITS);
  await alice.call("ResourceService", "CreateBackupStore", { name: "own", path: "/mnt/own", key: "k".repeat(32) }, LIMITS);
  const { backupStore } = await alice.call(
    "ResourceService",
    "CreateBackupStore",
    { name: "nas", path: "/mnt/nas", encrypt: true },
    LIMITS,
  );
  await backups.createVm("web");
  await root.call("BackupService", "CreateBackup", { vm: "web", store: "nas" }, LIMITS);
  await backups.settle();
  await update({ vdcs: ["default"] });
  t.match(await catchError(update({ key: "x".repeat(32) })), { kind: "invalid" });
  t.same(listUnconfirmed(), ["key of backup store nas"]);
  t.match(await catchError(remove()), { code: "key-unconfirmed" });
  t.match(await catchError(reveal(olga)), { kind: "denied" });
  const key = await reveal();
  t.equal(key, backupStore?.key);
  await update({ key });
  t.same(listUnconfirmed(), []);
  t.match(await catchError(reveal()), { kind: "denied" });
  t.equal(await reveal(root), key);
  await remove();
});

t.test("a handshake clears the hint that a VPN peer never connected", async (t) => {
  const log = withEdgeNodes(1);
  const { state } = log;
  log.ok(createBalancer("office"));
  state.edges.set("office", { ...state.edges.get("office")!, kind: "vpn", nodeId: "n1" });
  state.vpnPeers.set("p", { id: "p", name: "laptop", vdc: "default", vpnId: "office", publicKey: "k", ip: "10.255.0.2", subnets: [] });
  t.match(keyHints(state), [{ what: "VPN peer laptop never connected" }]);
  const claim = { edgeId: "office", generation: state.edges.get("office")!.generation };
  for (const members of [{ laptop: "connected" }, {}])
    log.ok({ type: "edge.report", ...claim, status: { problem: "", members } }, { origin: "n1" });
  t.same(keyHints(state), []);
});

await t.test("resealing during a CA rotation does not bring the old CA's key back", async (t) => {
  await root.call("ClusterService", "RotateCa", {}, LIMITS);
  const late = buildResealCommand(store.state, (secret) => server.vault.open(store.state, secret), holders, "test");
  const { nextCa, ...row } = store.state.cluster!;
  store.state.write({ table: "cluster", key: "self", row: { ...row, caCertificate: nextCa!.certificate } });
  await t.rejects(store.propose(late, { actor: "leader", term: 1 }), errorWith("secrets-changed"));
});
