/** Feature levels: nothing is proposed that a replica would not know, and a replica that meets it stops. */
import t from "tap";
import { createMaintenanceController } from "../../src/controllers/cluster/maintenance.ts";
import { MIN_LEVEL } from "../../src/model/cluster/feature-level.ts";
import { errorWith } from "../support/messages.ts";
import { type Command, COMMANDS } from "../../src/state/commands.ts";
import { apply } from "../../src/state/apply.ts";
import { checkFeatureLevel, checkProgramLevel, PROGRAM_LEVEL, requireSupportedLevel } from "../../src/state/feature-levels.ts";
import { State } from "../../src/state/state.ts";
import { MemoryStore } from "../support/cluster/memory-store.ts";
import { reconcileAll } from "../support/cluster/controllers.ts";
import { ManualClock } from "../support/fakes/manual-clock.ts";
import { CommandLog, faultOf, joining } from "./log.ts";

t.test("a rolling upgrade enables the next level once all nodes support it, and then locks out the old version", async (t) => {
  const old = MIN_LEVEL;
  const next = MIN_LEVEL + 1;
  t.intercept(COMMANDS["session.end"], "level", { value: next });
  const newCommand: Command = { type: "session.end", id: "s", endsMs: 1 };
  const log = CommandLog.withNodes(2, { level: next });
  const leader = createMaintenanceController(new MemoryStore("n1", log.state), new ManualClock(), next);

  log.join("n3");
  await reconcileAll(leader, 1);
  t.equal(log.state.cluster?.level, old, "a node that has not announced its level holds the cluster back");
  log.hello("n3", { level: old });
  await reconcileAll(leader, 1);
  t.equal(log.state.cluster?.level, old, "and so does one that runs the old version");
  t.equal(log.refused({ type: "level.raise", level: next }).kind, "precondition");
  t.match(log.refused(newCommand), { kind: "precondition", reason: "because of n3" });
  t.match(checkFeatureLevel(log.state, next, "a new field")?.hint, "upgrade roost on n3");

  log.hello("n3", { level: next });
  await reconcileAll(leader, 1);
  await reconcileAll(leader, 1);
  t.equal(log.state.cluster?.level, next, "the leader raises it, but not beyond its own level");
  log.ok(newCommand);
  t.equal(checkFeatureLevel(log.state, next, "a new field"), null);

  const tooOld = new RegExp(`only supports level ${old}`);
  t.throws(() => log.join("n4", { level: old }), tooOld);
  t.throws(() => log.hello("n3", { level: old }), tooOld);
  t.same(
    [old, next, next + 1, next + 2].map((level) => checkProgramLevel(level, next) === null),
    [false, true, true, false],
    "an upgrade neither goes back nor skips a level",
  );
});

t.test("a log or a state at an unsupported level is refused", async (t) => {
  const founding = { type: "cluster.init", clusterId: "c", name: "c", caCertificate: "", caKey: "", node: joining("n1") };
  for (const command of [founding, { ...founding, level: MIN_LEVEL - 1 }]) {
    const envelope = { requestId: "#0.x", origin: "n1", atMs: 1, actor: "", term: 0, command: command as Command };
    t.throws(() => apply(new State(), envelope, { index: 1, term: 1 }), errorWith("older-build", "the log"));
  }
  t.throws(() => requireSupportedLevel({ level: PROGRAM_LEVEL + 1 }, "a checkpoint"), /written by a newer version/);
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
