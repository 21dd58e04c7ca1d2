/** Feature levels: nothing is proposed that a replica would not know, and a replica that meets it stops. */
import t from "tap";
import { MIN_LEVEL } from "../../src/model/cluster/feature-level.ts";
import type { Command } from "../../src/state/commands.ts";
import { apply } from "../../src/state/apply.ts";
import { getSettings } from "../../src/model/placement/constraints.ts";
import { defaultSettings } from "../../src/model/settings.ts";
import { listNodesBelowLevel, PROGRAM_LEVEL, requireSupportedLevel, checkCommandLevel } from "../../src/state/feature-levels.ts";
import { State } from "../../src/state/state.ts";
import { CommandLog, faultOf, joining } from "./log.ts";

const ask: Command = { type: "session.end", id: "s", endsMs: 1 };

t.test("the level is raised when every node can apply it, and not before", (t) => {
  const log = CommandLog.withNodes(2, { level: 5 });
  log.join("n3");
  t.same(listNodesBelowLevel(log.state, 5), [{ name: "n3", level: 0 }], "a node that has not said what it can holds it back");
  log.hello("n3");
  t.same(listNodesBelowLevel(log.state, 5), [{ name: "n3", level: 4 }]);
  t.match(log.refused({ type: "level.raise", level: 5 }), { kind: "precondition", reason: "feature level 5 is not supported by n3" });
  t.match(log.refused(ask), {
    kind: "precondition",
    reason: "session.end requires feature level 5, but the cluster is at level 4 because of n3",
  });
  t.match(checkCommandLevel(log.state, "session.end")?.hint, /upgrade roost on n3/);
  log.hello("n3", { level: 5 });
  log.ok({ type: "level.raise", level: 5 });
  t.equal(log.state.cluster?.level, 5);
  log.ok(ask);
  t.equal(log.replayed().cluster?.level, 5);
  t.end();
});

t.test("all parts of the program find the default of a setting that nobody set, at each level", (t) => {
  for (const level of [MIN_LEVEL, PROGRAM_LEVEL]) {
    const log = CommandLog.withNodes(1, { level });
    log.ok({ type: "level.raise", level });
    t.same(getSettings(log.state), defaultSettings());
    log.ok({ type: "setting.update", key: "trash.keepMs", value: 5_000 });
    t.equal(getSettings(log.state)["trash.keepMs"], 5_000);
  }
  t.end();
});

t.test("a program that is too old is refused, new or known", (t) => {
  const log = CommandLog.withNodes(1, { level: 5 });
  log.ok({ type: "level.raise", level: 5 });
  log.ok({ type: "token.create", id: "t", secretHash: "hash", ttlMs: 60_000, uses: 1 });
  t.match(log.refused({ type: "node.join", tokenId: "t", secretHash: "hash", node: joining("n2") }), {
    kind: "precondition",
    reason: "the cluster is at feature level 5, but this version of roost only supports level 4",
  });
  log.ok({ type: "node.join", tokenId: "t", secretHash: "hash", node: { ...joining("n2"), level: 5 } });
  t.throws(() => log.hello("n1", { level: 1 }), /only supports level 1/);
  t.end();
});

t.test("a log, a state or a node below the oldest supported level is refused", (t) => {
  const founding = { type: "cluster.init", clusterId: "c", name: "c", caCertificate: "", caKey: "", node: joining("n1") };
  for (const command of [founding, { ...founding, level: 3 }]) {
    const envelope = { requestId: "#0.x", origin: "n1", atMs: 1, actor: "", term: 0, command: command as Command };
    t.throws(
      () => apply(new State(), envelope, { index: 1, term: 1 }),
      /the log at feature level [13] is not supported \(this version of roost requires level 4/,
    );
  }
  t.throws(() => requireSupportedLevel({ level: 3 }, "a checkpoint"), /a checkpoint at feature level 3/);
  t.throws(() => CommandLog.withNodes(1, { level: 3 }), /only supports level 3/);
  t.end();
});

t.test("an unknown command stops the replica with what to do, and leaves the state as it was", (t) => {
  const log = CommandLog.withNodes(1);
  const envelope = { requestId: `#${log.state.index}.x`, origin: "n1", atMs: 1, actor: "", term: 0 };
  for (const type of ["vm.fly", "constructor"]) {
    t.match(
      faultOf(() => apply(log.state, { ...envelope, command: { type } as unknown as Command }, { index: log.state.index + 1, term: 1 })),
      {
        kind: "unsupported",
        what: new RegExp(`${type}.*this version of roost supports feature level ${PROGRAM_LEVEL} and is too old for the cluster`),
      },
    );
  }
  t.notOk(log.state.requests.has(envelope.requestId));
  t.end();
});
