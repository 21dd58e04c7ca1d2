/** Real detached processes. Time is the test's own. */
import { mkdirSync } from "node:fs";
import t, { type Test } from "tap";
import { waitFor } from "../../../scripts/lab/wait.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { precondition } from "../../../src/base/errors.ts";
import { createProcessLauncher, Services, type ServiceSpec } from "../../../src/base/process/services.ts";

function setUp(t: Test, script: string) {
  const dir = t.testdir();
  const time = { nowMs: 0 };
  const open = (): Services =>
    new Services(`${dir}/run`, createProcessLauncher(`${dir}/log`), { ...systemClock, monotonicMs: () => time.nowMs });
  const spec: ServiceSpec = { name: "roost-test", description: "", command: ["sh", "-c", script] };
  const exited = (): Promise<unknown> => waitFor("its exit", async () => (await open().list("roost-")).length === 0, 5_000, { everyMs: 5 });
  return { time, open, spec, exited };
}

await t.test("the next agent finds a service, restarts it, and stops it", async (t) => {
  const { open, spec, exited } = setUp(t, "trap '' TERM; sleep 30");
  const earlier = open();
  const [first, second] = await Promise.all([earlier.ensure(spec), earlier.ensure(spec)]);
  t.equal(second.pid, first.pid, "concurrent calls start one process");
  const services = open();
  t.same(await services.ensure({ ...spec, command: ["true"] }), { pid: first.pid, command: spec.command, problem: null });
  process.kill(-first.pid!, "SIGKILL");
  await exited();
  t.match(await services.ensure(spec), { pid: Number, problem: null, hasExited: true });
  await services.stop(spec.name, 50);
  t.same(await services.list("roost-"), []);
});

await t.test("a process that is running without a record is adopted, and its files are left alone", async (t) => {
  const launcher = { ...createProcessLauncher(t.testdir()), findPid: async () => process.pid };
  const services = new Services(t.testdirName, launcher, systemClock);
  const prepare = () => Promise.reject(precondition("injected", "the disk is in use"));
  t.match(await services.ensure({ name: "roost-test", description: "", command: ["true"], prepare }), { pid: process.pid, problem: null });
});

await t.test("a failing service backs off, and says why", async (t) => {
  const { time, open, spec, exited } = setUp(t, "echo no such disk; exit 1");
  const services = open();
  let starts = 0;
  const ensure = () => services.ensure({ ...spec, prepare: async () => void starts++ });
  await ensure();
  await exited();
  t.match(await ensure(), { pid: null, problem: "it exited: no such disk" });
  time.nowMs += 999;
  await ensure();
  t.equal(starts, 1);
  time.nowMs += 1;
  const { problem } = await services.ensure({
    ...spec,
    prepare: () => Promise.reject(precondition("injected", "it is mounted", "unmount it")),
  });
  t.equal(problem, "it is mounted; unmount it");
});

await t.test("a record that cannot be read does not mean that the service has stopped", async (t) => {
  const { open, spec } = setUp(t, "true");
  mkdirSync(`${t.testdirName}/run/${spec.name}`, { recursive: true });
  await t.rejects(open().list("roost-"), { code: "EISDIR" });
  await t.rejects(open().stop(spec.name, 50), { code: "EISDIR" });
});
