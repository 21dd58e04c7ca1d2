import t from "tap";
import { EMPTY_MEMBERSHIP } from "../../../src/model/cluster/membership.ts";
import {
  chooseBase,
  DECIDE_MS,
  findReasonToGiveUp,
  GIVE_UP_MS,
  maySwitch,
  type Observation,
  type StopReport,
  type SwitchPhase,
  type SwitchRound,
} from "../../../src/model/upgrade/switch.ts";

function report(peerId: number, voters: number[], appliedIndex: number, lastIndex: number, more: Partial<StopReport> = {}): StopReport {
  const membership = { ...EMPTY_MEMBERSHIP, voters };
  return { nodeId: `n${peerId}`, peerId, appliedIndex, membership, lastIndex, lastChangeIndex: lastIndex, lastTerm: 2, term: 2, ...more };
}

function* combine<T>(choices: readonly T[], count: number): Generator<T[]> {
  if (count === 0) return yield [];
  for (const rest of combine(choices, count - 1)) for (const one of choices) yield [one, ...rest];
}

t.test("a base has every entry that a quorum has, whatever the voters without a report have", async (t) => {
  const kinds = [1, 2, 3].flatMap((last) => [1, last].flatMap((applied) => [true, false].map((reports) => ({ last, applied, reports }))));
  const wrong: unknown[] = [];
  let bases = 0;
  for (const count of [1, 2, 3, 4]) {
    const voters = Array.from({ length: count }, (_, i) => i + 1);
    for (const nodes of combine(kinds, count)) {
      const committed = nodes.map(({ last }) => last).toSorted((a, b) => b - a)[Math.floor(count / 2)]!;
      if (nodes.some(({ applied }) => applied > committed)) continue;
      const reports = nodes.flatMap(({ last, applied, reports: has }, i) => (has ? report(i + 1, voters, applied, last) : []));
      const base = chooseBase(reports);
      if ("problem" in base) continue;
      bases++;
      if (base.index - 1 < committed || reports.length <= count / 2) wrong.push(nodes);
      if (JSON.stringify(chooseBase(reports.toReversed())) !== JSON.stringify(base)) wrong.push(nodes);
    }
  }
  t.same(wrong.slice(0, 1), []);
  t.ok(bases > 1_000);
});

t.test("what only the leader has appended is dropped, and so are empty entries", async (t) => {
  const voters = [1, 2, 3];
  const leader = report(1, voters, 10, 12, { term: 3 });
  t.same(chooseBase([leader, report(2, voters, 9, 10), report(3, voters, 10, 10)]), { sourceId: "n1", index: 11, term: 4 });
  t.match(chooseBase([leader, report(2, voters, 10, 10)]), { problem: /no node has applied/ });
  t.match(chooseBase([report(1, [1], 10, 11, { lastChangeIndex: 10 })]), { index: 11 });
  const joint = { ...EMPTY_MEMBERSHIP, voters, outgoing: [1] };
  t.match(chooseBase(voters.map((id) => report(id, voters, 10, 10, { membership: joint }))), { problem: /being changed/ });
});

/** n4 is a non-voter. */
function round(elapsedMs: number, ...seen: (SwitchPhase | "old" | "unreachable")[]): SwitchRound {
  const nodes = seen.map((_, i) => ({ id: `n${i + 1}`, name: `n${i + 1}`, apiAddress: "", isVoter: i < 3 }));
  const toObservation = (one: (typeof seen)[number]): Observation =>
    one === "old" || one === "unreachable" ? one : { switchId: "s", generation: 1, phase: one, report: null, reason: "its disk is full" };
  return { nodes, elapsedMs, seen: new Map(seen.map((one, i) => [`n${i + 1}`, toObservation(one)])) };
}

t.test("a voter switches when all nodes are prepared in time, or another voter has switched", async (t) => {
  t.ok(maySwitch(round(0, "prepared", "prepared", "prepared", "prepared"), true));
  t.notOk(maySwitch(round(0, "prepared", "prepared", "prepared", "stopped"), true));
  t.notOk(maySwitch(round(DECIDE_MS, "prepared", "prepared", "prepared", "prepared"), true));
  t.ok(maySwitch(round(GIVE_UP_MS, "prepared", "switched", "failed", "unreachable"), true));
  t.notOk(maySwitch(round(0, "prepared", "prepared", "unreachable", "in-use"), true), "a non-voter's word decides nothing");
  t.notOk(maySwitch(round(0, "switched", "switched", "switched", "prepared"), false));
  t.ok(maySwitch(round(0, "in-use", "switched", "switched", "prepared"), false));
});

t.test("a node gives up when another has, but not after a voter has switched", async (t) => {
  t.equal(findReasonToGiveUp(round(0, "prepared", "failed", "old")), "its disk is full");
  t.equal(findReasonToGiveUp(round(0, "prepared", "unreachable", "old")), null);
  t.equal(findReasonToGiveUp(round(20_000, "prepared", "unreachable", "old")), "n3 is running the previous version");
  t.equal(findReasonToGiveUp(round(GIVE_UP_MS + 1, "prepared", "unreachable", "prepared")), "lost contact with n2");
  t.equal(findReasonToGiveUp(round(20_000, "switched", "failed", "old")), null);
});
