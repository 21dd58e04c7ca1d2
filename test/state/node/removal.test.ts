/** A node's way out, as commands: what stands in the way, whose word frees what, and that it never comes back. */
import t from "tap";
import { applyMembership } from "../../../src/state/apply.ts";
import { rebuild } from "../../../src/cluster/persistence/rebuild.ts";
import { listExcludedNodes } from "../../../src/model/node/node.ts";
import { mentions } from "../../support/messages.ts";
import { nodeRequestId } from "../../../src/state/requests/request-id.ts";
import { CommandLog, diskIn, joining, pool } from "../log.ts";
import { cluster, stop } from "../volume/copy-steps.ts";
import { acceptAllLosses } from "../../support/cluster/consent.ts";
import { createToken } from "../../support/cluster/commands.ts";

const NOBODY = { outgoing: [], learners: [], learnersNext: [], autoLeave: false };
const word = { kind: "operator", nodeId: "n2", user: "user:anna" } as const;

t.test("a responding node can be removed only if it has no VMs", (t) => {
  const log = CommandLog.withNodes(3);
  const remove = { type: "node.delete", nodeId: "n2", dead: false, proof: null } as const;
  log.create("v");
  log.place("v", "n2");
  t.match(log.refused(remove), { kind: "precondition", code: "node-has-vms", reason: mentions("n2", "is running v") });
  t.match(log.refused({ ...remove, dead: true }), { kind: "precondition", code: "node-responding" });
  t.equal(log.state.nodes.get("n2")?.state, "ready", "a refusal changes nothing");

  const free = { type: "node.delete", nodeId: "n3", dead: false, proof: null } as const;
  applyMembership(log.state, { voters: [1, 2, 3], ...NOBODY }, { index: log.state.index + 1, term: 1 });
  log.ok(free);
  t.match(log.state.nodes.get("n3"), {
    state: "disabled",
    disabled: true,
    stateWhy: { code: "removal-requested" },
    removing: { actor: String },
  });
  t.match(log.refused({ type: "node.enable", nodeId: "n3", enabled: true }), { kind: "precondition", reason: /is being removed/ });
  log.ok(free);
  t.match(log.refused({ type: "node.removed", nodeId: "n3" }), { code: "still-a-peer" });
  t.match(log.refused({ type: "node.removed", nodeId: "n2" }), { code: "node-not-leaving" });
  applyMembership(log.state, { voters: [1], ...NOBODY }, { index: log.state.index + 1, term: 1 });
  log.ok({ type: "node.removed", nodeId: "n3" });
  t.match(log.state.nodes.get("n3"), { state: "removed", role: "none", peerId: 3, stateWhy: { code: "node-removed" } });
  log.ok({ type: "node.removed", nodeId: "n3" });
  t.match(log.refused({ type: "node.info", nodeId: "n3", info: log.state.nodes.get("n1")!.info! }, { origin: "n3" }), {
    kind: "precondition",
    reason: /was removed/,
  });
  const token = createToken("late", { secretHash: "h" });
  const requestId = nodeRequestId(log.state.index, "late");
  t.match(log.refused(token, { origin: "n3", requestId }), { reason: /was removed/ }, "nor does anybody get in through it");
  t.same(log.ok(token, { requestId }), { ids: ["late"] }, "whoever asked has the same done by another node");

  t.test("a removed node's name can be reused, but its IDs cannot", (t) => {
    log.ok(createToken("again", { secretHash: "h", uses: 2 }));
    t.match(log.refused({ type: "node.join", tokenId: "again", secretHash: "h", node: joining("n3") }), { kind: "exists" });
    t.match(log.ok({ type: "node.join", tokenId: "again", secretHash: "h", node: { ...joining("n3"), id: "other" } }), { peerId: 4 });
    t.equal(log.state.nodeIdByName.get("n3"), "other");
    t.equal(log.state.nodes.get("n3")?.state, "removed");
    t.end();
  });
  t.end();
});

t.test("removing a failed node releases its VMs only with a proof", (t) => {
  const log = CommandLog.withNodes(2);
  const dead = { type: "node.delete", nodeId: "n2", dead: true, proof: null } as const;
  log.create("v");
  log.place("v", "n2");
  log.ok({ type: "node.suspect", nodeId: "n2", silentMs: 2_000 });
  t.match(log.refused({ ...dead, dead: false }), { kind: "precondition", code: "node-unreachable" });
  t.match(log.refused(dead), { kind: "precondition", code: "vm-may-be-running", reason: mentions("n2", "v") });
  const { generation } = log.state.vms.get("v")!;
  log.ok({ ...dead, proof: word });
  t.match(log.state.vms.get("v"), { claim: null, state: "recovering", failover: { proof: word }, generation });
  t.match(log.state.nodes.get("n2"), { state: "fenced", removing: {} });
  log.ok({ type: "node.removed", nodeId: "n2" });
  t.equal(log.state.nodes.get("n2")?.state, "removed");
  t.end();
});

t.test("removing the node with a VM's only disks needs confirmation, and the VM can then be deleted", (t) => {
  const log = CommandLog.withNodes(2);
  log.ok(pool("local", false));
  log.create("v", { disks: [diskIn("local")] });
  const vm = log.state.vms.get("v")!;
  log.state.write({ table: "vms", key: "v", row: { ...vm, homeNodeId: "n2" } });
  t.match(log.refused({ type: "node.delete", nodeId: "n2", dead: false, proof: null }), {
    code: "node-has-vms",
    reason: mentions("n2", "holds the local disks of v"),
  });
  log.ok({ type: "node.suspect", nodeId: "n2", silentMs: 2_000 });
  t.match(log.refused({ type: "node.delete", nodeId: "n2", dead: true, proof: null }), { reason: /give up the local disks of VM v/ });
  const remove = { type: "node.delete", nodeId: "n2", dead: true, proof: word } as const;
  log.ok(remove, { acceptedLosses: acceptAllLosses(log.state, remove) });
  log.ok({ type: "node.removed", nodeId: "n2" });
  log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null });
  t.notOk(log.state.vms.has("v"));
  t.end();
});

t.test("a node that a recovery excluded can be removed only with an operator's confirmation", (t) => {
  const log = CommandLog.withNodes(3);
  // n3 was on its way out already, with nothing on it.
  log.ok({ type: "node.delete", nodeId: "n3", dead: false, proof: null });
  const command = { generation: 2, keepNodeId: "n1", node: null, off: [], why: "a test" };
  log.term = rebuild(log.state, command, { lastTerm: 7, nowMs: log.nowMs, actor: "user:root" }).position.term;
  const dead = { type: "node.delete", nodeId: "n2", dead: true, proof: null } as const;
  t.match(log.refused({ ...dead, dead: false }), { kind: "precondition", code: "node-unreachable" });
  t.match(log.refused(dead), { kind: "precondition", code: "node-excluded", reason: mentions("2") });
  t.match(log.refused({ type: "node.removed", nodeId: "n3" }), {
    kind: "precondition",
    code: "node-excluded",
    reason: mentions("2"),
  });
  t.same(
    listExcludedNodes(log.state).map(({ id }) => id),
    ["n2", "n3"],
    "and nothing is placed",
  );
  for (const nodeId of ["n2", "n3"]) {
    log.ok({ ...dead, nodeId, proof: { ...word, nodeId } });
    log.ok({ type: "node.removed", nodeId });
    t.match(log.state.nodes.get(nodeId), { state: "removed", leftOut: undefined });
  }
  t.end();
});

t.test("the last node cannot be removed", (t) => {
  const log = CommandLog.withNodes(1);
  t.match(log.refused({ type: "node.delete", nodeId: "n1", dead: false, proof: null }), { code: "last-node" });
  t.end();
});

t.test("of two voters that stop for an upgrade at the same time, the second is refused", async (t) => {
  const log = CommandLog.withNodes(3);
  applyMembership(log.state, { voters: [1, 2, 3], ...NOBODY }, { index: log.state.index + 1, term: 1 });
  const park = { type: "node.park", durationMs: 60_000, keepsQuorum: true } as const;
  log.ok({ ...park, nodeId: "n2" }, { origin: "n2" });
  t.match(log.refused({ ...park, nodeId: "n3" }, { origin: "n3" }), { code: "disruption-refused" });
  log.ok({ ...park, nodeId: "n3", keepsQuorum: false }, { origin: "n3" });
});

t.test("a node cannot leave while a disk is on its way to it, and none sets out for a node that is leaving", async (t) => {
  const remove = { type: "node.delete", nodeId: "n2", dead: false, proof: null } as const;
  const move = { type: "vm.move-disks", vmId: "v", pool: "local", targets: [] } as const;
  const moving = cluster("shared");
  const leaving = cluster("shared");
  for (const log of [moving, leaving]) stop(log);
  moving.ok(move);
  t.match(moving.refused(remove), { code: "node-receiving-data", reason: mentions("n2") });
  leaving.ok(remove);
  t.match(leaving.refused(move), { reason: /n2 is being removed/ });
});
