/** The edge reconciler with the real state machine and keeper machine, and a namespace that only records its calls. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t, { type Test } from "tap";
import { waitFor } from "../../../scripts/lab/wait.ts";
import { EdgeReconciler } from "../../../src/agent/edge/reconciler.ts";
import type { KeeperReply } from "../../../src/agent/keeper/client.ts";
import { initialKeeperState, type KeeperInput, keeperStatus, step } from "../../../src/agent/keeper/machine.ts";
import type { KeeperRequest } from "../../../src/agent/keeper/protocol.ts";
import { silentLogger } from "../../../src/base/log.ts";
import type { EdgeNamespace } from "../../../src/network/edge/namespace.ts";
import { createBalancer, withEdgeNodes } from "../../support/cluster/edges.ts";
import { MemoryStore } from "../../support/cluster/memory-store.ts";
import { createControllers } from "../../support/cluster/controllers.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";

async function setUp(t: Test) {
  const dir = await mkdtemp(join(tmpdir(), "roost-edges-"));
  const log = withEdgeNodes(1);
  log.ok(createBalancer("web"));
  log.ok({ type: "edge.place", edgeId: "web", generation: 0, nodeId: "n1" });
  const store = new MemoryStore("n1", log.state);
  const clock = new ManualClock();
  const calls: string[] = [];
  const hooks: Record<string, () => void> = {};
  const faults = { isBroken: false };
  const record = (name: string) => async (): Promise<void> => (calls.push(name), hooks[name]?.());
  const newKeeper = () => initialKeeperState({ bootId: "b", nonce: "n", killLeadMs: 500, feed: { armed: true, deadlineMs: 60_000 } });
  let keeper = newKeeper();
  const feed = (input: KeeperInput): KeeperReply => {
    const { state, effects, answer } = step(keeper, input, clock.monotonicMs());
    keeper = state;
    for (const effect of effects) if (effect.kind === "kill") feed({ ...effect, kind: "killed", gone: true });
    return answer as KeeperReply;
  };
  const ask = async (request: KeeperRequest): Promise<KeeperReply> => (calls.push(request.op), feed({ kind: "request", request }));
  const status = () => (feed({ kind: "tick" }), keeperStatus(keeper, clock.monotonicMs(), { pid: 0, guardian: null }));
  const open = async (): Promise<EdgeReconciler & { start(): void }> => {
    const edges = new EdgeReconciler({
      nodeId: "n1",
      run: "run-n1",
      dir,
      store,
      keeper: {
        list: async () => status(),
        register: (registration) => ask({ op: "register", ...registration }),
        confirm: (claim) => ask({ op: "confirm", ...claim }),
        unregister: (claim) => ask({ op: "unregister", ...claim }),
      },
      applyNetworks: record("networks"),
      open: (path) => {
        const remove = (): Promise<void> => rm(path, { recursive: true });
        const announce = async (): Promise<void> => hooks["announce"]?.();
        const namespace = {
          dir: path,
          prepare: record("prepare"),
          activate: record("activate"),
          deletePorts: record("withdraw"),
          isBroken: async () => faults.isBroken,
          announce,
          remove,
        };
        const readStatus = async () => (hooks["status"]?.(), { problem: "", members: { vm0: "healthy" } });
        const configure = async (): Promise<void> => hooks["configure"]?.();
        return { namespace: namespace as unknown as EdgeNamespace, service: { configure, readStatus, stop: record("stop") } };
      },
      onChange: () => {},
      clock,
      log: silentLogger,
    });
    await edges.load();
    t.teardown(() => edges.stop());
    return Object.assign(edges, { start: edges.start.bind(edges, createControllers(t, clock, store)) });
  };
  t.teardown(() => rm(dir, { recursive: true }));
  const edge = () => log.state.edges.get("web");
  /** The clock advances by `stepMs` at each check. */
  const until = (what: string, isDone: () => boolean, stepMs = 0) =>
    waitFor(what, () => (clock.advance(stepMs), isDone()), 30_000, { everyMs: 2 });
  const { state } = log;
  return { state, store, clock, calls, hooks, faults, open, edge, until, status, restartKeeper: () => void (keeper = newKeeper()) };
}

const fail = (): never => {
  throw new Error("it broke");
};

t.test("an edge comes up after the keeper confirms, and is released only when nothing of it is left", async (t) => {
  const { store, calls, open, edge, until } = await setUp(t);
  (await open()).start();
  await until("a report", () => edge()?.status !== undefined);
  t.strictSame(calls.splice(0), ["register", "networks", "prepare", "confirm", "activate"]);
  t.strictSame(edge()?.status?.members, { vm0: "healthy" });
  store.subscribe(() => edge() === undefined && calls.push("released"));
  await store.propose({ type: "resource.delete", kind: "load-balancer", key: "web" }, { actor: "test" });
  await until("the release", () => edge() === undefined);
  t.strictSame(calls, ["withdraw", "stop", "unregister", "released"]);
});

t.test("an edge that has just come up announces its addresses repeatedly", async (t) => {
  const { hooks, open, edge, until } = await setUp(t);
  let count = 0;
  hooks["announce"] = () => count++;
  (await open()).start();
  await until("a report", () => edge()?.status !== undefined);
  await t.resolves(until("three announcements", () => count >= 3, 20));
});

t.test("a claim that expires during the start never comes up, and is not a failure", async (t) => {
  const { clock, calls, hooks, open, edge, until } = await setUp(t);
  hooks["prepare"] = () => clock.advance(60_000);
  (await open()).start();
  await until("the release", () => edge()?.nodeId === null);
  t.notOk(calls.includes("activate"));
  t.equal(edge()?.failures, undefined);
});

t.test("a new agent adopts an edge and registers it with a new keeper, even if its configuration is rejected", async (t) => {
  const { calls, hooks, open, edge, until, status, restartKeeper } = await setUp(t);
  const first = await open();
  first.start();
  await until("a report", () => edge()?.status !== undefined);
  await first.stop();
  restartKeeper();
  hooks["configure"] = fail;
  const second = await open();
  t.notOk(second.isGuarded(status()));
  second.start();
  await until("the problem", () => edge()?.status?.problem !== "");
  t.ok(second.isGuarded(status()));
  t.notOk(calls.includes("withdraw"));
  second.leave();
  await until("the release", () => edge()?.nodeId === null);
});

for (const isAdopted of [false, true])
  t.test(`${isAdopted ? "an adopted" : "a running"} edge that has lost its ports is released, and not repaired in place`, async (t) => {
    const { calls, faults, open, edge, until } = await setUp(t);
    const first = await open();
    first.start();
    await until("a report", () => edge()?.status !== undefined);
    if (isAdopted) await first.stop();
    calls.length = 0;
    faults.isBroken = true;
    if (isAdopted) (await open()).start();
    await until("the release", () => edge()?.nodeId === null, 100);
    t.notOk(calls.includes("prepare"));
    t.notOk(calls.includes("activate"));
  });

t.test("ports that another program has changed are connected again at once, after the keeper has confirmed", async (t) => {
  const { calls, open, edge, until } = await setUp(t);
  const reconciler = await open();
  reconciler.start();
  await until("a report", () => edge()?.status !== undefined);
  calls.length = 0;
  reconciler.repair();
  await until("the repair", () => calls.includes("activate"));
  t.strictSame(calls, ["register", "networks", "confirm", "activate"]);
});

t.test("a new agent does not adopt ports that the last one left unfinished", async (t) => {
  const { calls, hooks, open, edge, until } = await setUp(t);
  const first = await open();
  await new Promise<void>((resolve) => {
    hooks["prepare"] = () => (resolve(first.stop()), fail());
    first.start();
  });
  delete hooks["prepare"];
  (await open()).start();
  await until("the release or a report", () => edge()?.nodeId === null || edge()?.status !== undefined);
  t.notOk(calls.includes("activate"));
});

t.test("a new agent does not adopt ports whose network has changed meanwhile", async (t) => {
  const { state, calls, open, edge, until } = await setUp(t);
  const first = await open();
  first.start();
  await until("a report", () => edge()?.status !== undefined);
  await first.stop();
  calls.length = 0;
  const key = edge()!.ports[0]!.networkId;
  state.write({ table: "networks", key, row: { ...state.networks.get(key)!, subnet6: "fd00:1::/64" } });
  (await open()).start();
  await until("the release or the adoption", () => edge()?.nodeId === null || calls.includes("activate"));
  t.notOk(calls.includes("activate"));
});

for (const [hook, stepMs] of [
  ["configure", 0],
  ["status", 1_000],
] as const)
  t.test(`an edge is given up if ${hook} keeps failing`, async (t) => {
    const { hooks, open, edge, until } = await setUp(t);
    hooks[hook] = fail;
    (await open()).start();
    // Time must not run out while the claim file is being written.
    if (stepMs > 0) await until("a report", () => edge()?.status !== undefined);
    await until("the release", () => edge()?.nodeId === null, stepMs);
    t.match(edge()?.failures, [{ nodeId: "n1", problem: /it broke/ }]);
  });
