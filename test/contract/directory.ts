/** What holds for logins through every kind of directory. */
import { TOTP } from "otpauth";
import type { Test } from "tap";
import type { RpcClient } from "../../src/base/rpc/client.ts";
import { createDirectoryController } from "../../src/controllers/access/directory-sync.ts";
import { LdapConnection } from "../../src/controllers/access/ldap.ts";
import type { Directory, RoleRule } from "../../src/gen/roost/v1/user.ts";
import { LoginThrottle } from "../../src/api/auth/login-throttle.ts";
import { catchError, createVm, LIMITS, openTestApi } from "../support/api/users.ts";
import { reconcileAll } from "../support/cluster/controllers.ts";
import { findFreePorts } from "../support/free-ports.ts";
import { PASSWORD, type TestDirectory } from "../support/real/directories.ts";
import { selfSign } from "../support/real/self-signed.ts";
import { buildResealCommand } from "../../src/cluster/secrets/vault.ts";

const LOCAL_PASSWORD = "a local password";

/** @returns the cluster, for what only one kind of directory has. The group `staff` has the role viewer. */
export async function testDirectoryLogins(t: Test, directory: TestDirectory) {
  const { root, client, cluster } = await openTestApi(t);
  const { store, server } = cluster;
  await root.call("UserService", "CreateUser", { name: "boss", grants: { role: "admin" }, password: LOCAL_PASSWORD }, LIMITS);
  const holders = new Map([[server.nodeId, server.vault.own.publicKey]]);
  await store.propose(
    buildResealCommand(store.view(), ({ text }) => text, holders, "test"),
    { actor: "test", term: store.term },
  );
  await createVm(root, "payroll", "db");
  const [ann, bob, cat, dan, eve, boss] = await Array.fromAsync(["Ann", "bob", "cat", "dan", "eve", "boss"], (name) =>
    directory.addUser(name),
  );
  const admins = await directory.addGroup("vm-admins", [ann!]);
  // bob is in inner, which is in middle, which is in outer, which is in inner.
  const inner = await directory.addGroup("inner", [bob!]);
  const outer = await directory.addGroup("outer", [await directory.addGroup("middle", [inner])]);
  await directory.setMembers(inner, [bob!, outer]);
  await directory.addPrimaryGroup("accounting", cat!);
  const staff = await directory.addGroup("staff", [dan!, boss!]);
  const rules: RoleRule[] = [
    { claim: "groups", value: "VM-Admins", role: "admin" },
    { claim: "groups", value: outer, role: "operator", vdc: "web" },
    { claim: "groups", value: "accounting", role: "user", vm: "payroll" },
    { claim: "groups", value: "staff", role: "viewer" },
  ];
  const { ca, bindDn, ldapsUrl, startTlsUrl } = directory;
  const set = (changes: Directory = {}, clientSecret = PASSWORD, given = rules) =>
    root.call(
      "UserService",
      "SetProvider",
      { provider: { directory: { urls: [ldapsUrl], caCertificate: ca, bindDn, ...changes }, rules: given }, clientSecret },
      LIMITS,
    );
  const stranger = client({});
  async function logIn(user: string, password = PASSWORD, code = ""): Promise<RpcClient> {
    return client({ token: (await stranger.call("UserService", "Login", { user, password, code }, LIMITS)).session });
  }
  /** Failures must not delay the next case. */
  async function refusal(user: string, password = PASSWORD): Promise<string | undefined> {
    server.loginThrottle = new LoginThrottle();
    const error = await catchError(logIn(user, password));
    return error === null ? undefined : "code" in error ? error.code : error.kind;
  }
  const whoIs = (caller: RpcClient) => caller.call("UserService", "GetCaller", {}, LIMITS);
  const withToken = async (session: RpcClient) =>
    client({ token: (await session.call("UserService", "CreateUserToken", { name: `t${store.state.index}` }, LIMITS)).token });
  const sync = () => reconcileAll(createDirectoryController(store, server.vault, { wallMs: Date.now }), store.term);

  await t.test("settings are checked against the server", async (t) => {
    for (const urls of [[ldapsUrl], [startTlsUrl]]) {
      t.match(
        await catchError(set({ urls, caCertificate: "" })),
        { code: "directory-unusable", hint: /--ca-file/ },
        `${urls[0]} needs the company's CA`,
      );
      t.match(await catchError(set({ urls, caCertificate: selfSign("other").chain })), { code: "directory-unusable", hint: /--ca-file/ });
      t.match(await catchError(set({ urls: [urls[0]!.replace("127.0.0.1", "localhost")] })), {
        hint: /name that the server's certificate has/,
      });
    }
    t.match(await catchError(set({}, "wrong")), { code: "directory-unusable", hint: /--secret-file/ });
    t.match(await catchError(set({}, "")), { violations: [{ field: "client_secret" }] });
    t.match(await catchError(set({ baseDn: "dc=elsewhere" })), { violations: [{ field: "base_dn", message: /corp/ }] });
    t.match(await catchError(set({ userFilter: "(sn=nobody)" })), { code: "directory-unusable", reason: /no users/ });
    t.match(await catchError(set({ urls: ["https://dc1"], userFilter: "sn=x", caCertificate: "x" })), { violations: { length: 3 } });
    t.match(await catchError(set({}, PASSWORD, [{ claim: "groups", value: "vm-*", role: "admin" }])), {
      violations: [{ message: /no .*group "vm-\*"/ }],
    });
    t.equal(store.state.provider.size, 0);
    await set();
    t.notMatch(JSON.stringify([...store.state.provider.values()]), PASSWORD.trim(), "the password is sealed");
    await set({}, "");
    t.match(
      await catchError(set({ urls: [startTlsUrl] }, "")),
      { violations: [{ field: "client_secret" }] },
      "and goes to no other server",
    );
    const oidc = { issuer: "https://id.example.org", clientId: "roost", rules };
    t.match(await catchError(root.call("UserService", "SetProvider", { provider: oidc }, LIMITS)), { code: "other-identity-provider" });
  });

  await t.test("groups give roles", async (t) => {
    for (const name of ["ann", "ANN", "Ann@Corp.Example", "corp.example\\ann"])
      t.match(await whoIs(await logIn(name)), { name: "ann", grants: { role: "admin" } }, name);
    t.same((await whoIs(await logIn("bob"))).grants, { role: "", vdcs: { web: "operator" }, vms: {} }, "nested, with a cycle");
    t.same((await whoIs(await logIn("cat"))).grants, { role: "", vdcs: {}, vms: { payroll: "user" } }, "the primary group");
    t.equal(await refusal("eve"), "no-role-mapping");
    const { index } = store.state;
    await logIn("bob");
    await sync();
    t.equal(store.state.index, index, "nothing is written while nothing changes");
  });

  await t.test("only the right name and password log in", async (t) => {
    for (const name of ["an*", "*", "ann)(cn=*", "ann\\00", "other\\ann", "ann@other.example", "corp.example\\", ann!])
      t.equal(await refusal(name), "incorrect-login", name);
    t.equal(await refusal("ann", PASSWORD.trim()), "incorrect-login");
    t.equal(await refusal("ann", ""), "invalid");
    await using connection = await LdapConnection.open({ urls: [ldapsUrl], ca, bindDn }, PASSWORD);
    t.not(await connection.checkPassword(ann!, ""), null, "an empty password is no anonymous bind");
    for (const name of ["dan", "DAN", "Dan", "dan@corp.example", "corp.example\\dan"]) await catchError(logIn(name, "wrong"));
    t.match(await catchError(logIn("dAn")), { code: "too-many-logins" }, "all spellings share one count");
  });

  await t.test("guesses do not run side by side", async (t) => {
    const refusals = await Promise.all([refusal("ann", "a"), refusal("ann", "b")]);
    t.equal(refusals.filter((code) => code === "logins-busy").length, 1);
  });

  await t.test("a local user's name stays theirs", async (t) => {
    t.equal(await refusal("boss"), "incorrect-login");
    for (const name of ["Boss", "boss@corp.example"]) t.equal(await refusal(name), "username-taken");
    t.match(
      await catchError(root.call("UserService", "DeleteUser", { user: "boss" }, LIMITS)),
      { code: "last-admin" },
      "ann does not count",
    );
  });

  await t.test("sessions and tokens end with the account", async (t) => {
    const endings = {
      disabled: (dn: string) => directory.setEnabled(dn, false),
      expired: directory.expire,
      deleted: (dn: string) => directory.admin.del(dn),
    };
    for (const [name, end] of Object.entries(endings)) {
      const dn = await directory.addUser(name);
      await directory.setMembers(admins, [ann!, dn]);
      const session = await logIn(name);
      const token = await withToken(session);
      await end(dn);
      t.match(await refusal(name), /^(incorrect-login|account-disabled)$/, `${name}: no new login, at once`);
      await sync();
      t.match(await catchError(whoIs(session)), { code: "session-expired" });
      t.match(await catchError(whoIs(token)), { code: "invalid-token" });
      t.match((await root.call("UserService", "GetUser", { user: name }, LIMITS)).user, { source: "directory", disabled: true });
      if (name !== "disabled") continue;
      await directory.setEnabled(dn, true);
      t.match(await whoIs(await logIn(name)), { grants: { role: "admin" } });
      t.match(await catchError(whoIs(token)), { code: "invalid-token" }, "which brings no token back");
    }
  });

  await t.test("roles follow the groups without a login", async (t) => {
    const token = await withToken(await logIn("bob"));
    await directory.setMembers(inner, [outer]);
    await directory.setMembers(staff, [bob!]);
    await directory.renameGroup(staff, "everyone");
    await sync();
    t.same((await whoIs(token)).grants, { role: "viewer", vdcs: {}, vms: {} });
    await set();
    await sync();
    t.match((await whoIs(token)).grants, { role: "viewer" }, "new settings keep the mapping of a renamed group");
    const namesake = await directory.addGroup("staff", [ann!]);
    t.match((await set()).warnings, [/staff is now the name of another group/]);
    await directory.admin.del(namesake);
    await directory.renameGroup(staff.replace("staff", "everyone"), "staff");
  });

  await t.test("a user follows a rename, and a namesake inherits nothing", async (t) => {
    const token = await withToken(await logIn("bob"));
    await directory.setName(bob!, "robert");
    await directory.setMembers(admins, [ann!, await directory.addUser("bob"), await directory.addUser("deleted")]);
    t.match(await whoIs(await logIn("bob")), { name: "bob", grants: { role: "admin" } });
    t.match(await whoIs(token), { name: "robert", grants: { role: "viewer" } });
    t.match(await whoIs(await logIn("deleted")), { grants: { role: "admin" } });
    await directory.setName(bob!, "rob");
    t.match(await whoIs(await logIn("rob")), { name: "rob" });
    t.match(await whoIs(token), { name: "rob" });
    await directory.setName(bob!, "bobby");
    await sync();
    t.match(await whoIs(token), { name: "bobby" });
  });

  await t.test("a second factor", async (t) => {
    const session = await logIn("cat");
    const { secret } = await session.call("UserService", "CreateTotpSecret", {}, LIMITS);
    const code = new TOTP({ secret }).generate();
    t.match(await catchError(session.call("UserService", "EnableTotp", { secret, code, password: "wrong" }, LIMITS)), {
      code: "incorrect-password",
    });
    const { recoveryCodes } = await session.call("UserService", "EnableTotp", { secret, code, password: PASSWORD }, LIMITS);
    t.match(await catchError(logIn("CAT@corp.example")), { violations: [{ field: "code" }] });
    t.match(await whoIs(await logIn("cat", PASSWORD, recoveryCodes[0])), { name: "cat" });
    await root.call("UserService", "RevokeUser", { user: "cat" }, LIMITS);
    t.match(await catchError(logIn("cat")), { violations: [{ field: "code" }] }, "a revocation keeps it, because the password stays");
  });

  await t.test("StartTLS, behind a server that is down", async (t) => {
    const down = `ldaps://127.0.0.1:${await findFreePorts()}`;
    t.match((await set({ urls: [down, startTlsUrl] })).warnings, [/ECONNREFUSED/]);
    t.match(await whoIs(await logIn("ann")), { name: "ann" });
    await set();
  });

  await t.test("a directory that hangs", async (t) => {
    const session = await logIn("ann");
    directory.signal("SIGSTOP");
    const order: string[] = [];
    const waiting = catchError(logIn("ann")).finally(() => order.push("ann"));
    const syncing = catchError(sync());
    await logIn("boss", LOCAL_PASSWORD).finally(() => order.push("boss"));
    t.match(await waiting, { code: "directory-unusable" });
    t.same(order, ["boss", "ann"], "holds up no local user");
    t.match(await syncing, { code: "directory-unavailable" });
    t.match(await whoIs(session), { grants: { role: "admin" } }, "and revokes nothing");
    directory.signal("SIGCONT");
  });

  await t.test("its users lose their access when it is removed", async (t) => {
    const token = await withToken(await logIn("ann"));
    await root.call("UserService", "DeleteProvider", {}, LIMITS);
    t.match(await catchError(whoIs(token)), { code: "invalid-token" });
    t.equal(await refusal("ann"), "incorrect-login");
    await set();
  });

  return { set, logIn, refusal, whoIs, sync, ann: ann!, eve: eve!, staff };
}
