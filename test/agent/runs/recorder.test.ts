/** What the recorder writes of a simulated hypervisor's domains; whoever drives it notices nothing. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { readRecords } from "../../../src/agent/runs/log.ts";
import { RunRecorder } from "../../../src/agent/runs/recorder.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { MemoryDomainStore } from "../../support/fakes/domain-store.ts";
import type { DomainSpec, Driver } from "../../../src/hypervisor/driver.ts";
import { SimulatedDriver } from "../../../src/hypervisor/simulated/driver.ts";

const VM = "0a0b0c0d-0000-4000-8000-000000000001";
const spec = (generation: number): DomainSpec => ({
  vmId: VM,
  generation,
  clusterId: "c",
  name: "web",
  cpus: 1,
  memoryMib: 64,
  boot: null,
  disks: [],
  nics: [],
  serialLogPath: null,
});
const ref = (generation: number): { vmId: string; generation: number } => ({ vmId: VM, generation });

async function setUp(t: { teardown(end: () => Promise<void>): void }): Promise<{
  open: (inner?: Driver) => Promise<{ recorder: RunRecorder; driver: Driver }>;
  ops: (recorder: RunRecorder) => Promise<string[]>;
  bare: () => Driver;
}> {
  const folder = mkdtempSync(join(tmpdir(), "roost-recorder-"));
  const recorders: RunRecorder[] = [];
  t.teardown(async () => {
    for (const recorder of recorders) await recorder.close();
    rmSync(folder, { recursive: true });
  });
  const store = new MemoryDomainStore();
  let bootMs = 100;
  const path = join(folder, "agent.log");
  const open = async (inner = bare()): Promise<{ recorder: RunRecorder; driver: Driver }> => {
    const recorder = await RunRecorder.open({
      clusterId: "c",
      path,
      keeperPath: join(folder, "keeper.log"),
      clock: { bootId: "b", nowMs: () => (bootMs += 10) },
      wallMs: () => 5_000_000 + bootMs,
      log: silentLogger,
    });
    recorders.push(recorder);
    return { recorder, driver: recorder.wrap(inner) };
  };
  const bare = (): Driver =>
    new SimulatedDriver({ clusterId: "c", cpus: 4, numaNodes: 1, memoryMib: 1_024 }, { clock: systemClock, log: silentLogger, store });
  const ops = async (recorder: RunRecorder): Promise<string[]> => {
    await recorder.runs();
    return (await readRecords(path)).map((one) => ("generation" in one ? `${one.op} ${one.generation}` : one.op));
  };
  return { open, ops, bare };
}

await t.test("a start is recorded on disk before the guest executes, and a paused start does not begin a run", async (t) => {
  const { open, ops } = await setUp(t);
  const { recorder, driver } = await open();
  const session = await driver.login();
  await session.define(spec(1));
  await session.start(ref(1), { paused: true });
  await session.list();
  t.same(await ops(recorder), ["agent"], "nothing has executed yet");
  await session.resume(ref(1));
  t.same(await ops(recorder), ["agent", "begin 1", "runs 1"]);
  const { runs } = await recorder.runs();
  t.match(runs, [{ vmId: VM, generation: 1, sawBegin: true, toMs: null }]);
  await session.destroy(ref(1));
  const [over] = (await recorder.runs()).runs;
  t.match(over, { ended: "forced off" });
  t.ok(over!.toMs! > over!.fromMs);
  await session.list();
  t.equal((await ops(recorder)).filter((op) => op.startsWith("end")).length, 1, "one end, however often it is seen");
});

await t.test("a restarted agent continues a run, and notices one that has ended in the meantime", async (t) => {
  const { open, ops, bare } = await setUp(t);
  const first = await open();
  const session = await first.driver.login();
  await session.define(spec(1));
  await session.start(ref(1), { paused: false });
  await first.recorder.close();

  const second = await open();
  await (await second.driver.login()).list();
  t.match((await second.recorder.runs()).runs, [{ generation: 1, sawBegin: true, toMs: null }]);
  await second.recorder.close();
  // None of them is there when it ends.
  for (const { driver } of [first, second]) await driver.close();

  await (await bare().login()).destroy(ref(1));
  const third = await open();
  await (await third.driver.login()).list();
  t.match((await third.recorder.runs()).runs, [{ generation: 1, toMs: Number, ended: "disappeared" }]);
  t.same((await ops(third.recorder)).slice(-2), ["agent", "end 1"]);
});

await t.test("a run that the recorder did not start is found, and marked as having no observed start", async (t) => {
  const { open, bare } = await setUp(t);
  const session = await bare().login();
  await session.define(spec(4));
  await session.start(ref(4), { paused: false });
  const { recorder, driver } = await open();
  await (await driver.login()).list();
  t.match((await recorder.runs()).runs, [{ generation: 4, sawBegin: false, toMs: null }]);
});

await t.test("a stale domain list does not revive a run that has ended", async (t) => {
  const { open, ops, bare } = await setUp(t);
  let answer = (): void => {};
  const ended = new Promise<void>((resolve) => (answer = resolve));
  const plain = bare();
  const listing = await plain.login();
  const slow = await plain.login();
  // What it saw is told only after the end.
  slow.list = async () => {
    const seen = await listing.list();
    await ended;
    return seen;
  };
  plain.login = () => Promise.resolve(slow);
  const { recorder, driver } = await open(plain);
  const session = await driver.login();
  await session.define(spec(1));
  await session.start(ref(1), { paused: false });
  const late = session.list();
  await listing.list();
  await session.destroy(ref(1));
  answer();
  t.match(await late, [{ state: "running" }], "it tells of the time before");
  t.same(await ops(recorder), ["agent", "begin 1", "runs 1", "end 1"]);
  const [run] = (await recorder.runs()).runs;
  t.ok(run!.sureToMs <= run!.toMs!, "it certainly ran no longer than it did");
});

await t.test("a VM that has migrated away counts as running here only if it is resumed, whatever is listed", async (t) => {
  const { open, ops, bare } = await setUp(t);
  const plain = bare();
  const session = await plain.login();
  // The simulated one would pause it; some hypervisors are late with that.
  session.migrateOut = () =>
    Promise.resolve({ offer: new Uint8Array(), push: () => Promise.resolve(new Uint8Array()), close: () => Promise.resolve() });
  plain.login = () => Promise.resolve(session);
  const { recorder, driver } = await open(plain);
  const over = await driver.login();
  await over.define(spec(1));
  await over.start(ref(1), { paused: false });
  const emigration = await over.migrateOut(ref(1));
  const options = { signal: new AbortController().signal, bandwidthMibPerSecond: null, downtimeMs: 300, generation: 2, progress: () => {} };
  await emigration.push(new Uint8Array(), () => Promise.resolve(""), options);
  t.match(await over.list(), [{ state: "running" }]);
  t.match((await recorder.runs()).runs, [{ ended: "live migrated", movedTo: 2 }]);
  t.same(await ops(recorder), ["agent", "begin 1", "runs 1", "end 1"]);
  await over.resume(ref(1));
  t.match((await recorder.runs()).runs, [{ toMs: null, movedTo: null }], "taken back, it runs");
});

await t.test("a completed incoming migration is recorded, and a restarted agent that resumes the VM knows of it", async (t) => {
  const { open, ops, bare } = await setUp(t);
  const plain = bare();
  const session = await plain.login();
  session.migrateIn = async (incoming) => {
    await session.define(incoming);
    await session.start(incoming, { paused: true });
    const done = (): Promise<void> => Promise.resolve();
    return { ticket: new Uint8Array(), socketPath: "", complete: done, close: done };
  };
  plain.login = () => Promise.resolve(session);
  const first = await open(plain);
  const immigration = await (await first.driver.login()).migrateIn(spec(2), new Uint8Array());
  t.same(await ops(first.recorder), ["agent"], "not before it is whole");
  await immigration.complete(new Uint8Array());
  const second = await open(plain);
  await (await second.driver.login()).resume(ref(2));
  t.match((await second.recorder.runs()).runs, [{ generation: 2, arrived: true, sawBegin: true }]);
  t.same((await ops(second.recorder)).slice(0, 4), ["agent", "arrived 2", "agent", "begin 2"]);
});

await t.test("a resumed guest is recorded as running, whoever resumed it, and across an agent restart", async (t) => {
  const { open, ops, bare } = await setUp(t);
  const plain = bare();
  const { recorder, driver } = await open(plain);
  const session = await driver.login();
  await session.define(spec(1));
  await session.start(ref(1), { paused: false });
  await session.pause(ref(1));
  await session.resume(ref(1));
  t.same(await ops(recorder), ["agent", "begin 1", "runs 1", "paused 1", "begin 1"], "on record before it goes on");
  await session.pause(ref(1));
  const by = await plain.login();
  await by.resume(ref(1));
  t.same((await ops(recorder)).slice(5), ["paused 1", "runs 1"], "resumed by hand");
  await session.pause(ref(1));
  const after = await open(plain);
  const again = await after.driver.login();
  await again.resume(ref(1));
  const stillThereMs = after.recorder.now().wallMs;
  await again.destroy(ref(1));
  t.same((await ops(after.recorder)).slice(7, 10), ["paused 1", "agent", "begin 1"], "the next agent knows that it stood still");
  const [run] = (await after.recorder.runs()).runs;
  t.ok(run!.toMs! > stillThereMs, "it ended when it was ended, not at a pause");
});
