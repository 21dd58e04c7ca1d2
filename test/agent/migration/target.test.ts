import { duplexPair } from "node:stream";
import t, { type Test } from "tap";
import { MigrationWire } from "../../../src/agent/migration/protocol.ts";
import { receiveMigration } from "../../../src/agent/migration/target.ts";
import { Executor } from "../../../src/agent/vm/executor.ts";
import { ReconcileCache } from "../../../src/agent/vm/reconcile-cache.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { silentLogger as log } from "../../../src/base/log.ts";
import type { DomainRef } from "../../../src/hypervisor/driver.ts";
import { testNode, testView, testVm } from "../../support/cluster/builders.ts";

/** Offers a VM to a target that logs in to its hypervisor in this way. */
async function offer(t: Test, login: () => Promise<never>): Promise<{ source: MigrationWire; executor: Executor }> {
  const vm = testVm("a", {}, { claim: "n1", state: "migrating" });
  const claim = { ...vm.claim!, nodeId: "n2", generation: 2 };
  const view = testView([testNode("n1", {}), testNode("n2", {})], [{ ...vm, migration: { phase: "incoming", claim, why: null } }]);
  const executor = new Executor({ parallel: 1 }, {
    log,
    clock: systemClock,
    cache: new ReconcileCache(systemClock),
    hypervisor: { login },
    view: () => view,
    volumes: {},
    reporter: { report: async () => {} },
    onPlanDone() {},
  } as never);
  t.teardown(() => executor.stop());
  const deps = {
    nodeId: "n2",
    log,
    transport: { maxStreams: 1 },
    read: async () => view,
    findObstacle: async () => null,
    runExclusive: (ref: DomainRef, run: never) => executor.runExclusive({ ...ref, goal: "immigrate", job: null, actions: [] }, run),
  };
  const [ours, theirs] = duplexPair();
  const source = new MigrationWire(theirs);
  source.send({ say: "offer", vmId: "a", generation: 2, offer: "", streams: 1, files: [], bootFiles: [] });
  await receiveMigration(deps as never, "n1", ours);
  return { source, executor };
}

const DOWN = unavailable("hypervisor-unavailable", "libvirtd is down");

t.test("a target whose hypervisor is down tells the source at once", async (t) => {
  const { source } = await offer(t, () => Promise.reject(DOWN));
  await t.rejects(source.receive("ticket", 10_000), /on n2: libvirtd is down/);
});

t.test("a target that gives up tells the source, although its step still hangs", async (t) => {
  const login = Promise.withResolvers<never>();
  const { source, executor } = await offer(t, () => login.promise);
  executor.interrupt(() => true);
  await t.rejects(source.receive("ticket", 5_000), /on n2: /);
  login.reject(DOWN);
});
