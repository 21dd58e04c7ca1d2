import { setImmediate as nextTurn } from "node:timers/promises";
import t from "tap";
import { runCommand } from "../../scripts/tests/command.ts";
import { atIdlePriority, isSlow, type Job, type Lane, parseLane, runJobs } from "../../scripts/tests/schedule.ts";

/** Runs jobs named for their lane (`e1`, `b1`, `s1`, and `r1` for a real test in the shared lane) that each take some turns. Returns what was running after each start. */
async function trace(turnsByName: Record<string, number>, cores: number): Promise<string[]> {
  const lanes: Record<string, Lane> = { e: "exclusive", b: "background", s: "shared", r: "shared" };
  const running = new Set<string>();
  const seen: string[] = [];
  const jobs = Object.entries(turnsByName).map(([name, turns]): Job => ({
    lane: lanes[name.charAt(0)]!,
    isReal: name.startsWith("r"),
    async run(priority) {
      const label = priority === "idle" ? `(${name})` : name;
      seen.push([...running.add(label)].join(" "));
      for (let turn = 0; turn < turns; turn++) await nextTurn();
      running.delete(label);
    },
  }));
  await runJobs(jobs, cores);
  return seen;
}

t.test("only idle jobs run beside an exclusive one, and then every core is used", async (t) => {
  t.same(await trace({ r1: 9, r2: 1, e1: 2, e2: 2, b1: 7, b2: 1 }, 2), ["e1", "e1 (b1)", "e1 (b1) (b2)", "(b1) e2", "(b1) r1", "r1 r2"]);
  t.same(await trace({ s1: 1, s2: 1, e1: 5, b1: 1 }, 2), ["e1", "e1 (b1)", "s1", "s1 s2"], "shared jobs wait although a core is free");
  t.same(await trace({ s1: 1, b1: 1 }, 2), ["b1", "b1 s1"], "without exclusive jobs nothing is idle");
  t.same(await trace({ r1: 5, r2: 1, s1: 1, s2: 1 }, 1), ["r1", "r1 s1", "r1 s2", "r2"], "the extra job is never a real one");
});

t.test("a file names its lane", async (t) => {
  t.equal(parseLane("/** A test. */\n", "shared"), "shared");
  t.equal(parseLane("/** A test. */\n// @lane exclusive: measures time\n", "shared"), "exclusive");
  t.throws(() => parseLane("// @lane alone", "shared"), /unknown lane alone/);
});

t.test("a file is slow if it says so, or runs in the background", async (t) => {
  t.same(["/** A test. */\n", "// @slow\n", "// @lane background\n"].map(isSlow), [false, true, true]);
});

t.test("an idle job has the lowest priority", async (t) => {
  t.match(await runCommand(atIdlePriority(["nice"]), { cwd: ".", env: process.env, timeoutMs: 60_000 }), { stdout: "19\n" });
});
