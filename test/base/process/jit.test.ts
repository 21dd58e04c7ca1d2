/** Deferred optimization, checked against V8's optimization status. */
import { setFlagsFromString } from "node:v8";
import { runInThisContext } from "node:vm";
import t from "tap";
import { deferOptimization } from "../../../src/base/process/jit.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";

setFlagsFromString("--allow-natives-syntax");
/** Bits of `%GetOptimizationStatus`: by any of the optimizing compilers. */
const OPTIMIZED = 1 << 3;
const statusOf = runInThisContext("(f) => %GetOptimizationStatus(f)") as (f: unknown) => number;
const isOptimized = (f: unknown): boolean => (statusOf(f) & OPTIMIZED) !== 0;

type Sum = (a: number, b: number) => number;
/** From a text of its own each, for V8 knows a text again. */
const newSum = (factor: number): Sum => runInThisContext(`(a, b) => a * ${factor} + b`) as Sum;

/** Several times as often as either compiler wants, with time for them to hand over what they made. */
async function use(sum: Sum): Promise<void> {
  for (let turn = 0; turn < 500; turn++) {
    for (let i = 0; i < 1_000; i++) sum(i, turn);
    await new Promise(setImmediate);
  }
}

t.test("optimization is deferred for a while, and hot code is optimized afterward", async (t) => {
  const clock = new ManualClock();
  const before = newSum(31);
  const meanwhile = newSum(37);
  while (!isOptimized(before)) await use(before);

  deferOptimization(clock, 500);
  await use(meanwhile);
  t.notOk(isOptimized(meanwhile));
  t.ok(isOptimized(before), "what was fast stays so");

  clock.advance(400);
  deferOptimization(clock, 500);
  clock.advance(499);
  await use(meanwhile);
  t.notOk(isOptimized(meanwhile), "the second time counts from then on");
  clock.advance(1);
  while (!isOptimized(meanwhile)) await use(meanwhile);
  t.pass("optimized");
});
