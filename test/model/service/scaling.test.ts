import t from "tap";
import { addPeak, computeDemand, decideCount, findHeldScaling, type Peak } from "../../../src/model/service/scaling.ts";
import type { Role, Scaling } from "../../../src/model/service/service.ts";

t.test("the demand is the sum of the load divided by the target", async (t) => {
  const cases: [what: string, values: (number | null)[], current: number, count: number, isPerMember?: false][] = [
    ["grows", [100, 100], 2, 4], // 200 / 50
    ["members that are still booting add nothing", [100, 100], 4, 4],
    ["members that cannot start are given up", [10, 10], 9, 1],
    ["within the tolerance", [55, 55], 2, 2], // 2.2 is 10% above 2
    ["beyond the tolerance", [56, 55], 2, 3],
    ["within the tolerance below", [910], 20, 20, false], // 18.2 of 20
    ["shrinks", [20, 20, 20], 3, 2], // 1.2
    ["a missing value adds nobody", [100, null], 2, 2],
    ["a missing value does not prevent growth", [100, 100, null], 3, 4],
    ["a missing value keeps its member", [5, 5, null, null], 4, 3], // 0.2 + 2
    ["a missing value never grows the role through rounding", [25, null, null], 3, 3],
    ["no values", [null, null], 2, 2],
    ["no sources", [], 3, 3],
    ["another role's missing value may be the whole load", [0, null], 5, 5, false],
    ["from zero", [1], 0, 1, false],
    ["to zero", [0], 3, 0, false],
    ["floating point noise", [0.1 * 500, (0.1 + 0.2) * 500], 1, 4], // 200.00000000000003 / 50
  ];
  for (const [what, values, current, count, isPerMember = true] of cases)
    t.equal(computeDemand({ signal: "metric", target: 50, values, isPerMember }, current).count, count, what);
});

t.test("a role grows at once, and shrinks to the highest demand of the window", async (t) => {
  let peaks: Peak[] = [];
  let current = 2;
  const counts = [2, 9, 3, 5, 1, 1, 1, 1].map((count, minute) => {
    peaks = addPeak(peaks, { atMs: minute * 60_000, count, demands: [] }, 180_000);
    return (current = decideCount({ current, min: 2, max: 8, peaks, held: undefined }).count);
  });
  t.same(counts, [2, 8, 8, 8, 5, 5, 2, 2]);
});

t.test("the autoscaler does not undo a manual change within the window", async (t) => {
  const role = { name: "web", autoscale: { windowMs: 1_000 } } as Role;
  const decide = (from: number, to: number, demand: number, wallMs: number): number => {
    const scalings: Scaling[] = [{ atMs: 10_000, role: "web", from, to, actor: "user:ann", demands: [] }];
    const peaks = [{ atMs: 0, count: demand, demands: [] }];
    return decideCount({ current: to, min: 1, max: 9, peaks, held: findHeldScaling(scalings, role, wallMs) }).count;
  };
  t.equal(decide(2, 5, 1, 10_999), 5);
  t.equal(decide(2, 5, 1, 11_000), 1);
  t.equal(decide(2, 5, 7, 10_001), 7, "it may go further in the same direction");
  t.equal(decide(5, 2, 7, 10_999), 2);
  t.equal(decide(5, 2, 7, 11_000), 7);
  t.equal(decide(5, 2, 7, 0), 7, "a change that is dated far in the future holds nothing");
});
