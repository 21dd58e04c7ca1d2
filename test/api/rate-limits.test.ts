/** What one user can make a node hold or work on is limited. test/bench/floods.bench.ts measures the memory. */
import http2 from "node:http2";
import { once } from "node:events";
import tap from "tap";
import { MAX_CALLS_PER_USER, UserConcurrencyLimiter } from "../../src/api/auth/user-concurrency.ts";
import { CALLER_QUOTA } from "../../src/base/rpc/caller-memory-quota.ts";
import { testCluster } from "../support/api/cluster.ts";
import { create, catchError, LIMITS, openTestApi, vm } from "../support/api/users.ts";
import { startTestWeb, withSessionKey } from "../support/web/server.ts";

tap.setTimeout(120_000);

tap.test("a request with too many parts is not decoded, but the largest normal one is", async (t) => {
  const { root } = await openTestApi(t);
  const many = { definitions: Array.from({ length: 60_000 }, () => ({})) };
  const refused = { violations: [{ message: /the limit is 50000 fields/ }] };
  t.match(await catchError(root.call("VmService", "CreateVm", many, LIMITS)), refused);
  const labels = Object.fromEntries(Array.from({ length: 40 }, (_, i) => [`k${i}`, "v"]));
  const definitions = Array.from({ length: 500 }, (_, i) => ({ ...vm(`vm${i}`), labels }));
  t.equal(await catchError(root.call("VmService", "CreateVm", { definitions, stopped: true }, LIMITS)), null);

  const { call, login } = await startTestWeb(t, await testCluster(1));
  t.match(await call("POST", "/v1/vms", { cookie: await login() }, many), { status: 400, body: refused });
  const deep = Buffer.from(`{"user":${"[".repeat(8_000)}${"]".repeat(8_000)}}`);
  t.match(await call("POST", "/v1/login", {}, deep), { status: 400, body: refused });
});

tap.test("a user with too many open calls is refused until they end, and other users are not", async (t) => {
  const { cluster, address, certified } = await openTestApi(t);
  const alice = await certified("alice");
  const bob = await certified("bob");
  const session = http2.connect(`https://${address}`, await cluster.identity({ kind: "user", name: "alice" }));
  t.teardown(() => session.destroy());
  const headers = { ":method": "POST", ":path": "/roost.v1.ConsoleService/ConnectVm", "content-type": "application/grpc" };
  await Promise.all(
    Array.from({ length: CALLER_QUOTA.most / CALLER_QUOTA.pipe }, () =>
      once(
        session.request(headers).on("error", () => {}),
        "response",
      ),
    ),
  );
  t.match(await catchError(alice.call("VmService", "ListVms", {}, LIMITS)), {
    kind: "exhausted",
    reason: /too many open connections, calls/,
  });
  t.equal(await catchError(bob.call("VmService", "ListVms", {}, LIMITS)), null);
  session.destroy();
  while ((await catchError(alice.call("VmService", "ListVms", {}, LIMITS))) !== null);
});

tap.test("the same limit applies to streams of the web UI", async (t) => {
  const { port, ca, login } = await startTestWeb(t, await testCluster(1));
  const headers = withSessionKey({ ":path": "/v1/events", cookie: await login() });
  const statuses = new Set<unknown>();
  for (let i = 0; i < 8; i++) {
    const session = http2.connect(`https://127.0.0.1:${port}`, { ca }).on("error", () => {});
    t.teardown(() => session.destroy());
    const answers = await Promise.all(
      Array.from({ length: 100 }, () =>
        once(
          session.request(headers).on("error", () => {}),
          "response",
        ),
      ),
    );
    for (const [answer] of answers) statuses.add((answer as http2.IncomingHttpHeaders)[":status"]);
  }
  t.same([...statuses], [200, 429]);
});

tap.test("only a few of a user's concurrent calls are handled per event loop iteration", async (t) => {
  const { root, cluster, certified } = await openTestApi(t);
  await create(root, "alice", "admin");
  await create(root, "vera", "viewer");
  const alice = await certified("alice");
  const vera = await certified("vera");
  let now = 0;
  let most = 0;
  const read = cluster.store.read.bind(cluster.store);
  cluster.store.read = (...asked) => {
    if (now === 0) setImmediate(() => (now = 0));
    most = Math.max(most, ++now);
    return read(...asked);
  };
  const mostOf = async (by: typeof root): Promise<number> => {
    most = 0;
    await Promise.all(Array.from({ length: 200 }, () => by.call("VmService", "ListVms", {}, LIMITS)));
    return most;
  };
  // A round of this count can have the end of one round of the main thread, and the beginning of the next.
  t.ok((await mostOf(vera)) <= 2 * MAX_CALLS_PER_USER);
  t.ok((await mostOf(alice)) > 2 * MAX_CALLS_PER_USER, "an admin does not wait");
});

tap.test("calls that are waiting do not block a user's next ones, and an abandoned call is not executed", async (t) => {
  const turns = new UserConcurrencyLimiter();
  const stays = new AbortController();
  const leaves = new AbortController();
  for (let i = 0; i < MAX_CALLS_PER_USER; i++) void turns.run("vera", stays, () => new Promise(() => {}));
  const left = catchError(turns.run("vera", leaves, () => Promise.resolve()));
  leaves.abort();
  t.match(await left, { kind: "unavailable" });
  t.equal(await turns.run("vera", stays, () => Promise.resolve("done")), "done");
});

tap.test("a refusal that the replicas store truncates a long name", async (t) => {
  const { root, cluster } = await openTestApi(t);
  const subscription = "x".repeat(8_000);
  t.match(await catchError(root.call("ResourceService", "DeleteSubscription", { name: subscription }, LIMITS)), { kind: "not-found" });
  t.notOk(JSON.stringify([...cluster.store.state.rows()]).includes(subscription));
});
