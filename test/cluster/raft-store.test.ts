// @slow
import t from "tap";
import type { RoostError } from "../../src/base/errors.ts";
import type { State } from "../../src/state/state.ts";
import { encodeCheckpoint } from "../state/log.ts";
import { TestCluster, type TestNode, until } from "../support/cluster/raft-stores.ts";
import { createToken } from "../support/cluster/commands.ts";

const actor = "test";
const token = (id: string) => createToken(id);

/** Tables of a node as bytes: equal on all nodes at one index. */
/** Rows in the order of their text: a restarted node has them in the order of its database. */
function tables(node: TestNode): string {
  const state = node.raftStore.view() as State;
  const rows = new TextDecoder().decode(
    encodeCheckpoint(state, { index: state.index, term: state.term, membership: node.raftStore.membership() }),
  );
  return rows.split("\n").toSorted().join("\n");
}

function leaderOf(nodes: readonly TestNode[]): TestNode | undefined {
  return nodes.find((node) => node.raftStore.leadership().leading);
}

t.test("three nodes", async (t) => {
  const cluster = await TestCluster.create(3);
  t.teardown(() => cluster.close());
  const [n1, n2, n3] = cluster.nodes as [TestNode, TestNode, TestNode];

  await t.test("become voters together, so that two never vote alone", async (t) => {
    await until(n3.raftStore, () => n3.raftStore.membership().voters.length === 3 && n3.raftStore.membership().outgoing.length === 0);
    t.strictSame(
      [...n3.raftStore.membership().voters].toSorted((a, b) => a - b),
      [1, 2, 3],
    );
    await until(n1.raftStore, () => [...n1.raftStore.view().nodes.values()].every((node) => node.role === "voter"));
    const roles = n1.raftStore.eventsSince(0 + 2).filter((event) => event.kind === "node.role");
    t.ok(roles.length >= 2, "each promotion is an event");
  });

  await t.test("any node takes a write and sees it at once", async (t) => {
    for (const node of cluster.nodes) {
      const id = `from-${node.name}`;
      t.strictSame(await node.raftStore.propose(token(id), { actor }), { ids: [id] });
      t.ok(node.raftStore.view().tokens.has(id));
    }
  });

  await t.test("a linearizable read on another node sees a write that was acknowledged before", async (t) => {
    for (let i = 0; i < 20; i++) {
      const writer = cluster.nodes[i % 3]!;
      const reader = cluster.nodes[(i + 1) % 3]!;
      await writer.raftStore.propose(token(`read-${i}`), { actor });
      const view = await reader.raftStore.read({ timeoutMs: 5_000 });
      t.ok(view.tokens.has(`read-${i}`));
    }
  });

  const once = `r1@${Date.now()}`;
  await t.test("a repeated request id returns the first answer and applies once", async (t) => {
    const first = await n2.raftStore.propose(createToken("once"), { actor, requestId: once });
    const again = await n3.raftStore.propose(createToken("twice"), { actor, requestId: once });
    t.strictSame(again, first);
    t.notOk(n3.raftStore.view().tokens.has("twice"));
  });

  await t.test("a command's error is returned to the proposer with its hint", async (t) => {
    const refusal = (await n2.raftStore
      .propose({ type: "token.delete", id: "none" }, { actor })
      .catch((error: unknown) => error)) as RoostError;
    t.strictSame(refusal.fault, { kind: "not-found", what: "token", name: "none" });
  });

  await t.test("a leader failure loses no acknowledged write, and the other nodes continue", async (t) => {
    const leader = leaderOf(cluster.nodes)!;
    await leader.kill();
    const rest = cluster.nodes.filter((node) => node !== leader);
    t.strictSame(
      await rest[1]!.raftStore.propose(token("thrice"), { actor, requestId: once, timeoutMs: 20_000 }),
      { ids: ["once"] },
      "also over a change of the leader",
    );
    t.notOk(rest[1]!.raftStore.view().tokens.has("thrice"));
    const written = await rest[0]!.raftStore.propose(token("after"), { actor, timeoutMs: 20_000 });
    t.strictSame(written, { ids: ["after"] });
    const view = await rest[1]!.raftStore.read({ timeoutMs: 10_000 });
    for (const id of ["from-n1", "from-n2", "from-n3", "once", "after"]) t.ok(view.tokens.has(id), id);

    const back = await cluster.restart(leader);
    await until(back.raftStore, () => back.raftStore.view().tokens.has("after"));
    await back.raftStore.read({ timeoutMs: 10_000 });
    const target = Math.max(...cluster.nodes.map((node) => node.raftStore.view().index));
    let seen: string[] = [];
    await until(back.raftStore, () => {
      const indexes = cluster.nodes.map((node) => node.raftStore.view().index);
      if (indexes.every((index) => index >= target && index === indexes[0])) seen = cluster.nodes.map(tables);
      return seen.length > 0;
    });
    t.equal(new Set(seen).size, 1, "all tables are equal at the same index");
  });

  await t.test("without a quorum, writes and reads fail and name the missing nodes, but stale reads work", async (t) => {
    const alone = cluster.nodes[0]!;
    await Promise.all(cluster.nodes.filter((node) => node !== alone).map((node) => node.kill()));
    const refusal = (await alone.raftStore
      .propose(token("never"), { actor, timeoutMs: 3_600_000 })
      .catch((error: unknown) => error)) as RoostError;
    t.equal(refusal.fault.kind, "unavailable");
    t.match(refusal.hint, /up: n1 \(this node\); unreachable: n2, n3/);
    const unread = (await alone.raftStore.read({ timeoutMs: 3_600_000 }).catch((error: unknown) => error)) as RoostError;
    t.equal(unread.fault.kind, "unavailable");
    t.ok(alone.raftStore.view().tokens.has("after"));
  });
});

t.test("a node that is killed during writes restarts with all that it acknowledged", async (t) => {
  const cluster = await TestCluster.create(1);
  t.teardown(() => cluster.close());
  let acknowledged = 0;
  for (let round = 0; round < 4; round++) {
    const node = cluster.nodes[0]!;
    await until(node.raftStore, () => node.raftStore.leadership().leading);
    const write = async (): Promise<void> => {
      for (;;) {
        await node.raftStore.propose({ type: "setting.set", key: "vm.bootTimeoutMs", value: 1_000 + (acknowledged % 1_000) }, { actor });
        acknowledged++;
      }
    };
    // They end with the refusal of a node that stops.
    const writers = Array.from({ length: 20 }, () => write().catch((error: unknown) => error));
    const target = acknowledged + 100 + round * 37;
    await until(node.raftStore, () => acknowledged >= target);
    const before = node.raftStore.view().index;
    // The state is often ahead of the log's own word of what is committed: that is not fsynced.
    await node.kill();
    await Promise.all(writers);
    const back = await cluster.restart(node);
    t.ok(back.raftStore.view().index >= before, `round ${round}: nothing applied is lost`);
    await back.raftStore.read({ timeoutMs: 10_000 });
  }
});
