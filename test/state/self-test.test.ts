/** The record of a self-test: who passes, what a canary may do, and what a late guardian costs. */
import t from "tap";
import { checkExpirable } from "../../src/model/ha/proof.ts";
import { type CheckResult, findSelfTest, listLeftovers } from "../../src/model/self-test/self-test.ts";
import { applyMembership } from "../../src/state/apply.ts";
import type { Command } from "../../src/state/commands.ts";
import { mentions } from "../support/messages.ts";
import { CommandLog, definition } from "./log.ts";

const ID = "0123abcd";
const start = (disruptiveNodeId: string | null = null): Command => ({
  type: "self-test.start",
  id: ID,
  network: null,
  store: null,
  disruptiveNodeId,
});
const advance = (to: Command<"self-test.advance">["to"]): Command => ({ type: "self-test.advance", id: ID, to });
const report = (results: CheckResult[], from = 0): Command => ({ type: "self-test.report", id: ID, from, results });

function result(node: string, check: CheckResult["check"], status: CheckResult["status"], peers: string[] = []): CheckResult {
  return { node, check, status, peers, pool: "", message: "", hint: "" };
}

function drain(log: CommandLog, nodeId: string): void {
  log.ok({ type: "node.drain", nodeId, limitMs: 0, allowRestart: false, parallel: 1 });
  log.ok({ type: "node.drain-report", nodeId, done: true, blocked: [], restarted: [] });
}

function running(log: CommandLog): CommandLog {
  log.ok(start());
  log.ok(advance("running"));
  return log;
}

t.test("a node passes only if a canary ran on it, and no failure involves it", async (t) => {
  const log = running(CommandLog.withNodes(4));
  const disks = ["n1", "n2", "n3"].map((node) => result(node, "disk", "passed"));
  log.ok(report(disks));
  log.ok(report([...disks.slice(1), result("n2", "migration", "failed", ["n3"]), result("n4", "boot", "skipped")], 1));
  t.equal(findSelfTest(log.state)?.results.length, 5, "a repeated result is not added twice");
  log.ok(advance("finished"));
  const passedAtMs = { n1: log.nowMs };
  t.strictSame(findSelfTest(log.state)?.passedAtMs, passedAtMs);
  log.nowMs += 1_000;
  running(log).ok(report(disks));
  t.match(log.refused(start()), { code: "self-test-running" });
  log.ok({ type: "self-test.cancel" });
  t.strictSame(findSelfTest(log.state)?.passedAtMs, passedAtMs, "an incomplete test passes nobody");
  t.match(log.refused(advance("finished")), { code: "self-test-changed" });
  t.match(log.refused({ type: "self-test.cancel" }), { code: "no-self-test" });
});

t.test("only the running test's canaries may run on a drained node, and only they are deleted", async (t) => {
  const log = CommandLog.withNodes(3);
  drain(log, "n3");
  log.create("canary-ffffffff-1-0");
  const create = (name: string, actor = "user:root@n1") =>
    log.apply({ type: "vm.create", vms: [{ id: name, definition: definition(name), hold: false, nodeId: null, power: "on" }] }, { actor })
      .outcome;
  running(log);
  t.match(create(`canary-${ID}-3-0`, "user:tenant"), { ok: false, fault: { kind: "invalid" } });
  create(`canary-${ID}-3-0`);
  t.match(log.place("canary-ffffffff-1-0", "n3").refused, [{ code: "node-not-ready" }]);
  t.same(log.place(`canary-${ID}-3-0`, "n3").ids, [`canary-${ID}-3-0`]);
  t.same(
    listLeftovers(log.state, findSelfTest(log.state)!).map(({ name }) => name),
    [`canary-${ID}-3-0`],
  );
  log.ok(advance("interrupted"));
  t.match(create(`canary-${ID}-1-0`), { ok: false }, "a late one would never be deleted");
  t.match(log.refused(advance("done")), { reason: mentions("leftovers") });
});

t.test("a disruptive test needs a node that nothing depends on", async (t) => {
  const refuse = (prepare: (log: CommandLog) => unknown): unknown => {
    const log = CommandLog.withNodes(3);
    const voters = { voters: [1, 2, 3], outgoing: [], learners: [], learnersNext: [], autoLeave: false };
    applyMembership(log.state, voters, { index: log.state.index + 1, term: log.term });
    drain(log, "n3");
    prepare(log);
    return log.refused(start("n3"));
  };
  const alone = CommandLog.withNodes(1);
  drain(alone, "n1");
  t.match(alone.refused(start("n1")), { reason: mentions("only voter") });
  const foreign = [{ id: "x", name: "legacy", isRunning: true, memoryMib: 1, cpus: 1 }];
  t.match(
    refuse((log) => log.ok({ type: "node.undrain", nodeId: "n3", why: "" })),
    { reason: mentions("it is ready") },
  );
  t.match(
    refuse((log) => log.hello("n3", { foreign })),
    { reason: mentions("legacy") },
  );
  t.match(
    refuse((log) => log.hello("n3", { guardian: null })),
    { reason: mentions("no guardian") },
  );
  t.match(
    refuse((log) => log.ok({ type: "node.suspect", nodeId: "n2", silentMs: 2_000 })),
    { reason: mentions("quorum") },
  );
});

t.test("a late guardian is no proof until it has passed again", async (t) => {
  const log = CommandLog.withNodes(3);
  log.ok({ type: "self-test.judge-guardian", nodeId: "n3", lateMs: 3_000 });
  log.hello("n3");
  t.match(checkExpirable(log.state.nodes.get("n3")!), /3s late/, "a restart does not clear it");
  log.ok({ type: "self-test.judge-guardian", nodeId: "n3", lateMs: null });
  t.equal(checkExpirable(log.state.nodes.get("n3")!), null);
});
