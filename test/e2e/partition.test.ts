/** The network fails: guests of a node that is cut off stand still before others start them. Without a quorum all do, and go on when it is back. */
// @lane exclusive: guests must stop before their claims expire
import t from "tap";
import { clusterForTest, SOON_MS } from "../support/real/e2e.ts";
import { waitFor } from "../../scripts/lab/lab.ts";
import { labSkipReason } from "../support/real/lab.ts";

t.setTimeout(600_000);
t.test("partitions", { skip: await labSkipReason() }, async (t) => {
  const cluster = await clusterForTest(t, "partition");
  const names = ["p1", "p2", "p3"];
  const started = await cluster.createGuests(names);
  t.equal(new Set(started.map((vm) => vm.node)).size, 3, "one VM on each node");

  for (const who of ["a follower", "the leader"]) {
    await t.test(`${who} is cut off`, async (t) => {
      const leader = await cluster.leader();
      const victim =
        who === "the leader" ? leader : cluster.lab.nodes.find((node) => node.name !== leader.name && node.qemuProcesses().length > 0);
      if (victim === undefined) throw new Error("no follower runs a VM");
      const hit = (await cluster.vms()).filter((vm) => vm.node === victim.name);
      t.ok(hit.length > 0, `${victim.name} runs ${hit.map((vm) => vm.name).join(", ")}`);
      const bootId = await victim.bootId();
      const cutAtMs = Date.now();
      await victim.cut();
      await waitFor("no guest to run on the node that is cut off", () => cluster.hasNoRunningGuests(victim), SOON_MS, { everyMs: 20 });
      t.comment(`cut → no guest runs on ${victim.name}: ${Date.now() - cutAtMs} ms`);
      for (const vm of hit) t.same(cluster.lab.nodesRunning(vm.id), [], `${vm.name} runs nowhere: nobody has started it yet`);
      t.ok(victim.isOn(), "the keeper froze them: the guardian had nothing to do");

      const after = await cluster.until(
        "running elsewhere",
        hit.map((vm) => vm.name),
        (vm) => vm.state === "running" && vm.node !== victim.name,
      );
      await cluster.assertFailedOver(t, victim, after);
      const stale = await cluster.roostOn(victim, ["vm", "list", "--stale", "-o", "json"]);
      t.equal(stale.code, 0, "cut off, it still answers stale reads");
      const pids = cluster.pids(after);

      await victim.heal();
      await cluster.untilNodes(
        "ready",
        cluster.lab.nodes.map((node) => node.name),
        (node) => node.state === "ready",
      );
      t.equal(await victim.bootId(), bootId, "it was never reset");
      t.same(
        victim.qemuProcesses().filter((qemu) => hit.some((vm) => vm.id === qemu.uuid)),
        [],
        "no leftovers",
      );
      t.same(cluster.pids(after), pids, "its VMs stay where they are");
    });
  }

  await t.test("two nodes of three are lost", async (t) => {
    const rows = await cluster.vms();
    const last = cluster.lab.node(rows[0]?.node ?? "");
    const lost = cluster.lab.nodes.filter((node) => node.name !== last.name);
    const keep = `ha: {on-quorum-loss: keep}\n`;
    await cluster.createGuests(["kept"], keep);
    const kept = await cluster.vm("kept");
    const keptPid = cluster.qemu(kept.id).pid;
    // However long the questions below take.
    await cluster.must(["settings", "set", "ha.freezeMs", "10m"]);
    for (const node of lost) await node.cut();
    const cutAtMs = Date.now();
    await waitFor(
      "the HA VMs to stand still",
      (saw) => {
        const running = rows.filter((vm) => cluster.lab.nodesRunning(vm.id).length > 0);
        saw(running.map((vm) => vm.name));
        return running.length === 0;
      },
      SOON_MS,
      { everyMs: 50 },
    );
    t.comment(`quorum lost → no HA VM runs: ${Date.now() - cutAtMs} ms`);
    // A machine that is too busy to freeze one in time ends it.
    const frozen = cluster.lab.nodes.flatMap((node) => node.qemuProcesses().filter(({ state }) => state === "T"));
    t.ok(frozen.length > 0, `frozen: ${frozen.map(({ domain }) => domain).join(", ")}`);
    t.equal(cluster.qemu(kept.id).pid, keptPid, "the one that is to be kept runs on");

    const write = await cluster.roostOn(last, ["vm", "delete", "p1", "--timeout", "5s", "--yes"]);
    t.equal(write.code, 5, `a write is refused: ${write.stderr.trim()}`);
    t.match(write.stderr, /quorum|leader/, "and says why");
    const read = await cluster.roostOn(last, ["vm", "list", "--timeout", "5s"]);
    t.equal(read.code, 5, `a read that must be up to date is refused: ${read.stderr.trim()}`);
    const stale = await cluster.roostOn(last, ["vm", "list", "--stale", "-o", "json"]);
    t.equal(stale.code, 0, "a stale read works");
    t.same((JSON.parse(stale.stdout || "[]") as { name: string }[]).map((vm) => vm.name).toSorted(), ["kept", ...names], "and has all VMs");

    for (const node of lost) await node.heal();
    const healedAtMs = Date.now();
    await cluster.untilNodes(
      "ready",
      cluster.lab.nodes.map((node) => node.name),
      (node) => node.state === "ready",
    );
    // The list says `running` until the nodes have told what their keepers did.
    const back = await waitFor(
      "all VMs to run again, where the list says",
      async (saw) => {
        const all = await cluster.vms();
        const sights = all.map((vm) => ({ ...vm, on: cluster.lab.nodesRunning(vm.id).map((node) => node.name) }));
        saw(sights.map((vm) => `${vm.name} ${vm.state} ${vm.node} ${vm.reason}, QEMU on ${vm.on.join("+")}`));
        return sights.every((vm) => vm.state === "running" && vm.on.length === 1 && vm.on[0] === vm.node) ? all : null;
      },
      SOON_MS,
      { everyMs: 300 },
    );
    t.equal(back.length, 4, "all VMs run again, each once, where the list says");
    t.comment(`healed → all running: ${Date.now() - healedAtMs} ms`);
    for (const vm of back) await cluster.waitForOutput(cluster.lab.node(vm.node), vm.name);
    t.equal(cluster.qemu(kept.id).pid, keptPid, "the kept one was never touched");
    for (const { uuid, pid, domain } of frozen) t.equal(cluster.qemu(uuid).pid, pid, `${domain} went on where it was`);
  });
  t.same(cluster.sampler.violations, [], cluster.sampler.summary());
});
