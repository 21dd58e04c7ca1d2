/** What the record of a hang proves about a guardian. */
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import t from "tap";
import { openBootClock } from "../../../src/agent/keeper/boot-clock.ts";
import { readHang } from "../../../src/agent/self-test/hang.ts";
import { unavailable } from "../../../src/base/errors.ts";
import type { Canary } from "../../../src/controllers/self-test/canary.ts";
import { checkFailover, judgeHang, requestHang } from "../../../src/controllers/self-test/disruptive.ts";
import { STEP_TIMEOUT_MS, type TestRun } from "../../../src/controllers/self-test/run.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";
import { testNode } from "../../support/cluster/builders.ts";
import type { SelfTest } from "../../../src/model/self-test/self-test.ts";
import type { ProbeNodeResponse__Output } from "../../../src/gen/roost/v1/internal.ts";

t.test("only a measured reset clears or condemns a guardian", async (t) => {
  const judge = (lateMs: number, { wasReset = true, uncertaintyMs = 30, wasFenced = false } = {}): unknown[] => {
    const found = judgeHang({ wasReset, lateMs, uncertaintyMs }, 250, wasFenced);
    return [typeof found.verdict === "string" ? "passed" : found.verdict.status, found.lateMs];
  };
  t.strictSame(judge(-40), ["passed", null]);
  t.strictSame(judge(220), ["passed", null], "220 + 30 is just within the margin");
  t.strictSame(judge(221), ["failed", undefined], "it may have been on time or late");
  t.strictSame(judge(3_000), ["failed", 3_000], "a watchdog that takes twice its timeout");
  t.strictSame(judge(9_990, { wasReset: false }), ["failed", 9_990]);
  t.strictSame(judge(-40, { wasReset: false }), ["failed", undefined], "the agent was killed");
  t.strictSame(judge(-40, { wasFenced: true }), ["failed", undefined]);
  t.strictSame(judge(-2_500), ["failed", undefined], "somebody pressed the reset button");
});

t.test("the record is read up to the line that the reset has torn", async (t) => {
  const dataDir = t.testdir();
  const read = async (text: string): Promise<unknown> => {
    await writeFile(join(dataDir, "hang-record"), text);
    return await readHang({ dataDir }, { id: "a" } as SelfTest);
  };
  t.same(await read("a earlier-boot\n-100\n-20\n10\n3"), { wasReset: true, lateMs: 10, uncertaintyMs: 80 });
  t.same(await read("a earlier-boot\n-100\n-90\nsurvived\n"), { wasReset: false, lateMs: -90, uncertaintyMs: 20 });
  t.match(await read(`a ${openBootClock().bootId}\n-100\n`), { wasReset: false });
  t.equal(await read("b earlier-boot\n-100\n"), null, "of another test");
  t.equal(await read("a earlier-boot\n"), null, "it has not begun");
});

t.test("a node that hangs before it has responded is still judged by its record", async (t) => {
  const record = { wasReset: true, lateMs: 0, uncertaintyMs: 20 };
  const hangWithoutResponse = async (hang: typeof record | null) => {
    const probe: TestRun["probe"] = async (_, request) => {
      if (request.probe === "hang") throw unavailable("unreachable", "Connection dropped");
      return { hang } as ProbeNodeResponse__Output;
    };
    const readHang = await requestHang({ probe }, testNode("n2", {}));
    return await readHang();
  };
  t.same(await hangWithoutResponse(record), record);
  await t.rejects(hangWithoutResponse(null), /did not reach n2/, "without a record, the request was lost");
});

t.test("a host that is back before its claims expire has not failed the failover", async (t) => {
  const clock = new ManualClock();
  const run = { deps: { clock }, signal: new AbortController().signal };
  const history = [{ state: "running" }, { state: "unknown" }];
  const canary = { node: { name: "n2" }, row: { state: "unknown", generation: 1, failover: null, history } };
  const verdict = checkFailover(run as unknown as TestRun, canary as unknown as Canary, 1);
  await setImmediate();
  Object.assign(canary.row, { state: "running", generation: 2, history: [...history, { state: "pending" }, { state: "running" }] });
  clock.advance(STEP_TIMEOUT_MS / 2);
  t.match(await verdict, { status: "skipped", message: /n2 was back before its claims expired/ });
});
