/** The probes folder with real executables, good and bad, and how load is told in steps. */
import { chmod, mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { LoadMeter, quantize } from "../../../src/agent/node/load.ts";
import { ProbeRunner, runProbes } from "../../../src/agent/node/custom-probes.ts";

async function folderOf(test: { teardown(fn: () => unknown): void }, scripts: Record<string, string>, mode = 0o755): Promise<string> {
  const folder = await mkdtemp(join(tmpdir(), "roost-probes-"));
  test.teardown(() => rm(folder, { recursive: true, force: true }));
  for (const [name, text] of Object.entries(scripts)) {
    await writeFile(join(folder, name), `#!/bin/sh\n${text}\n`);
    await chmod(join(folder, name), mode);
  }
  return folder;
}

t.test("values from all probes are merged and sorted, and comments and empty lines are skipped", async (t) => {
  const folder = await folderOf(t, { gpu: "echo GPUS=2; echo; echo '# no value'; echo ' MODEL=A 100 '", rack: "echo RACK=r1=x" });
  t.same(await runProbes(folder), { values: { GPUS: "2", MODEL: "A 100", RACK: "r1=x" }, problems: [] });
  t.same(Object.keys((await runProbes(folder)).values), ["GPUS", "MODEL", "RACK"]);
});

t.test("a directory that cannot be read is a problem, and a missing one is not", async (t) => {
  const folder = await folderOf(t, { file: "" });
  t.same((await runProbes(join(folder, "missing"))).problems, []);
  t.match((await runProbes(join(folder, "file"))).problems, [/ENOTDIR/]);
});

t.test("bad lines and failed probes are reported, and the other values are kept", async (t) => {
  const folder = await folderOf(t, {
    a: "echo GOOD=1; echo what is this; echo 9X=1; echo LONG=$(head -c 300 /dev/zero | tr '\\0' x)",
    b: "echo GOOD=2",
    c: "echo LOST=1; echo no driver >&2; exit 3",
    d: "kill -9 $$",
  });
  const { values, problems } = await runProbes(folder);
  t.same(values, { GOOD: "1" });
  t.same(problems, [
    'a: line 2 is not KEY=VALUE: "what is this"',
    'a: line 3 is not KEY=VALUE: "9X=1"',
    "a: line 4: the value of LONG is longer than 255 characters",
    "b: line 1: GOOD was already set by a",
    "c exited with code 3: no driver",
    "d was killed by SIGKILL",
  ]);
});

t.test("a probe that exceeds its time or size limit is killed with its children", async (t) => {
  const folder = await folderOf(t, { big: "while :; do echo AAAAAAAAAAAAAAAAAAAAAAAAAAAAAA; done", slow: "sleep 1000 & echo X=1; wait" });
  const { values, problems } = await runProbes(folder, { timeoutMs: 300, bytes: 4_096 });
  t.same(values, {});
  t.same(problems, ["big produced more than 4 KiB of output", "slow timed out after 300ms"]);
});

t.test("only executables that nobody else can write to run, and a missing directory means no probes", async (t) => {
  const loose = await folderOf(t, { open: "echo X=1" }, 0o777);
  t.same(await runProbes(loose), {
    values: {},
    problems: ["open: not run because it is writable by other users; fix that with `chmod go-w`"],
  });
  t.same(await runProbes(await folderOf(t, { notes: "echo X=1" }, 0o644)), { values: {}, problems: [] });
  t.same(await runProbes("/nowhere/at/all"), { values: {}, problems: [] });
  const broken = await folderOf(t, {});
  await writeFile(join(broken, "x"), "#!/no/such/shell\n");
  await chmod(join(broken, "x"), 0o755);
  t.match((await runProbes(broken)).problems, [/^x failed to start: /]);
});

t.test("each change of a probe's values triggers a notification", async (t) => {
  const folder = await folderOf(t, { gpu: "echo GPUS=2" });
  let notifications = 0;
  const probes = new ProbeRunner(folder, { changed: () => notifications++ });
  await probes.reconcile();
  await probes.reconcile();
  t.same([probes.current.values, notifications], [{ GPUS: "2" }, 1]);
  await writeFile(join(folder, "gpu"), "#!/bin/sh\necho GPUS=3\n");
  await probes.reconcile();
  t.same([probes.current.values, notifications], [{ GPUS: "3" }, 2]);
});

t.test("the load is reported in whole steps", async (t) => {
  t.equal(quantize(14, 10, undefined), 10);
  t.equal(quantize(19, 10, 10), 10, "nine away is not a step");
  t.equal(quantize(21, 10, 10), 20);
  const folder = await folderOf(t, {});
  await mkdir(join(folder, "proc"));
  await writeFile(join(folder, "proc/meminfo"), "MemTotal:       16777216 kB\nMemAvailable:    8000000 kB\n");
  // 8,000,000 kB are 7812.5 MiB; a step of 16 GiB is 1 GiB: 8 of them.
  t.match(await new LoadMeter().sample(16_384, folder), { freeMemoryMib: 8_192 });
  t.equal(await new LoadMeter().sample(16_384, join(folder, "none")), null);
});
