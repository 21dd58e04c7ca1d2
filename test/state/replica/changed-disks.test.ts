/** A replica must not pass for complete after its VM's disks have changed in a way that no sync has seen. */
import { setImmediate } from "node:timers/promises";
import t from "tap";
import { Replicator, type ReplicatorDeps } from "../../../src/agent/replica/replicator.ts";
import { silentLogger } from "../../../src/base/log.ts";
import type { Command } from "../../../src/state/commands.ts";
import { createControllers } from "../../support/cluster/controllers.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";
import { Cluster, disk } from "./cluster.ts";

/** The guest may have moved the data of vdb to vda since the last sync. */
function removeSecondDisk(cluster: Cluster): void {
  const { log } = cluster;
  cluster.stop();
  cluster.change({ disks: log.vm("v").definition.disks.slice(0, 1) });
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  log.place("v", "n2");
  log.done("v", "power-on");
}

t.test("a failover to before a disk's removal needs consent, and keeps that disk in the trash", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  const { volumeId } = cluster.replica.disks[1]!;
  removeSecondDisk(cluster);
  cluster.fail("n2", 1_000);
  t.same(cluster.plan(180_000), []);
  log.ok({ type: "vm.fail-over", vmId: "v", acceptLoss: true });
  log.ok(cluster.promotion(), { origin: "n3" });
  t.match(log.state.volumes.get(volumeId), { name: "v-vdb-replica", state: "ready", removed: { vm: "v" } });
});

t.test("a disk's removal makes a sync due, after which the VM fails over again", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  removeSecondDisk(cluster);
  const clock = Object.assign(new ManualClock(), { wallMs: () => log.nowMs });
  let captures = 0;
  const captureVm = async (): Promise<void> => void captures++;
  const store = {
    view: () => log.state,
    read: async () => log.state,
    subscribe: () => () => {},
    propose: async (command: Command) => log.ok(command, { origin: "n2" }),
  };
  const deps = { nodeId: "n2", store, captureVm, newId: () => "c", clock, log: silentLogger };
  new Replicator(deps as unknown as ReplicatorDeps).start(createControllers(t, clock));
  for (let i = 0; i < 5; i++) {
    clock.advance(1_000);
    await setImmediate();
  }
  t.ok(captures > 0);
  cluster.sync();
  cluster.fail("n2", 1_000);
  t.same(cluster.plan(180_000), ["vm.fail-over"]);
});

t.test("no other VM writes to a replicated disk", async (t) => {
  const cluster = new Cluster();
  const source = `local/${cluster.listFiles()[0]}`;
  const borrow = (name: string): unknown =>
    cluster.log.create(name, { vdc: "shop", disks: [{ ...disk("vda"), source, clone: false, sizeBytes: null }] }, "off");
  cluster.stop();
  t.throws(() => borrow("rescue"), /already used by VM v/);
  cluster.log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null, keepDisks: true });
  t.ok(cluster.log.state.trash.has("v"));
  t.throws(() => borrow("heir"), /already used by VM v/, "a VM in the trash keeps its replica");
});

t.test("a replica that is turned off goes to the trash, and counts toward the quota once it is undeleted", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  cluster.change({ ha: { enabled: null, priority: 0, onQuorumLoss: "stop" } });
  const trashed = [...log.state.volumes.values()].find(({ name }) => name === "v-vda-replica")!;
  t.match(trashed, { state: "ready", nodeId: "n3", sizeBytes: null, removed: { vm: "v" } });
  log.ok({ type: "replica.merged", volumeId: trashed.id }, { origin: "n3" });
  log.ok({ type: "volume.undelete", volumeId: trashed.id });
  t.equal(log.state.volumes.get(trashed.id)!.sizeBytes, 2 ** 30);
});
