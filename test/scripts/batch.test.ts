import { join } from "node:path";
import t, { type Test } from "tap";
import { BATCH_COMMAND, groupIntoBatches, splitBatchOutcome } from "../../scripts/tests/batch.ts";
import { runCommand } from "../../scripts/tests/command.ts";
import { judgeTest, type TestVerdict } from "../../scripts/tests/tally.ts";

/** Runs the sources as one batch. Returns the verdict of each, or null if it would have to run again. */
async function judgeBatch(t: Test, sources: string[]): Promise<(TestVerdict | null)[]> {
  const dir = t.testdir(Object.fromEntries(sources.map((source, i) => [`${i}.ts`, `import t from "tap"; ${source}`])));
  const files = sources.map((_, i) => join(dir, `${i}.ts`));
  const options = { cwd: join(import.meta.dirname, "../.."), env: { ...process.env, TAP: "1" }, timeoutMs: 120_000 };
  const passed = splitBatchOutcome(await runCommand([process.execPath, ...BATCH_COMMAND.slice(1), ...files], options));
  return files.map((file) => passed.get(file)).map((outcome) => (outcome === undefined ? null : judgeTest(outcome)));
}

t.test("only files of the same directory share a process", async (t) => {
  const a = "test/api/a";
  const b = "test/api/auth/b";
  const c = "test/cli/c";
  const d = "test/base/d";
  const e = "test/base/e";
  t.same(groupIntoBatches([a, b, c, d, e]), [[a, b], [c], [d], [e]]);
  const many = Array.from({ length: 21 }, (_, i) => `test/api/${i}`);
  t.same(groupIntoBatches(many), [many.slice(0, 20), many.slice(20)]);
});

t.test("each file of a batch is judged by itself", async (t) => {
  const verdicts = await judgeBatch(t, [
    `const missing = "no TPM"; t.test("a", async (t) => t.pass()); t.test("b", { skip: missing }, async () => {});`,
    `t.test("fails", async (t) => t.fail());`,
    `throw new Error("does not load");`,
    `t.pass(); t.teardown(() => Promise.reject(new Error("in the teardown")));`,
    "void t;",
    `await t.test("a", async (t) => t.pass());`,
  ]);
  t.strictSame(verdicts[0], { tally: { passed: 1, failed: 0 }, skipped: ["b (no TPM)"], reason: undefined });
  t.strictSame(verdicts.slice(1, 4), [null, null, null]);
  t.equal(verdicts[4]?.reason, "asserted nothing");
  t.same(verdicts[5]?.tally, { passed: 1, failed: 0 });
});

t.test("no file passes if the process fails outside of them", async (t) => {
  t.strictSame(await judgeBatch(t, ["t.pass();", `t.pass(); process.on("exit", () => process.reallyExit(3));`]), [null, null]);
});
