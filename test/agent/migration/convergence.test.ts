import t from "tap";
import { Convergence } from "../../../src/agent/migration/convergence.ts";

const DEFAULTS = { "vm.migrateDowntimeMs": 300, "vm.migrateMaxDowntimeMs": 2_000, "vm.migrateThrottleTimeoutMs": 60_000 };

/** Polls every second for half an hour, and returns what was done and when. */
function follow(limits: typeof DEFAULTS, throttleAt: (seconds: number) => number): string[] {
  const convergence = new Convergence(limits);
  const steps: string[] = [];
  for (let seconds = 0; seconds < 1_800; seconds++) {
    const step = convergence.observe(throttleAt(seconds), seconds * 1_000);
    if (step.kind === "raise") steps.push(`${seconds} s: ${step.downtimeMs} ms`);
    if (step.kind === "give-up") return [...steps, `${seconds} s: ${step.error.message}`];
  }
  return steps;
}

/** 70% after 50 s, and 90% after 70 s. */
const rising = (seconds: number): number => Math.min(99, 20 + 10 * Math.floor(seconds / 10));

t.test("the downtime doubles up to its limit, and a guest is not held at the highest throttle", async (t) => {
  const steps = follow(DEFAULTS, rising);
  t.strictSame(steps.slice(0, -1), ["50 s: 600 ms", "55 s: 1200 ms", "60 s: 2000 ms"]);
  t.match(steps.at(-1), /^130 s: it did not converge: .* for 1m.*up to 2s.*vm\.migrateMaxDowntimeMs/);
});

t.test("a moderate throttle changes nothing", async (t) => {
  t.strictSame(
    follow(DEFAULTS, () => 60),
    [],
  );
});

t.test("a downtime above the limit is neither raised nor lowered", async (t) => {
  t.match(follow({ ...DEFAULTS, "vm.migrateDowntimeMs": 5_000 }, rising), [/^130 s: .*up to 5s/]);
});

t.test("a reading without the throttle does not restart the time", async (t) => {
  t.match(follow(DEFAULTS, (seconds) => (seconds % 10 === 5 ? 0 : 99)).at(-1), /^60 s: it did not converge/);
});
