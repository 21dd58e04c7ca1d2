/** How a data folder gets its identity, and what is refused. The running daemon: test/e2e and test/lab. */
// @slow
import { mkdir, mkdtemp, readdir, readFile, rm, stat, writeFile } from "node:fs/promises";
import { X509Certificate } from "node:crypto";
import { hostname, tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { hashSecret } from "../../../src/base/ids.ts";
import { startApi } from "../../../src/api/server.ts";
import { resolveConfig, type ConfigKey, type NodeConfig } from "../../../src/model/node/config.ts";
import { asRoostError, type RoostError } from "../../../src/base/errors.ts";
import { createClient } from "../../../src/base/rpc/client.ts";
import { fingerprint } from "../../../src/cluster/certificates/ca.ts";
import { formatToken } from "../../../src/cluster/joining/tokens.ts";
import { newKeyPair } from "../../../src/base/crypto/sealed-box.ts";
import { bootstrapCluster, joinByToken } from "../../../src/cluster/joining/bootstrap.ts";
import { StateDb } from "../../../src/cluster/persistence/state-db.ts";
import { saveIdentity } from "../../../src/cluster/joining/identity.ts";
import { EMPTY_MEMBERSHIP } from "../../../src/model/cluster/membership.ts";
import { errorWith, mentions } from "../../support/messages.ts";
import { saveOptions, loadSavedOptions } from "../../../src/daemon/startup/options.ts";
import { daemon, joinWithToken, up } from "../../../src/daemon/startup/up.ts";
import { CommandLog } from "../../state/log.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { createToken } from "../../support/cluster/commands.ts";

const KEYS = { keyOf: () => Promise.resolve(newKeyPair()) };

const root = await mkdtemp(join(tmpdir(), "roost-up-"));
t.teardown(() => rm(root, { recursive: true, force: true }));
let folders = 0;
const folder = (): string => join(root, `${++folders}`);
const config = (flags: Partial<Record<ConfigKey, string>> = {}): NodeConfig => resolveConfig({ env: {}, flags }).values;
const start = (data: string) => ({ flags: { data, driver: "simulated", guardian: "none" }, configFile: null, foreground: true });
const refusal = (call: Promise<unknown>): Promise<RoostError | null> =>
  call.then(
    () => null,
    (thrown: unknown) => asRoostError(thrown),
  );

t.test("a new cluster has its own CA, peer ID 1, and addresses that other nodes can dial", async (t) => {
  const made = await bootstrapCluster(
    config({ name: "n1", listen: "127.0.0.1:7000", zone: "z", labels: "rack=1,disk=nvme" }),
    "lab",
    Date.now(),
    KEYS,
  );
  t.match(made, {
    name: "n1",
    zone: "z",
    clusterName: "lab",
    peerId: 1,
    labels: { rack: "1", disk: "nvme" },
    apiListen: "127.0.0.1:7000",
    peerListen: "127.0.0.1:7001",
    apiAddress: "127.0.0.1:7000",
    peerAddress: "127.0.0.1:7001",
    peers: [{ peerId: 1, nodeId: made.nodeId, address: "127.0.0.1:7001" }],
    founding: { caKey: /^sealed:/ },
  });
  const certificate = new X509Certificate(made.tls.cert);
  t.equal(certificate.subject, `CN=node:${made.nodeId}`);
  t.ok(certificate.checkIssued(new X509Certificate(made.tls.ca)));
  t.not(made.nodeId, (await bootstrapCluster(config({ name: "n1" }), null, Date.now(), KEYS)).nodeId);

  const wild = await bootstrapCluster(
    config({ name: "n1", listen: "0.0.0.0:7000", advertise: "node.example:8000" }),
    null,
    Date.now(),
    KEYS,
  );
  t.match(wild, { apiListen: "0.0.0.0:7000", apiAddress: "node.example:8000", peerAddress: "node.example:8001", clusterName: "roost" });
  const six = await bootstrapCluster(config({ name: "n1", listen: "[::1]:7000" }), null, Date.now(), KEYS);
  t.match(six, { apiListen: "[::1]:7000", peerAddress: "[::1]:7001" });
  const named = await refusal(bootstrapCluster(config({ name: "" }), null, Date.now(), KEYS));
  const label = (hostname().split(".")[0] ?? "").toLowerCase();
  if (named === null) t.match(label, /^[a-z0-9-]+$/, "the host's name is one");
  else t.match(named.fault, { kind: "invalid", violations: [{ field: "--name" }] });
});

t.test("up and join refuse a data directory that has state but no identity", async (t) => {
  for (const left of ["state", "raft"]) {
    const data = folder();
    await mkdir(join(data, left), { recursive: true });
    const expected = {
      fault: { kind: "precondition", reason: new RegExp(`${left} exists, but identity.json is missing`) },
      hint: /empty `--data` directory/,
    };
    t.match(await refusal(up({ ...start(data), clusterName: null })), expected, `up over ${left}`);
    t.match(await refusal(joinWithToken("roost1.x", start(data))), expected, `join over ${left}`);
    t.same(await readdir(data), [left], "as it was");
  }
});

t.test("join refuses a directory that belongs to a node, and the daemon refuses one that does not", async (t) => {
  const data = folder();
  await saveIdentity(data, await bootstrapCluster(config({ name: "n7" }), null, Date.now(), KEYS));
  const before = await readFile(join(data, "identity.json"), "utf8");
  t.match(await refusal(joinWithToken("roost1.x", start(data))), {
    fault: { kind: "precondition", code: "node-exists", reason: mentions("n7") },
    hint: /roost up/,
  });
  t.equal(await readFile(join(data, "identity.json"), "utf8"), before);

  const empty = folder();
  t.match(await refusal(daemon(start(empty))), {
    fault: { kind: "precondition", code: "no-node-data" },
    hint: /join one with `roost join`/,
  });
});

t.test("a node with an unfinished rejoin does not start in its old generation", async (t) => {
  const data = folder();
  const identity = await bootstrapCluster(config({ name: "n1" }), null, Date.now(), KEYS);
  await saveIdentity(data, { ...identity, founding: null, generation: 5, joining: { endpoints: ["n3:7000"], again: true } });
  const { state } = CommandLog.withNodes(1);
  const cluster = { ...state.cluster!, id: identity.clusterId };
  const db = await StateDb.open(join(data, "state"));
  db.write([{ table: "cluster", key: "self", row: cluster }], { index: 9, term: 1, membership: EMPTY_MEMBERSHIP });
  await db.close();
  t.match(await refusal(daemon(start(data))), {
    fault: { kind: "precondition", code: "rejoin-unfinished", reason: mentions("5") },
    hint: /roost cluster rejoin n3:7000 --yes/,
  });
});

t.test("options are saved atomically in one file, and a damaged file is reported", async (t) => {
  const data = folder();
  await mkdir(data);
  t.same(await loadSavedOptions(data), {});
  await saveOptions(data, { memory: "2048" });
  await saveOptions(data, { memory: "4096", guardian: "none" });
  t.same(await loadSavedOptions(data), { memory: "4096", guardian: "none" });
  t.same(await readdir(data), ["options.json"]);
  await writeFile(join(data, "options.json"), "[]");
  t.match(await refusal(up({ ...start(data), clusterName: null })), { fault: { kind: "damaged" }, hint: /delete the file/ });
});

t.test("a damaged identity stops up", async (t) => {
  const data = folder();
  await mkdir(data);
  await writeFile(join(data, "identity.json"), "null");
  t.match(await refusal(up({ ...start(data), clusterName: null })), { fault: { kind: "damaged" } });
});

t.test("a data directory from an older build is refused before anything in it is changed", async (t) => {
  const data = folder();
  const identity = await bootstrapCluster(config({ data, listen: "127.0.0.1" }), null, Date.now(), KEYS);
  await mkdir(data);
  await (await StateDb.open(join(data, "state"))).close();
  await writeFile(join(data, "identity.json"), JSON.stringify({ format: 1, ...identity }));
  const listFiles = async (): Promise<string[]> => {
    const names = ["", ...(await readdir(data, { recursive: true }))].toSorted();
    return await Promise.all(names.map(async (name) => `${name} ${(await stat(join(data, name), { bigint: true })).ctimeNs}`));
  };
  const before = await listFiles();
  const starts = [() => up({ ...start(data), clusterName: null }), () => daemon(start(data)), () => joinWithToken("token", start(data))];
  for (const run of starts)
    t.match(await refusal(run()), {
      fault: { kind: "precondition", reason: `the data directory ${data} was written by an older build` },
      hint: /back up your VMs with that build.*store outside the data directory.*encryption key.*move the data directory aside.*roost restore --all/,
    });
  t.same(await listFiles(), before);
});

t.test("joining", async (t) => {
  const cluster = await testCluster(1);
  // A joining node's request says when it was made, by the real clock.
  cluster.store.nowMs = Date.now();
  const identity = await cluster.identity({ kind: "node", nodeId: cluster.nodeIds[0]! });
  const socketPath = join(root, "api.sock");
  const api = await startApi(cluster.server, { socketPath, tls: { listen: ["127.0.0.1:0"], identity } });
  t.teardown(() => api.close(0));
  const address = `127.0.0.1:${api.port}`;
  const secret = "secret";
  const token = (changes: { secret?: string; caFingerprint?: string; addresses?: string[] } = {}): string =>
    formatToken({
      id: "t",
      secret,
      caFingerprint: fingerprint(cluster.ca.certificatePem),
      addresses: [address],
      clusterId: cluster.clusterId,
      ...changes,
    });
  await cluster.store.propose(createToken("t", { secretHash: hashSecret(secret) }), { actor: "test" });

  await t.test("a join that fails leaves both sides as they were", async (t) => {
    for (const [what, text, kind] of [
      ["no token", "hello", "invalid"],
      ["a wrong secret", token({ secret: "other" }), "denied"],
      ["another cluster's address", token({ caFingerprint: "0".repeat(64) }), "denied"],
      ["nobody there", token({ addresses: ["127.0.0.1:1"] }), "unavailable"],
    ] as const) {
      const data = folder();
      t.equal(
        (await refusal(joinWithToken(text, { ...start(data), flags: { ...start(data).flags, name: "n2" } })))?.fault.kind,
        kind,
        what,
      );
      t.same(await readdir(data).catch(() => []), [], `${what}: nothing is written`);
    }
    t.equal(cluster.store.view().nodes.size, 1);
    t.equal(cluster.store.view().tokens.get("t")?.usesLeft, 1);
  });

  await t.test("an admitted node has its own identity, and is not a member until it confirms", async (t) => {
    const made = await joinByToken(config({ name: "n2", listen: "127.0.0.1:7100" }), token());
    t.match(made, {
      clusterId: cluster.clusterId,
      peerId: 2,
      founding: null,
      peers: [{ peerId: 1, nodeId: cluster.nodeIds[0] }],
      joining: { endpoints: [address] },
    });
    t.equal(new X509Certificate(made.tls.cert).subject, `CN=node:${made.nodeId}`);
    const row = (): unknown => cluster.store.view().nodes.get(made.nodeId);
    t.match(row(), { state: "joining", role: "none", apiAddress: "127.0.0.1:7100" });
    const client = createClient({ endpoints: [address], tls: made.tls });
    t.teardown(() => client.close());
    await client.call("InternalMembershipService", "ConfirmJoin", { nodeId: made.nodeId }, { timeoutMs: 5_000 });
    t.match(row(), { role: "non-voter" });
    // Killed before it wrote down that it was taken, it starts again: whatever goes wrong then, the cluster counts on what it has.
    for (const [files, left] of [
      [["raft"], true],
      [[], false],
    ] as const) {
      const data = folder();
      for (const name of files) await mkdir(join(data, name), { recursive: true });
      await saveIdentity(data, made);
      // A disk that fails, for one.
      await writeFile(join(data, "state"), "");
      t.match(await refusal(daemon(start(data))), errorWith("read-failed"));
      t.equal(
        (await readdir(data)).includes("identity.json"),
        left,
        left ? "it stays a node" : "a start that began nothing leaves nothing",
      );
    }
    t.match(
      (await refusal(joinByToken(config({ name: "n3", listen: "127.0.0.1:7200" }), token())))?.fault,
      { kind: "denied" },
      "the token had one use",
    );
  });
});
