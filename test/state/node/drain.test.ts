/** A drain is a wish on the node's row: what it changes, and that the node is left as it was found. */
import t from "tap";
import { getGuest } from "../../../src/model/vm/guest.ts";
import type { Command } from "../../../src/state/commands.ts";
import { CommandLog } from "../log.ts";
import { mentions } from "../../support/messages.ts";

function cluster(): CommandLog {
  const log = CommandLog.withNodes(3, { actions: ["migrate"] });
  log.running("v", "n1");
  return log;
}

const drain = (nodeId: string, limitMs = 0): Command => ({ type: "node.drain", nodeId, limitMs, allowRestart: false, parallel: 2 });
const report = (done: boolean, restarted: string[] = []): Command => ({
  type: "node.drain-report",
  nodeId: "n1",
  done,
  blocked: done ? [] : [{ vmId: "v", name: "v", reasons: ["n2: full"] }],
  restarted,
});
const undrain: Command = { type: "node.undrain", nodeId: "n1", why: "ended by alice" };

t.test("nothing is placed on a draining node, and ending the drain restores its state", (t) => {
  for (const disabled of [false, true]) {
    const log = cluster();
    if (disabled) log.ok({ type: "node.enable", nodeId: "n1", enabled: false });
    log.ok(drain("n1"));
    t.match(log.state.nodes.get("n1"), { state: "draining", drain: { parallel: 2, done: false } });
    log.create("w");
    t.match(log.place("w", "n1").refused, [{ code: "node-not-ready" }]);
    t.match(log.refused({ type: "node.enable", nodeId: "n1", enabled: true }), { code: "node-not-ready", reason: mentions("draining") });
    log.ok(report(false));
    t.match(log.state.nodes.get("n1")?.drain?.blocked, [{ name: "v" }]);
    log.ok(report(true));
    t.equal(log.state.nodes.get("n1")?.state, "maintenance");
    log.hello("n1", { actions: ["migrate"] });
    t.equal(log.state.nodes.get("n1")?.state, "maintenance", "a restart of its agent changes nothing");
    log.ok(undrain);
    t.match(log.state.nodes.get("n1"), { state: disabled ? "disabled" : "ready", drain: undefined, restarting: undefined });
    t.same(log.ok(undrain), { ids: ["n1"] });
  }
  t.end();
});

t.test("a draining node that becomes unreachable resumes the drain when it returns", (t) => {
  const log = cluster();
  log.ok(drain("n1"));
  log.ok({ type: "node.suspect", nodeId: "n1", silentMs: 1_500 });
  t.equal(log.state.nodes.get("n1")?.state, "unreachable");
  log.ok({ type: "node.alive", nodeId: "n1" });
  t.equal(log.state.nodes.get("n1")?.state, "draining");
  log.ok({ type: "node.suspect", nodeId: "n1", silentMs: 1_500 });
  log.ok(undrain);
  t.equal(log.state.nodes.get("n1")?.state, "unreachable", "the end of a drain makes nobody alive");
  t.match(log.refused(drain("n1")), { code: "node-not-ready", reason: mentions("unreachable") });
  t.end();
});

t.test("ending a drain aborts its migrations, but still restarts the VMs that it shut down", (t) => {
  const log = cluster();
  log.running("w", "n1");
  log.ok({ ...drain("n1"), allowRestart: true } as Command);
  log.ok({ type: "vm.migrate", vmId: "v", nodeId: "n2", generation: log.vm("v").claim?.generation ?? 0, why: "drain of n1" });
  log.ok({ type: "node.evict", nodeId: "n1", vmId: "w" });
  log.ok(undrain);
  t.match(log.vm("v"), { state: "migrating", claim: { nodeId: "n1" }, migration: { phase: "aborting" } });
  t.same(log.state.nodes.get("n1")?.restarting, ["w"]);
  log.ok(report(false, ["w"]));
  t.equal(log.state.nodes.get("n1")?.restarting, undefined);
  t.end();
});

t.test("a drain's shutdown that is cancelled after the guest was asked is still followed by a start", async (t) => {
  const log = cluster();
  log.ok({ ...drain("n1"), allowRestart: true } as Command);
  log.ok({ type: "node.evict", nodeId: "n1", vmId: "v" });
  log.done("v", "shutdown");
  log.ok(undrain);
  log.ok({ type: "task.cancel", taskId: log.head("v").id });
  t.ok(getGuest(log.vm("v")).shutdownTimedOutAtMs, "which keeps it on the node's list of VMs to start");
});

t.test("a drain is refused with invalid options, or if no other node is ready", (t) => {
  const log = cluster();
  t.match(log.refused({ ...drain("n1"), parallel: 0 } as Command), { kind: "invalid" });
  t.match(log.refused(drain("n1", -1)), { kind: "invalid" });
  log.ok({ type: "node.enable", nodeId: "n2", enabled: false });
  log.ok({ type: "node.enable", nodeId: "n3", enabled: false });
  t.match(log.refused(drain("n1")), { code: "no-other-node" });
  t.end();
});
