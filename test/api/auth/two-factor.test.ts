/** The second factor for password logins, and attempts to get around it. */
// @slow
import { TOTP } from "otpauth";
import tap from "tap";
import { findTotpStep } from "../../../src/api/auth/totp.ts";
import { userService } from "../../../src/api/access/user.ts";
import { unavailable } from "../../../src/base/errors.ts";
import type { RpcClient } from "../../../src/base/rpc/client.ts";
import { msg } from "../../../src/model/messages/message.ts";
import { catchError, create, HOUR_MS, openTestApi } from "../../support/api/users.ts";

// Password hashes are slow by design.
tap.setTimeout(180_000);

/** The server compares deadlines with its own clock, which these tests advance. */
const LIMITS = { timeoutMs: 24 * HOUR_MS };
const DENIED = { kind: "denied" };
const NEEDS_CODE = { kind: "invalid", violations: [{ field: "code" }] };
const STEP_MS = 30_000;
const password = "correct horse battery";
const checkAccess = (by: RpcClient): Promise<unknown> => catchError(by.call("UserService", "GetCaller", {}, LIMITS));

/** The admin ann, and the viewer bob, who is logged in. The clock only moves when a test advances it. */
async function setUp(t: Pick<typeof tap, "teardown">) {
  const api = await openTestApi(t);
  const { root, client, cluster } = api;
  const clock = { nowMs: Date.now() };
  cluster.server.nowMs = () => clock.nowMs;
  await root.call("UserService", "CreateUser", { name: "ann", grants: { role: "admin" }, password }, LIMITS);
  await root.call("UserService", "CreateUser", { name: "bob", grants: { role: "viewer" }, password }, LIMITS);
  const stranger = client({});
  const logIn = async (code = "", user = "bob"): Promise<RpcClient> => {
    clock.nowMs += 1;
    return client({ token: (await stranger.call("UserService", "Login", { user, password, code }, LIMITS)).session });
  };
  const bob = await logIn();
  const { secret, uri } = await bob.call("UserService", "CreateTotpSecret", {}, LIMITS);
  const codeAt = (steps = 0): string => new TOTP({ secret }).generate({ timestamp: clock.nowMs + steps * STEP_MS });
  const nextCode = (): string => ((clock.nowMs += STEP_MS), codeAt());
  const enable = async (changes = {}): Promise<string[]> =>
    (await bob.call("UserService", "EnableTotp", { secret, code: codeAt(), password, ...changes }, LIMITS)).recoveryCodes;
  return { ...api, clock, stranger, logIn, bob, secret, uri, codeAt, nextCode, enable };
}

tap.test("codes match the test vector of RFC 6238", async (t) => {
  const secret = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";
  t.equal(findTotpStep(secret, "287 082", 59_000), 1);
  t.equal(findTotpStep(secret, "287082", 89_000), 1);
  for (const code of ["", "28708", "2870820", "２８７０８２"]) t.equal(findTotpStep(secret, code, 59_000), null);
  t.equal(findTotpStep(secret, "287082", 90_000), null);
});

tap.test("enabling needs the password and a code, and ends the other sessions", async (t) => {
  const { logIn, bob, uri, secret, codeAt, nextCode, enable, root, withToken } = await setUp(t);
  t.match(uri, `otpauth://totp/roost%20lab:bob?issuer=roost%20lab&secret=${secret}`);
  const other = await logIn();
  t.match(await catchError(enable({ password: "not the password" })), DENIED);
  t.match(await catchError(enable({ code: codeAt(5) })), NEEDS_CODE);
  t.match(await catchError(enable({ secret: "AAAA" })), { kind: "invalid" });
  t.match(await catchError(root.call("UserService", "CreateTotpSecret", {}, LIMITS)), { kind: "precondition" });
  const token = await withToken({ user: "bob" });
  t.match(await catchError(token.call("UserService", "EnableTotp", { secret, code: codeAt(), password }, LIMITS)), DENIED);
  t.equal(new Set(await enable()).size, 10);
  t.match(await catchError(enable()), { kind: "precondition" }, "a secret cannot be replaced without the old one");
  t.equal(await checkAccess(bob), null);
  t.match(await checkAccess(other), DENIED);
  t.match(await catchError(logIn()), NEEDS_CODE);
  t.match(await catchError(logIn(codeAt())), { code: "code-used" }, "the confirmation used up its code");
  await (await logIn(nextCode())).call("UserService", "EndSessions", {}, LIMITS);
  t.match(await checkAccess(bob), DENIED, "the session that enabled it ends like any other");
});

tap.test("a code works once, and only with the password", async (t) => {
  const { logIn, codeAt, nextCode, enable, stranger } = await setUp(t);
  const [recovery = "", second = ""] = await enable();
  for (const code of ["", nextCode(), recovery])
    t.match(await catchError(stranger.call("UserService", "Login", { user: "bob", password: "wrong", code }, LIMITS)), DENIED);
  for (const code of [codeAt(1), recovery]) {
    const results = await Promise.all([code, code, code].map((same) => catchError(logIn(same))));
    t.same(results.map((result) => result?.kind ?? "ok").toSorted(), ["denied", "denied", "ok"]);
  }
  t.match(await catchError(logIn(codeAt())), DENIED, "nor does a code older than the last one");
  t.match(await catchError(logIn("a".repeat(20))), DENIED);
  const bob = await logIn(second.toUpperCase().replaceAll("-", " "));
  t.match(await bob.call("UserService", "GetUser", {}, LIMITS), { user: { hasTotp: true, recoveryCodesLeft: 8 } });
});

tap.test("guesses are throttled across networks, and recovery codes still work", async (t) => {
  const { cluster, clock, logIn, codeAt, nextCode, enable } = await setUp(t);
  const [recovery = ""] = await enable();
  const guess = (i: number, code = codeAt(10 + i)) =>
    catchError(
      Promise.resolve(userService.Login({ user: "bob", password, code }, { ...cluster.as({ kind: "anonymous" }), from: `10.${i}.0.1` })),
    );
  nextCode();
  const results = await Promise.all(Array.from({ length: 8 }, (_, i) => guess(i)));
  t.equal(results.filter((result) => result?.kind === "denied").length, 5);
  t.match(await guess(20, codeAt()), { kind: "exhausted" }, "the correct code is not checked either");
  await t.resolves(logIn(recovery));
  clock.nowMs += 1_000;
  await t.resolves(logIn(codeAt()));
});

tap.test("without a quorum, no code is accepted or checked", async (t) => {
  const { cluster, bob, logIn, codeAt, nextCode, enable } = await setUp(t);
  const [recovery = ""] = await enable();
  cluster.store.read = () => Promise.reject(unavailable("injected", "no leader"));
  for (const code of [nextCode(), codeAt(9), recovery]) {
    const login = userService.Login({ user: "bob", password, code }, cluster.as({ kind: "anonymous" }));
    t.match(await catchError(Promise.resolve(login)), { kind: "unavailable", hint: /roost ui/ });
  }
  t.equal(await checkAccess(bob), null);
  await t.resolves(logIn("", "ann"), "users without a second factor still log in");
});

tap.test("a login that overlaps with enabling gets no valid session", async (t) => {
  const { cluster, client } = await setUp(t);
  const { id: userId, revision } = [...cluster.store.state.users.values()].find(({ name }) => name === "bob")!;
  const context = cluster.as({ kind: "anonymous" });
  const totp = { secret: "A".repeat(32), lastStep: 0, recoveryHashes: [] };
  // The login has just read the password hash when the command is applied.
  t.capture(context.vault, "open", (_view: unknown, { text }: { text: string }) => {
    if (text.startsWith("$argon2"))
      void cluster.store.propose({ type: "user.enable-totp", userId, ifRevision: revision, totp, keepSession: null }, { actor: "test" });
    return text;
  });
  const { session } = await userService.Login({ user: "bob", password, code: "" }, context);
  t.match(await checkAccess(client({ token: session! })), { kind: "denied", code: "session-expired" });
});

tap.test("disabling needs both factors, and a new password does not remove it", async (t) => {
  const { root, bob, logIn, codeAt, nextCode, enable } = await setUp(t);
  await enable();
  const disable = (by: RpcClient, request: object) => catchError(by.call("UserService", "DisableTotp", request, LIMITS));
  t.match(await disable(bob, { code: nextCode() }), DENIED);
  t.match(await disable(bob, { password }), NEEDS_CODE);
  t.match(await disable(bob, { user: "bob", password, code: codeAt(7) }), DENIED);
  for (const next of ["", password]) await root.call("UserService", "SetPassword", { user: "bob", password: next }, LIMITS);
  t.match(await checkAccess(bob), DENIED);
  t.match(await catchError(logIn()), NEEDS_CODE);
  t.equal(await disable(await logIn(nextCode()), { password, code: nextCode() }), null);
  await t.resolves(logIn());
});

tap.test("only an admin with a recent login resets it", async (t) => {
  const { root, clock, logIn, enable, certified, withToken } = await setUp(t);
  await enable();
  await create(root, "olga", "operator");
  const reset = (by: RpcClient) => catchError(by.call("UserService", "DisableTotp", { user: "bob" }, LIMITS));
  const oldSession = await logIn("", "ann");
  const lent = await certified("ann", root, 2 * HOUR_MS);
  const callers = [oldSession, lent, await withToken({ user: "ann" }), await certified("olga")];
  clock.nowMs += HOUR_MS;
  for (const by of callers) t.match(await reset(by), DENIED);
  t.equal(await reset(await logIn("", "ann")), null);
  await t.resolves(logIn());
});

tap.test("neither the secret nor a recovery code is shown again", async (t) => {
  const { root, cluster, secret, logIn, enable } = await setUp(t);
  const codes = await enable();
  await logIn(codes[0]);
  const { state } = cluster.store;
  const shown = JSON.stringify([
    await root.call("UserService", "ListUsers", {}, LIMITS),
    [...state.audit.values()],
    cluster.store.eventsSince(0),
    await cluster.server.localAudit.read(),
  ]);
  t.match(shown, JSON.stringify(msg("recovery-code-used", { count: 9 })));
  t.notOk(shown.includes(secret));
  const stored = shown + JSON.stringify([...state.users.values()]);
  t.notOk(codes.some((code) => stored.includes(code) || stored.includes(code.replaceAll("-", ""))));
  await root.call("UserService", "RevokeUser", { user: "bob" }, LIMITS);
  t.match(await root.call("UserService", "GetUser", { user: "bob" }, LIMITS), { user: { hasTotp: false, hasPassword: false } });
});

tap.test("creating a user with a password follows the rules for setting one", async (t) => {
  const { root, clock, logIn, certified, withToken } = await setUp(t);
  const add = (by: RpcClient, text = password) =>
    catchError(by.call("UserService", "CreateUser", { name: "eve", grants: { role: "admin" }, password: text }, LIMITS));
  const callers = [await logIn("", "ann"), await certified("ann", root, 2 * HOUR_MS), await withToken({ user: "ann" })];
  clock.nowMs += HOUR_MS;
  for (const by of callers) t.match(await add(by), DENIED);
  t.match(await callers[0]!.call("UserService", "GetCaller", {}, LIMITS), { needsRecentLogin: true });
  t.match(await add(root, "short"), { kind: "invalid" });
  t.equal(await add(await logIn("", "ann")), null, "the rejected requests created nothing");
});
