/** A real program that is kept running. Time is the test's own. */
import { closeSync, existsSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t, { type Test } from "tap";
import { systemClock } from "../../../src/base/clock.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { identifyProcess, readStartTicks } from "../../../src/base/process/pid.ts";
import { SupervisedProcess } from "../../../src/base/process/supervised.ts";
import { waitForProcessExit } from "../../support/real/processes.ts";
import { runUnconfined, UNCONFINED } from "../../support/real/programs.ts";

/** Resolves when `holds`, which something outside of this process brings about. */
async function until(holds: () => boolean): Promise<void> {
  while (!holds()) await new Promise((resolve) => setTimeout(resolve, 5));
}

/** A shell script that runs for as long as it is watched, with the delays that were asked for. */
function watch(t: Test, script: string, folder: string) {
  const delays: number[] = [];
  let next = (): void => {};
  const clock = {
    ...systemClock,
    after(delayMs: number, run: () => void): () => void {
      delays.push(delayMs);
      next = run;
      return () => (next = () => {});
    },
  };
  const pidPath = join(folder, "run", "program.pid");
  const options = { ...UNCONFINED, what: "the test's program", program: "sh", args: ["-c", script], pidPath };
  const program = new SupervisedProcess(options, { clock, log: silentLogger });
  t.teardown(() => program.stop());
  return { program, delays, pidPath, pass: () => next(), pid: () => Number(readFileSync(pidPath, "utf8").split(" ")[0]) };
}

t.test("a process that exits is restarted with backoff, and its exit reason is reported", async (t) => {
  const folder = t.testdir();
  const { program, delays, pass } = watch(t, `echo x >> ${folder}/starts; echo address in use >&2; exit 2`, folder);
  await program.start();
  await until(() => program.problem !== null);
  t.equal(program.problem, "the test's program exited with code 2: address in use");
  for (const times of [2, 3, 4]) {
    pass();
    await until(() => delays.length === times);
  }
  t.same(delays, [1_000, 2_000, 4_000, 8_000]);
  t.equal(readFileSync(join(folder, "starts"), "utf8"), "x\n".repeat(4));
});

t.test("a restart that fails for lack of file descriptors is tried again", async (t) => {
  const { program, delays, pass } = watch(t, "exit 2", t.testdir());
  await program.start();
  await until(() => delays.length === 1);
  const descriptors: number[] = [];
  await runUnconfined("prlimit", ["--pid", String(process.pid), "--nofile=512:"], { timeoutMs: 60_000 });
  t.throws(() => {
    for (;;) descriptors.push(openSync("/dev/null", "r"));
  }, /EMFILE/);
  pass();
  descriptors.forEach((descriptor) => closeSync(descriptor));
  await new Promise(setImmediate);
  t.same(delays, [1_000, 2_000]);
  t.equal(program.problem, "the test's program failed to start: too many open files");
});

t.test("a process reloads on request, and stops together with its children", async (t) => {
  const folder = t.testdir();
  const script = `trap 'touch ${folder}/again' HUP; sleep 1000 & echo $! > ${folder}/inner; while :; do wait; done`;
  const { program, pidPath, pid } = watch(t, script, folder);
  await program.start();
  t.equal(program.problem, null);
  await until(() => existsSync(join(folder, "inner")) && readFileSync(join(folder, "inner"), "utf8") !== "");
  program.reload();
  await until(() => existsSync(join(folder, "again")));
  const both = [pid(), Number(readFileSync(join(folder, "inner"), "utf8"))];
  t.notSame(
    both.map((one) => readStartTicks(one)),
    [null, null],
  );
  await program.stop();
  t.equal(readStartTicks(both[0]!), null);
  await waitForProcessExit(both[1]!);
  t.notOk(existsSync(pidPath));
});

t.test("a process left by a killed agent is stopped first, but an unrelated one with its PID is not", async (t) => {
  const folder = t.testdir({ a: {}, b: {}, c: {} });
  const left = watch(t, "exec sleep 1000", join(folder, "a"));
  await left.program.start();
  const former = left.pid();
  const next = watch(t, "exec sleep 1000", join(folder, "a"));
  await next.program.start();
  t.notSame(next.pid(), former);
  t.equal(identifyProcess(former).identity, null);

  const stranger = watch(t, "exec sleep 1000", join(folder, "b"));
  await stranger.program.start();
  const other = watch(t, "exec sleep 1000", join(folder, "c"));
  await other.program.start();
  await other.program.stop();
  writeFileSync(other.pidPath, `${stranger.pid()} 1\n`);
  await other.program.start();
  t.not(identifyProcess(stranger.pid()).identity, null);

  await other.program.stop();
  writeFileSync(other.pidPath, `${stranger.pid()} another-boot ${readStartTicks(stranger.pid())}\n`);
  await other.program.start();
  t.not(identifyProcess(stranger.pid()).identity, null, "nor is one with its PID and start time, after a reboot");
});
