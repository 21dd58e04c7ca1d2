/** What follows when a VM ends without anybody having asked the cluster for it, by who ended it. */
import t from "tap";
import type { GoneCause, VmObservation } from "../../../src/state/vm/commands.ts";
import { CommandLog } from "../log.ts";

const HA_OFF = { ha: { enabled: false, priority: 0, onQuorumLoss: "stop" } } as const;

function cluster(): CommandLog {
  const log = CommandLog.withNodes(2);
  return log;
}

/** It runs for so long, ends, and is placed again as soon as it may be. @returns how long it had to wait for that, ms. */
function endAfter(log: CommandLog, ranMs: number, cause: GoneCause): number {
  log.nowMs += ranMs;
  log.report("v", { kind: "gone", cause, detail: "" });
  const waitMs = Math.max(0, log.vm("v").retryAtMs - log.nowMs);
  log.nowMs += waitMs;
  log.place("v", "n1");
  log.done("v", "power-on");
  return waitMs;
}

t.test("with restart: always, a guest that keeps powering off is restarted indefinitely, with backoff", (t) => {
  const log = cluster();
  log.running("v", "n1", { restart: "always" });
  const waits = Array.from({ length: 12 }, () => endAfter(log, 5_000, "shutdown"));
  // At once, then 1 s × 2^(n−2), at most 5 minutes.
  t.same(
    waits,
    [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300].map((s) => s * 1_000),
  );
  t.match(log.vm("v"), { state: "running", failures: 0, desired: { power: "on" } });
  t.equal(endAfter(log, 60_001, "shutdown"), 0, "after a good run it starts at once");
  t.equal(endAfter(log, 5_000, "shutdown"), 1_000, "and the count begins anew");

  log.nowMs += 5_000;
  log.report("v", { kind: "gone", cause: "shutdown", detail: "" });
  t.match(log.vm("v"), { state: "pending", reason: { code: "ended-soon", values: { why: { code: "guest-shut-down" }, times: 3 } } });
  log.ok({ type: "vm.desire", vmId: "v", action: "shutdown", nodeId: null });
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  t.match(log.vm("v"), { state: "pending", retryAtMs: 0, endedSoon: undefined }, "a start by hand waits for nothing");
  t.end();
});

t.test("an HA-protected VM that its host terminated is restarted, whatever its restart policy", (t) => {
  const log = cluster();
  log.running("v", "n1", { restart: "never" });
  log.nowMs += 100_000;
  log.report("v", { kind: "gone", cause: "host", detail: "its hypervisor process was told to end" });
  t.match(
    log.vm("v"),
    { state: "recovering", claim: null, desired: { power: "on" }, retryAtMs: log.nowMs },
    "under HA: at once, whatever its policy",
  );
  t.match(log.vm("v").reason, { code: "terminated-by-host", values: { detail: "its hypervisor process was told to end" } });
  t.match(log.vm("v").failover, { fromNodeId: "n1", proof: { kind: "release", nodeId: "n1" } });

  for (const [restart, state] of [
    ["never", "stopped"],
    ["on-failure", "pending"],
    ["always", "pending"],
  ] as const) {
    const alone = cluster();
    alone.running("v", "n1", { restart, ...HA_OFF });
    alone.nowMs += 100_000;
    alone.report("v", { kind: "gone", cause: "host", detail: "" });
    t.match(
      alone.vm("v"),
      { state, desired: { power: state === "stopped" ? "off" : "on" }, failures: 0 },
      `without HA, restart: ${restart}`,
    );
  }
  t.end();
});

t.test("a VM that hosts terminate repeatedly is restarted with backoff, and never marked as failed", (t) => {
  const log = cluster();
  log.running("v", "n1");
  const waits = Array.from({ length: 8 }, () => endAfter(log, 1_000, "host"));
  t.same(
    waits,
    [0, 1, 2, 4, 8, 16, 32, 64].map((s) => s * 1_000),
  );
  t.match(log.vm("v"), { state: "running", failures: 0 });
  t.end();
});

t.test("a guest that shuts down after its task timed out stays off, unless the user has asked otherwise since", (t) => {
  const givenUp = (failing: "shutdown" | "wait-for-power-off" = "wait-for-power-off", code = "timeout"): CommandLog => {
    const log = cluster();
    log.running("v", "n1", { restart: "always" });
    log.ok({ type: "vm.desire", vmId: "v", action: "shutdown", nodeId: null });
    if (failing === "wait-for-power-off") log.done("v", "shutdown");
    t.equal(log.sent("v"), failing);
    log.fails("v", code, "the guest did not shut down");
    t.match(log.vm("v"), { state: "running", desired: { power: "on" } });
    log.nowMs += 30_000;
    return log;
  };
  for (const cause of ["shutdown", "host"] as const) {
    const log = givenUp();
    log.report("v", { kind: "gone", cause, detail: "" });
    t.match(log.vm("v"), { state: "stopped", desired: { power: "off" }, claim: null }, cause);
  }
  const cut = givenUp();
  cut.report("v", { kind: "gone", cause: "host-reset", detail: "" });
  t.match(cut.vm("v"), { state: "pending", desired: { power: "on" } }, "a power cut is not the guest's answer");
  for (const action of ["start", "restart", "force-restart"] as const) {
    const log = givenUp();
    log.ok({ type: "vm.desire", vmId: "v", action, nodeId: null });
    log.report("v", { kind: "gone", cause: "shutdown", detail: "" });
    t.match(log.vm("v"), { state: "pending", desired: { power: "on" } }, `after ${action}`);
  }
  const unanswered = givenUp("shutdown");
  unanswered.report("v", { kind: "gone", cause: "host", detail: "" });
  t.equal(unanswered.vm("v").state, "stopped", "a hypervisor that did not answer in time may have asked the guest");
  const refused = givenUp("shutdown", "broken");
  refused.report("v", { kind: "gone", cause: "host", detail: "" });
  t.equal(refused.vm("v").state, "recovering", "one that refused has not");

  const old = givenUp();
  old.nowMs += 86_400_000;
  old.report("v", { kind: "gone", cause: "host", detail: "" });
  t.equal(old.vm("v").state, "recovering", "a day later, it is no answer to that request");

  const crashed = givenUp();
  crashed.report("v", { kind: "gone", cause: "crashed", detail: "" });
  t.equal(crashed.vm("v").state, "pending", "a crash is no obedience");
  t.end();
});

/** Its node goes silent and is fenced, and it is placed on n2. */
function startFailover(): CommandLog {
  const log = cluster();
  log.running("v", "n1");
  log.ok({ type: "node.suspect", nodeId: "n1", silentMs: 1_500 });
  log.ok({ type: "node.fence", nodeId: "n1", proof: { kind: "operator", nodeId: "n1", user: "root" } });
  log.place("v", "n2");
  return log;
}

t.test("a failover counts from the last heartbeat, and remains one after a failed start", async (t) => {
  const log = startFailover();
  t.equal(log.vm("v").failover?.lastHeartbeatMs, log.state.nodes.get("n1")?.silence?.sinceMs);
  log.report("v", { kind: "gone", cause: "failed", detail: "" });
  t.match(log.vm("v"), { state: "recovering", failures: 1 });
});

t.test("a failover ends if the VM is stopped before it runs", async (t) => {
  const log = startFailover();
  log.report("v", { kind: "gone", cause: "failed", detail: "" });
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  t.match(log.vm("v"), { state: "stopped" });
  t.equal(log.vm("v").failover, null);
});

t.test("a guest that is reset is no longer quiesced", async (t) => {
  const log = cluster();
  log.running("v", "n1");
  log.ok({ type: "guest.quiesce", vmId: "v", forMs: 20_000 });
  log.ok({ type: "vm.desire", vmId: "v", action: "force-restart", nodeId: null });
  log.done("v", "reset");
  t.equal(log.vm("v").claim?.guest?.quiesced, undefined);
});

t.test("failures from before a stable run do not count against a failover", async (t) => {
  const log = cluster();
  log.running("v", "n1");
  for (let crash = 1; crash <= 5; crash++) endAfter(log, 5_000, "crashed");
  t.equal(log.vm("v").failures, 5, "one less than `ha.maxFailures`");
  log.nowMs += 3_600_000;
  log.suspect("n1");
  log.expire("n1");
  log.place("v", "n2");
  log.report("v", { kind: "gone", cause: "failed", detail: "" });
  t.match(log.vm("v"), { state: "recovering", failures: 1 });
});

t.test("a VM fails over if the node that was requested for it fails during its start", async (t) => {
  const log = cluster();
  log.create("v", {}, "off");
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: "n1" });
  log.place("v", "n1");
  log.suspect("n1");
  log.expire("n1");
  t.equal(log.vm("v").desired.nodeId, null);
  log.place("v", "n2");
  t.equal(log.vm("v").claim?.nodeId, "n2");
});

t.test("power cuts never mark a VM as failed", async (t) => {
  for (const changes of [{}, HA_OFF, { restart: "never" }] as const) {
    const log = cluster();
    log.running("v", "n1", changes);
    for (let i = 0; i < 8; i++) endAfter(log, 5_000, "host-reset");
    t.match(log.vm("v"), { state: "running", failures: 0 });
  }
  const log = cluster();
  log.running("v", "n1", { ...HA_OFF, restart: "never" });
  log.report("v", { kind: "gone", cause: "host-reset", detail: "" });
  t.equal(log.vm("v").state, "stopped");
});

t.test("a guest that has run well before its disk began to fail starts with no earlier failures counted", async (t) => {
  const log = cluster();
  log.running("v", "n1");
  for (let incident = 0; incident < 10; incident++) {
    log.nowMs += 86_400_000;
    const paused: VmObservation = { kind: "paused", trouble: { cause: "io-error", disks: [] } };
    for (const observed of [paused, { kind: "running" }, paused] as const) log.report("v", observed);
    endAfter(log, 1_000, "crashed");
  }
  t.match(log.vm("v"), { state: "running", failures: 1 });
});

for (const ending of ["times out", "is cancelled"])
  t.test(`after a cancelled cluster shutdown, a guest starts again although its stop ${ending} before it obeys`, async (t) => {
    const log = cluster();
    log.running("v", "n1");
    const leader = { actor: "leader:n1" };
    log.ok({ type: "cluster.shutdown", limitMs: 600_000 });
    log.ok({ type: "vm.desire", vmId: "v", action: "shutdown", nodeId: null }, leader);
    log.done("v", "shutdown");
    log.send("v");
    log.ok({ type: "cluster.start" });
    if (ending === "times out") log.fails("v", "timeout");
    else log.ok({ type: "task.cancel", taskId: log.head("v").id });
    log.ok({ type: "cluster.started", vms: ["v"] }, leader);
    log.report("v", { kind: "gone", cause: "shutdown", detail: "" });
    t.match(log.vm("v"), { state: "pending", desired: { power: "on" }, booking: { nodeId: "n1" }, deferredPower: undefined });
  });
