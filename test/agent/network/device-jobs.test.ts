/** Device jobs through the real orchestrator, worker and network reconciler. Only the kernel is simulated. */
import t from "tap";
import { JobWorker } from "../../../src/agent/jobs/worker.ts";
import { NetworkReconciler } from "../../../src/agent/network/networks.ts";
import { systemClock, type Clock } from "../../../src/base/clock.ts";
import { precondition } from "../../../src/base/errors.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { Controllers } from "../../../src/cluster/controller.ts";
import type { JobName, Task } from "../../../src/model/task/task.ts";
import type { Fabric, NodeNetworks } from "../../../src/network/fabric.ts";
import type { Command } from "../../../src/state/commands.ts";
import { listSlotPools } from "../../../src/controllers/task/queue-view.ts";
import { addPortForward, createDeviceFactory, PROTECTED } from "../../support/cluster/devices.ts";
import { NO_RESTORES } from "../../support/fakes/restores.ts";

class FakeFabric implements Fabric {
  readonly mode = "bridged";
  rulesProblem = "";
  readonly loaded: NodeNetworks[] = [];
  /** Loading waits for it. */
  gate = Promise.withResolvers<void>();

  async apply(wanted: NodeNetworks): Promise<ReadonlyMap<string, string>> {
    await this.gate.promise;
    this.loaded.push(wanted);
    return new Map();
  }
}

type JobErrors = Partial<Record<JobName, string>>;

/** n1 has a worker, and n2 does not answer device jobs. Time stands still unless the test moves it. */
async function serve(settings: Record<string, string | number> = {}, errors: JobErrors = {}, applyRules?: () => Promise<boolean>) {
  const fails = ({ job }: { job: JobName }) => (errors[job] === undefined ? null : { code: "timeout", message: errors[job], hint: "" });
  const factory = createDeviceFactory({ nodes: { n1: {}, n2: {} }, settings, fails, idle: (pool) => pool !== "compute" });
  const { store } = factory;
  const timers: { atMs: number; run: () => void }[] = [];
  let nowMs = 0;
  const after: Clock["after"] = (delayMs, run) => (timers.push({ atMs: nowMs + delayMs, run }), () => {});
  const effects = { clock: { ...systemClock, monotonicMs: () => nowMs, after }, log: silentLogger };
  const fabric = new FakeFabric();
  fabric.gate.resolve();
  const networks = new NetworkReconciler({ nodeId: "n1", store, fabric, resolve: () => Promise.resolve(["192.0.2.1"]), ...effects });
  const controllers = new Controllers(effects).follow(store);
  await networks.start(controllers);
  const absent = (): Promise<never> => Promise.reject(new Error("not needed here"));
  const startWorker = (): JobWorker => {
    const worker = new JobWorker("n1", store, {
      ...effects,
      applyRules: applyRules ?? ((signal) => networks.applyRules(signal)),
      pools: () => Promise.resolve(new Map()),
      hypervisor: { detachedDisks: async () => [], withSession: absent },
      backupStores: { use: absent, readManifest: absent, openDiskToCopy: absent },
      restores: NO_RESTORES,
      captureVm: absent,
      openVolume: absent,
      readVolume: absent,
      openCloud: absent,
      decryptCloud: absent,
      openBackupDisk: absent,
      openHostImage: absent,
      openImage: absent,
    });
    worker.start(controllers);
    return worker;
  };
  /** Runs until everybody waits. */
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
  const task = (number: number): Task => store.state.tasks.get(`t${number}`)!;
  const jobs = (number: number): string[] => task(number).jobs.map(({ name, state }) => `${name} ${state}`);
  const desire = (vmId: string, action: "delete" | "shutdown" | "force-shutdown"): void =>
    factory.do({ type: "vm.desire", vmId, action, nodeId: null });
  const block = (): void => void (fabric.gate = Promise.withResolvers());
  return { factory, state: store.state, fabric, networks, worker: startWorker(), startWorker, settle, task, jobs, desire, block };
}

t.test("a VM starts only once its rules are loaded, and a VM without devices does not wait", async (t) => {
  const { factory, state, fabric, settle, jobs, block } = await serve();
  block();
  factory.deploy("n1", "default", 3, "web", PROTECTED);
  factory.deploy("n1", "default", 1, "plain", { nics: PROTECTED.nics });
  await settle();
  t.same(jobs(1), ["place done", "register-firewall sent", "configure waiting", "power-on waiting"]);
  t.same(jobs(4), ["place done", "configure done", "power-on done"]);
  const pool = listSlotPools(state, 0).find(({ connection }) => connection === "firewall on n1");
  t.match(pool, { limit: 2, why: "device.openSession", holders: { length: 2 }, waiting: [{ objectName: "web-2" }] });
  fabric.gate.resolve();
  await settle();
  t.same(jobs(3), ["place done", "register-firewall done", "configure done", "power-on done"]);
  t.match(state.tasks.get("t3")?.jobs[1]?.steps, [{ name: "rules loaded", detail: "firewall web" }]);
});

t.test("rules that cannot be loaded fail the deploy with the reason, and it rolls back", async (t) => {
  const { factory, state, fabric, settle, task, jobs } = await serve();
  fabric.rulesProblem = "nftables rejected a rule";
  factory.deploy("n1", "default", 1, "web", PROTECTED);
  await settle();
  t.match(task(1), { state: "failed", error: { message: /cannot load the firewall rules: nftables rejected a rule/ } });
  t.same(jobs(1), ["place undone", "register-firewall undone", "configure skipped", "power-on skipped"]);
  t.match(state.vms.get("web-0"), {
    claim: null,
    reason: { code: "start-failed", values: { detail: { code: "quote", values: { text: /nftables rejected a rule/ } } } },
  });
});

t.test("a node confirms no rules while it cannot load the latest ones", async (t) => {
  const { factory, fabric, networks, settle } = await serve();
  factory.deploy("n1", "default", 1, "web", PROTECTED);
  await settle();
  t.ok((await networks.confirmRules(1)) >= 1);
  fabric.rulesProblem = "the rules are being loaded";
  t.ok((await networks.confirmRules(1)) >= 1, "a load that is in progress is no failure");
  await networks.applied();
  t.equal(await networks.confirmRules(1), 0, "unless it ends with a problem");
});

t.test("a time limit names its setting, and a cancel ends the wait", async (t) => {
  const { factory, fabric, settle, task, block } = await serve({ "vm.operationTimeoutMs": 20_000 });
  block();
  factory.deploy("n1", "default", 2, "web", PROTECTED);
  await settle();
  factory.do({ type: "task.cancel", taskId: "t2" });
  await settle();
  t.match(task(2).jobs[1], { state: "undo-sent", slot: null });
  await settle(20_001);
  fabric.gate.resolve();
  await settle();
  t.match(task(1), {
    state: "failed",
    error: { message: "register-firewall timed out after 20s (setting vm.operationTimeoutMs)" },
  });
  t.equal(task(2).state, "cancelled");
});

t.test("a handler that ignores its time limit is reported all the same, and its undo waits for it", async (t) => {
  const { factory, settle, task } = await serve({ "vm.operationTimeoutMs": 20_000 }, {}, () => new Promise(() => {}));
  factory.deploy("n1", "default", 1, "web", PROTECTED);
  await settle();
  await settle(20_001);
  await settle(30_001);
  t.match(task(1), { state: "rolling-back", error: { code: "timeout" }, jobs: { 1: { state: "undo-sent", slot: null } } });
});

t.test("the next agent finishes a job that its predecessor began", async (t) => {
  const { factory, fabric, worker, startWorker, settle, task, block } = await serve();
  block();
  factory.deploy("n1", "default", 1, "web", PROTECTED);
  await settle();
  worker.stop();
  fabric.gate.resolve();
  startWorker();
  await settle();
  t.match(task(1), { state: "done", jobs: [{}, { attempt: 1 }] });
});

t.test("an agent that has just started runs no job before the cluster has confirmed that it is still due", async (t) => {
  let runs = 0;
  const { factory, worker, startWorker, settle, jobs } = await serve({}, {}, async () => ++runs > 0);
  worker.stop();
  factory.deploy("n1", "default", 1, "web", PROTECTED);
  await settle();
  t.equal(jobs(1)[1], "register-firewall sent");
  // The cluster has finished the job, which this node's copy of the state does not show yet.
  const refusals = t.capture(factory.store, "propose", async (command: Command) => {
    throw precondition("job-not-sent", `${command.type} came too late`);
  });
  startWorker();
  await new Promise((resolve) => void setImmediate(resolve));
  t.not(refusals().length, 0);
  t.equal(runs, 0);
});

t.test("a delete closes the port forward first, and broken rules do not stop it", async (t) => {
  const { factory, state, fabric, settle, task, jobs, desire } = await serve();
  const [vmId = ""] = factory.deploy("n1", "default", 1, "web", PROTECTED);
  addPortForward(factory, vmId, 8_080);
  await settle();
  t.match(fabric.loaded.at(-1)?.networks[0]?.forwards, [{ port: 8_080 }]);
  fabric.rulesProblem = "nftables is broken";
  desire(vmId, "delete");
  await settle();
  t.same(jobs(2), ["unregister-nat done", "unregister-firewall done", "power-off done", "unconfigure done"]);
  t.match(task(2), { state: "done", error: null, jobs: [{ error: { message: /nftables is broken/ } }] });
  const closed = fabric.loaded.find(({ networks, nics }) => nics.length > 0 && networks[0]?.forwards === undefined);
  t.ok(closed, "while the VM still had its claim");
  t.equal(state.vms.size, 0);
});

t.test("a cancelled delete registers the VM again", async (t) => {
  const { factory, state, fabric, settle, task, desire, block } = await serve();
  const [vmId = ""] = factory.deploy("n1", "default", 1, "web", PROTECTED);
  await settle();
  const registered = fabric.loaded.at(-1)?.nics;
  block();
  desire(vmId, "delete");
  await settle();
  factory.do({ type: "task.cancel", taskId: "t2" });
  fabric.gate.resolve();
  await settle();
  t.equal(task(2).state, "cancelled");
  t.match(state.vms.get(vmId), { state: "running", desired: { power: "on", deleted: false } });
  t.notSame(fabric.loaded.at(-2)?.nics, registered);
  t.same(fabric.loaded.at(-1)?.nics, registered);
});

t.test("new labels and NICs update the devices, and other changes do not", async (t) => {
  const { factory, state, settle, jobs } = await serve();
  const [vmId = ""] = factory.deploy("n1", "default", 1, "web", { nics: PROTECTED.nics });
  const change = async (changes: object): Promise<void> => {
    await settle();
    factory.do({ type: "vm.set", vmId, definition: { ...state.vms.get(vmId)!.definition, ...changes } });
    await settle();
  };
  await change({ labels: { team: "a" } });
  t.equal(state.tasks.size, 1);
  await change({ labels: PROTECTED.labels });
  t.same(jobs(2), ["update-firewall done"]);
  await change({ nics: [...state.vms.get(vmId)!.definition.nics, ...PROTECTED.nics] });
  t.same(jobs(3), ["update-firewall done", "reconfigure done"]);
  t.equal(state.vms.get(vmId)?.definition.nics.length, 2);
});

t.test("a failover has no device job, and a failed node holds nobody else's slots", async (t) => {
  const { factory, state, settle, jobs, block } = await serve({ "device.openSession": 1 });
  factory.deploy("n2", "default", 1, "stuck", PROTECTED);
  const [vmId = ""] = factory.deploy("n1", "default", 1, "web", PROTECTED);
  await settle();
  t.same([jobs(1)[1], state.vms.get(vmId)?.state], ["register-firewall sent", "running"]);
  block();
  factory.do({ type: "node.suspect", nodeId: "n1", silentMs: 9_999 });
  factory.do({ type: "node.fence", nodeId: "n1", proof: { kind: "operator", nodeId: "n1", user: "test" } });
  factory.do({ type: "vm.place", placements: [{ vmId, nodeId: "n2", generation: state.vms.get(vmId)!.generation }], rejections: [] });
  await settle();
  t.same(jobs(3), ["place done", "configure done", "power-on done"], "although n2's only slot is taken");
});

/** Adds a load balancer for `PROTECTED` VMs, and a running member. `report` stands in for its edge. */
async function serveBalancer(errors: JobErrors = {}) {
  const served = await serve({}, errors);
  const { factory, state, settle } = served;
  const selector = { vdc: "default", vms: [], labels: PROTECTED.labels, networkId: "net", memberNetworkId: "net" };
  const options = { protocol: "tcp", port: 80, memberPort: 80, checkPath: "", algorithm: "round-robin", drainTimeoutMs: 30_000 };
  factory.do({ type: "resource.create", kind: "load-balancer", spec: { id: "lb", name: "front", ...selector, ...options } as never });
  factory.deploy("n1", "default", 1, "web", PROTECTED);
  await settle();
  const report = async (members: Record<string, string>): Promise<void> => {
    Object.assign(state.edges.get("lb")!, { nodeId: "n2", status: { problem: "", members } });
    await settle(100);
  };
  return { ...served, report };
}

t.test("a pending load balancer does not delay a start, and an active one confirms the member", async (t) => {
  const { factory, settle, task, jobs, report } = await serveBalancer();
  t.match(task(1), { state: "done", jobs: [{}, {}, { name: "register-load-balancer", steps: [{ name: /not active/ }] }] });
  await report({ "web-0": "healthy" });
  factory.deploy("n1", "default", 2, "new", PROTECTED);
  await settle();
  t.equal(jobs(2)[2], "register-load-balancer sent");
  await report({ "web-0": "healthy", "new-0": "checking" });
  t.same([task(2).state, task(3).state], ["done", "running"]);
  await settle(5_000);
  t.match(task(3), { state: "done", jobs: [{}, {}, { error: { message: /front did not add the member within 5s/ } }] });
});

t.test("a member is drained before its guest is asked to shut down", async (t) => {
  const { jobs, desire, report } = await serveBalancer();
  await report({ "web-0": "healthy" });
  desire("web-0", "shutdown");
  await report({ "web-0": "draining" });
  t.same(jobs(2), ["unregister-load-balancer sent", "shutdown waiting", "wait-for-power-off waiting"]);
  await report({});
  t.same(jobs(2), ["unregister-load-balancer done", "shutdown done", "wait-for-power-off done"]);
});

t.test("a forced stop does not wait for the drain", async (t) => {
  const { state, settle, task, desire, report } = await serveBalancer();
  await report({ "web-0": "draining" });
  desire("web-0", "shutdown");
  await settle();
  desire("web-0", "force-shutdown");
  await settle(100);
  t.same([task(2).state, task(3).state, state.vms.get("web-0")?.state], ["cancelled", "done", "stopped"]);
});

t.test("a member whose guest ignores the shutdown is registered again", async (t) => {
  const { state, jobs, desire, report } = await serveBalancer({ "wait-for-power-off": "the guest is still running" });
  desire("web-0", "shutdown");
  await report({});
  t.match(state.vms.get("web-0"), { state: "running", desired: { power: "on" } });
  await report({ "web-0": "checking" });
  t.same(jobs(2), ["unregister-load-balancer undone", "shutdown done", "wait-for-power-off failed"]);
});
