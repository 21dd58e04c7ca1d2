import { setTimeout as sleep } from "node:timers/promises";
import t from "tap";
import { waitFor } from "../../scripts/lab/wait.ts";
import { initialKeeperState } from "../../src/agent/keeper/machine.ts";
import { exhausted, RoostError } from "../../src/base/errors.ts";
import { openMigrationSink } from "../../src/hypervisor/simulated/migration.ts";
import { MAX_RESUME_ATTEMPTS } from "../../src/model/volume/io-errors.ts";
import { oneNode } from "../support/cluster/one-node.ts";

const ID = "00000000-0000-4000-8000-00000000000a";
const limits = { timeout: 20_000 };

t.test("a claimed VM starts, shuts down and is deleted", limits, async (t) => {
  const { agent, create, reaches, desire, domains, done, until, keeper, driver, store } = await oneNode(t);
  agent.start();
  await agent.ready;
  t.equal(store.view().nodes.get("n1")?.state, "ready");
  await create(ID);
  await reaches(ID, "running");
  t.strictSame(await domains(), [`${ID}/1 running`]);
  t.equal(keeper.state.vms.get(ID)?.phase, "live");
  const asked = keeper.asked.filter((op) => op === "register" || op === "confirm");
  t.strictSame(asked, ["register", "confirm"], "registered before it started, confirmed before it ran");
  await desire(ID, "shutdown");
  await reaches(ID, "stopped");
  t.strictSame(await domains(), []);
  t.equal(keeper.state.vms.size, 0);
  await desire(ID, "delete");
  await until(ID, (vm) => vm === undefined);
  t.strictSame(done, [`prepare ${ID}`, `prepare ${ID}`, `clean ${ID}`], "where disks are is asked again before the start");
  await agent.stop();
  t.equal(driver.sessions(), 0, "every session logged out");
});

t.test("a node reports its information as soon as its hypervisor has restarted", limits, async (t) => {
  const info = { hypervisor: "before" };
  const { agent, driver, store } = await oneNode(t, { info, pollMs: 86_400_000 });
  agent.start();
  await agent.ready;
  await sleep(500);
  driver.disconnect("restarting");
  info.hypervisor = "after";
  driver.reconnect();
  await t.resolves(waitFor("the report", async () => store.view().nodes.get("n1")?.info?.hypervisor === "after", 5_000));
});

t.test("a VM that exits unexpectedly is reported, and its next generation starts", limits, async (t) => {
  const { agent, create, reaches, place, driver, store, domains } = await oneNode(t);
  agent.start();
  await agent.ready;
  await create(ID);
  await reaches(ID, "running");
  await driver.end({ vmId: ID, generation: store.view().vms.get(ID)?.generation ?? 0 }, "crashed");
  await reaches(ID, "pending");
  t.match(store.view().vms.get(ID)?.reason, { code: "crashed" });
  await place(ID);
  await reaches(ID, "running");
  t.strictSame(await domains(), [`${ID}/2 running`]);
});

t.test("a running VM keeps its configuration until a restart applies the changes", limits, async (t) => {
  const { agent, create, reaches, place, desire, host, store, until } = await oneNode(t);
  agent.start();
  await agent.ready;
  await create(ID);
  await reaches(ID, "running");
  const definition = { ...store.view().vms.get(ID)!.definition, name: "other", memoryMib: 32 };
  await store.propose({ type: "vm.set", vmId: ID, definition }, { actor: "test" });
  const memory = async () => (await host.list()).map(({ memoryMib }) => memoryMib);
  t.strictSame(await memory(), [16]);
  await desire(ID, "restart");
  await until(ID, (vm) => vm?.claim === null);
  await place(ID);
  await reaches(ID, "running");
  t.strictSame(await memory(), [32]);
});

t.test("a crashed VM is released only after its pending writes have finished", limits, async (t) => {
  const { agent, create, reaches, driver, store, tuned, until } = await oneNode(t);
  agent.start();
  await agent.ready;
  await create(ID);
  await reaches(ID, "running");
  const asked = new Promise<() => void>((resolve) => {
    tuned.written = () => new Promise((ended) => resolve(ended));
  });
  await driver.end({ vmId: ID, generation: store.view().vms.get(ID)?.generation ?? 0 }, "crashed");
  const end = await asked;
  t.ok(store.view().vms.get(ID)?.claim, "its claim is kept meanwhile");
  tuned.written = () => Promise.resolve();
  end();
  await until(ID, (vm) => vm?.claim === null);
});

t.test("a transfer that ends long after its migration leaves no guest paused, but a user's pause stays", limits, async (t) => {
  const { agent, create, reaches, driver, store, domains, keeper } = await oneNode(t);
  agent.start();
  await agent.ready;
  await create(ID);
  await reaches(ID, "running");
  const ref = { vmId: ID, generation: store.view().vms.get(ID)?.generation ?? 0 };
  const states: string[] = [];
  store.subscribe(({ view }) => states.push(view.vms.get(ID)?.state ?? ""));
  const confirmed = (): number => keeper.asked.filter((op) => op === "confirm").length;
  const before = confirmed();
  const session = await driver.login();
  const emigration = await session.migrateOut(ref);
  const signal = new AbortController().signal;
  const options = { signal, bandwidthMibPerSecond: null, downtimeMs: 1, generation: 9, progress: () => {} };
  const resumed = new Promise<void>((resolve) => void driver.watch(({ kind }) => kind === "resumed" && resolve()));
  const sink = await openMigrationSink([]);
  t.teardown(() => sink.close());
  await emigration.push(emigration.offer, () => Promise.resolve(sink.paths.socketPath), options);
  await resumed;
  t.strictSame(await domains(), [`${ID}/1 running`]);
  t.equal(confirmed(), before + 1, "with the keeper's word that the claim holds");
  t.notOk(states.includes("paused"), "nobody was told that it stands still");
  await session.pause(ref);
  await reaches(ID, "paused");
  t.strictSame(await domains(), [`${ID}/1 paused`]);
  await session.logout();
});

t.test("a guest that a full pool paused resumes when there is space, but one that a user paused does not", limits, async (t) => {
  const { agent, create, reaches, driver, store, tuned } = await oneNode(t);
  agent.start();
  await agent.ready;
  await create(ID);
  await reaches(ID, "running");
  const ref = { vmId: ID, generation: store.view().vms.get(ID)?.generation ?? 0 };
  const free = new Promise<void>((resolve) => {
    let looks = 0;
    // Full at the first look, and at the second.
    tuned.areWell = () => (++looks === 3 && resolve(), looks > 2);
  });
  await driver.stop(ref, { cause: "no-space", disks: ["vda"] });
  await reaches(ID, "paused");
  t.match(store.view().vms.get(ID), {
    diskTrouble: { cause: "no-space", disks: ["vda"] },
    reason: { code: "pool-full", values: { disks: ["vda"], node: "n1" } },
  });
  await free;
  await reaches(ID, "running");
  t.match(store.view().vms.get(ID), { reason: null, diskTrouble: undefined });

  await store.propose({ type: "vm.desire", vmId: ID, action: "pause", nodeId: null }, { actor: "test" });
  await reaches(ID, "paused");
  agent.requestReconcile();
  await agent.reportInfo();
  t.equal(store.view().vms.get(ID)?.state, "paused");
});

t.test("a guest that no resume helps although its pool is healthy is restarted if it has HA", limits, async (t) => {
  const { agent, create, reaches, driver, store } = await oneNode(t);
  agent.start();
  await agent.ready;
  await create(ID);
  await reaches(ID, "running");
  const getVm = () => store.view().vms.get(ID)!;
  const ref = { vmId: ID, generation: getVm().generation };
  t.ok(getVm().underHa);
  const countPauses = (): number => getVm().history.filter(({ state }) => state === "paused").length;
  // As after an NFS server has dropped the locks: every request on QEMU's descriptors fails.
  for (let pauses = 1; pauses <= MAX_RESUME_ATTEMPTS + 1; pauses++) {
    await reaches(ID, "running");
    await driver.stop(ref, { cause: "io-error", disks: ["vda"] });
    await waitFor("the pause", () => countPauses() === pauses, 5_000);
  }
  await waitFor("the end of its claim", () => getVm().claim?.generation !== ref.generation, 5_000);
  t.match(getVm(), { desired: { power: "on" }, failures: 1 });
});

t.test("a start that fails leaves nothing and says why", limits, async (t) => {
  const { agent, create, reaches, driver, store, domains, keeper } = await oneNode(t);
  driver.injectFault({ operation: "start", fail: exhausted("injected", "no memory for it") });
  agent.start();
  await agent.ready;
  await create(ID);
  await reaches(ID, "pending");
  t.match(store.view().vms.get(ID)?.reason, {
    code: "start-failed",
    values: { detail: { code: "quote", values: { text: "no memory for it" } } },
  });
  t.strictSame(await domains(), []);
  t.equal(keeper.state.vms.size, 0);
});

t.test("a restarted agent keeps what runs and destroys what it has no claim for, before it is ready", limits, async (t) => {
  const { agent, make, create, reaches, driver, domains, store, keeper } = await oneNode(t);
  agent.start();
  await agent.ready;
  await create(ID);
  await reaches(ID, "running");
  await agent.stop();
  const session = await driver.login();
  const stray = { vmId: "00000000-0000-4000-8000-00000000000b", generation: 5 };
  await session.define({
    ...stray,
    clusterId: "c",
    name: "stray",
    cpus: 1,
    memoryMib: 16,
    boot: { kernelPath: "/k", initrdPath: null, cmdline: "" },
    disks: [],
    nics: [],
    serialLogPath: null,
  });
  await session.start(stray, { paused: false });
  await session.logout();
  // A new keeper, too: it knows nothing.
  keeper.state = initialKeeperState({ bootId: "b", nonce: "n2", killLeadMs: 500, feed: keeper.state.fed });
  keeper.renew();
  const again = make();
  again.start();
  await again.ready;
  t.strictSame(await domains(), [`${ID}/1 running`]);
  t.equal(keeper.state.vms.get(ID)?.phase, "live", "registered again");
  t.ok(keeper.state.settled);
  t.equal(store.view().vms.get(ID)?.state, "running");
  await again.stop();
});

t.test("the VMs of another cluster node on the same host are left alone", limits, async (t) => {
  const { agent, create, reaches, host } = await oneNode(t);
  const neighbour = { vmId: "00000000-0000-4000-8000-00000000000b", generation: 5, clusterId: "c", nodeId: "n2", name: "b" };
  await host.create({ ...neighbour, state: "running", cpus: 1, memoryMib: 16, startedWallMs: 0 });
  agent.start();
  await agent.ready;
  await create(ID);
  await reaches(ID, "running");
  t.strictSame((await host.list()).map(({ vmId, nodeId }) => `${vmId} on ${nodeId}`).toSorted(), [
    `${ID} on n1`,
    `${neighbour.vmId} on n2`,
  ]);
});

t.test("a removed node's agent stops its own VMs, and reports nothing", limits, async (t) => {
  const { agent, create, reaches, domains, keeper, store } = await oneNode(t);
  agent.start();
  await agent.ready;
  await create(ID);
  await reaches(ID, "running");
  const { index } = store.view();
  await agent.retire();
  t.strictSame(await domains(), []);
  t.equal(keeper.state.vms.size, 0);
  t.equal(store.view().index, index);
});

t.test("without acknowledged claim time, a start waits and does not count as failed", limits, async (t) => {
  const { agent, create, reaches, keeper, store } = await oneNode(t);
  keeper.state = initialKeeperState({ bootId: "b", nonce: "n3", killLeadMs: 500, feed: null });
  agent.start();
  await agent.ready;
  await create(ID);
  while (!keeper.asked.includes("register")) await new Promise((resolve) => setTimeout(resolve, 5));
  t.equal(store.view().vms.get(ID)?.state, "boot");
  t.equal(store.view().vms.get(ID)?.failures, 0);
  keeper.renew();
  await reaches(ID, "running");
});

const turn = (): Promise<void> => new Promise((resolve) => setTimeout(resolve, 5));

t.test("the loss and the return of a guardian are reported promptly", limits, async (t) => {
  const { agent, store, keeper } = await oneNode(t);
  agent.start();
  await agent.ready;
  const told = (): string | null | undefined => store.view().nodes.get("n1")?.info?.guardian;
  t.equal(told(), "file");
  keeper.guardian = null;
  while (told() !== null) await turn();
  keeper.guardian = "file";
  while (told() !== "file") await turn();
});

t.test("a VM's exit reason is kept when its report fails", limits, async (t) => {
  const { agent, create, reaches, keeper, store, driver, until } = await oneNode(t);
  agent.start();
  await agent.ready;
  await create(ID);
  await reaches(ID, "running");
  const causes: string[] = [];
  const propose = store.propose.bind(store);
  store.propose = (command, options) => {
    if (command.type !== "vm.report" || command.observed.kind !== "gone") return propose(command, options);
    causes.push(command.observed.cause);
    return causes.length === 1 ? Promise.reject(new RoostError({ kind: "timeout", what: "it", afterMs: 1 })) : propose(command, options);
  };
  const kept = keeper.state.vms.get(ID);
  if (kept === undefined) throw new Error("not registered");
  keeper.state = { ...keeper.state, vms: new Map([[ID, { ...kept, phase: "gone", why: "deadline" }]]) };
  await driver.end({ vmId: ID, generation: kept.generation }, "crashed");
  while (causes.length < 2) await turn();
  await until(ID, (vm) => vm?.claim === null);
  t.strictSame(causes, ["fenced", "fenced"]);
});

t.test("a VM that the agent ends keeps its reason when the cleanup fails", limits, async (t) => {
  const { agent, create, reaches, store, driver, tuned, until } = await oneNode(t);
  agent.start();
  await agent.ready;
  await create(ID);
  await reaches(ID, "running");
  driver.injectFault({ operation: "undefine", at: "before", fail: new RoostError({ kind: "timeout", what: "it", afterMs: 1 }) });
  tuned.stranded.add(ID);
  agent.requestReconcile();
  await until(ID, (vm) => vm?.claim === null);
  t.match(store.view().vms.get(ID), { state: "recovering", failures: 0, failover: { proof: { kind: "release" } } });
});
