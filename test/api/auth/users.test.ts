/** Users as they call: with certificates and tokens over TLS, within their roles. */
// @slow
import tap from "tap";
import { listRedactedKeys } from "../../../src/model/vm/definition-format.ts";
import { type RoostError, unavailable } from "../../../src/base/errors.ts";
import type { RpcClient } from "../../../src/base/rpc/client.ts";
import { mentions } from "../../support/messages.ts";
import { exportVms } from "../../../src/cli/commands/vm/export.ts";
import type { Session } from "../../../src/cli/client/session.ts";
import { METHODS } from "../../../src/api/methods.ts";
import { buildResealCommand } from "../../../src/cluster/secrets/vault.ts";
import { nodeInfo } from "../../support/api/cluster.ts";
import { create, createVm, catchError, HOUR_MS, LIMITS, openTestApi, createApiToken, vm } from "../../support/api/users.ts";
import { createPool } from "../../support/cluster/commands.ts";

// Passwords are made to take long.
tap.setTimeout(120_000);

tap.test("any certificate is an admin's until a user exists, and then the same certificate has that user's role", async (t) => {
  const { root, certified } = await openTestApi(t);
  const alice = await certified("alice");
  const bob = await certified("bob");
  t.match(await alice.call("UserService", "GetCaller", {}, LIMITS), { name: "alice", grants: { role: "admin" }, hasUsers: false });
  await bob.call("ClusterService", "CreateToken", {}, LIMITS);
  t.match(await catchError(create(alice, "bob", "admin")), {
    kind: "precondition",
    hint: /your own user first with `roost user create alice/,
  });
  await create(root, "alice", "admin");
  t.match(await catchError(bob.call("VmService", "ListVms", {}, LIMITS)), {
    kind: "denied",
    code: "unknown-user",
    reason: mentions("bob"),
    hint: /roost user create bob/,
  });
  await create(alice, "bob", "viewer");
  await bob.call("VmService", "ListVms", {}, LIMITS);
  t.match(await catchError(createVm(bob, "a")), {
    kind: "denied",
    code: "role-required",
    reason: mentions("creating a VM", "operator", "the cluster", "bob", "viewer"),
    hint: "ask alice to run `roost user set bob --vdc VDC=operator`",
  });
});

tap.test("nobody can issue a credential with more permissions or a longer lifetime than their own", async (t) => {
  const { root, certified, withToken } = await openTestApi(t);
  await create(root, "alice", "admin");
  await create(root, "bob", "operator");
  const alice = await certified("alice", root, 8 * HOUR_MS);
  const refused = {
    kind: "denied",
    reason: /alice's credential expires in (8h|7h59m).*, so it cannot be used to create one that lasts longer/,
  };
  t.match(await catchError(certified("alice", alice, 5 * 365 * 24 * HOUR_MS)), refused);
  t.match(await catchError(certified("bob", alice, 9 * HOUR_MS)), refused);
  t.match(await catchError(alice.call("UserService", "CreateUserToken", { name: "ci", ttlMs: 9 * HOUR_MS }, LIMITS)), refused);
  const usual = await (await certified("alice", alice)).call("UserService", "GetCaller", {}, LIMITS);
  t.ok(usual.expiresAtMs <= Date.now() + 8 * HOUR_MS, "without a wish it ends with the one that it was issued with");
  const bob = await certified("bob");
  t.match(await catchError(certified("alice", bob)), {
    kind: "denied",
    code: "role-required",
    reason: mentions("issuing a certificate for alice", "admin"),
  });
  t.match(await catchError(createApiToken(bob, { user: "", role: "admin" })), {
    kind: "invalid",
    violations: [{ message: /bob has operator/ }],
  });
  const byToken = await withToken({ user: "alice" });
  t.match(await catchError(certified("alice", byToken)), { kind: "denied", reason: /IssueCertificate cannot be called with an API token/ });
  t.match(await catchError(createApiToken(byToken, { user: "alice" })), { kind: "denied", reason: /cannot be called with an API token/ });
  t.match(await catchError(create(bob, "eve", "viewer")), { kind: "denied" });
  t.match(await catchError(bob.call("UserService", "SetUser", { user: "bob", grants: { role: "admin" } }, LIMITS)), { kind: "denied" });
});

tap.test("a login link cannot extend a certificate's lifetime, but a password login can", async (t) => {
  const { root, certified, client } = await openTestApi(t);
  await create(root, "alice", "admin");
  const password = "correct horse battery";
  await root.call("UserService", "SetPassword", { user: "alice", password }, LIMITS);
  const alice = await certified("alice", root, 25 * HOUR_MS);
  const { url } = await alice.call("UserService", "CreateLoginLink", {}, LIMITS);
  const byLink = await client({}).call("UserService", "UseLoginLink", { code: url.split("/").at(-1) ?? "" }, LIMITS);
  t.match(await catchError(certified("alice", client({ token: byLink.session }), 14 * HOUR_MS)), {
    kind: "denied",
    code: "outlives-credential",
  });
  const byPassword = await client({}).call("UserService", "Login", { user: "alice", password }, LIMITS);
  await certified("alice", client({ token: byPassword.session }), 24 * HOUR_MS);
});

tap.test("a stolen session can neither gain access that outlasts it nor put a program on the hosts", async (t) => {
  const { cluster, root, certified, client } = await openTestApi(t);
  const followed = async (by: RpcClient): Promise<RpcClient> => {
    const { url } = await by.call("UserService", "CreateLoginLink", {}, LIMITS);
    return client({ token: (await client({}).call("UserService", "UseLoginLink", { code: url.split("/").at(-1) ?? "" }, LIMITS)).session });
  };
  const program = { sha256: "0".repeat(64) };
  const ofRoot = await followed(root);
  const onlyCertified = { kind: "denied", code: "session-not-allowed", reason: mentions("root@n1") };
  t.match(await catchError(ofRoot.call("NodeService", "SendProgram", { ...program, size: 1 }, LIMITS)), onlyCertified);
  t.match(await catchError(ofRoot.call("NodeService", "UpgradeNode", program, LIMITS)), onlyCertified);
  t.match(await catchError(certified("", ofRoot)), onlyCertified, "nor a certificate, which would be enough for it");
  t.equal(await catchError(root.call("NodeService", "SendProgram", { ...program, size: 1 }, LIMITS)), null);

  await create(root, "alice", "admin");
  await create(root, "bob", "viewer");
  const login = { user: "alice", password: "correct horse battery" };
  await root.call("UserService", "SetPassword", login, LIMITS);
  const loggedIn = async (agoMs: number): Promise<RpcClient> => {
    cluster.server.nowMs = () => Date.now() - agoMs;
    const { session } = await client({}).call("UserService", "Login", login, LIMITS);
    cluster.server.nowMs = Date.now;
    return client({ token: session });
  };
  const weighty = (by: RpcClient): Promise<unknown>[] => [
    by.call("UserService", "SetPassword", { user: "bob", password: "correct horse battery" }, LIMITS),
    by.call("UserService", "SetUser", { user: "bob", grants: { role: "admin" } }, LIMITS),
    by.call("ClusterService", "CreateToken", {}, LIMITS),
    by.call("NodeService", "SetNode", { node: "n1", voter: true }, LIMITS),
    certified("alice", by),
    by.call("VolumeService", "ImportVolume", { name: "default/keys", path: "/etc/roost/keys/node" }, LIMITS),
  ];
  const refusals = async (by: RpcClient): Promise<number> =>
    (await Promise.all(weighty(by).map(catchError))).filter((fault) => fault?.kind === "denied" && /requires a login/.test(fault.reason))
      .length;
  t.equal(await refusals(await loggedIn(0)), 0, "a new one is enough");
  const session = await loggedIn(HOUR_MS);
  t.equal(await refusals(session), 6);
  t.equal(await refusals(await followed(session)), 6, "it cannot make itself a new one");
  t.equal(await refusals(await certified("alice")), 0, "a certificate is always enough");
  t.equal(await catchError(createVm(session, "web")), null, "daily work goes on");
});

tap.test("an admin's API token cannot grant a vote, directly or through an identity provider", async (t) => {
  const { root, withToken, certified } = await openTestApi(t);
  await create(root, "alice", "admin");
  const grantVote = (by: RpcClient): Promise<unknown>[] => [
    by.call("ClusterService", "CreateToken", { voter: true }, LIMITS),
    by.call("ClusterService", "CreateToken", {}, LIMITS),
    by.call("NodeService", "SetNode", { node: "n1", voter: true }, LIMITS),
  ];
  const job = await withToken({ user: "alice" });
  const attempts = [...grantVote(job), job.call("UserService", "SetProvider", {}, LIMITS)];
  for (const fault of await Promise.all(attempts.map(catchError))) t.match(fault, { kind: "denied", reason: /an API token cannot/ });
  t.match(await job.call("ClusterService", "CreateToken", { voter: false }, LIMITS), { info: { voter: "no" } });
  await root.call("ClusterService", "SetSetting", { key: "raft.voters", value: "1" }, LIMITS);
  t.match(await job.call("ClusterService", "CreateToken", {}, LIMITS), { info: { voter: "no" } }, "the cluster has enough voters");
  t.same(await Promise.all(grantVote(await certified("alice")).map(catchError)), [null, null, null]);
});

tap.test("a user with a role in only one vdc cannot see node usage", async (t) => {
  const { root, withToken } = await openTestApi(t);
  await create(root, "alice", "admin");
  const tenant = await withToken({ user: "alice", vdcs: { web: "viewer" } });
  t.match(await tenant.call("UsageService", "ListUsage", {}, LIMITS), { nodes: [] });
  t.match(await catchError(tenant.call("UsageService", "GetUsageHistory", { node: "n1" }, LIMITS)), { kind: "denied" });
  t.match(await catchError(tenant.call("InternalHostService", "GetNodeUsage", {}, LIMITS)), { kind: "denied" });
});

tap.test("a scoped token can restart the VMs of one vdc, and sees no others", async (t) => {
  const { root, withToken, client, cluster } = await openTestApi(t);
  await create(root, "alice", "admin");
  for (const [name, vdc] of [
    ["web1", "web"],
    ["db1", "db"],
  ] as const)
    await createVm(root, name, vdc);
  const job = await withToken({ user: "alice", vdcs: { web: "operator" }, only: ["RestartVm"] });
  t.match(await job.call("VmService", "ListVms", {}, LIMITS), { vms: [{ name: "web1" }], nextPageToken: "" });
  t.match(await catchError(job.call("VmService", "RestartVm", { vm: "web1" }, LIMITS)), {
    kind: "precondition",
    code: "vm-state",
    reason: mentions("restart"),
  });
  t.match(await catchError(job.call("VmService", "RestartVm", { vm: "db1" }, LIMITS)), { kind: "not-found" });
  t.match(await catchError(job.call("VmService", "DeleteVm", { vm: "web1" }, LIMITS)), {
    kind: "denied",
    code: "token-method-not-allowed",
    reason: mentions("DeleteVm", "RestartVm"),
  });
  t.match(await catchError(client({ token: "roost_made-up" }).call("VmService", "ListVms", {}, LIMITS)), {
    kind: "denied",
    code: "invalid-token",
  });
  // An agent of before its promotion to voter, or one that lost it, is shown no token.
  const n1 = cluster.store.state.nodes.get(cluster.nodeIds[0]!)!;
  cluster.store.state.write({ table: "nodes", key: n1.id, row: { ...n1, role: "non-voter" } });
  t.match(await catchError(job.call("VmService", "ListVms", {}, LIMITS)), {
    kind: "precondition",
    code: "voter-required",
    elsewhere: true,
  });
});

tap.test("a deleted user loses access at once, with all of their credentials", async (t) => {
  const { root, certified, withToken } = await openTestApi(t);
  await create(root, "alice", "admin");
  await create(root, "bob", "admin");
  const all = [await certified("bob"), await withToken({ user: "bob" })];
  const events = all.map((bob) => bob.watch("ClusterService", "WatchEvents", { fromRevision: 1 }, {})[Symbol.asyncIterator]());
  for (const stream of events) await stream.next();
  await root.call("UserService", "RevokeUser", { user: "bob" }, LIMITS);
  for (const bob of all) t.match(await catchError(bob.call("VmService", "ListVms", {}, LIMITS)), { kind: "denied", reason: /revoked/ });
  for (const stream of events) {
    const rest = async (): Promise<void> => {
      while ((await stream.next()).done !== true);
    };
    t.match(await catchError(rest()), { kind: "denied" }, "a stream that is open ends with its next answer");
  }
  const again = await certified("bob");
  await again.call("VmService", "ListVms", {}, LIMITS);
  await root.call("UserService", "DeleteUser", { user: "bob" }, LIMITS);
  t.match(await catchError(again.call("VmService", "ListVms", {}, LIMITS)), {
    kind: "denied",
    code: "unknown-user",
    reason: mentions("bob"),
  });
  await create(root, "bob", "viewer");
  t.match(await catchError(again.call("VmService", "ListVms", {}, LIMITS)), { kind: "denied", code: "certificate-revoked" }, "another Bob");
});

tap.test("a vdc's users see and change only that vdc's objects", async (t) => {
  const { root, certified } = await openTestApi(t);
  await create(root, "alice", "admin");
  await create(root, "olga", "", { web: "operator", db: "viewer" });
  await create(root, "vera", "viewer", { web: "operator" });
  for (const vdc of ["web", "db", "hidden"]) await createVm(root, `${vdc}1`, vdc);
  const olga = await certified("olga");
  const names = async (by: RpcClient): Promise<string[]> => (await by.call("VmService", "ListVms", {}, LIMITS)).vms.map(({ name }) => name);
  t.same(await names(olga), ["web1", "db1"]);
  await createVm(olga, "web2", "web");
  await olga.call("VmService", "DeleteVm", { vm: "web2", now: true }, LIMITS);
  const refused = {
    kind: "denied",
    code: "role-required",
    reason: mentions("operator", "vdc db", "olga", "viewer in vdc db, operator in vdc web"),
    hint: /ask alice to run .*--vdc db=operator/,
  };
  t.match(await catchError(createVm(olga, "db2", "db")), refused);
  t.match(await catchError(olga.call("VmService", "DeleteVm", { vm: "db1" }, LIMITS)), refused);
  t.match(await catchError(createVm(olga, "free", "default")), {
    kind: "denied",
    code: "role-required",
    reason: mentions("operator", "vdc default"),
  });
  t.match(await catchError(olga.call("NodeService", "ListNodes", {}, LIMITS)), { kind: "denied" });
  t.match(await catchError(olga.call("ClusterService", "SetSetting", { key: "ha.claimMs", value: "1" }, LIMITS)), { kind: "denied" });
  const vera = await certified("vera");
  t.same(await names(vera), ["web1", "db1", "hidden1"]);
  await vera.call("VmService", "DeleteVm", { vm: "web1" }, LIMITS);
  t.match(await catchError(vera.call("VmService", "DeleteVm", { vm: "db1" }, LIMITS)), { kind: "denied", reason: /vdc db/ });
});

tap.test("no request reveals anything about another vdc", async (t) => {
  const { root, certified, cluster } = await openTestApi(t);
  await create(root, "alice", "admin");
  await create(root, "olga", "", { web: "operator" });
  for (const vdc of ["web", "hidden"])
    await root.call("VmService", "CreateVm", { definitions: [vm(`${vdc}1`, vdc), vm(`${vdc}2`, vdc)] }, LIMITS);
  await root.call("VmService", "DeleteVm", { vm: "hidden2", now: false }, LIMITS);
  const olga = await certified("olga");
  const { state } = cluster.store;
  const task = [...state.tasks.values()].find(({ object }) => object.name === "hidden1")?.id ?? "";
  const id = state.vmIdByName.get("hidden1") ?? "";
  // As a field of any request; those that do not have it leave it out.
  const names = { vm: id, vms: [id], volume: id, task, object: id, disks: ["vda"], definitions: [vm("new", "hidden")] };
  let asked = 0;
  for (const [service, methods] of Object.entries(METHODS))
    for (const [method, { inVdc = false }] of Object.entries(methods)) {
      if (!inVdc) continue;
      const isStream = /^(?:Watch|Download)/.test(method);
      const call = async (request: object): Promise<string> => {
        if (!isStream) return JSON.stringify(await olga.call(service as "VmService", method as "ListVms", request, LIMITS));
        const told: unknown[] = [];
        const bounded = { ...request, fromRevision: 1, noFollow: true };
        for await (const one of olga.watch(service as "VmService", method as "WatchVm", bounded as unknown as { vm: string }, LIMITS))
          told.push(one);
        return JSON.stringify(told);
      };
      for (const request of [{}, names]) {
        const said = await call(request).catch((thrown: RoostError) => `${thrown.message} ${thrown.hint}`);
        t.notMatch(said.replaceAll("vdc hidden", ""), /hidden[12]/, `${service}.${method}`);
        asked += 1;
      }
    }
  t.ok(asked > 40);
  t.match(state.vms.get(id), { definition: { name: "hidden1" }, desired: { deleted: false } }, "nor was it changed");
  const told: string[] = [];
  for await (const event of olga.watch("ClusterService", "WatchEvents", { fromRevision: 1, noFollow: true }, {}))
    told.push(JSON.stringify(event));
  t.ok(told.some((text) => text.includes("web1")));
});

tap.test("no disk can be created from another vdc's data", async (t) => {
  const { root, certified, cluster } = await openTestApi(t);
  await create(root, "alice", "admin");
  await create(root, "olga", "", { web: "operator" });
  await cluster.store.propose(createPool({ name: "p", shared: true }), { actor: "test" });
  const disk = (source: string, clone = true) => [{ pool: "p", source, clone, format: "qcow2" }];
  const secret = { ...vm("hidden1", "hidden"), disks: disk("p/debian.qcow2") };
  await root.call("VmService", "CreateVm", { definitions: [secret], hold: true }, LIMITS);
  const id = cluster.store.state.vmIdByName.get("hidden1") ?? "";
  const olga = await certified("olga");
  const from = (source: string, clone = true): Promise<unknown> => {
    const definition = { ...vm("web1", "web"), disks: disk(source, clone) };
    return catchError(olga.call("VmService", "CreateVm", { definitions: [definition], hold: true }, LIMITS));
  };
  const refused = { kind: "denied", code: "role-required", reason: mentions("creating a disk from p/vol-", "operator", "the cluster") };
  const { file } = [...cluster.store.state.volumes.values()].find(({ vmId }) => vmId === id)!;
  t.match(await from(`p/${file}`), refused);
  t.match(await from(`p/${file}`, false), refused);
  t.match(
    await from("p/vm-00000000-gone-vda.qcow2"),
    { kind: "denied", code: "role-required", reason: mentions("operator", "the cluster") },
    "what a VM has left behind",
  );
  t.match(await from("p/old.qcow2"), { kind: "denied" }, "a deleted VM may have used it in place");
  const attach = (vdc: string) => {
    const definition = { ...vm(`${vdc}2`, vdc), disks: [{ ...disk("p/old.qcow2", false)[0], readonly: true }] };
    return root.call("VmService", "CreateVm", { definitions: [definition], hold: true }, LIMITS);
  };
  await attach("hidden");
  t.match(await from("p/old.qcow2"), { kind: "denied" }, "another vdc reads it");
  await attach("web");
  t.equal(await from("p/old.qcow2"), null, "her vdc can read it anyway");
});

tap.test("a user with a role in only one vdc cannot write to shared images", async (t) => {
  const { root, certified, cluster } = await openTestApi(t);
  await create(root, "alice", "admin");
  await create(root, "olga", "", { web: "operator" });
  await create(root, "rita", "operator");
  await cluster.store.propose(createPool({ name: "p", shared: true }), { actor: "test" });
  const use = async (name: string, by: string, disk: object): Promise<unknown> => {
    const definition = { ...vm(name, "web"), disks: [{ pool: "p", source: "p/debian.qcow2", format: "qcow2", clone: false, ...disk }] };
    return await catchError((await certified(by)).call("VmService", "CreateVm", { definitions: [definition], hold: true }, LIMITS));
  };
  const refused = {
    kind: "denied",
    code: "role-required",
    reason: mentions("writing directly to p/debian", "qcow2", "operator", "the cluster"),
  };
  t.equal(await use("web1", "rita", { readonly: true }), null);
  t.equal(await use("web2", "olga", { readonly: true }), null);
  t.match(await use("web3", "olga", {}), refused, "although a VM of the vdc reads it");
});

tap.test("an image of a tenant's disk stays private until a cluster-wide user shares it", async (t) => {
  const { root, certified, cluster } = await openTestApi(t);
  await create(root, "alice", "admin");
  for (const name of ["web", "db"]) await create(root, `olga-${name}`, "", { [name]: "operator" });
  const [nodeId = ""] = cluster.nodeIds;
  const pool = { id: "p", name: "default", kind: "dir", path: "/p", shared: true };
  await cluster.store.propose(createPool(pool), { actor: "test" });
  const status = { poolId: "p", available: true, problem: "", totalBytes: 1, freeBytes: 1 };
  const info = nodeInfo({ pools: [status] });
  await cluster.store.propose({ type: "node.info", nodeId, info }, { actor: "test" });
  await root.call("VmService", "CreateVm", { definitions: [{ ...vm("web1", "web"), disks: [{ sizeBytes: 512 }] }], stopped: true }, LIMITS);
  const vmId = cluster.store.state.vmIdByName.get("web1") ?? "";
  const disk = [...cluster.store.state.volumes.values()].find((row) => row.vmId === vmId)!;
  cluster.store.state.volumes.write(disk.id, { ...disk, state: "ready" });
  const [web, db] = await Promise.all(["olga-web", "olga-db"].map((name) => certified(name)));
  const capture = (by: RpcClient, name: string, forAll = false): Promise<unknown> =>
    catchError(by.call("ImageService", "CaptureImage", { name, vm: "web1", allVdcs: forAll }, LIMITS));
  const seen = async (by: RpcClient): Promise<string[]> =>
    (await by.call("ImageService", "ListImages", {}, LIMITS)).images.map(({ name }) => name);

  t.match(await capture(db!, "stolen"), { kind: "not-found", what: "vm" });
  t.match(await capture(web!, "shop", true), { kind: "denied", code: "role-required", reason: mentions("operator", "the cluster") });
  t.equal(await capture(web!, "shop"), null);
  t.same([await seen(web!), await seen(db!)], [["shop"], []]);
  t.match(await catchError(db!.call("ImageService", "DeleteImage", { image: "shop" }, LIMITS)), { kind: "not-found" });
  t.equal(await capture(root, "gold", true), null);
  t.same(await seen(db!), ["gold"]);
  t.match(await catchError(db!.call("ImageService", "DeleteImage", { image: "gold" }, LIMITS)), { kind: "denied" });
});

tap.test("a user with a role in only one vdc can use virtual networks, but not host bridges", async (t) => {
  const { root, certified } = await openTestApi(t);
  await create(root, "alice", "admin");
  await create(root, "olga", "", { web: "operator" });
  await create(root, "vera", "viewer", { web: "operator" });
  await root.call("ResourceService", "CreateNetwork", { name: "default", subnet: "10.20.0.0/23", size: 250, sharedWith: ["web"] }, LIMITS);
  const on = async (
    by: RpcClient,
    name: string,
    vdc: string,
    { mac = "", ...more }: { mac?: string; dryRun?: true; stopped?: true } = {},
  ): Promise<unknown> =>
    await catchError(
      by.call("VmService", "CreateVm", { definitions: [{ ...vm(name, vdc), nics: [{ bridge: "br0", mac }] }], ...more }, LIMITS),
    );
  const mac = "02:00:00:00:00:07";
  t.equal(await on(root, "hidden1", "hidden", { mac }), null);
  const refused = {
    kind: "denied",
    code: "role-required",
    reason: mentions("attaching a NIC to host bridge br0", "operator", "the cluster"),
    hint: /^ask alice to /,
  };
  for (const name of ["olga", "vera"]) {
    const by = await certified(name);
    t.match(await on(by, "web1", "web"), refused, name);
    t.match(await on(by, "web1", "web", { dryRun: true }), refused, "a plan says the same");
  }
  const olga = await certified("olga");
  t.match(await on(olga, "web1", "web", { mac }), refused, "she could take the address of a VM that she does not see");
  const office = { name: "office", hostBridge: "br0", subnet: "192.168.1.0/24", first: "192.168.1.100", size: 9 };
  await root.call("ResourceService", "CreateNetwork", { ...office, sharedWith: ["web"] }, LIMITS);
  const onLan = (nic: object): Promise<unknown> =>
    catchError(
      olga.call(
        "VmService",
        "CreateVm",
        { definitions: [{ ...vm("lan1", "web"), nics: [{ network: "office", ...nic }] }], stopped: true },
        LIMITS,
      ),
    );
  t.match(await onLan({ mac }), { kind: "denied", reason: /^attaching a NIC to LAN network office/ });
  t.equal(await onLan({}), null, "on a LAN that is shared with her vdc, with the MAC address that roost assigns");
  const withScript = (by: RpcClient, script: string): Promise<unknown> =>
    catchError(by.call("VmService", "CreateVm", { definitions: [{ ...vm("web1", "web"), nics: [{ script }] }] }, LIMITS));
  t.match(await withScript(olga, "shape"), { kind: "denied", reason: /^setting a NIC script/ });
  t.match(await withScript(root, "/bin/sh"), { kind: "invalid" }, "nobody names a path");
  await createVm(olga, "web2", "web");
  t.equal(await on(root, "web3", "web", { stopped: true }), null);
  await olga.call("VmService", "StartVm", { vm: "web3" }, LIMITS);
  const change = async (name: string, nics: { bridge: string; mac?: string }[], dryRun = false): Promise<unknown> =>
    await catchError(olga.call("VmService", "SetVm", { vm: name, definition: { ...vm(name, "web"), cpus: 2, nics }, dryRun }, LIMITS));
  t.equal(await change("web3", [{ bridge: "br0" }]), null, "the VM keeps what somebody else gave it");
  for (const dryRun of [true, false]) {
    t.match(await change("web3", [{ bridge: "br0", mac }], dryRun), refused, "with another address");
    t.match(await change("web2", [{ bridge: "br0" }], dryRun), refused);
  }
  t.match(await change("hidden1", []), { kind: "not-found" });

  const prioritize = async (by: RpcClient, priority: number): Promise<unknown> =>
    await catchError(by.call("VmService", "SetVm", { vm: "web2", definition: { ...vm("web2", "web"), ha: { priority } } }, LIMITS));
  const denied = { kind: "denied", code: "role-required", reason: mentions("raising ha", "priority", "operator", "the cluster") };
  const urgent = { ...vm("urgent", "web"), ha: { priority: 1_000 } };
  t.match(await catchError(olga.call("VmService", "CreateVm", { definitions: [urgent] }, LIMITS)), denied);
  t.equal(await prioritize(root, 10), null);
  t.match(await prioritize(olga, 11), denied);
  t.equal(await prioritize(olga, 10), null, "a tenant keeps the priority that an operator set");
});

tap.test("only operators can see the secrets that are passed to a guest", async (t) => {
  const { root, certified, client, cluster } = await openTestApi(t);
  await create(root, "alice", "admin");
  await create(root, "olga", "", { web: "operator" });
  await create(root, "rita", "operator");
  await create(root, "vic", "viewer", { db: "operator" });
  await create(root, "wim", "", { web: "viewer" });
  const context = {
    hostname: "shop",
    password: "$6$salt$s3cret",
    userData: "#cloud-config\n# s3cret",
    files: { "/etc/key": "s3cret" },
  };
  await root.call("VmService", "CreateVm", { definitions: [{ ...vm("web1", "web"), context }], stopped: true }, LIMITS);
  /** All answers with VMs in them. */
  const seenBy = async (by: RpcClient): Promise<string> => {
    const answers: unknown[] = [
      await by.call("VmService", "GetVm", { vm: "web1" }, LIMITS),
      await by.call("VmService", "ListVms", {}, LIMITS),
    ];
    const isUser = by !== worker;
    if (isUser)
      for await (const now of by.watch("VmService", "WatchVm", { vm: "web1" }, LIMITS)) {
        answers.push(now);
        break;
      }
    return JSON.stringify(answers);
  };
  const { cert, key } = await cluster.identity({ kind: "node", nodeId: cluster.nodeIds[0]! });
  const worker = client({ cert, key });
  for (const by of [root, await certified("olga"), await certified("rita")]) t.match(await seenBy(by), /s3cret.*s3cret.*s3cret/);
  for (const by of [worker, await certified("vic"), await certified("wim")]) {
    const said = await seenBy(by);
    t.notMatch(said, /s3cret/);
    t.match(said, /"hostname":"shop".*hidden.*hidden.*"\/etc\/key":"\(hidden/, "one sees that there is something");
  }
  const vic = await certified("vic");
  const { definition } = (await vic.call("VmService", "GetVm", { vm: "web1" }, LIMITS)).vm!;
  t.same(listRedactedKeys(definition!), ["context.password", "context.user-data", "context.files./etc/key"]);
  t.match(await catchError(root.call("VmService", "CreateVm", { definitions: [{ ...definition!, name: "web2" }] }, LIMITS)), {
    kind: "invalid",
    violations: [
      { field: "context.password" },
      { field: "context.user-data" },
      { field: "context.files./etc/key", message: /were redacted/ },
    ],
  });
  const told: string[] = [];
  const io = { out: () => {}, err: (text: string) => void told.push(text), env: {} };
  const call: Session["call"] = (service, method, request) => vic.call(service, method, request, LIMITS);
  await exportVms({ call, io, format: "yaml" } as unknown as Session, ["web1"]);
  t.match(told.join(""), /web1 is exported without context.password, .*, which only operators of vdc web can see/);
});

tap.test("a vdc's admin grants roles in it, but cannot take over a user", async (t) => {
  const { root, certified } = await openTestApi(t);
  await create(root, "alice", "admin");
  await create(root, "vdc-admin", "", { web: "admin" });
  const admin = await certified("vdc-admin");
  await create(admin, "olga", "", { web: "operator" });
  t.match(await catchError(create(admin, "eve", "", { db: "viewer" })), {
    kind: "denied",
    code: "role-required",
    reason: mentions("in vdc db", "admin", "vdc db"),
  });
  t.match(await catchError(create(admin, "eve", "viewer")), {
    kind: "denied",
    code: "role-required",
    reason: mentions("admin", "the cluster"),
  });
  t.match(await catchError(create(admin, "eve", "")), { kind: "denied" });
  await certified("olga", admin);
  await admin.call("UserService", "SetUser", { user: "alice", grants: { vdcs: { web: "viewer" } } }, LIMITS);
  t.match(await catchError(certified("alice", admin)), { kind: "denied" }, "with a role in the vdc she is still not his");
  t.match(await catchError(admin.call("UserService", "DeleteUser", { user: "alice" }, LIMITS)), { kind: "denied" });
  const { users } = await admin.call("UserService", "ListUsers", {}, LIMITS);
  t.same(
    users.map(({ name }) => name),
    ["alice", "olga", "vdc-admin"],
  );
});

const PASSWORD = "correct horse battery";

tap.test("a password login writes nothing to the log, and its session ends at once when it is revoked", async (t) => {
  const { root, client, certified, cluster } = await openTestApi(t);
  await create(root, "alice", "admin");
  const setPassword = (by: RpcClient, password: string, oldPassword = ""): Promise<unknown> =>
    by.call("UserService", "SetPassword", { user: "alice", password, oldPassword }, LIMITS);
  t.match(await catchError(setPassword(root, "short")), { kind: "invalid", violations: [{ message: /10 to 256/ }] });
  await setPassword(root, PASSWORD);
  t.notMatch(JSON.stringify([...cluster.store.state.rows()]), PASSWORD);
  const stranger = client({});
  const before = cluster.store.state.index;
  const login = async (password = PASSWORD, user = "alice"): Promise<RpcClient> =>
    client({ token: (await stranger.call("UserService", "Login", { user, password }, LIMITS)).session });
  cluster.store.read = () => Promise.reject(unavailable("injected", "there is no quorum"));
  const alice = await login();
  cluster.store.read = () => Promise.resolve(cluster.store.view());
  t.equal(cluster.store.state.index, before);
  t.match(await alice.call("UserService", "GetCaller", {}, LIMITS), { name: "alice", token: "" });
  t.match(await catchError(login("correct horse battery staple")), { kind: "denied", code: "incorrect-login" });
  t.match(await catchError(login(PASSWORD, "bob")), { kind: "denied", code: "incorrect-login" });
  const made = await alice.call("UserService", "CreateUserToken", { name: "ci" }, LIMITS);
  t.ok((made.info?.expiresAtMs ?? 0) > Date.now() + 89 * 24 * HOUR_MS, "whoever knows the password may issue for longer than a session");

  const ended = { kind: "denied", code: "session-expired" };
  const listed = (by: RpcClient): Promise<unknown> => catchError(by.call("VmService", "ListVms", {}, LIMITS));
  const { session } = await stranger.call("UserService", "Login", { user: "alice", password: PASSWORD }, LIMITS);
  const [, userId = "", revision = ""] = session.split(".");
  const longer = session.replace(`.${revision}.`, `.${Number(revision) + 1000}.`);
  t.match(await listed(client({ token: longer })), ended, "a session that was changed");
  t.ok(userId.length === 36 && (await listed(client({ token: session }))) === null);
  t.match(await catchError(setPassword(alice, `${PASSWORD} 2`, "wrong")), { kind: "denied", code: "incorrect-password" });
  await setPassword(alice, `${PASSWORD} 2`, PASSWORD);
  t.match(await listed(alice), ended, "as the password has changed");
  const here = await login(`${PASSWORD} 2`);
  const there = await login(`${PASSWORD} 2`);
  const certificate = await certified("alice");
  await here.call("UserService", "EndSessions", {}, LIMITS);
  t.match(await listed(there), ended);
  t.equal(await listed(certificate), null, "a certificate is no session");
  await root.call("UserService", "RevokeUser", { user: "alice" }, LIMITS);
  t.match(await catchError(login(`${PASSWORD} 2`)), { kind: "denied" }, "a revoked user has no password either");
});

tap.test("the admin role alone gives no recovery key, which would reveal the CA key in a backup", async (t) => {
  const { cluster, root, certified, withToken, client } = await openTestApi(t);
  const holders = new Map([[cluster.nodeIds[0]!, cluster.server.vault.own.publicKey]]);
  await cluster.store.propose(
    buildResealCommand(cluster.store.view(), ({ text }) => text, holders, "test"),
    { actor: "test" },
  );
  await create(root, "alice", "admin");
  const replace = (by: RpcClient, currentKey = ""): Promise<{ recoveryKey: string }> =>
    by.call("ClusterService", "CreateRecoveryKey", { currentKey }, LIMITS);
  const { url } = await root.call("UserService", "CreateLoginLink", {}, LIMITS);
  const { session } = await client({}).call("UserService", "UseLoginLink", { code: url.split("/").at(-1) ?? "" }, LIMITS);
  const byToken = await withToken({ user: "alice" });
  const admins = [byToken, await certified("alice"), client({ token: session })];
  for (const admin of admins) t.match(await catchError(replace(admin, "0".repeat(64))), { kind: "denied", code: "root-required" });
  const first = await replace(root);
  for (const admin of admins) {
    t.match(await catchError(replace(admin)), { kind: "denied", code: "recovery-key-required" });
    t.match(await catchError(replace(admin, "0".repeat(64))), { kind: "invalid" });
  }
  t.not((await replace(byToken, first.recoveryKey)).recoveryKey, first.recoveryKey);
  t.match(await catchError(replace(byToken, first.recoveryKey)), { kind: "invalid" }, "a replaced key proves nothing");
});
