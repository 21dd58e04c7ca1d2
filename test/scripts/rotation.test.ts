import t from "tap";
import { CHECKOUT } from "../../scripts/lab/paths.ts";
import { listEntries, toEntry } from "../../scripts/tests/catalog.ts";
import { readLedger, type Result } from "../../scripts/tests/ledger.ts";
import { BUDGET_SECONDS, chooseRotation } from "../../scripts/tests/rotation.ts";

type History = Record<string, [seconds: number, passedOn?: string]>;

function choose(history: History, treeKey = "tree"): string[] {
  const results = Object.entries(history).map(([name, [seconds, passedOn]]): Result => {
    return {
      name,
      key: "old",
      outcome: passedOn === undefined ? "failed" : "passed",
      seconds,
      ...(passedOn && { lastPass: { day: passedOn, seconds } }),
    };
  });
  const entries = [...Object.keys(history), "new.long.test.ts"].map((name) => toEntry(name, ""));
  return chooseRotation(entries, new Map(results.map((result) => [result.name, result])), treeKey).map(({ name }) => name);
}

t.test("it takes what passed longest ago and fits the budget", async (t) => {
  const history: History = {
    "newest.long.test.ts": [20, "2026-03-05"],
    "oldest.long.test.ts": [BUDGET_SECONDS - 30, "2026-03-01"],
    "too-long.long.test.ts": [31, "2026-03-02"],
    "small.bench.ts": [15, "2026-03-03"],
  };
  t.same(choose(history), ["oldest.long.test.ts", "small.bench.ts"]);
});

t.test("it never takes an emulated test, a test of the default run, or one that has never passed", async (t) => {
  t.same(choose({ "a.emulated.test.ts": [1, "2026-03-01"], "b.real.test.ts": [1, "2026-03-01"], "c.long.test.ts": [1] }), []);
});

t.test("the tree decides among the files of one day", async (t) => {
  const history: History = Object.fromEntries(["a", "b", "c"].map((name) => [`${name}.long.test.ts`, [BUDGET_SECONDS, "2026-03-01"]]));
  const choices = Array.from({ length: 50 }, (_, i) => choose(history, String(i)));
  t.same(choose(history, "7"), choices[7]);
  t.same([...new Set(choices.flat())].toSorted(), Object.keys(history));
});

t.test("the committed ledger gives it something to choose", async (t) => {
  t.not(chooseRotation(listEntries(CHECKOUT), readLedger(CHECKOUT), "tree").length, 0);
});
