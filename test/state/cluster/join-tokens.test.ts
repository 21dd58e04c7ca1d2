/** A join token states the zone and whether the node may vote, and only an admin changes either. */
import t from "tap";
import type { TokenScope } from "../../../src/model/cluster/cluster.ts";
import { mentions } from "../../support/messages.ts";
import type { Command } from "../../../src/state/commands.ts";
import type { JoiningNode } from "../../../src/state/node/commands.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { CommandLog } from "../log.ts";

function createToken(log: CommandLog, scope: Partial<TokenScope> = {}): void {
  log.ok({ type: "token.create", id: "t", secretHash: "h", ttlMs: 60_000, uses: 9, scope: { zone: "", voter: "auto", ...scope } });
}

function join(id: string, changes: Partial<JoiningNode> = {}): Command {
  const node = { id, name: id, zone: "", labels: {}, apiAddress: `${id}:1`, peerAddress: `${id}:2`, level: PROGRAM_LEVEL, ...changes };
  return { type: "node.join", tokenId: "t", secretHash: "h", node };
}

const setVoter = (nodeId: string, voter: boolean): Command => ({
  type: "node.set",
  nodeId,
  labels: {},
  zone: null,
  partition: null,
  voter,
});
const nonVoters = (log: CommandLog): string[] => [...log.state.nodes.values()].filter((node) => node.nonVoter).map(({ id }) => id);

t.test("a plain token gives a vote to the first three nodes only", async (t) => {
  const log = CommandLog.withNodes(1);
  createToken(log);
  for (const id of ["n2", "n3", "n4"]) log.ok(join(id));
  t.same(nonVoters(log), ["n4"]);
  log.ok({ type: "node.join-confirm", nodeId: "n4" });
  log.hello("n4");
  t.match(log.refused(setVoter("n4", true), { origin: "n4" }), { code: "voter-required" });
  t.same(nonVoters(log), ["n4"], "the node cannot change it");
  t.match(log.refused(setVoter("n1", false)), { code: "voter-irreplaceable" });
  log.ok(setVoter("n4", true));
  log.ok(setVoter("n1", false));
  t.same(nonVoters(log), ["n1"]);
});

t.test("a plain token for a complete cluster never yields a vote", async (t) => {
  const log = CommandLog.withNodes(3);
  createToken(log);
  t.match(log.refused({ type: "node.recertify", nodeId: "n1", tokenId: "t", secretHash: "h" }), { kind: "denied" });
  log.ok({ type: "node.delete", nodeId: "n3", dead: false, proof: null });
  t.match(log.refused(join("w", { witness: true })), { kind: "denied", code: "token-without-vote" });
  log.ok(join("x"));
  log.ok({ type: "node.join-confirm", nodeId: "x" });
  t.same(nonVoters(log), ["x"]);
  log.ok({ type: "node.delete", nodeId: "n2", dead: false, proof: null });
  t.match(log.refused({ type: "node.delete", nodeId: "n1", dead: false, proof: null }), { code: "last-voter" });
});

t.test("a joining node gets the token's zone", async (t) => {
  const log = CommandLog.withNodes(3);
  createToken(log, { zone: "east", voter: "yes" });
  t.match(log.refused(join("x", { zone: "other" })), { kind: "denied", code: "token-wrong-zone", reason: mentions("zone east") });
  log.ok(join("x"));
  t.equal(log.state.nodes.get("x")?.zone, "east");
  t.same(nonVoters(log), []);
});

t.test("revoking a token ends the joins that it has begun, even if it is used up", async (t) => {
  const log = CommandLog.withNodes(1);
  const create = { type: "token.create", secretHash: "h", ttlMs: 60_000, uses: 2, scope: { zone: "", voter: "auto" } } as const;
  log.ok({ ...create, id: "t" });
  for (const id of ["honest", "thief"]) log.ok(join(id));
  log.ok({ type: "node.join-confirm", nodeId: "honest" });
  log.ok({ ...create, id: "another" });
  log.ok({ type: "token.delete", id: "t" });
  t.same([...log.state.nodes.keys()], ["n1", "honest"]);
  t.match(log.refused({ type: "node.join-confirm", nodeId: "thief" }), { kind: "not-found" });
});
