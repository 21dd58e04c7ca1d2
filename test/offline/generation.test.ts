/** What a recover and a rejoin do about nodes that come back and have to believe, or must not believe, that the cluster went on without them. */
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import t, { type Test } from "tap";
import { startApi } from "../../src/api/server.ts";
import { newSecret } from "../../src/base/ids.ts";
import type { TlsIdentity } from "../../src/base/rpc/rpc.ts";
import { newKeyPair } from "../../src/base/crypto/sealed-box.ts";
import { createCa } from "../../src/cluster/certificates/ca.ts";
import { type Identity, loadIdentity, saveIdentity } from "../../src/cluster/joining/identity.ts";
import { newIdentity } from "../../src/cluster/certificates/signing.ts";
import { StateDb } from "../../src/cluster/persistence/state-db.ts";
import { signGeneration } from "../../src/cluster/secrets/proofs.ts";
import { loadOrCreateNodeKey } from "../../src/cluster/secrets/node-key.ts";
import { newRecoveryKey } from "../../src/cluster/secrets/recovery-key.ts";
import { newKeyring, sealSecret, Vault } from "../../src/cluster/secrets/vault.ts";
import { isRecoveryKeyConfirmed } from "../../src/model/cluster/cluster.ts";
import { CA_KEY } from "../../src/model/cluster/keyring.ts";
import { EMPTY_MEMBERSHIP } from "../../src/model/cluster/membership.ts";
import { errorWith } from "../support/messages.ts";
import { recover } from "../../src/offline/recover.ts";
import { rejoin } from "../../src/offline/rejoin.ts";
import { restore } from "../../src/offline/restore.ts";
import { snapshotTables } from "../../src/cluster/persistence/digest.ts";
import { encodeStateBackup } from "../../src/cluster/persistence/state-backup.ts";
import { resolveConfig } from "../../src/model/node/config.ts";
import { verifyGenerationProof } from "../../src/raft/transport/generation.ts";
import { testCluster } from "../support/api/cluster.ts";
import { CommandLog } from "../state/log.ts";

function identityOf(nodeId: string, tls: TlsIdentity): Identity {
  const place = { apiListen: "", peerListen: "", apiAddress: "", peerAddress: "" };
  const node = { nodeId, peerId: 2, name: nodeId, zone: "", labels: {}, ...place };
  return { clusterId: "c", clusterName: "lab", ...node, tls, peers: [], founding: null, joining: null };
}

/** The data folder of worker n2, whose only voter n1 is gone. */
async function workerAlone(t: Test): Promise<{ dataDir: string; caPem: string; recoveryKeyFile: string }> {
  const root = t.testdir({ data: {}, etc: {} });
  const dataDir = join(root, "data");
  process.env["ROOST_ETC"] = join(root, "etc");
  const { state } = CommandLog.withNodes(2);
  const ca = await createCa({ clusterId: "c", nowMs: Date.now(), serial: newSecret(16) });
  const inClear = { ...state.cluster!, caCertificate: ca.certificatePem, caKey: ca.keyPem };
  const stamp = { nowMs: Date.now(), serial: newSecret(16) };
  const none = { ca: "", cert: "", key: "" };
  state.write({ table: "cluster", key: "self", row: inClear });
  const vault = new Vault("n2", newKeyPair());
  const tls = await newIdentity({ view: state, cluster: inClear, vault, own: none }, state.nodes.get("n2")!, stamp);
  const recovery = newRecoveryKey();
  const { keyring } = newKeyring("c", new Map([["n1", newKeyPair().publicKey]]), recovery.publicKey);
  const caKey = sealSecret({ keyring }, { place: CA_KEY, text: ca.keyPem });
  state.write({ table: "cluster", key: "self", row: { ...inClear, caKey, keyring, confirmedRecoveryKey: recovery.publicKey } });
  const db = await StateDb.open(join(dataDir, "state"));
  const position = { index: state.index, term: state.term, membership: EMPTY_MEMBERSHIP };
  db.write([...state.rows()], position);
  await db.sync(position);
  await db.close();
  await saveIdentity(dataDir, identityOf("n2", tls));
  const recoveryKeyFile = join(root, "recovery-key");
  await writeFile(recoveryKeyFile, recovery.text);
  return { dataDir, caPem: ca.certificatePem, recoveryKeyFile };
}

t.test("a worker continues with the recovery key, and can then prove it", async (t) => {
  const { dataDir, caPem, recoveryKeyFile } = await workerAlone(t);
  const { generation } = await recover({ dataDir, off: [], yes: true, acceptLoss: false, recoveryKeyFile });
  const db = await StateDb.open(join(dataDir, "state"));
  const { state } = await db.load();
  await db.close();
  const proof = signGeneration(state, new Vault("n2", await loadOrCreateNodeKey("n2", process.env)));
  t.ok(verifyGenerationProof(generation, proof ?? "", caPem));
  t.ok(isRecoveryKeyConfirmed(state.cluster!));
});

t.test("a worker continues without the recovery key only if somebody accepts the loss", async (t) => {
  const { dataDir } = await workerAlone(t);
  const how = { dataDir, off: [], yes: true, recoveryKeyFile: null };
  await t.rejects(recover({ ...how, acceptLoss: false }), errorWith("secrets-locked"));
  t.match(await recover({ ...how, acceptLoss: true }), { done: true, hasSecrets: false });
  await using db = await StateDb.open(join(dataDir, "state"));
  const { state } = await db.load();
  t.notOk(isRecoveryKeyConfirmed(state.cluster!), "the key may have been replaced since this state");
});

t.test("a node that was excluded by a false report returns if its own generation has a leader", async (t) => {
  const cluster = await testCluster(2);
  const [n1 = "", n2 = ""] = cluster.nodeIds;
  const api = await startApi(cluster.server, {
    socketPath: null,
    tls: { listen: ["127.0.0.1:0"], identity: await cluster.identity({ kind: "node", nodeId: n1 }) },
  });
  t.teardown(() => api.close());
  const dataDir = t.testdir();
  const identity = identityOf(n2, await cluster.identity({ kind: "node", nodeId: n2 }));
  await saveIdentity(dataDir, { ...identity, clusterId: cluster.clusterId, leftOut: 99 });
  const how = { dataDir, address: `127.0.0.1:${api.port}`, yes: true, acceptLoss: false };

  const { leads } = cluster.store;
  cluster.store.leads = { ...leads, leading: false, leaderNodeId: null, silentMs: Infinity };
  await t.rejects(rejoin(how), errorWith("not-excluded"), "the one that answers may be left out itself");
  cluster.store.leads = leads;
  t.match(await rejoin({ ...how, yes: false }), { done: false, from: 1, generation: 1 });
  t.equal((await loadIdentity(dataDir))?.leftOut, 99);
  t.match(await rejoin(how), { done: true, aside: "" });
  t.equal((await loadIdentity(dataDir))?.leftOut, undefined);
});

t.test("a recovery goes beyond the generation that has left this node out", async (t) => {
  const { dataDir, recoveryKeyFile } = await workerAlone(t);
  await saveIdentity(dataDir, { ...(await loadIdentity(dataDir))!, leftOut: 5_000 });
  t.ok((await recover({ dataDir, off: [], yes: true, acceptLoss: true, recoveryKeyFile })).generation > 5_000);
});

t.test("a witness that is restored from a backup is still a witness", async (t) => {
  const { dataDir, recoveryKeyFile } = await workerAlone(t);
  await using db = await StateDb.open(join(dataDir, "state"));
  const { state } = await db.load();
  state.write({ table: "nodes", key: "n2", row: { ...state.nodes.get("n2")!, witness: true, apiAddress: "127.0.0.1:1" } });
  const { id: clusterId, name, generation, level } = state.cluster!;
  const head = { clusterId, name, generation, level, index: state.index, term: state.term, createdAtMs: 1, version: "1" };
  const file = `${dataDir}.backup`;
  await writeFile(file, Buffer.concat([...encodeStateBackup(head, snapshotTables(state))]));
  const config = { ...resolveConfig({ env: {}, flags: {} }).values, data: `${dataDir}.restored` };
  await restore({ source: { location: file }, config, as: "n2", off: [], recoveryKeyFile, generation: null, yes: true });
  t.equal((await loadIdentity(config.data))?.witness, true);
});
