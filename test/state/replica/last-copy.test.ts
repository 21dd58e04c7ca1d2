/** Once a VM's own disks are out of reach, no request deletes their replica as a side effect. */
import t from "tap";
import type { Command } from "../../../src/state/commands.ts";
import { acceptAllLosses } from "../../support/cluster/consent.ts";
import { dispatch, request, rollback, run, snapshot, task } from "../volume/copy-steps.ts";
import { Cluster, GIB } from "./cluster.ts";

const DELETION = { type: "vm.desire", vmId: "v", action: "delete", nodeId: null } as const;

function removeHome({ log }: Cluster): void {
  const removal: Command = { type: "node.delete", nodeId: "n2", dead: true, proof: null };
  log.ok(removal, { acceptedLosses: acceptAllLosses(log.state, removal) });
  log.ok({ type: "node.removed", nodeId: "n2" });
}

/** Returns a function that lists the present states of the files of the last sync. */
function followCopies({ log, replica }: Cluster): () => (string | undefined)[] {
  return () => replica.point!.disks.map(({ volumeId }) => log.state.volumes.get(volumeId)?.state);
}

t.test("a VM whose node was removed goes to the trash with its replica, and can still fail over", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  cluster.fail("n2", 1_000);
  removeHome(cluster);
  log.ok({ ...DELETION, keepDisks: true });
  t.same([log.state.trash.size, cluster.listCopies()], [1, ["n3 ready", "n3 ready"]]);
  log.ok({ type: "vm.undelete", vmId: "v", name: null });
  t.doesNotThrow(() => log.ok({ type: "vm.fail-over", vmId: "v", acceptLoss: true }));
});

const REQUESTS: Record<string, (cluster: Cluster) => void> = {
  "the node of a VM in the trash is removed": (cluster) => {
    cluster.log.ok({ ...DELETION, keepDisks: true });
    removeHome(cluster);
  },
  "a VM whose node was removed is deleted, but not its volumes": (cluster) => {
    removeHome(cluster);
    cluster.log.ok({ ...DELETION, keepVolumes: true });
  },
  "all disks are removed": (cluster) => cluster.change({ disks: [] }),
};

for (const [what, make] of Object.entries(REQUESTS))
  t.test(`the replica goes to the trash if ${what}`, async (t) => {
    const cluster = new Cluster({}, 10 * GIB);
    const listStates = followCopies(cluster);
    cluster.stop();
    cluster.fail("n2", 1_000);
    make(cluster);
    t.same(listStates(), ["ready", "ready"]);
    t.same(cluster.listCopies(), [], "as volumes");
  });

t.test("the replica goes to the trash if a rollback finds the disk's file missing", async (t) => {
  const cluster = new Cluster({}, 10 * GIB);
  const { log } = cluster;
  run(log, snapshot("s"));
  cluster.stop();
  cluster.sync();
  const listStates = followCopies(cluster);
  const taskId = request(log, rollback("s"));
  dispatch(log, taskId);
  const { path, attempt, nodeId, generation } = task(log, taskId).jobs[0]!;
  const result = { consistency: "crash", sizes: [1, 1], missing: [log.volume("v", "vda").id] };
  log.ok(
    { type: "task.answer", taskId, path, attempt, nodeId: nodeId!, generation, steps: [], outcome: { ok: true }, result },
    { origin: "n2" },
  );
  t.equal(task(log, taskId).state, "done");
  cluster.sync();
  t.equal(listStates()[0], "ready");
});

t.test("a permanent deletion leaves nothing of the replica", async (t) => {
  const cluster = new Cluster({ firmware: "uefi" });
  const listStates = followCopies(cluster);
  cluster.fail("n2", 1_000);
  removeHome(cluster);
  cluster.log.ok(DELETION);
  t.same(listStates(), ["deleting", "deleting", "deleting"]);
});
