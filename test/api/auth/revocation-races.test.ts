/** A call that is in progress when its caller is revoked must change nothing. */
import { TOTP } from "otpauth";
import tap from "tap";
import type { Command } from "../../../src/state/commands.ts";
import { catchError, create, createApiToken, LIMITS, openTestApi } from "../../support/api/users.ts";

// Password hashes are slow by design.
tap.setTimeout(120_000);

const DENIED = { kind: "denied" };
const password = "correct horse battery";

async function setUp(t: Pick<typeof tap, "teardown">) {
  const api = await openTestApi(t);
  const { store } = api.cluster;
  await api.root.call("UserService", "CreateUser", { name: "ann", grants: { role: "admin" }, password }, LIMITS);
  const logIn = () => api.client({}).call("UserService", "Login", { user: "ann", password }, LIMITS);
  const ann = api.client({ token: (await logIn()).session });
  const userId = store.state.userIdByName.get("ann")!;
  const propose = store.propose.bind(store);
  const apply = (type: "user.revoke" | "user.end-sessions"): void => void propose({ type, userId }, { actor: "test" });
  /** The revocation enters the log just before the caller's own command. */
  const revokeBefore = (type: Command["type"], revocation: Command = { type: "user.revoke", userId }): void => {
    store.propose = async (command, options) => {
      if (command.type === type) {
        store.propose = propose;
        await propose(revocation, { actor: "test" });
      }
      return await propose(command, options);
    };
  };
  return { ...api, store, userId, ann, logIn, apply, revokeBefore };
}

tap.test("revoking yourself during a password change does not remove the second factor from a working password", async (t) => {
  const { ann, logIn, revokeBefore } = await setUp(t);
  const { secret } = await ann.call("UserService", "CreateTotpSecret", {}, LIMITS);
  await ann.call("UserService", "EnableTotp", { secret, code: new TOTP({ secret }).generate(), password }, LIMITS);
  revokeBefore("user.set-password");
  t.match(await catchError(ann.call("UserService", "SetPassword", { password, oldPassword: password }, LIMITS)), DENIED);
  t.match(await catchError(logIn()), DENIED);
});

tap.test("a token is not added after the revocation", async (t) => {
  const { ann, revokeBefore } = await setUp(t);
  revokeBefore("user.create-token");
  t.match(await catchError(createApiToken(ann, { user: "ann" })), DENIED);
});

tap.test("a revocation that is applied while the call waits for the leader counts", async (t) => {
  for (const what of ["certificate", "token", "password"] as const) {
    const { ann, store, apply, certified } = await setUp(t);
    store.read = () => (apply("user.revoke"), Promise.resolve(store.state));
    const issue = {
      certificate: () => certified("ann", ann),
      token: () => createApiToken(ann, { user: "ann" }),
      password: () => ann.call("UserService", "SetPassword", { password }, LIMITS),
    }[what];
    t.match(await catchError(issue()), DENIED, what);
  }
});

tap.test("a session that ends while its call is queued gets no login link", async (t) => {
  const { ann, store, apply } = await setUp(t);
  // A stale read asks for this, after the call was authenticated.
  store.leadership = () => (apply("user.end-sessions"), store.leads);
  t.match(await catchError(ann.call("UserService", "CreateLoginLink", {}, LIMITS)), DENIED);
});

tap.test("a call in progress does not undo its caller's deletion", async (t) => {
  const { root, ann, userId, logIn, revokeBefore } = await setUp(t);
  await create(root, "bob", "admin");
  revokeBefore("user.create", { type: "user.delete", userId });
  t.match(await catchError(ann.call("UserService", "CreateUser", { name: "ann", grants: { role: "admin" }, password }, LIMITS)), DENIED);
  t.match(await catchError(logIn()), DENIED);
});

tap.test("a call in progress does not undo its caller's demotion", async (t) => {
  const { root, ann, store, userId, revokeBefore } = await setUp(t);
  await create(root, "bob", "admin");
  revokeBefore("user.set", { type: "user.set", userId, grants: { role: "viewer" } });
  t.match(await catchError(ann.call("UserService", "SetUser", { user: "ann", grants: { role: "admin" } }, LIMITS)), DENIED);
  t.same(store.state.users.get(userId)?.grants, { role: "viewer" });
});

tap.test("a change that leaves the caller's access as it is does not fail their call", async (t) => {
  const { ann, userId, revokeBefore } = await setUp(t);
  revokeBefore("token.create", { type: "user.set", userId, description: "on call" });
  await t.resolves(ann.call("ClusterService", "CreateToken", { requestId: `one@${Date.now()}` }, LIMITS));
});

tap.test("a refusal of the applier is not repeated", async (t) => {
  const { ann, store, userId, revokeBefore } = await setUp(t);
  const { secret } = await ann.call("UserService", "CreateTotpSecret", {}, LIMITS);
  revokeBefore("user.enable-totp", { type: "user.set", userId, description: "on call" });
  const { index } = store.state;
  const enabling = ann.call("UserService", "EnableTotp", { secret, code: new TOTP({ secret }).generate(), password }, LIMITS);
  t.match(await catchError(enabling), { kind: "conflict" });
  t.equal(store.state.index, index + 3);
});

tap.test("an admin's call that overlaps with another user's revocation leaves that user no credential", async (t) => {
  const { root, logIn, revokeBefore } = await setUp(t);
  revokeBefore("user.set-password");
  t.match(await catchError(root.call("UserService", "SetPassword", { user: "ann", password }, LIMITS)), DENIED);
  t.match(await catchError(logIn()), DENIED);
  revokeBefore("user.create-token");
  t.match(await catchError(root.call("UserService", "CreateUserToken", { user: "ann", name: "ci" }, LIMITS)), DENIED);
});

tap.test("a call gives up if its caller's user keeps changing", async (t) => {
  const { ann, store, userId } = await setUp(t);
  const propose = store.propose.bind(store);
  let changes = 0;
  store.propose = async (command, options) => {
    if (changes < 1000) await propose({ type: "user.set", userId, description: `change ${++changes}` }, { actor: "test" });
    return await propose(command, options);
  };
  t.match(await catchError(ann.call("ClusterService", "CreateToken", {}, LIMITS)), { code: "authorization-outdated" });
});
