import { execFile, spawn } from "node:child_process";
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import t from "tap";
import type { KillRecipe } from "../../../src/hypervisor/driver.ts";
import { domainName, processMark } from "../../../src/hypervisor/libvirt/domain-mark.ts";
import { type ProcessScan, ProcessTable } from "../../../src/hypervisor/process/processes.ts";

const folder = mkdtempSync(join(tmpdir(), "roost-processes-"));
t.teardown(() => rmSync(folder, { recursive: true, force: true }));

const ref = { vmId: "0a0b0c0d-0000-4000-8000-00000000920c", generation: 3 };
const recipe: KillRecipe & { kind: "libvirt" } = {
  kind: "libvirt",
  socketPath: "/nonexistent",
  uri: "qemu:///system",
  uuid: ref.vmId,
  processMark: processMark(ref),
};
const ARGV = ["-name", `guest=${domainName(ref, "web")},debug-threads=on`, "-uuid", ref.vmId];

/** A /proc with one emulator, whose files the test sets. */
function fakeProc(name: string): {
  path: string;
  stat(state: string, flags: number, startTicks?: number): void;
  cmdline(text: string): void;
} {
  const path = join(folder, name);
  mkdirSync(join(path, "7", "task", "7"), { recursive: true });
  return {
    path,
    stat: (state, flags, startTicks = 99) =>
      // Fields 3 to 22: state, five ids, flags (9), twelve of no interest, start time.
      writeFileSync(join(path, "7", "stat"), `7 (qemu-system-x86) ${state} 1 1 1 0 -1 ${flags}${" 0".repeat(12)} ${startTicks} 0 0\n`),
    cmdline: (text) => writeFileSync(join(path, "7", "cmdline"), text),
  };
}

/** On a busy machine a command line may take longer to read than one look waits for it. */
async function clearly(table: ProcessTable, first = table.scan()): Promise<ProcessScan> {
  let found = await first;
  while (found.unclear.length > 0) found = await table.scan();
  return found;
}

t.test("concurrent callers share one scan, which starts after their calls", async (t) => {
  const proc = fakeProc("shared");
  proc.stat("S", 0);
  proc.cmdline(`qemu\0${ARGV.join("\0")}\0`);
  const table = new ProcessTable(proc.path);
  const scans = Array.from({ length: 40 }, () => table.scan());
  t.equal(new Set(scans).size, 1);
  await Promise.resolve(); // it has begun: who comes now may have been missed by it
  t.not(table.scan(), scans[0]);
  t.strictSame((await clearly(table, scans[0])).find(recipe), [{ pid: 7, startTicks: "99", argv: ["qemu", ...ARGV] }]);
  t.strictSame((await table.scan()).find({ ...recipe, uuid: "another" }), []);
});

t.test("a known process is still recognized without its command line, until its last thread has exited", async (t) => {
  const proc = fakeProc("dying");
  proc.stat("S", 0);
  proc.cmdline(`qemu\0${ARGV.join("\0")}\0`);
  const table = new ProcessTable(proc.path);
  t.strictSame(table.known(recipe), []);
  await clearly(table);
  proc.cmdline("");
  proc.stat("Z", 4);
  mkdirSync(join(proc.path, "7", "task", "8"));
  t.match(table.known(recipe), [{ pid: 7 }]);
  t.match((await table.scan()).find(recipe), [{ pid: 7 }]);
  const stranger = await new ProcessTable(proc.path).scan();
  t.strictSame([stranger.find(recipe).length, stranger.unclear], [0, [{ pid: 7, startTicks: "99" }]], "never seen: may be anybody's");
  rmSync(join(proc.path, "7", "task", "8"), { recursive: true });
  t.strictSame(table.known(recipe), []);
  t.strictSame((await table.scan()).find(recipe), []);
  t.strictSame((await new ProcessTable(proc.path).scan()).unclear, []);
  proc.stat("S", 0, 100);
  t.strictSame(table.known(recipe), [], "the pid of another process now");
});

t.test("a process is exiting only once all of its threads are", async (t) => {
  const proc = fakeProc("exiting");
  const process = { pid: 7, startTicks: "99" };
  const isExiting = (count: number, ...threads: [state: string, flags: number][]): boolean => {
    // Fields 3 to 22, with the number of threads as field 20.
    const format = (state: string, flags: number): string => `7 (qemu) ${state} 1 1 1 0 -1 ${flags}${" 0".repeat(10)} ${count} 0 99 0 0\n`;
    writeFileSync(join(proc.path, "7", "stat"), format(...threads[0]!));
    for (const [i, thread] of threads.entries()) {
      mkdirSync(join(proc.path, "7", "task", `${7 + i}`), { recursive: true });
      writeFileSync(join(proc.path, "7", "task", `${7 + i}`, "stat"), format(...thread));
    }
    return new ProcessTable(proc.path).isExiting(process);
  };
  t.notOk(isExiting(2, ["Z", 4], ["D", 0]), "one is stuck in a write");
  t.notOk(isExiting(2, ["Z", 4], ["R", 0]), "one has not noticed the signal");
  t.notOk(isExiting(3, ["Z", 4], ["R", 4]), "one is missing from the listing");
  t.ok(isExiting(2, ["Z", 4], ["R", 4]));
});

t.test("a kernel thread that is named like an emulator is ignored", async (t) => {
  const proc = fakeProc("kernel");
  proc.stat("I", 0x20_0000 | 4);
  proc.cmdline("");
  t.strictSame((await new ProcessTable(proc.path).scan()).unclear, []);
});

t.test("an emulator whose command line cannot be read in time is unclear, and is read only once", async (t) => {
  const proc = fakeProc("stuck");
  proc.stat("D", 0);
  const pipe = join(proc.path, "7", "cmdline");
  await promisify(execFile)("mkfifo", [pipe]); // opened for reading it waits for a writer
  const table = new ProcessTable(proc.path);
  t.match((await table.scan()).unclear, [{ pid: 7 }]);
  t.match((await table.scan()).unclear, [{ pid: 7 }]);
  await t.rejects(table.findOrRuleOut(recipe), /cannot tell which VM/, "it could be the one with a deleted disk");
  writeFileSync(pipe, `qemu\0${ARGV.join("\0")}\0`);
  await clearly(table);
  // The one read has it; a second would have waited for another writer.
  rmSync(pipe);
  proc.cmdline(`qemu\0${ARGV.join("\0")}\0`);
  t.match((await table.scan()).find(recipe), [{ pid: 7 }]);
});

t.test("only a process that has ended counts as ended", async (t) => {
  const proc = fakeProc("fault");
  mkdirSync(join(proc.path, "7", "stat"));
  await t.rejects(new ProcessTable(proc.path).scan(), { code: "EISDIR" });
  rmSync(join(proc.path, "7", "stat"), { recursive: true });
  t.strictSame((await new ProcessTable(proc.path).scan()).find(recipe), [], "no such file: ended");
});

t.test("without free descriptors a running VM is not declared gone", async (t) => {
  const emulator = join(folder, "qemu-system-x86");
  copyFileSync("/bin/sh", emulator);
  const child = spawn(emulator, ["-c", "echo up; read line", ...ARGV], { stdio: ["pipe", "pipe", "ignore"] });
  t.teardown(() => child.kill("SIGKILL"));
  await new Promise((resolve) => child.stdout.once("data", resolve));
  const script = join(folder, "full.mjs");
  writeFileSync(
    script,
    `import { closeSync, openSync } from "node:fs";
import { isGone } from ${JSON.stringify(new URL("../../../src/hypervisor/process/kill.ts", import.meta.url).pathname)};
const open = [];
try { for (;;) open.push(openSync("/dev/null")); } catch (error) { if (error.code !== "EMFILE") throw error; }
const free = Number(process.argv[2]);
for (let i = 0; i < free; i++) closeSync(open.pop());
const said = await isGone(${JSON.stringify(recipe)}).catch((error) => error.code);
for (const fd of open) closeSync(fd);
console.log(said);`,
  );
  // With few free ones some reads succeed: an error or the truth, never "gone".
  for (const [free, expected] of [
    ["0", /^EMFILE$/],
    ["1", /^(EMFILE|false)$/],
    ["4", /^(EMFILE|false)$/],
    ["12", /^(EMFILE|false)$/],
    ["50", /^false$/],
  ] as const) {
    const { stdout } = await promisify(execFile)("/bin/sh", [
      "-c",
      'ulimit -n 100; exec "$0" --disable-warning=ExperimentalWarning "$1" "$2"',
      process.execPath,
      script,
      free,
    ]);
    t.match(stdout.trim(), expected, `${free} free`);
  }
});
