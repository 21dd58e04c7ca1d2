/** Who gets the memory on a replica's node while its VM waits to fail over. */
import t from "tap";
import { forecastFailure } from "../../../src/controllers/ha/forecast.ts";
import { planWithReserve } from "../../../src/controllers/placement/admission.ts";
import { diskIn } from "../../state/log.ts";
import { Cluster, HA, NODE } from "../../state/replica/cluster.ts";
import { toBookingRequests } from "../../../src/controllers/placement/replica-failovers.ts";

/** `v` and `web` do not both fit on n3, and `web` fits nowhere else. Then n2, where `v` runs, fails. */
function setUp({ priority = 0, webNode = "n2" } = {}): Cluster {
  const cluster = new Cluster({ memoryMib: 2_048 });
  const { log } = cluster;
  for (const id of ["n4", "n5"]) log.join(id);
  for (const id of ["n1", "n4", "n5"]) log.hello(id, { ...NODE, memoryMib: id === webNode ? 4_096 : 1_024 });
  log.hello("n2", { ...NODE, memoryMib: 8_192 });
  log.running("web", webNode, {
    memoryMib: 2_560,
    disks: [diskIn("shared")],
    ha: { enabled: true, priority, onQuorumLoss: HA.onQuorumLoss },
  });
  cluster.fail("n2", 1_000);
  return cluster;
}

function placeWeb({ log }: Cluster): string | undefined {
  return planWithReserve(log.state, { vms: ["web"], mode: "batch", kind: "recover", scoring: null }, "seed").plan.placements[0]?.nodeId;
}

t.test("the restart priority decides, although only one VM has to wait", async (t) => {
  t.equal(placeWeb(setUp({ priority: -1 })), undefined);
  t.equal(placeWeb(setUp({ priority: 1 })), "n3");
});

t.test("a failover that has been decided comes first, unless it is stuck", async (t) => {
  const cluster = setUp({ priority: 1 });
  cluster.log.ok({ type: "vm.fail-over", vmId: "v", acceptLoss: false });
  t.equal(placeWeb(cluster), undefined);
  cluster.log.ok({ type: "replica.report", vmId: "v", revision: cluster.replica.revision, failure: "I/O error" }, { origin: "n3" });
  t.equal(placeWeb(cluster), "n3");
});

t.test("the error of an earlier sync does not make a failover stuck", async (t) => {
  const cluster = setUp({ priority: 1 });
  cluster.log.ok({ type: "replica.report", vmId: "v", revision: cluster.replica.revision, failure: "timed out" }, { origin: "n2" });
  cluster.log.ok({ type: "vm.fail-over", vmId: "v", acceptLoss: false });
  t.equal(placeWeb(cluster), undefined);
});

t.test("the forecast of a second failure does not promise that memory again", async (t) => {
  const { log } = setUp({ priority: -1, webNode: "n4" });
  const { fates } = forecastFailure(log.state, ["n4"], { zone: null, leaderId: null, whyNoExpiry: () => null });
  t.match(fates, [{ vmId: "web", fate: "waits", why: "not enough capacity" }]);
});

t.test("a VM that waits for its replica is booked there", async (t) => {
  const { log } = setUp({ priority: -1 });
  const { bookings } = planWithReserve(log.state, { vms: ["v"], mode: "batch", kind: "recover", scoring: null }, "seed");
  log.ok({ type: "vm.place", placements: [], rejections: [], bookings: [...bookings] });
  log.create("rival", { memoryMib: 2_560 });
  t.match(log.place("rival", "n3").refused, [{ code: "memory" }]);
});

t.test("a stuck failover gives its booking up", async (t) => {
  const cluster = setUp({ priority: -1 });
  const { log } = cluster;
  const { bookings } = planWithReserve(log.state, { vms: ["v"], mode: "batch", kind: "recover", scoring: null }, "seed");
  log.ok({ type: "vm.place", placements: [], rejections: [], bookings: toBookingRequests(bookings) });
  log.ok({ type: "vm.fail-over", vmId: "v", acceptLoss: false });
  log.ok({ type: "replica.report", vmId: "v", revision: cluster.replica.revision, failure: "I/O error" }, { origin: "n3" });
  t.equal(placeWeb(cluster), "n3");
});

t.test("a VM that was waiting to restart after a crash is booked there too", async (t) => {
  for (const due of ["v", "rival"]) {
    const cluster = new Cluster({ memoryMib: 2_048 });
    const { log } = cluster;
    log.report("v", { kind: "gone", cause: "crashed", detail: "" });
    cluster.fail("n2", 1_000);
    log.create("rival", { memoryMib: 2_560, requirements: 'name = "n3"', ha: { enabled: false, priority: 9, onQuorumLoss: "stop" } });
    const { plan, bookings } = planWithReserve(log.state, { vms: [due], mode: "batch", kind: "start", scoring: null }, "seed");
    t.same(plan.placements, []);
    log.ok({ type: "vm.place", placements: [], rejections: [], bookings: toBookingRequests(bookings) });
    t.match(log.vm("v"), { state: "pending", booking: { nodeId: "n3" } });
  }
});
