/** Feature levels: all nodes that apply a log have the same level, and a replica that meets an unknown command stops. */
import t from "tap";
import { errorWith } from "../support/messages.ts";
import type { Command } from "../../src/state/commands.ts";
import { apply } from "../../src/state/apply.ts";
import { PROGRAM_LEVEL } from "../../src/state/feature-levels.ts";
import { requireSupportedLevel } from "../../src/state/migrations/migrations.ts";
import { State } from "../../src/state/state.ts";
import { CommandLog, faultOf, joining } from "./log.ts";

t.test("a node joins and says hello only with the cluster's level", async (t) => {
  const log = CommandLog.withNodes(2);
  for (const level of [PROGRAM_LEVEL - 1, PROGRAM_LEVEL + 1]) {
    const mismatch = new RegExp(`at feature level ${PROGRAM_LEVEL}, but .* only supports level ${level}`);
    t.throws(() => log.join(`new${level}`, { level }), mismatch);
    t.throws(() => log.hello("n2", { level }), mismatch);
  }
});

t.test("a log or a state at an unsupported level is refused", async (t) => {
  const founding = { type: "cluster.init", clusterId: "c", name: "c", caCertificate: "", caKey: "", node: joining("n1") };
  for (const command of [founding, { ...founding, level: 6 }]) {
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
