import t from "tap";
import { CephVitals, parseSmartWarnings } from "../../../src/agent/ceph/vitals.ts";
import { storageCluster } from "../../support/cluster/storage.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";

const RUNNING = { pid: 1, command: [], problem: null };

await t.test("an exit is a crash if the daemon was in service, and counts for an hour", async (t) => {
  const { store, node, disk, report } = await storageCluster();
  const clock = new ManualClock();
  const { id } = disk("n1")!;
  const vitals = new CephVitals({ nodeId: node("n1").id, store, clock });
  const exit = (times: number): void => {
    for (let i = 0; i < times; i++) for (const status of [RUNNING, { ...RUNNING, hasExited: true as const }]) vitals.observe(id, status);
  };
  await report({ down: [id] });
  exit(5);
  t.strictSame(vitals.describe([]), { problems: [] });
  await report();
  exit(2);
  t.strictSame(vitals.describe([]), { problems: [], crashes: { [id]: 2 } });
  exit(1);
  const [first] = vitals.describe([{ daemon: id, message: "it exited" }]).problems;
  t.same(first, { daemon: id, message: "it has crashed 3 times in the last hour" });
  clock.advance(3_600_000);
  t.strictSame(vitals.describe([]), { problems: [] });
});

await t.test("timeouts grow once most fsyncs are slow, and shrink after ten minutes", async (t) => {
  const { store, node } = await storageCluster();
  const path = `${t.testdir()}/probe`;
  // Each reading of the clock takes as long as the fsync should.
  const time = { nowMs: 0, stepMs: 0 };
  const clock = Object.assign(new ManualClock(), { monotonicMs: () => (time.nowMs += time.stepMs) });
  const vitals = new CephVitals({ nodeId: node("n1").id, store, clock });
  const measure = async (...durationsMs: number[]): Promise<number | undefined> => {
    for (time.stepMs of durationsMs) await vitals.measureFsync(path);
    return vitals.describe([]).slowdown;
  };
  t.equal(await measure(5_000, 100, 5_000, 100, 100), undefined);
  t.equal(await measure(150, 150), 2);
  t.equal(await measure(600, 600, 600), 8);
  t.equal(await measure(1, 1, 1, 1, 1), 8);
  time.nowMs += 600_000;
  t.equal(await measure(1), undefined);
});

await t.test("a disk without a SMART verdict is unknown", async (t) => {
  const parse = (report: object): string[] | null => parseSmartWarnings(JSON.stringify(report));
  const smart_status = { passed: true };
  const table = [5, 197, 198].map((id) => ({ id, raw: { value: id === 198 ? 0 : 8 } }));
  t.same(parse({ smart_status }), []);
  t.same(parse({ smart_status: { passed: false } }), ["the disk predicts its own failure"]);
  t.same(parse({ smart_status, ata_smart_attributes: { table } }), ["pending sectors: 8"]);
  t.same(parse({ smart_status, nvme_smart_health_information_log: { media_errors: 2, percentage_used: 3 } }), ["media errors: 2"]);
  t.equal(parse({ smartctl: { exit_status: 4 } }), null);

  const { store, node } = await storageCluster();
  const vitals = new CephVitals({ nodeId: node("n1").id, store, clock: new ManualClock() });
  await vitals.readSmart("disk", "/dev/null");
  t.equal(vitals.describe([]).smart, undefined, "whether or not smartctl is installed");
});
