/** A frozen state stays as it was, and shares the tables that have not changed. */
import t from "tap";
import { cachePerView } from "../../src/model/frozen-view.ts";
import type { View } from "../../src/model/view.ts";
import { freezeState } from "../../src/state/freeze.ts";
import { CommandLog } from "./log.ts";

t.test("later commands change neither its rows nor its indexes", async (t) => {
  const log = CommandLog.withNodes(2);
  log.running("a", "n1");
  const { index } = log.state;
  const frozen = freezeState(log.state);
  log.running("b", "n1");
  t.same([frozen.index, [...frozen.vms.keys()], [...frozen.vmIdByName.keys()]], [index, ["a"], ["a"]]);
  t.same([[...frozen.claimsByNode.get("n1")!], frozen.usage.nodes.get("n1")?.vms], [["a"], 1]);
  t.equal(freezeState(frozen), frozen);
});

t.test("only a table that was written is copied again", async (t) => {
  const log = CommandLog.withNodes(2);
  const first = freezeState(log.state);
  log.running("a", "n1");
  const second = freezeState(log.state);
  t.same([second.users === first.users, second.users === log.state.users, [...second.vms.keys()]], [true, false, ["a"]]);
});

t.test("the readers of one version share what they compute, and those of a later or derived view do not", async (t) => {
  const log = CommandLog.withNodes(2);
  const { state } = log;
  const listVms = cachePerView((view) => [...view.vms.keys()]);
  const first = freezeState(state);
  t.equal(listVms(freezeState(state)), listVms(first));
  t.same(listVms(state), []);
  log.running("a", "n1");
  const second = freezeState(state);
  t.same([first, second, state, { ...(second as View), vms: new Map() }].map(listVms), [[], ["a"], ["a"], []]);
  // As a dry run writes to its copy.
  state.write({ table: "vms", key: "a", row: null });
  t.same(listVms(freezeState(state)), []);
});
