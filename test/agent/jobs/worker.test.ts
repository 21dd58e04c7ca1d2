/** Jobs of devices through the real orchestrator and worker, on a simulated driver. */
import t from "tap";
import { systemClock, type Clock } from "../../../src/base/clock.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { JobWorker } from "../../../src/agent/jobs/worker.ts";
import type { Store } from "../../../src/cluster/store.ts";
import type { Task } from "../../../src/model/task/task.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { testConnection } from "../../contract/connection.ts";
import { Factory } from "../../support/cluster/task-engine.ts";
import { SimulatedConnection } from "../../support/fakes/connection-driver.ts";
import { NO_RESTORES } from "../../support/fakes/restores.ts";

testConnection("the simulated device", async () => {
  const driver = new SimulatedConnection("one");
  return { driver, has: (vmId) => Promise.resolve(driver.entries.has(vmId)), hang: () => driver.faults.push("never") };
});

/** Six VMs run; the worker serves one device. Time stands still unless the test moves it. */
async function served(settings: Record<string, string | number> = {}) {
  const drivers = [new SimulatedConnection("edge", "nsx")] as const;
  const timers: { atMs: number; run: () => void }[] = [];
  let nowMs = 0;
  const clock: Clock = {
    ...systemClock,
    monotonicMs: () => nowMs,
    after: (delayMs, run) => (timers.push({ atMs: nowMs + delayMs, run }), () => {}),
  };
  const none = {
    hypervisor: { withSession: () => Promise.reject(new Error("no hypervisor here")) },
    pools: () => Promise.resolve(new Map()),
    captureVm: () => Promise.reject(new Error("no disks to capture here")),
    openVolume: () => Promise.reject(new Error("no volumes here")),
    backupStores: { use: () => Promise.reject(new Error("no backups here")) },
    openBackupDisk: () => Promise.reject(new Error("no backups here")),
    restores: NO_RESTORES,
    openHostImage: () => Promise.reject(new Error("no images here")),
    openImage: () => {
      throw new Error("none");
    },
  };
  const made = (store: Factory["store"], nodeId = "n1", own: readonly SimulatedConnection[] = drivers): JobWorker => {
    const propose: Store["propose"] = (...args) => {
      store.origin = nodeId;
      const proposed = store.propose(...args);
      store.origin = "n1";
      return proposed;
    };
    const asNode = { view: () => store.view(), subscribe: store.subscribe.bind(store), propose } as Store;
    return new JobWorker(nodeId, asNode, { drivers: own, ...none, clock, log: silentLogger });
  };
  const connections = drivers.map(({ pool, name, kind, maxSessions, vdcs }) => ({ pool, name, driver: kind, maxSessions, vdcs }));
  const node = { connections, actions: ["migrate"], level: PROGRAM_LEVEL };
  const factory = new Factory({ nodes: { n1: node, n2: node }, settings, idle: (pool) => pool !== "compute" });
  const vms = factory.deploy("n1", "red", 6);
  await factory.run();
  factory.do({ type: "level.raise", level: PROGRAM_LEVEL });
  const worker = made(factory.store);
  worker.start();
  /** Until nobody has anything to do but to wait. */
  const settle = async (laterMs = 0): Promise<void> => {
    nowMs += laterMs;
    for (const timer of timers.splice(0)) {
      if (timer.atMs <= nowMs) timer.run();
      else timers.push(timer);
    }
    for (let i = 0; i < 40; i++) {
      await factory.run();
      await new Promise<void>((resolve) => void setImmediate(resolve));
    }
  };
  const task = (n: number): Task => [...factory.store.state.tasks.values()].toSorted((a, b) => a.number - b.number)[6 + n]!;
  return { device: drivers[0], factory, vms, worker, settle, task, another: made.bind(null, factory.store) };
}

t.test("a device has its own slots, and a job is done at the driver once", async (t) => {
  const { device, factory, vms, worker, settle, task } = await served({ "nsx.device.openSession": 3 });
  t.same(
    worker.connections().map(({ pool, name, driver }) => [pool, name, driver]),
    [["device", "edge", "nsx"]],
  );
  device.hold();
  for (const vmId of vms) factory.enqueue("update-devices", vmId, "edge");
  await settle();
  t.equal(device.sessions(), 3);
  device.release();
  await settle();
  t.match(task(0), { state: "done", jobs: [{ steps: [{ name: "device asked", detail: "edge" }] }] });
  t.same([device.effects, device.most, device.sessions()], [6, 3, 0]);
  worker.stop();
});

t.test("a failure is undone, before and after the effect, and the same again succeeds", async (t) => {
  for (const edge of ["before", "after"] as const) {
    const { device, factory, vms, worker, settle, task } = await served();
    device.faults.push(edge);
    factory.enqueue("update-devices", vms[0]!, "edge");
    await settle();
    t.match(task(0), {
      state: "failed",
      error: { code: "unavailable", message: new RegExp(`broke ${edge}`) },
      jobs: [{ state: "undone", attempt: 2 }],
    });
    t.equal(device.entries.size, 0, "a clean slate");
    factory.enqueue("update-devices", vms[0]!, "edge");
    await settle();
    t.match(task(1), { state: "done" });
    t.equal(device.entries.size, 1);
    t.equal(device.sessions(), 0);
    worker.stop();
  }
});

t.test("a time limit names its setting; a cancel ends what hangs", async (t) => {
  const { device, factory, vms, worker, settle, task } = await served({ "vm.operationTimeoutMs": 20_000 });
  device.faults.push("never");
  factory.enqueue("update-devices", vms[0]!, "edge");
  await settle();
  t.equal(task(0).state, "running");
  await settle(20_001);
  t.match(task(0), {
    state: "failed",
    error: { code: "timeout", message: "configure-device timed out after 20s (setting vm.operationTimeoutMs)" },
  });

  device.faults.push("never");
  factory.enqueue("update-devices", vms[1]!, "edge");
  await settle();
  factory.do({ type: "task.cancel", taskId: task(1).id });
  await settle();
  t.match(task(1), { state: "cancelled", jobs: [{ state: "undone" }] });
  t.same([device.entries.size, device.sessions()], [0, 0]);
  worker.stop();
});

t.test("an agent that dies in the middle: the next does it again, and the effect is one", async (t) => {
  const { device, factory, vms, worker, settle, task, another } = await served();
  device.hold();
  factory.enqueue("update-devices", vms[0]!, "edge");
  await settle();
  worker.stop();
  // The effect happens all the same, and nobody is told.
  device.entries.set(vms[0]!, task(0).id);
  device.effects += 1;
  device.release();
  const next = another();
  next.start();
  await settle();
  t.match(task(0), { state: "done", jobs: [{ attempt: 1 }] });
  t.equal(device.effects, 1);
  next.stop();
});
