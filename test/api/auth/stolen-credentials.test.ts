/** Each thing that can be stolen or lent opens what docs/how-to/stolen-credentials.md says, for as long as it says, and no more. */
import { createSign, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { createSecureServer } from "node:http2";
import type { AddressInfo } from "node:net";
import { connect, createServer } from "node:tls";
import tap from "tap";
import { createKeyAndRequest } from "../../../src/base/crypto/certificate-request.ts";
import type { RpcClient } from "../../../src/base/rpc/client.ts";
import { issueCertificate } from "../../../src/cluster/certificates/ca.ts";
import { parseToken, deriveNodeId } from "../../../src/cluster/joining/tokens.ts";
import { formatCertificateUnit, resumeSession } from "../../../src/api/auth/authenticate.ts";
import type { Session } from "../../../src/api/auth/session.ts";
import { REVISIONS_PER_GENERATION } from "../../../src/model/ha/heartbeat.ts";
import type { Volume } from "../../../src/model/volume/volume.ts";
import { nodeInfo, type TestCluster } from "../../support/api/cluster.ts";
import { create, catchError, HOUR_MS, LIMITS, openTestApi, vm } from "../../support/api/users.ts";
import { createClient } from "../../../src/base/rpc/client.ts";
import { createPool } from "../../support/cluster/commands.ts";
import { listAffectedVdcs } from "../../../src/api/auth/command-scopes.ts";
import { authorize } from "../../../src/api/auth/authorize.ts";

// Passwords are made to take long.
tap.setTimeout(120_000);

const DENIED = { kind: "denied" };
const password = "correct horse battery";
const list = (by: RpcClient): Promise<unknown> => catchError(by.call("VmService", "ListVms", {}, LIMITS));
const linkOf = async (by: RpcClient): Promise<{ code: string }> => ({
  code: (await by.call("UserService", "CreateLoginLink", {}, LIMITS)).url.split("/").at(-1) ?? "",
});

tap.test("a certificate expires even on a connection that stays open", async (t) => {
  const { root, certified, cluster } = await openTestApi(t);
  const alice = await certified("alice", root, HOUR_MS);
  t.equal(await list(alice), null);
  cluster.server.nowMs = () => Date.now() + 2 * HOUR_MS;
  t.match(await list(alice), { kind: "denied", code: "certificate-expired" });
});

tap.test("a login link from before a revocation starts no session after it", async (t) => {
  const { root, certified, client } = await openTestApi(t);
  await create(root, "alice", "admin");
  const link = await linkOf(await certified("alice"));
  await root.call("UserService", "RevokeUser", { user: "alice" }, LIMITS);
  const { session } = await client({}).call("UserService", "UseLoginLink", link, LIMITS);
  t.match(await list(client({ token: session })), DENIED);
});

tap.test("a single certificate is revoked by the serial number in the audit log", async (t) => {
  const { root, certified, cluster } = await openTestApi(t);
  await create(root, "alice", "admin");
  const old = await certified("alice");
  const kept = await certified("alice");
  const serial = (await cluster.server.localAudit.read())[0]?.done.split(" ").at(-1) ?? "";
  t.equal(await list(old), null);
  t.match(await catchError(root.call("UserService", "RevokeUser", { user: "alice", serial: "12" }, LIMITS)), { kind: "invalid" });
  await root.call("UserService", "RevokeUser", { user: "alice", serial: serial.toUpperCase() }, LIMITS);
  t.match(await list(old), { kind: "denied", code: "certificate-revoked" });
  t.equal(await list(kept), null);
});

tap.test("a short-lived context cannot gain lasting access through a password, a provider or a join token", async (t) => {
  const { root, certified, client } = await openTestApi(t);
  await create(root, "alice", "admin");
  await create(root, "bob", "operator");
  const set = (by: RpcClient, user: string): Promise<unknown> =>
    catchError(by.call("UserService", "SetPassword", { user, password }, LIMITS));
  const alice = await certified("alice", root, 13 * HOUR_MS);
  const { session } = await client({}).call("UserService", "UseLoginLink", await linkOf(alice), LIMITS);
  for (const by of [alice, client({ token: session })]) {
    t.match(await set(by, "bob"), DENIED);
    t.match(await catchError(by.call("UserService", "SetProvider", {}, LIMITS)), DENIED);
    t.match(await catchError(by.call("ClusterService", "CreateToken", { ttlMs: 48 * HOUR_MS }, LIMITS)), DENIED);
    t.match(await set(by, "alice"), DENIED);
  }
  t.match(await set(await certified("bob", root, 720 * HOUR_MS), "bob"), { kind: "denied", code: "admin-required" });
  t.equal(await set(await certified("alice"), "alice"), null);
});

tap.test("concurrent password guesses are throttled too, and so are guesses of the old password", async (t) => {
  const { root, certified, cluster } = await openTestApi(t);
  await create(root, "gus", "admin");
  await root.call("UserService", "SetPassword", { user: "gus", password }, LIMITS);
  const gus = await certified("gus");
  const nowMs = Date.now();
  cluster.server.nowMs = () => nowMs;
  const guess = (_: unknown, i: number): Promise<unknown> =>
    i % 2 === 0
      ? gus.call("UserService", "Login", { user: "gus", password: "wrong" }, LIMITS)
      : gus.call("UserService", "SetPassword", { password, oldPassword: "wrong" }, LIMITS);
  const faults = await Promise.all(Array.from({ length: 12 }, guess).map(catchError));
  t.equal(faults.filter((fault) => fault?.kind === "denied").length, 5);
});

tap.test("a join token does not yield a certificate for a node that has a valid one", async (t) => {
  const { root, client, cluster } = await openTestApi(t);
  const { id: tokenId, secret: tokenSecret } = parseToken((await root.call("ClusterService", "CreateToken", {}, LIMITS)).token);
  const { requestPem: certificateRequest } = await createKeyAndRequest();
  const request = { nodeId: cluster.nodeIds[0]!, tokenId, tokenSecret, certificateRequest };
  t.match(await catchError(client({}).call("InternalMembershipService", "RenewCertificate", request, LIMITS)), DENIED);
});

tap.test("a worker cannot use its address to reach a voter's socket, or to get another node's name", async (t) => {
  const { cluster } = await openTestApi(t, 2);
  const [voterId = "", nodeId = ""] = cluster.nodeIds;
  cluster.store.origin = nodeId;
  for (const apiAddress of ["/var/lib/roost/run/roost.sock", "./s:1", "a b:1", "a\n:1"]) {
    const place = { nodeId, apiAddress, peerAddress: "10.0.0.2:7711" };
    const hello = { type: "node.hello", info: nodeInfo(), parkRevision: 0, ...place } as const;
    t.match(await catchError(cluster.store.propose(hello, { actor: `node:${nodeId}` })), { kind: "invalid" });
  }
  const { requestPem } = await createKeyAndRequest();
  const names = [`${voterId}.`, "*.example.org", "n2.example.org"];
  const stamp = { nowMs: Date.now(), ttlMs: HOUR_MS, serial: Buffer.alloc(8, 1) };
  const made = await issueCertificate(cluster.ca, requestPem, { subject: { kind: "node", nodeId }, names, ...stamp });
  t.equal(new X509Certificate(made).subjectAltName, `DNS:roost, DNS:${nodeId}, DNS:n2.example.org`);
});

tap.test("long strings from a node or a user do not bloat the events or the audit log", async (t) => {
  const { cluster, root, certified } = await openTestApi(t, 2);
  const long = "x".repeat(100_000);
  await catchError(certified(long, root));
  t.ok(JSON.stringify(await cluster.server.localAudit.read()).length < 5_000);
  const nodeId = cluster.nodeIds[0]!;
  await cluster.store.propose(
    { type: "node.readdress", nodeId, apiAddress: "a:1", peerAddress: "a:2", by: long },
    { actor: `node:${nodeId}` },
  );
  t.ok(JSON.stringify(cluster.store.eventsSince(cluster.store.state.index, 10)).length < 5_000);
});

/** A pool `p` with an image `shop` of vdc db on n1. */
async function withImage({ store, nodeIds }: TestCluster): Promise<Volume> {
  await store.propose(createPool({ name: "p", shared: true }), { actor: "test" });
  const facts = {
    sizeBytes: 5,
    format: "raw",
    vmId: null,
    role: { kind: "imported" },
    state: "ready",
    source: "",
    createdAtMs: 0,
    revision: 1,
  } as const;
  const image = { id: "i", pool: "p", file: "image-shop", image: "shop", vdc: "db", nodeId: nodeIds[0]!, ...facts };
  store.state.volumes.write(image.id, image);
  return image;
}

const download = (by: RpcClient): Promise<unknown> =>
  catchError(by.watch("ImageService", "DownloadImage", { volume: "i" }, LIMITS)[Symbol.asyncIterator]().next());

tap.test("a worker can fetch only the images that are assigned to it", async (t) => {
  const { client, cluster } = await openTestApi(t, 2);
  const image = await withImage(cluster);
  const nodeId = cluster.nodeIds[1]!;
  const worker = client(await cluster.identity({ kind: "node", nodeId }));
  t.match(await download(worker), DENIED);
  cluster.store.state.volumes.write("copy", { ...image, id: "copy", nodeId, state: "making" });
  t.equal(await download(worker), null);
});

tap.test("only operators of a disk's vdc can read its data, and viewers cannot", async (t) => {
  const { root, certified, cluster } = await openTestApi(t);
  await withImage(cluster);
  await create(root, "alice", "admin");
  await create(root, "olga", "", { web: "operator" });
  await create(root, "vera", "viewer", { web: "operator" });
  await create(root, "dora", "", { db: "operator" });
  const olga = await certified("olga");
  const vera = await certified("vera");
  const dora = await certified("dora");
  let count = 0;
  const make = (by: RpcClient, vdc: string, parts: object): Promise<unknown> =>
    catchError(by.call("VmService", "CreateVm", { definitions: [{ ...vm(`vm${++count}`, vdc), ...parts }], stopped: true }, LIMITS));
  // As an adopted VM has it.
  t.equal(await make(root, "db", { disks: [{ source: "p/mail.qcow2", clone: false }] }), null);
  t.equal(await make(root, "web", { disks: [{ source: "p/image-shop" }] }), null);
  t.match(
    await catchError(olga.call("VmService", "ReplaceDisks", { vm: "vm2", disks: ["vda"] }, LIMITS)),
    DENIED,
    "it would be copied anew",
  );
  for (const by of [root, olga]) t.equal(await make(by, "web", { boot: { kernel: "p/vmlinuz" } }), null);
  for (const by of [olga, vera])
    for (const source of ["p/mail.qcow2", "p/image-shop", "p/image-later", "p/vm-0000-gone-vda.1797991629"]) {
      t.match(await make(by, "web", { disks: [{ source }] }), DENIED, source);
      t.match(await make(by, "web", { boot: { kernel: "p/vmlinuz", initrd: source } }), DENIED);
    }
  t.notMatch(JSON.stringify(await olga.call("VolumeService", "ListVolumes", {}, LIMITS)), /mail/);
  t.match(await download(vera), DENIED);
  t.equal(await download(dora), null);
  t.match(await make(dora, "db", { disks: [{ source: "p/mail.qcow2" }] }), { code: "device-in-use" }, "permitted, but it has a writer");
  t.equal(await make(dora, "db", { disks: [{ source: "p/image-shop" }] }), null);
});

tap.test("a worker gets neither an address nor a certificate for it just by asking", async (t) => {
  const { cluster, client } = await openTestApi(t, 2);
  const [voter, worker] = cluster.nodeIds.map((id) => cluster.store.state.nodes.get(id)!);
  const tls = await cluster.identity({ kind: "node", nodeId: worker!.id });
  const place = { apiAddress: voter!.apiAddress, peerAddress: "127.0.0.1:1" };
  t.match(await catchError(client(tls).call("InternalMembershipService", "ConfirmNodeAddress", place, LIMITS)), {
    code: "address-unreachable",
  });
  const { requestPem: certificateRequest, keyPem: key } = await createKeyAndRequest();
  const request = { certificateRequest, certificate: tls.cert, signature: createSign("sha256").update(certificateRequest).sign(tls.key) };
  const { certificate } = await client({}).call("InternalMembershipService", "RenewCertificate", request, LIMITS);
  t.equal(new X509Certificate(certificate).subjectAltName, `DNS:roost, DNS:${worker!.id}`);
  await using impostor = createSecureServer({ key, cert: certificate }).listen(0, "127.0.0.1");
  await once(impostor, "listening");
  const endpoints = [`127.0.0.1:${(impostor.address() as AddressInfo).port}`];
  const user = createClient({ endpoints, tls: { ca: tls.ca }, token: "secret" });
  t.match(await catchError(user.call("VmService", "ListVms", {}, LIMITS)), { reason: /roost-voter/ }, "so no client sends it a token");
  user.close();
  cluster.store.origin = worker!.id;
  const readdress = { type: "node.readdress", nodeId: worker!.id, apiAddress: "a:1", peerAddress: "a:2", by: "" } as const;
  t.match(await catchError(cluster.store.propose(readdress, { actor: `node:${worker!.id}` })), { code: "voter-required" });
});

tap.test("the CA that browsers import cannot vouch for another site", async (t) => {
  const { cluster, root } = await openTestApi(t, 1);
  const { certificate: ca, hosts } = await root.call("ClusterService", "GetBrowserCa", {}, LIMITS);
  const isTrusted = async (names: string[]): Promise<boolean> => {
    const { requestPem, keyPem: key } = await createKeyAndRequest();
    const subject = { kind: "node", nodeId: cluster.nodeIds[0]! } as const;
    const leaf = await issueCertificate(cluster.ca, requestPem, {
      subject,
      names,
      nowMs: Date.now(),
      ttlMs: HOUR_MS,
      serial: Buffer.alloc(8, 1),
    });
    await using server = createServer({ key, cert: leaf + cluster.ca.certificatePem }).listen(0, "127.0.0.1");
    await once(server, "listening");
    const socket = connect({
      ca,
      port: (server.address() as AddressInfo).port,
      host: "127.0.0.1",
      rejectUnauthorized: false,
      servername: "roost",
    });
    await once(socket, "secureConnect");
    socket.destroy();
    return socket.authorized;
  };
  t.ok(await isTrusted(hosts), hosts.join());
  for (const name of ["example.org", "192.0.2.1", "2001:db8::1", "login.roost"]) t.notOk(await isTrusted([name]), name);
});

tap.test("a certificate from a history that a restore has lost does not make its holder an admin", async (t) => {
  const { root, certified, cluster } = await openTestApi(t);
  const { state } = cluster.store;
  const after = state.index;
  await create(root, "ann", "admin");
  await create(root, "olga", "", { web: "viewer" });
  const olga = await certified("olga");
  for (const key of state.users.keys()) state.write({ table: "users", key, row: null });
  state.write({ table: "cluster", key: "self", row: { ...state.cluster!, lostRevisions: [{ after, before: state.index + 1 }] } });
  t.match(await catchError(olga.call("ClusterService", "ListTokens", {}, LIMITS)), DENIED);
});

tap.test("a certificate from a lost history does not pass to an earlier user with the same name", async (t) => {
  const { root, certified, cluster } = await openTestApi(t);
  const { state } = cluster.store;
  for (const name of ["ann", "alex"]) await create(root, name, "admin");
  const after = state.index;
  const admin = state.users.get(state.userIdByName.get("alex")!)!;
  await root.call("UserService", "DeleteUser", { user: "alex" }, LIMITS);
  await create(root, "alex", "", { web: "viewer" });
  const tenant = await certified("alex");
  state.write({ table: "users", key: state.userIdByName.get("alex")!, row: null });
  state.write({ table: "users", key: admin.id, row: admin });
  state.write({ table: "cluster", key: "self", row: { ...state.cluster!, lostRevisions: [{ after, before: state.index + 1 }] } });
  t.match(await list(tenant), { code: "certificate-revoked" });
});

tap.test("a certificate from a restored copy of the cluster, which no revocation here would reach, is refused", async (t) => {
  const { root, client, cluster } = await openTestApi(t);
  await create(root, "ann", "admin");
  const unit = formatCertificateUnit({ revision: 5 * REVISIONS_PER_GENERATION, limitedTo: undefined });
  t.match(await list(client(await cluster.identity({ kind: "user", name: "ann", unit }, HOUR_MS))), { code: "unknown-generation" });
  const session = { of: { name: "ann" }, revision: 5 * REVISIONS_PER_GENERATION, endsMs: Infinity } as Session;
  t.throws(() => resumeSession(session, cluster.store.state, 0), /expired/, "so is a session");
  t.match(resumeSession({ ...session, revision: cluster.store.state.index }, cluster.store.state, 0), { name: "ann" });
});

tap.test("a node cannot join with an ID that ends like a voter's", async (t) => {
  const { root, client, cluster } = await openTestApi(t);
  const { id: tokenId, secret: tokenSecret } = parseToken((await root.call("ClusterService", "CreateToken", {}, LIMITS)).token);
  const { requestPem: certificateRequest } = await createKeyAndRequest();
  const { state } = cluster.store;
  const id = `00000000${deriveNodeId(certificateRequest, tokenSecret).slice(8)}`;
  state.write({ table: "nodes", key: id, row: { ...state.nodes.get(cluster.nodeIds[0]!)!, id, name: "twin", peerId: 99 } });
  const place = { nodeName: "w", apiAddress: "127.0.0.1:1", peerAddress: "127.0.0.1:2", level: state.cluster!.level };
  const join = client({}).call("InternalMembershipService", "Join", { tokenId, tokenSecret, certificateRequest, ...place }, LIMITS);
  t.match(await catchError(join), { violations: [{ message: /ends like/ }] });
});

tap.test("only a cluster-wide operator can cancel a migration", async (t) => {
  const view = { tasks: new Map([["t1", { action: "migrate", vdc: "web" }]]) } as never;
  t.same(listAffectedVdcs(view, { type: "task.cancel", taskId: "t1" }), [null]);
});

tap.test("only a cluster-wide operator can snapshot or roll back a shared file, which a tenant may have written", async (t) => {
  const file = { vdc: "default", vmId: null, role: { kind: "standalone" }, file: "f.raw", isPublic: true };
  const snapshots = new Map([["s", { kind: "volume", vdc: "default", source: { id: "f" } }]]);
  const view = { volumes: new Map([["f", file]]), snapshots } as never;
  const creation = { type: "snapshot.create", id: "t", name: "t", kind: "volume", description: "", sourceId: "f" } as const;
  for (const command of [creation, { type: "snapshot.rollback", snapshotId: "s", start: false } as const])
    t.ok(listAffectedVdcs(view, command).includes(null), command.type);
});

tap.test("a viewer cannot download an image that their vdc's VM has written", async (t) => {
  const { root, certified, cluster } = await openTestApi(t);
  await create(root, "alice", "admin");
  await create(root, "eve", "", { web: "operator", db: "viewer" });
  await cluster.store.propose(createPool({ name: "p", shared: false }), { actor: "test" });
  const image = {
    id: "i",
    pool: "p",
    file: "image-gold",
    image: "gold",
    vdc: "default",
    vmId: null,
    nodeId: cluster.nodeIds[0],
    state: "ready",
  };
  cluster.store.state.write({
    table: "volumes",
    key: "i",
    row: { ...image, role: { kind: "standalone" }, isPublic: true, writerVdc: "db" } as Volume,
  });
  const download = (await certified("eve")).watch("ImageService", "DownloadImage", { image: "gold" }, LIMITS);
  t.match(await catchError(Array.fromAsync(download)), { code: "role-required" });
});

tap.test("a session from a password that a restore has lost does not get the user's earlier roles", async (t) => {
  const { root, certified, client, cluster } = await openTestApi(t);
  const { state } = cluster.store;
  for (const name of ["ann", "bob"]) await create(root, name, "admin");
  await create(root, "eve", "", { web: "admin" });
  const logIn = async (user: string, setBy: RpcClient): Promise<RpcClient> => {
    await setBy.call("UserService", "SetPassword", { user, password }, LIMITS);
    return client({ token: (await client({}).call("UserService", "Login", { user, password }, LIMITS)).session });
  };
  const ann = await logIn("ann", root);
  const after = state.index;
  const row = state.users.get(state.userIdByName.get("bob")!)!;
  await root.call("UserService", "SetUser", { user: "bob", grants: { role: "none", vdcs: { web: "viewer" } } }, LIMITS);
  const eve = await logIn("bob", await certified("eve"));
  state.write({ table: "users", key: row.id, row });
  state.write({ table: "cluster", key: "self", row: { ...state.cluster!, lostRevisions: [{ after, before: state.index + 1 }] } });
  t.match(await list(eve), { code: "session-expired" });
  t.equal(await list(ann), null, "an older session stays");
});

tap.test("join tokens end with their creator's access", async (t) => {
  const { root, certified, client, cluster } = await openTestApi(t);
  const listCreators = (): string[] =>
    Array.from(cluster.store.state.tokens.values(), ({ createdBy }) => createdBy)
      .filter((one) => one.startsWith("user:"))
      .toSorted();
  const createJoinToken = (by: RpcClient) => by.call("ClusterService", "CreateToken", { voter: false }, LIMITS);
  // Until the first user exists, every certificate is an admin's.
  await createJoinToken(await certified("early"));
  for (const name of ["al", "alice", "bob", "carol", "dave"]) {
    await create(root, name, "admin");
    await createJoinToken(await certified(name));
  }
  for (const name of ["ci", "kept"]) {
    const { token } = await root.call("UserService", "CreateUserToken", { user: "alice", name }, LIMITS);
    await createJoinToken(client({ token }));
  }
  await root.call("UserService", "RevokeUser", { user: "al" }, LIMITS);
  await root.call("UserService", "DeleteUserToken", { user: "alice", name: "ci" }, LIMITS);
  await root.call("UserService", "SetUser", { user: "bob", grants: { role: "operator" } }, LIMITS);
  await root.call("UserService", "DeleteUser", { user: "carol" }, LIMITS);
  await root.call("UserService", "RevokeUser", { user: "dave", serial: "1234abcd".repeat(4) }, LIMITS);
  t.same(listCreators(), ["user:alice", "user:alice/kept"]);
});

tap.test("the certificate of a join that was rolled back reads nothing about VMs", async (t) => {
  const { cluster } = await openTestApi(t);
  const call = (method: string) => () => authorize({ kind: "node", nodeId: "rolled-back" }, `/roost.v1.${method}`, cluster.store.state);
  for (const method of ["VmService/ListVms", "ImageService/DownloadImage", "InternalHostService/InspectNode"])
    t.throws(call(method), /not a known member/, method);
  t.doesNotThrow(call("InternalMembershipService/ConfirmJoin"));
});

tap.test("a session of root cannot start another, which nothing could revoke", async (t) => {
  const { root, client } = await openTestApi(t);
  const { session } = await client({}).call("UserService", "UseLoginLink", await linkOf(root), LIMITS);
  t.match(await catchError(linkOf(client({ token: session }))), DENIED);
});
