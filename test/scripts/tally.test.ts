import t from "tap";
import { type Outcome, runCommand } from "../../scripts/tests/command.ts";
import { summaryLine, failedAssertions, type TestVerdict, judgeTest, filterFailureOutput } from "../../scripts/tests/tally.ts";

const outcome = (stdout: string, ending = "exit 0"): Outcome => ({ stdout, stderr: "", ending, tookMs: 1 });

/** Judges what tap itself prints for a test file. */
async function judge(source: string): Promise<TestVerdict> {
  const command = [process.execPath, "--input-type=module", "-e", `import t from "tap"; ${source}`];
  return judgeTest(await runCommand(command, { cwd: import.meta.dirname, env: { ...process.env, TAP: "1" }, timeoutMs: 120_000 }));
}

t.test("subtests are counted, assertions are not, and skips are named", async (t) => {
  const source = `
    const missing = "no TPM";
    t.test("loop", async (t) => { for (let i = 0; i < 100; i++) t.pass(); });
    t.test("outer", async (t) => {
      await t.test("inner", async (t) => t.pass());
      await t.test("sealing", { skip: missing }, async (t) => t.fail());
    });
    t.test("broken", async (t) => { t.fail(); t.fail(); });`;
  t.strictSame(await judge(source), { tally: { passed: 3, failed: 1 }, skipped: ["sealing (no TPM)"], reason: "1 of 4 failed" });
  const emptyPlan = await judge(`t.test("boot", async (t) => t.plan(0, "not root"));`);
  t.strictSame(emptyPlan, { tally: { passed: 0, failed: 0 }, skipped: ["boot (not root)"], reason: undefined });
  const early = await judge(`t.pass(); t.test("probe", async (t) => t.comment("no QEMU"));`);
  t.same(early.skipped, ["probe (asserted nothing)"]);
});

t.test("a test file is good only if it ended well and asserted something", (t) => {
  const subtest = "ok 1 - a # time=1.5ms\n";
  t.same(
    judgeTest(outcome("ok 1\nok 2\n# { total: 2, pass: 2 }\n")).tally,
    { passed: 1, failed: 0 },
    "a file without subtests is one test",
  );
  t.same(judgeTest(outcome(`${subtest}# { total: 9, pass: 9 }\n`, "exit 1")).tally, { passed: 1, failed: 1 }, "a crash at the very end");
  t.same(
    judgeTest(outcome(`${subtest}# { total: 3, pass: 2, fail: 1 }\n`)).tally,
    { passed: 1, failed: 1 },
    "a failure outside any subtest",
  );
  t.same(judgeTest(outcome(subtest)).reason, "exited without totals");
  t.same(judgeTest(outcome("# { total: 0, pass: 0 }\n")).reason, "asserted nothing");
  t.same(judgeTest(outcome("    # { total: 9, pass: 9 }\n")).reason, "exited without totals", "a subtest's totals are not the file's");
  t.same(judgeTest(outcome("# { total: 9, pass: 9 }\n", "timed out after 120 s")).tally.failed, 1);
  t.end();
});

t.test("failure output omits passing assertions", (t) => {
  t.equal(
    filterFailureOutput("# Subtest: a\n    ok 1 - x\n    not ok 2 - y\n      ---\n      at: z\n    1..2\nnot ok 1 - a\n"),
    "# Subtest: a\n    not ok 2 - y\n      ---\n      at: z\nnot ok 1 - a\n",
  );
  t.end();
});

t.test("the innermost failed assertions are listed by name", (t) => {
  const inner = "    ok 1 - x\n    not ok 2 - y # time=3.1ms\n    not ok 3 - z\nnot ok 1 - a # time=4ms\n";
  t.same(failedAssertions(`${inner}not ok 2 - threw before any assertion\n`), ["y", "z", "threw before any assertion"]);
  t.same(failedAssertions("ok 1 - x\n"), []);
  t.end();
});

t.test("the summary line counts passed and failed tests", (t) => {
  t.equal(summaryLine({ passed: 12, failed: 3 }), "12 passed, 3 failed");
  t.end();
});

t.test("each way in which a command can end is distinguished", async (t) => {
  const run = async (source: string, timeoutMs = 30_000): Promise<Outcome> =>
    runCommand([process.execPath, "-e", source], { cwd: ".", env: process.env, timeoutMs });
  t.match(await run("console.log('out'); console.error('err')"), { ending: "exit 0", stdout: "out\n", stderr: "err\n" });
  t.equal((await run("process.exit(3)")).ending, "exit 3");
  t.equal((await run("process.kill(process.pid, 'SIGKILL')")).ending, "killed by SIGKILL");
  t.equal((await run("setInterval(() => {}, 1000)", 300)).ending, "timed out after 0.3 s");
  t.match((await runCommand(["no-such-program"], { cwd: ".", env: {}, timeoutMs: 1000 })).ending, "exit 127");
});
