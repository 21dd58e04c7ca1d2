/** How the agent deals with a keeper that has failed, or is of another build (docs/design/never-twice.md, rules 33 and 34). */
import t from "tap";
import { listVmsToRestore, planHandover } from "../../../src/agent/keeper/handover.ts";
import { initialKeeperState } from "../../../src/agent/keeper/machine.ts";
import { KeeperReplacer, MAX_TURN_MS } from "../../../src/agent/keeper/replacement.ts";
import { applyHandover } from "../../../src/agent/keeper/successor.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { oldKeeperFindings, oldKeeperHints } from "../../../src/controllers/health/state-findings.ts";
import type { Node } from "../../../src/model/node/node.ts";
import type { View } from "../../../src/model/view.ts";
import { oneNode } from "../../support/cluster/one-node.ts";

const A = "00000000-0000-4000-8000-00000000000a";
const B = "00000000-0000-4000-8000-00000000000b";
const limits = { timeout: 20_000 };

async function waitUntil(holds: () => boolean): Promise<void> {
  while (!holds()) await new Promise((resolve) => setTimeout(resolve, 5).unref());
}

/** A is running. B is starting, and continues after `finishStart`. */
async function startBusyNode(t: Parameters<typeof oneNode>[0], build = "current") {
  const node = await oneNode(t);
  const { agent, create, reaches, tuned, keeper } = node;
  agent.start();
  await agent.ready;
  await create(A);
  await reaches(A, "running");
  const { promise, resolve: finishStart } = Promise.withResolvers<void>();
  let prepared = 0;
  // The second time is part of the job that creates the domain.
  tuned.prepare = async () => (++prepared === 2 ? await promise : undefined);
  await create(B);
  await waitUntil(() => prepared === 2);
  if (build !== keeper.build) {
    keeper.build = build;
    keeper.state = { ...keeper.state, nonce: "old" };
  }
  return { ...node, finishStart };
}

t.test("after a crash, the new keeper learns all VMs although one is starting and the hypervisor is slow", limits, async (t) => {
  const { keeper, driver, reaches, finishStart, domains } = await startBusyNode(t);
  const login = driver.login.bind(driver);
  const slow = Promise.withResolvers<void>();
  driver.login = () => slow.promise.then(() => login());
  keeper.restart();
  await waitUntil(() => keeper.state.settled);
  t.strictSame([...keeper.state.vms.keys()].toSorted(), [A, B]);
  slow.resolve();
  finishStart();
  await reaches(B, "running");
  t.strictSame(await domains(), [`${A}/1 running`, `${B}/1 running`]);
});

t.test("if the old keeper may have frozen a VM, the hypervisor is asked, but the start is still not waited for", limits, async (t) => {
  const { keeper, reaches, finishStart, domains } = await startBusyNode(t);
  keeper.nowMs += 599_200;
  keeper.restart();
  await waitUntil(() => keeper.state.settled);
  t.strictSame([...keeper.state.vms.keys()].toSorted(), [A, B]);
  finishStart();
  await reaches(B, "running");
  t.strictSame(await domains(), [`${A}/1 running`, `${B}/1 running`]);
});

for (const [when, lateMs] of [
  ["at once", 0],
  ["when the old keeper may have frozen a VM", 599_200],
] as const) {
  t.test(`a VM whose claim has ended is killed for a new keeper without waiting for the hypervisor, ${when}`, limits, async (t) => {
    const { agent, keeper, driver, store, tuned, create, reaches, domains } = await oneNode(t);
    agent.start();
    await agent.ready;
    await create(A);
    await reaches(A, "running");
    const login = driver.login.bind(driver);
    const asked = Promise.withResolvers<void>();
    const slow = Promise.withResolvers<void>();
    // The guardian would not wait until the plan gives up on the hypervisor.
    tuned.neverAfterMs = 5_000;
    driver.login = async (how) => {
      const session = await login(how);
      const destroy = (): Promise<void> => (asked.resolve(), slow.promise);
      return how === "direct" ? session : new Proxy(session, { get: (all, key) => (key === "destroy" ? destroy : Reflect.get(all, key)) });
    };
    // As after the handover of a migration.
    const { generation } = store.view().vms.get(A)!;
    const observed = { kind: "gone", cause: "shutdown", detail: "" } as const;
    const { run } = store.view().nodes.get("n1")!;
    await store.propose({ type: "vm.report", vmId: A, nodeId: "n1", generation, run: run!, afterRun: run!, observed }, { actor: "test" });
    await asked.promise;
    keeper.nowMs += lateMs;
    keeper.restart();
    await waitUntil(() => keeper.state.settled);
    t.notOk((await domains()).includes(`${A}/1 running`));
    slow.resolve();
  });
}

t.test("a start continues if its keeper is lost just before the confirmation", limits, async (t) => {
  const { agent, keeper, create, reaches, domains } = await oneNode(t);
  agent.start();
  await agent.ready;
  const { confirm } = keeper;
  keeper.confirm = (vm) => {
    keeper.confirm = confirm;
    keeper.restart();
    return confirm(vm);
  };
  await create(A);
  await reaches(A, "running");
  t.strictSame(await domains(), [`${A}/1 running`]);
});

t.test("an old keeper is replaced once nothing is starting, and the doctor says why not before", limits, async (t) => {
  const { keeper, store, finishStart, domains } = await startBusyNode(t, "old");
  await waitUntil(() => oldKeeperHints(store.view()).length > 0);
  t.match(oldKeeperHints(store.view()), [{ where: "n1", what: `it is still running version old, because VM ${B} is starting` }]);
  const registered = keeper.asked.filter((op) => op === "register").length;
  finishStart();
  await waitUntil(() => keeper.build === "current" && oldKeeperHints(store.view()).length === 0);
  t.match(keeper.state, { settled: true, fed: { armed: true } });
  t.strictSame([...keeper.state.vms.keys()].toSorted(), [A, B]);
  t.equal(keeper.asked.filter((op) => op === "register").length, registered + 1, "only the start has registered anything");
  t.strictSame(await domains(), [`${A}/1 running`, `${B}/1 running`]);
});

t.test("the old keeper stays if its successor is unusable", limits, async (t) => {
  const cases = {
    "the new keeper has exited": () => Promise.reject(unavailable("keeper-unreachable", "the new keeper has exited")),
    "the installed binary is staged": async () => ({
      build: "staged",
      watchdogMs: 3_000,
      takeOver: async () => void t.fail("took over"),
      close() {},
    }),
    "could not use the watchdog": async () => ({
      build: "current",
      watchdogMs: 0,
      takeOver: async () => void t.fail("took over"),
      close() {},
    }),
  };
  for (const [reason, startSuccessor] of Object.entries(cases)) {
    const { agent, keeper, store } = await oneNode(t);
    Object.assign(keeper, { build: "old", state: { ...keeper.state, watchdogMs: 3_000 } });
    keeper.processes.startSuccessor = startSuccessor;
    agent.start();
    await waitUntil(() => oldKeeperFindings(store.view()).length > 0);
    t.match(oldKeeperFindings(store.view())[0]?.what, reason);
    t.notOk(store.view().nodes.get("n1")?.info?.oldKeeper?.queueIndex, "it has left the queue");
  }
});

t.test(
  "a replacement succeeds although the agent has not yet noticed that its connection to the old keeper has ended",
  limits,
  async (t) => {
    const { agent, keeper, store } = await oneNode(t);
    keeper.build = "old";
    let isConnectedToOld = true;
    const list = async () => {
      if (isConnectedToOld && keeper.build !== "old") throw unavailable("keeper-unreachable", "the keeper closed the connection");
      return await keeper.list();
    };
    keeper.processes.runExclusive = (run) => run({ list, close: () => void (isConnectedToOld = false) } as never);
    agent.start();
    const readState = () => store.view().nodes.get("n1")?.info?.oldKeeper?.state;
    await waitUntil(() => keeper.build !== "old" && readState() !== "queued");
    t.equal(readState(), undefined);
  },
);

t.test("a node waits for its hello and for its turn, but not for a node that is away or hung", limits, async (t) => {
  const { agent, keeper, store } = await oneNode(t);
  agent.start();
  await agent.ready;
  await agent.stop();
  const own = store.view().nodes.get("n1")!;
  const queue = (id: string, queueIndex: number): Node => ({
    ...own,
    id,
    info: { ...own.info!, oldKeeper: { build: "old", state: "queued", reason: "", queueIndex } },
  });
  const run = async (other: Node, isReady: boolean, waitedMs: number): Promise<string> => {
    keeper.build = "old";
    let nowMs = 0;
    const nodes = new Map([queue("n1", 2), other].map((node) => [node.id, node]));
    const replacer = new KeeperReplacer({
      nodeId: "n1",
      keeper,
      processes: keeper.processes,
      view: () => new Proxy(store.view(), { get: (view, key) => (key === "nodes" ? nodes : view[key as keyof View]) }),
      buildRegistration: () => null,
      isReady: () => isReady,
      isBusy: () => false,
      reportInfo: async () => {},
      requestReconcile() {},
      clock: { ...systemClock, monotonicMs: () => nowMs },
      log: silentLogger,
    });
    for (nowMs of [0, 0, waitedMs, waitedMs]) await replacer.reconcile(new AbortController().signal);
    return keeper.build;
  };
  t.equal(await run(queue("n2", 3), false, 0), "old");
  t.equal(await run(queue("n2", 3), true, 0), "current");
  t.equal(await run(queue("n2", 1), true, MAX_TURN_MS - 1), "old");
  t.equal(await run(queue("n2", 1), true, MAX_TURN_MS), "current");
  t.equal(await run({ ...queue("n2", 1), state: "unreachable" }, true, 0), "current");
});

t.test("a handover needs a fresh grant, and is void once the old keeper may have begun to freeze", limits, async (t) => {
  const { agent, keeper, store, create, reaches } = await oneNode(t);
  agent.start();
  await agent.ready;
  await create(A);
  await reaches(A, "running");
  const status = { ...(await keeper.list()), deadlineMs: 5_000 };
  const plan = (nowMs: number) =>
    planHandover({
      view: store.view(),
      nodeId: "n1",
      keeper: { ...status, nowMs },
      isBusy: false,
      buildRegistration: () => keeper.state.vms.get(A)!,
    });
  t.match(plan(1_800), /not acknowledged in time/);
  const handover = plan(1_700);
  if (typeof handover === "string") throw new Error(handover);
  const initial = initialKeeperState({ bootId: "b", nonce: "next", killLeadMs: 500, feed: { armed: true, deadlineMs: 5_000 } });
  t.match(applyHandover(initial, handover, 3_999), { settled: true, grantedMs: 4_000 });
  t.equal(applyHandover(initial, handover, 4_000), initial);

  const restore = (last: typeof status, nowMs: number) => listVmsToRestore(store.view(), "n1", last, nowMs, []);
  t.match(restore({ ...status, vms: [] }, 3_999), [{ vmId: A }], "after a crash, a VM that has started since the last status counts");
  t.equal(restore(status, 4_000), null);
  t.equal(restore({ ...status, vms: status.vms.map((vm) => ({ ...vm, phase: "thawing" })) }, 1_000), null);
});
