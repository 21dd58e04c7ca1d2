/** `roost ha forecast` says what what-if, which plays the death with the production's commands, then brings about. */
import t from "tap";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { seededRandom } from "../../../src/base/random.ts";
import type { PoolMount } from "../../../src/model/node/node.ts";
import { checkExpirable } from "../../../src/model/ha/proof.ts";
import { forecastFailure } from "../../../src/controllers/ha/forecast.ts";
import { parseWhatIf } from "../../../src/controllers/placement/what-if-script.ts";
import { whatIf } from "../../../src/controllers/placement/what-if.ts";
import { diskIn } from "../../state/log.ts";
import { placementCluster } from "../../support/cluster/placing.ts";
import { createPool, createToken } from "../../support/cluster/commands.ts";

const seed = Number(process.env["ROOST_SEED"] ?? 77);
t.comment(`seed ${seed}`);

t.test("the forecast of which VMs recover agrees with a what-if", async (t) => {
  let recovered = 0;
  let stayed = 0;
  for (let round = 0; round < 12; round++) {
    const random = seededRandom(seed + round);
    const { store, create, run } = await placementCluster(3 + random.below(3));
    const { state } = store;
    for (const node of state.nodes.values()) state.write({ table: "nodes", key: node.id, row: { ...node, role: "voter" } });
    for (let i = 0; i < 12; i++) {
      const onQuorumLoss = random.below(8) === 0 ? "keep" : "stop";
      const ha = { enabled: random.below(5) > 0, priority: random.below(3), onQuorumLoss } as const;
      await create(`v${i}`, { memoryMib: 256 * (1 + random.below(5)), ha });
    }
    await run();
    for (const id of [...state.nodes.keys()].slice(0, 2)) {
      const { fates, quorum } = forecastFailure(state, [id], { zone: null, leaderId: null, whyNoExpiry: checkExpirable });
      const played = whatIf(state, parseWhatIf(`fail ${id}`), []);
      const really = played.steps[0]!.moves.filter(({ from, to }) => from === id && to !== null).map(({ vmId, to }) => `${vmId} ${to}`);
      const said = fates.filter(({ fate }) => fate === "recovers").map(({ vmId, to }) => `${vmId} ${to}`);
      t.ok(quorum);
      t.same(said.toSorted(), really.toSorted(), `round ${round}: ${id}`);
      t.equal(fates.length, state.claimsByNode.get(id)?.size ?? 0, "every VM of the node has a fate");
      recovered += said.length;
      stayed += fates.length - said.length;
    }
  }
  t.ok(recovered > 30 && stayed > 10, `${recovered} recover, ${stayed} do not`);
});

t.test("the forecast says why a VM would not recover: capacity, guardian, keep, no HA or no quorum", async (t) => {
  const { store, create, run, as, hello } = await placementCluster(1);
  const { state } = store;
  await create("a", { memoryMib: 1_024 });
  await create("b", { memoryMib: 512, ha: { enabled: false, priority: 0, onQuorumLoss: "stop" } });
  await create("c", { memoryMib: 256, ha: { enabled: true, priority: 0, onQuorumLoss: "keep" } });
  await run();
  const about = { zone: null, leaderId: "n1", whyNoExpiry: checkExpirable };
  const why = () => forecastFailure(state, ["n1"], about).fates.map(({ vmId, fate, why }) => `${vmId} ${fate}: ${why}`);
  state.write({ table: "nodes", key: "n1", row: { ...state.nodes.get("n1")!, role: "voter" } });
  t.match(why()[0], /^a waits: the cluster would lose quorum/);
  await as("n1", createToken("t", { secretHash: "h" }));
  await as("n1", {
    type: "node.join",
    tokenId: "t",
    secretHash: "h",
    node: { id: "n2", name: "n2", zone: "", labels: {}, apiAddress: "n2:1", peerAddress: "n2:2", level: PROGRAM_LEVEL },
  });
  // Its vote does not count: the quorum is elsewhere.
  state.write({ table: "nodes", key: "n1", row: { ...state.nodes.get("n1")!, role: "non-voter" } });
  await hello("n2", { memoryMib: 512 });
  state.write({ table: "nodes", key: "n2", row: { ...state.nodes.get("n2")!, role: "voter" } });
  t.same(why(), [
    "a waits: not enough capacity",
    "b stays-down: HA is disabled for this VM",
    "c waits: on-quorum-loss is set to keep, so failover requires a fence device or an operator's confirmation",
  ]);
  t.match(forecastFailure(state, ["n1"], about), {
    leader: true,
    quorum: true,
    fates: [{ reasons: [{ detail: /n2: not enough memory \(needs 1 GiB, 512 MiB free of 512 MiB/ }] }],
  });
  await hello("n1", { guardian: null });
  t.match(why()[0], /^a waits: its node has no guardian/);
});

t.test("a failed node's NFS locks delay the recovery, or block it until the node returns", async (t) => {
  const { store, create, run, as, hello } = await placementCluster(3);
  const { state } = store;
  for (const node of state.nodes.values()) state.write({ table: "nodes", key: node.id, row: { ...node, role: "voter" } });
  await as("n1", createPool({ id: "p", name: "nfs", shared: true }));
  const mounted = async (mount: PoolMount): Promise<void> => {
    const pools = [{ poolId: "p", available: true, problem: "", totalBytes: 0, freeBytes: 0, mount }];
    for (const id of state.nodes.keys()) await hello(id, { pools });
  };
  const nfs = { source: "san:/vms", at: "/nfs" };
  await mounted({ ...nfs, type: "nfs4", options: "rw,vers=4.2,hard", leaseMs: 90_000 });
  await create("a", { disks: [diskIn("nfs")] });
  await run();
  const of = state.vms.get("a")!.claim!.nodeId;
  const fate = () => forecastFailure(state, [of], { zone: null, leaderId: null, whyNoExpiry: checkExpirable }).fates[0];
  // The lease of 90 s, and 10 s until the next try has started it.
  t.match(fate(), { fate: "recovers", lockedMs: 100_000, why: "its disk in pool nfs may stay locked for 1m40s" });
  await mounted({ ...nfs, type: "nfs", options: "rw,vers=3" });
  t.match(fate(), { fate: "waits", why: `NFSv3 keeps its disk in pool nfs locked until ${of} returns` });
});
