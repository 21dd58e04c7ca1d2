/** All hosts lose power, and the one with the VM does not return. */
import t from "tap";
import { getBootIds } from "../../../src/model/cluster/shutdown.ts";
import { expiry } from "../log.ts";
import { Cluster } from "./cluster.ts";

const MINUTE_MS = 60_000;

/** @returns whether the VM fails over by itself */
function failsOver(before: (cluster: Cluster) => void, { wasNeverAcked = true, isOutage = true } = {}): boolean {
  const cluster = new Cluster();
  const { log } = cluster;
  before(cluster);
  log.term = 2;
  cluster.plan(60 * MINUTE_MS);
  if (isOutage) log.ok({ type: "cluster.outage", boots: getBootIds(log.state) });
  const lastHeartbeatMs = log.nowMs;
  log.nowMs += 5_000;
  log.suspect("n2");
  log.ok({ ...expiry("n2", 2), lastHeartbeatMs, ...(wasNeverAcked && { wasNeverAcked }) }, { term: 2 });
  if (isOutage) log.ok({ type: "cluster.start" });
  return cluster.plan(3 * MINUTE_MS).includes("vm.fail-over");
}

const runFor = (ms: number) => (cluster: Cluster) => void cluster.plan(ms);

t.test("the outage does not count toward the replica's loss", async (t) => {
  t.ok(failsOver(runFor(MINUTE_MS)));
  t.ok(
    failsOver((cluster) => (cluster.plan(10 * MINUTE_MS), cluster.sync())),
    "also if an earlier sync was late",
  );
});

t.test("it does count if the VM may have written for longer than max-loss", async (t) => {
  t.notOk(failsOver(runFor(5 * MINUTE_MS - 2_000)), "its claim outlasted the limit");
  t.notOk(failsOver(runFor(MINUTE_MS), { wasNeverAcked: false }), "its node has responded since");
  t.notOk(failsOver(runFor(MINUTE_MS), { isOutage: false }), "the hosts were not off");
  const syncSlowly = (cluster: Cluster): void => {
    const report = cluster.report();
    cluster.log.nowMs += 5 * MINUTE_MS - 2_000;
    cluster.log.ok(report, { origin: "n2" });
  };
  t.notOk(failsOver(syncSlowly), "its last sync took that long");
});
