/** Every command that does not move VMs about: what it does, and each way it is refused. */
import t from "tap";
import { PROGRAM_LEVEL } from "../../src/state/feature-levels.ts";
import { applyMembership } from "../../src/state/apply.ts";
import { defaultSettings, SETTING_PROFILES, type Settings, findSettingsConflict } from "../../src/model/settings.ts";
import { formatText } from "../../src/model/messages/format.ts";
import { msg } from "../../src/model/messages/message.ts";
import { mentions } from "../support/messages.ts";
import type { Command } from "../../src/state/commands.ts";
import { CommandLog, definition, diskIn, expiry, fencing, INFO, joining, pool } from "./log.ts";
import { createPool, createToken, deleteResource } from "../support/cluster/commands.ts";

const token = (id: string, uses = 1): Command => createToken(id, { uses });
const join = (tokenId: string, node: ReturnType<typeof joining>, secretHash = "hash"): Command => ({
  type: "node.join",
  tokenId,
  secretHash,
  node,
});

t.test("every other command is refused before cluster.init", (t) => {
  const early: Command[] = [
    { type: "setting.set", key: "ha.claimMs", value: 5_000 },
    token("t"),
    join("t", joining("n2")),
    pool("shared", true),
    { type: "vm.create", vms: [{ id: "v", definition: definition("v"), hold: false, nodeId: null, power: "on" }] },
  ];
  for (const command of early) t.match(new CommandLog().refused(command), { kind: "precondition" }, command.type);
  for (const command of [
    { type: "node.enable", nodeId: "n1", enabled: true },
    { type: "vm.retry", vmId: "v" },
  ] as const) {
    t.match(new CommandLog().refused(command), { kind: "not-found" }, command.type);
  }
  t.end();
});

t.test("cluster.init creates the cluster and its first voter, once", (t) => {
  const log = new CommandLog();
  const init: Command = {
    type: "cluster.init",
    level: PROGRAM_LEVEL,
    clusterId: "c",
    name: "lab",
    caCertificate: "cert",
    caKey: "key",
    node: joining("n1"),
  };
  t.same(log.ok(init), { ids: ["c"], peerId: 1 });
  t.match(log.state.cluster, { id: "c", generation: 1, nextPeerId: 2, nextVmNumber: 1, createdAtMs: log.nowMs });
  t.match(log.state.nodes.get("n1"), { peerId: 1, role: "voter", state: "joining", tokenId: null });
  t.match(log.refused({ ...init, clusterId: "d" }), { kind: "exists", what: "cluster", name: "lab" });
  t.end();
});

t.test("setting.set parses and validates the value", (t) => {
  const log = CommandLog.withNodes(1);
  const update = (key: string, value: string | number): Command => ({ type: "setting.set", key, value }) as Command;
  log.ok(update("ha.claimMs", 6_000));
  t.equal(log.state.cluster?.settings["ha.claimMs"], 6_000);
  log.ok(update("ha.claimMs", "5000"));
  t.equal(log.state.cluster?.settings["ha.claimMs"], 5_000, "text is read as the setting's type");
  t.match(log.events.at(-1), {
    kind: "cluster.setting",
    message: { code: "setting-changed", values: { key: "ha.claimMs", from: 6000, to: 5000 } },
  });
  t.match(log.refused(update("ha.claimMs", "soon")), { kind: "invalid", violations: [{ field: "ha.claimMs" }] });
  t.match(log.refused(update("ha.claimMs", 999)), { kind: "invalid" }, "the minimum is 1000");
  t.match(log.refused(update("no.such", 1)), { kind: "invalid", violations: [{ message: /one of ha\./ }] });
  // 4 × 500 = 2000 > 1999.
  t.match(log.refused(update("ha.claimMs", 1_999)), { kind: "invalid", violations: [{ message: /at least 4 times ha\.heartbeatMs/ }] });
  t.end();
});

t.test("settings.profile validates and applies its settings together", (t) => {
  const log = CommandLog.withNodes(1);
  for (const [profile, { values }] of Object.entries(SETTING_PROFILES)) {
    const settings: Settings = { ...defaultSettings(), ...values };
    t.equal(findSettingsConflict(settings), null, profile);
    // A guardian that looks every 50 ms: the bound on clock rates stays above 3.5 %.
    t.ok((settings["ha.marginMs"] - 50) / settings["ha.claimMs"] > 0.035, `${profile}: its margin bounds clock rates`);
  }
  const aggressive = SETTING_PROFILES["aggressive"]?.values ?? {};
  const apply = (values: Partial<Settings>): Command => ({ type: "settings.profile", profile: "aggressive", values });
  // A claim of 20 s with heartbeats of 5 s: 2000 < 4 × 5000.
  log.ok({ type: "setting.set", key: "ha.claimMs", value: 20_000 });
  log.ok({ type: "setting.set", key: "ha.suspectMs", value: 10_000 });
  log.ok({ type: "setting.set", key: "ha.heartbeatMs", value: 5_000 });
  t.match(log.refused({ type: "setting.set", key: "ha.claimMs", value: 2_000 }), { kind: "invalid" }, "not one by one");
  t.match(log.refused(apply({ "ha.claimMs": 2_000 })), { kind: "invalid", violations: [{ field: "profile" }] });
  t.match(log.refused(apply({ "ha.claimMs": 1 })), { kind: "invalid", violations: [{ field: "ha.claimMs" }] });
  t.same(log.ok(apply(aggressive)).ids, Object.keys(aggressive));
  t.match(log.state.cluster?.settings, aggressive);
  t.equal(log.state.cluster?.longestClaimMs, 20_000, "longer ones stay in force until the leader forgets them");
  t.match(log.events.at(-1), {
    kind: "cluster.setting",
    subjectName: "profile aggressive",
    message: {
      code: "sequence",
      values: {
        parts: [
          { code: "setting-changed" },
          { code: "setting-changed", values: { key: "ha.claimMs", from: 20000, to: 1800 } },
          { code: "setting-changed" },
          { code: "setting-changed" },
          { code: "setting-changed" },
        ],
      },
    },
  });
  t.end();
});

t.test("join tokens are created and revoked", (t) => {
  const log = CommandLog.withNodes(1);
  log.ok(token("t", 2), { actor: "user:alice" });
  t.same(log.state.tokens.get("t"), {
    id: "t",
    secretHash: "hash",
    createdAtMs: log.nowMs,
    expiresAtMs: log.nowMs + 60_000,
    usesLeft: 2,
    createdBy: "user:alice",
    revision: log.state.index,
    scope: { zone: "", voter: "yes" },
  });
  log.ok({ type: "token.delete", id: "t" });
  t.equal(log.state.tokens.size, 0);
  t.match(log.refused({ type: "token.delete", id: "t" }), { kind: "not-found", what: "token" });

  t.test("expired tokens are deleted when a new one is created, and do not count toward the limit", (t) => {
    for (let i = 0; i < 1_000; i++) log.ok(token(`t${i}`));
    t.match(log.refused(token("more")), { kind: "exhausted" });
    log.nowMs += 60_001;
    log.ok(token("fresh"));
    t.same([...log.state.tokens.keys()], ["fresh"]);
    t.end();
  });
  t.end();
});

t.test("node.join uses up a token, and is confirmed or rolled back", (t) => {
  const log = CommandLog.withNodes(1);
  log.ok(token("t", 2));
  t.same(log.ok(join("t", joining("n2"))), { ids: ["n2"], peerId: 2 });
  t.match(log.state.nodes.get("n2"), { state: "joining", role: "none", peerId: 2, tokenId: "t", info: null });
  t.equal(log.state.tokens.get("t")?.usesLeft, 1);

  t.match(log.refused(join("t", { ...joining("n2"), id: "other" })), { kind: "exists", what: "node", name: "n2" });
  t.match(log.refused(join("t", { ...joining("n3"), peerAddress: "n2:2" })), {
    kind: "precondition",
    code: "address-in-use",
    reason: mentions("n2:2", "n2"),
  });
  const unknown = log.refused(join("none", joining("n3")));
  t.same(unknown, log.refused(join("t", joining("n3"), "wrong")), "unknown and wrong look the same from outside");
  t.match(unknown, { kind: "denied", code: "invalid-join-token" });

  log.ok(join("t", joining("n3")));
  t.match(log.refused(join("t", joining("n4"))), { kind: "denied", code: "join-token-used" });

  t.same(log.ok({ type: "node.join-confirm", nodeId: "n2" }), { ids: ["n2"], peerId: 2 });
  t.equal(log.state.nodes.get("n2")?.role, "non-voter");
  t.same(log.ok({ type: "node.join-confirm", nodeId: "n2" }), { ids: ["n2"], peerId: 2 }, "again");
  t.match(log.refused({ type: "node.join-confirm", nodeId: "none" }), { kind: "not-found" });
  t.match(log.refused({ type: "node.join-abort", nodeId: "n2" }), { kind: "precondition", code: "already-joined" });

  log.ok({ type: "node.join-abort", nodeId: "n3" });
  t.notOk(log.state.nodes.has("n3"));
  t.notOk(log.state.nodeIdByName.has("n3"));
  t.equal(log.state.tokens.get("t")?.usesLeft, 1, "the use is given back");
  t.same(log.ok({ type: "node.join-abort", nodeId: "n3" }), { ids: [] }, "again");
  t.equal(log.state.tokens.get("t")?.usesLeft, 1, "and given back once");
  t.same(log.ok(join("t", joining("n3"))).peerId, 4, "a peer id is never given twice");

  log.ok(token("old"));
  log.nowMs += 60_001;
  t.match(log.refused(join("old", joining("n5"))), { kind: "denied", code: "join-token-expired" });
  t.end();
});

t.test("a node can report only for itself", (t) => {
  const log = CommandLog.withNodes(2);
  log.running("v", "n2");
  const generation = log.vm("v").generation;
  const own: Command[] = [
    { type: "node.hello", nodeId: "n2", info: INFO, parkRevision: 0, apiAddress: "x:1", peerAddress: "x:2" },
    { type: "node.info", nodeId: "n2", info: INFO },
    { type: "node.park", nodeId: "n2", durationMs: 1 },
    { type: "vm.report", vmId: "v", nodeId: "n2", generation, observed: { kind: "running" } },
    { type: "task.begin", taskId: "t1", path: "2", attempt: 1, nodeId: "n2", run: "r" },
    { type: "task.progress", taskId: "t1", path: "2", attempt: 1, nodeId: "n2", steps: [], progress: null },
    { type: "task.answer", taskId: "t1", path: "2", attempt: 1, nodeId: "n2", generation, outcome: { ok: true }, steps: [] },
    { type: "vm.report", vmId: "none", nodeId: "n2", generation, observed: { kind: "gone", cause: "crashed", detail: "" } },
  ];
  for (const command of own)
    t.match(log.refused(command, { origin: "n1" }), { kind: "denied", code: "wrong-node", reason: mentions("n1") }, command.type);
  // n1 cannot report under its own name what n2 holds either.
  t.match(log.refused({ type: "vm.report", vmId: "v", nodeId: "n1", generation, observed: { kind: "running" } }), { kind: "precondition" });
  t.end();
});

t.test("node.hello, node.info and node.park update the node's row", (t) => {
  const log = CommandLog.withNodes(1);
  t.match(log.state.nodes.get("n1"), { state: "ready", info: { memoryMib: 4_096 }, parkedMs: 0 });
  log.ok({ type: "node.park", nodeId: "n1", durationMs: 30_000 });
  t.equal(log.state.nodes.get("n1")?.parkedMs, 30_000);
  log.ok({ type: "node.info", nodeId: "n1", info: { ...INFO, memoryMib: 8_192 } });
  t.match(log.state.nodes.get("n1"), { info: { memoryMib: 8_192 }, parkedMs: 30_000 }, "a report does not unpark");
  log.hello("n1");
  t.match(log.state.nodes.get("n1"), { parkedMs: 0, apiAddress: "n1:1" });
  t.match(log.refused({ type: "node.hello", nodeId: "none", info: INFO, parkRevision: 0, apiAddress: "", peerAddress: "" }), {
    kind: "not-found",
  });
  t.match(log.refused({ type: "node.info", nodeId: "none", info: INFO }), { kind: "not-found" });
  t.match(log.refused({ type: "node.park", nodeId: "none", durationMs: 1 }), { kind: "not-found" });
  t.end();
});

t.test("node.enable: a disabled node stays disabled after a restart or an outage", (t) => {
  const log = CommandLog.withNodes(2);
  const enable = (enabled: boolean): Command => ({ type: "node.enable", nodeId: "n2", enabled });
  const state = (): string | undefined => log.state.nodes.get("n2")?.state;
  t.same(log.ok(enable(true)), { ids: ["n2"] }, "is already");
  log.ok(enable(false));
  t.equal(state(), "disabled");
  log.ok(enable(false));
  log.hello("n2");
  t.equal(state(), "disabled", "a restarted agent is still disabled");
  log.suspect("n2");
  t.equal(state(), "unreachable");
  t.match(log.refused(enable(true)), { kind: "precondition", code: "node-not-ready", reason: mentions("n2", "unreachable") });
  log.ok({ type: "node.alive", nodeId: "n2" });
  t.equal(state(), "disabled", "heard of again");
  log.suspect("n2");
  log.expire("n2");
  t.equal(state(), "fenced");
  log.hello("n2");
  t.equal(state(), "disabled", "back from the dead");
  log.ok(enable(true));
  log.suspect("n2");
  log.ok({ type: "node.alive", nodeId: "n2" });
  t.equal(state(), "ready");
  t.match(log.refused({ type: "node.enable", nodeId: "none", enabled: true }), { kind: "not-found" });
  t.end();
});

t.test("node.suspect and node.alive change no claims", (t) => {
  const log = CommandLog.withNodes(2);
  log.running("v", "n2");
  log.suspect("n2");
  t.match(log.state.nodes.get("n2"), { state: "unreachable" });
  t.match(log.vm("v"), { state: "unknown", claim: { nodeId: "n2" }, reason: { code: "node-unreachable", values: { node: "n2" } } });
  const { claimRevision } = log.state.nodes.get("n2")!;
  t.same(log.ok({ type: "node.suspect", nodeId: "n2", silentMs: 9 }), { ids: [] }, "again");
  log.ok({ type: "node.alive", nodeId: "n2" });
  t.match(log.state.nodes.get("n2"), { state: "ready", claimRevision });
  t.equal(log.vm("v").state, "unknown", "until its node says what it sees");
  log.report("v", { kind: "running" });
  t.match(log.vm("v"), { state: "running", reason: null });
  log.ok({ type: "node.alive", nodeId: "n2" });
  t.match(log.refused({ type: "node.suspect", nodeId: "none", silentMs: 1 }), { kind: "not-found" });
  t.match(log.refused({ type: "node.alive", nodeId: "none" }), { kind: "not-found" });
  t.end();
});

t.test("node.expire needs the current term and a guardian, and ends only claims with a deadline", (t) => {
  const log = CommandLog.withNodes(2);
  log.term = 7;
  log.running("ha", "n2");
  log.running("keep", "n2", { ha: { enabled: true, priority: 0, onQuorumLoss: "keep" } });
  log.running("plain", "n2", { ha: { enabled: false, priority: 0, onQuorumLoss: "stop" } });
  log.suspect("n2");
  t.match(log.refused(expiry("n2", 6), { term: 6 }), { kind: "conflict" }, "decided in an older term");
  t.match(log.refused(expiry("n2", 6), { term: 7 }), { kind: "conflict" }, "a proof of an older term");
  t.match(log.refused(expiry("n2", 7), { term: 6 }), { kind: "conflict" }, "proposed in an older term");
  t.match(log.refused(expiry("n2", 7)), { kind: "conflict" }, "bound to no term");
  t.match(log.refused(expiry("none", 7), { term: 7 }), { kind: "not-found" });
  log.expire("n2");
  t.match(log.state.nodes.get("n2"), { state: "fenced", claimRevision: log.state.index });
  t.match(log.vm("ha"), {
    state: "recovering",
    claim: null,
    failover: {
      fromNodeId: "n2",
      toNodeId: null,
      proof: { kind: "expiry" },
      lastHeartbeatMs: 900_000,
      suspectMs: 901_500,
      plannedMs: null,
    },
  });
  for (const id of ["keep", "plain"]) t.match(log.vm(id), { state: "unknown", claim: { nodeId: "n2", deadline: false } }, id);

  t.test("node.expire is refused for a node without a guardian", (t) => {
    const bare = CommandLog.withNodes(2, { guardian: null });
    bare.running("ha", "n2");
    bare.suspect("n2");
    t.match(bare.refused(expiry("n2", 1), { term: 1 }), { kind: "precondition", code: "no-guardian" });
    t.match(bare.vm("ha").claim, { nodeId: "n2" });
    t.end();
  });
  t.end();
});

t.test("node.fence ends all of a node's claims, and is refused while the node responds", (t) => {
  const log = CommandLog.withNodes(2);
  log.running("ha", "n2");
  log.running("plain", "n2", { ha: { enabled: false, priority: 0, onQuorumLoss: "stop" } });
  t.match(log.refused(fencing("n2")), { kind: "precondition", code: "node-responding" });
  log.ok({ type: "node.enable", nodeId: "n2", enabled: false });
  t.match(log.refused(fencing("n2")), { kind: "precondition", code: "node-responding" }, "a disabled node answers, and its VMs run");
  log.suspect("n2");
  log.ok(fencing("n2"));
  t.equal(log.state.nodes.get("n2")?.state, "fenced");
  for (const id of ["ha", "plain"])
    t.match(log.vm(id), { state: "recovering", claim: null, failover: { proof: { kind: "operator", user: "root" } } }, id);
  t.same(log.ok(fencing("n2")), { ids: ["n2"] }, "again");
  t.match(log.refused(fencing("none")), { kind: "not-found" });
  t.end();
});

t.test("after an expiry, claims without a deadline remain until the node is confirmed off", (t) => {
  const log = CommandLog.withNodes(2);
  log.running("plain", "n2", { ha: { enabled: false, priority: 0, onQuorumLoss: "stop" } });
  log.suspect("n2");
  log.expire("n2");
  t.match(log.vm("plain"), { state: "unknown", claim: { nodeId: "n2" } });
  log.ok(fencing("n2"));
  t.match(log.vm("plain"), { state: "recovering", claim: null });
  t.end();
});

t.test("pools are created and deleted, and their names and paths are unique", (t) => {
  const log = CommandLog.withNodes(1);
  t.same(log.ok(pool("shared", true)), { ids: ["p-shared"] });
  t.match(log.state.pools.get("p-shared"), { name: "shared", createdAtMs: log.nowMs, revision: log.state.index });
  t.match(log.refused(pool("shared", true)), { kind: "exists", what: "pool" });
  t.match(log.refused(createPool({ ...pool("b", true).spec, path: "/shared" })), {
    kind: "precondition",
    code: "pool-location-taken",
  });
  t.match(log.refused(deleteResource("pool", "p-none")), { kind: "not-found" });
  log.create("v", { disks: [diskIn("shared")] });
  t.match(log.refused(deleteResource("pool", "p-shared")), { kind: "precondition", code: "in-use", reason: mentions("VM v") });
  log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null });
  log.ok(deleteResource("pool", "p-shared"));
  t.equal(log.state.pools.size + log.state.poolIdByName.size, 0);
  t.end();
});

t.test("Raft's membership is mirrored into the rows", (t) => {
  const log = CommandLog.withNodes(3);
  const at = (): { index: number; term: number } => ({ index: log.state.index + 1, term: 1 });
  const roles = (): unknown[] => [...log.state.nodes.values()].map((node) => node.role);
  t.same(roles(), ["voter", "non-voter", "non-voter"], "confirmed nodes follow");
  const one = applyMembership(log.state, { voters: [1], outgoing: [], learners: [2], learnersNext: [], autoLeave: false }, at());
  t.same(
    [roles(), one.events.map((event) => event.message)],
    [["voter", "learner", "non-voter"], [msg("changed-from-to", { from: "non-voter", to: "learner" })]],
  );
  const two = applyMembership(log.state, { voters: [1, 2, 3], outgoing: [1], learners: [], learnersNext: [], autoLeave: true }, at());
  t.same(roles(), ["voter", "voter", "voter"]);
  t.same(
    two.events.map((event) => [event.kind, event.subjectName, event.message, event.revision]),
    [
      ["node.role", "n2", msg("changed-from-to", { from: "learner", to: "voter" }), log.state.index],
      ["node.role", "n3", msg("changed-from-to", { from: "non-voter", to: "voter" }), log.state.index],
    ],
  );
  applyMembership(log.state, { voters: [2], outgoing: [2, 3], learners: [], learnersNext: [3], autoLeave: true }, at());
  t.same(roles(), ["non-voter", "voter", "voter"], "who is in the outgoing half still votes");
  applyMembership(log.state, { voters: [2], outgoing: [], learners: [3], learnersNext: [], autoLeave: false }, at());
  t.same(roles(), ["non-voter", "voter", "learner"]);
  t.end();
});

t.test("claims.shorten is refused if the term or the setting has changed", (t) => {
  const log = CommandLog.withNodes(1);
  log.ok({ type: "setting.set", key: "ha.claimMs", value: 8_000 });
  log.ok({ type: "setting.set", key: "ha.claimMs", value: 5_000 });
  t.equal(log.state.cluster?.longestClaimMs, 8_000);
  t.match(log.refused({ type: "claims.shorten", claimMs: 5_000 }, { term: log.term + 1 }), { kind: "conflict", code: "leader-changed" });
  t.match(log.refused({ type: "claims.shorten", claimMs: 4_000 }, { term: log.term }), { kind: "conflict", code: "setting-changed" });
  log.ok({ type: "claims.shorten", claimMs: 5_000 }, { term: log.term });
  t.equal(log.state.cluster?.longestClaimMs, 5_000);
  t.end();
});

t.test("node.hello reports once which VMs made the guardian reset the host", (t) => {
  const log = CommandLog.withNodes(1);
  const why = (): string => formatText(log.state.nodes.get("n1")?.stateWhy);
  const back = { bootId: "boot-2", resetFor: ["gone"] };
  log.hello("n1", back);
  t.match(why(), /the guardian reset the host because these VMs or their pending writes could not be stopped in time: gone$/);
  log.hello("n1", back);
  t.notMatch(why(), /reset/, "an agent that starts again in the same boot");
  t.end();
});

t.test("node.hello ends only the park that it knows of, not a later one", (t) => {
  const log = CommandLog.withNodes(1);
  const { parkRevision: before, info } = log.state.nodes.get("n1")!;
  const hello = (parkRevision: number): void => {
    log.ok({ type: "node.hello", nodeId: "n1", info: info!, parkRevision, apiAddress: "n1:1", peerAddress: "n1:2" }, { origin: "n1" });
  };
  log.ok({ type: "node.park", nodeId: "n1", durationMs: 60_000 }, { origin: "n1" });
  hello(before);
  t.equal(log.state.nodes.get("n1")?.parkedMs, 60_000, "sent before the park, applied after it");
  hello(log.state.nodes.get("n1")!.parkRevision);
  t.equal(log.state.nodes.get("n1")?.parkedMs, 0);
  t.match(log.refused({ type: "node.park", nodeId: "n1", durationMs: 3_600_001 }, { origin: "n1" }), { kind: "invalid" });
  t.end();
});

t.test("a second park never shortens the first, which the keeper goes on honouring", (t) => {
  const log = CommandLog.withNodes(1);
  for (const durationMs of [3_600_000, 60_000]) log.ok({ type: "node.park", nodeId: "n1", durationMs }, { origin: "n1" });
  t.equal(log.state.nodes.get("n1")?.parkedMs, 3_600_000);
  t.end();
});

t.test("node.expire is refused if the node was parked without the leader's knowledge", (t) => {
  const log = CommandLog.withNodes(1);
  const { parkRevision } = log.state.nodes.get("n1")!;
  log.ok({ type: "node.park", nodeId: "n1", durationMs: 60_000 }, { origin: "n1" });
  t.match(log.refused({ ...expiry("n1", log.term), parkRevision }, { term: log.term }), { code: "node-parked" });
  log.ok({ ...expiry("n1", log.term), parkRevision: log.state.nodes.get("n1")!.parkRevision }, { term: log.term });
  t.end();
});

t.test("node.readdress must come from a voter, and needs an unused address", (t) => {
  const log = CommandLog.withNodes(2);
  for (const node of log.state.nodes.values()) node.role = "voter";
  const to = (nodeId: string, host: string): Command => ({
    type: "node.readdress",
    nodeId,
    apiAddress: `${host}:1`,
    peerAddress: `${host}:2`,
    by: "user:ann",
  });
  t.match(log.refused({ ...to("n2", "m2"), apiAddress: "n1:1" } as Command), { code: "address-in-use", reason: mentions("n1:1", "n1") });
  t.match(log.refused(to("n2", "n1"), { origin: "n2" }), { kind: "precondition", code: "address-in-use", reason: mentions("n1:2", "n1") });
  log.ok(to("n2", "m2"), { origin: "n2" });
  t.match(log.state.nodes.get("n2"), { apiAddress: "m2:1", peerAddress: "m2:2" });
  t.match(log.events.at(-1), {
    kind: "node.edited",
    message: { code: "address-changed", values: { from: "n2:1", to: "m2:1", by: "user:ann" } },
  });
  // One that was moved while it was stopped says so with its hello.
  const { info, parkRevision } = log.state.nodes.get("n2")!;
  log.ok({ type: "node.hello", nodeId: "n2", info: info!, parkRevision, apiAddress: "k2:1", peerAddress: "k2:2" }, { origin: "n2" });
  t.match(log.events.at(-1), { kind: "node.edited", message: { code: "address-changed", values: { from: "m2:1", to: "k2:1" } } });
  log.state.write({ table: "nodes", key: "n2", row: { ...log.state.nodes.get("n2")!, role: "non-voter" } });
  log.ok({ type: "node.hello", nodeId: "n2", info: info!, parkRevision, apiAddress: "j2:1", peerAddress: "j2:2" }, { origin: "n2" });
  t.match(log.state.nodes.get("n2"), { apiAddress: "k2:1" }, "a node that does not vote must prove it to a voter");
  t.end();
});
