/** A node dies with all that is on it, then the leader does: their VMs run elsewhere, each exactly once, with their disks. */
// @lane exclusive: measures failover times
import t, { type Test as Tap } from "tap";
import { type Cluster, clusterForTest } from "../support/real/e2e.ts";
import type { LabNode } from "../../scripts/lab/lab.ts";
import { labSkipReason } from "../support/real/lab.ts";

const NAMES = ["a1", "a2", "a3", "a4", "a5", "a6"];
/** Not the budget, which is for a quiet machine: beyond this something waited for what it need not wait for. */
const LOOSE_BUDGET_MS = 20_000;

t.setTimeout(600_000);
t.test("node failures", { skip: await labSkipReason() }, async (t) => {
  const cluster = await clusterForTest(t, "failover");
  const rows = await cluster.createGuests(NAMES);
  const spread = new Map<string, number>();
  for (const vm of rows) spread.set(vm.node, (spread.get(vm.node) ?? 0) + 1);
  t.same([...spread.values()], [2, 2, 2], "six VMs are spread over three nodes");
  t.ok(
    rows.every((vm) => vm.haEnabled && vm.warnings.length === 0),
    "all on shared disks are under HA, without warnings",
  );

  const leader = await cluster.leader();
  const follower = cluster.lab.nodes.find((node) => node.name !== leader.name);
  if (follower === undefined) throw new Error("no follower");
  await dies(t, cluster, follower, "a follower");
  await dies(t, cluster, leader, "the leader");
  t.same(cluster.sampler.violations, [], cluster.sampler.summary());
});

async function dies(t: Tap, cluster: Cluster, victim: LabNode, who: string): Promise<void> {
  const before = await cluster.vms();
  const hit = before.filter((vm) => vm.node === victim.name);
  const names = hit.map((vm) => vm.name);
  t.ok(hit.length > 0, `${who} (${victim.name}) runs ${names.join(", ")}`);
  const others = cluster.pids(before.filter((vm) => vm.node !== victim.name));
  const changed = names[0] ?? "";
  await cluster.must(["vm", "set", changed, "--cpus", "2"]);
  const killedAtMs = Date.now();
  await victim.kill("all");

  const after = await cluster.until(
    `running elsewhere than on ${victim.name}`,
    names,
    (vm) => vm.state === "running" && vm.node !== victim.name,
  );
  t.comment(`${who} killed → all of ${names.join(", ")} listed as running elsewhere: ${Date.now() - killedAtMs} ms`);
  t.match(
    await cluster.json<object>(["vm", "show", changed]),
    { definition: { cpus: 1 }, restartPendingFields: ["cpus"] },
    "it runs as before, and its change is still pending",
  );
  for (const vm of after) {
    t.same(
      cluster.lab.nodesRunning(vm.id).map((node) => node.name),
      [vm.node],
      `${vm.name} runs on ${vm.node} alone`,
    );
    t.ok(vm.generation > (hit.find((one) => one.name === vm.name)?.generation ?? Infinity), `${vm.name} has a higher generation`);
  }
  for (const [name, { firstMs }] of await cluster.assertFailedOver(t, victim, after))
    t.comment(`${name}: first mark ${(firstMs - killedAtMs).toFixed(0)} ms after the kill`);
  t.same(cluster.pids((await cluster.vms()).filter((vm) => vm.name in others)), others, "the other VMs run on as before");

  const failovers = (await cluster.failovers()).filter((one) => names.includes(one.vmName) && one.fromNode === victim.name);
  t.same(failovers.map((one) => one.vmName).toSorted(), names.toSorted(), "each has its failover record");
  for (const one of failovers) {
    const tookMs = (one.startedMs || NaN) - one.lastHeartbeatMs;
    t.comment(
      `${one.vmName}: last heartbeat → suspect ${one.suspectMs - one.lastHeartbeatMs}, proof ${one.proofMs - one.lastHeartbeatMs}, planned ${(one.plannedMs || NaN) - one.lastHeartbeatMs}, started ${tookMs}, running ${(one.runningMs ?? NaN) - one.lastHeartbeatMs} ms; budget ${one.budgetMs}`,
    );
    t.equal(one.proofKind, "expiry", `${one.vmName}: the proof is that its node's claims ran out`);
    t.ok(tookMs > 0 && tookMs <= LOOSE_BUDGET_MS, `${one.vmName}: started ${tookMs} ms after the last heartbeat`);
  }

  const beforeReturn = cluster.pids(after);
  await cluster.powerOn(victim);
  const nodes = await cluster.nodes();
  t.ok(
    nodes.every((node) => node.state === "ready"),
    "powered on again, it is ready",
  );
  t.same(victim.qemuProcesses(), [], "nothing of what it ran is there");
  t.same(cluster.pids(after), beforeReturn, "what was taken over stays where it is");
}
