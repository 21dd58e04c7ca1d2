/** `roost status` on real agents, while a keeper hangs and nodes fail. */
import t from "tap";
import type { Component__Output } from "../../src/gen/roost/v1/status.ts";
import { Hosts } from "../support/real/loopback-hosts.ts";

t.setTimeout(300_000);
t.test("components and quorum", async (t) => {
  const hosts = await Hosts.create();
  t.teardown(() => hosts.close());
  const n1 = (await hosts.form(2))[0]!;
  const check = async (): Promise<Component__Output[]> =>
    JSON.parse((await n1.roost("status", "--components", "-o", "json")).out) as Component__Output[];
  const listUnhealthy = async (): Promise<string[]> =>
    (await check()).filter(({ health }) => health !== "healthy").map(({ name, node, health }) => `${name} ${node} ${health}`);

  await n1.until("all healthy", async () => (await listUnhealthy()).length === 0);
  t.comment(await n1.must("status", "--components"));
  const all = await check();
  const listNodes = (name: string): string[] => all.filter((one) => one.name === name).map(({ node }) => node);
  for (const name of [
    "agent",
    "raft",
    "keeper",
    "hypervisor",
    "vm-reconciler",
    "network-reconciler",
    "networks",
    "job-worker",
    "console-proxy",
    "api",
    "web",
  ])
    t.same(listNodes(name), ["n1", "n2"], name);
  for (const name of ["scheduler", "task-orchestrator", "ha-monitor", "alert-notifier"]) t.equal(listNodes(name).length, 1, name);
  t.match(await n1.must("status"), /^Health: +warning .*\nQuorum: +yes, leader n\d.*VMs on n1 cannot fail over automatically/ms);

  const keeperPid = Number(/pid (\d+)/.exec(all.find(({ name, node }) => name === "keeper" && node === "n2")?.detail ?? "")?.[1]);
  process.kill(keeperPid, "SIGSTOP");
  const whileStopped = await listUnhealthy();
  try {
    process.kill(keeperPid, "SIGCONT");
  } catch {
    // The agent has already replaced it.
  }
  t.ok(whileStopped.includes("keeper n2 down"), whileStopped.join());

  const n3 = await hosts.add("n3");
  await n3.join(n1);
  await n1.until("three voters", async () => (await n1.roost("status")).out.includes("3 of 3 voters up"));
  for (const host of hosts.all.slice(1)) await host.kill();
  await n1.until("quorum lost", async () => (await n1.roost("status")).code === 5);
  t.match((await n1.roost("status")).out, /^Quorum: +no [^]*^Nodes: [^]*last state known to n1/m);
  await n1.until("no scheduler", async () => (await listUnhealthy()).includes("scheduler  down"));
  const unhealthy = await listUnhealthy();
  for (const row of ["agent n2 down", "agent n3 down", "raft n1 degraded"]) t.ok(unhealthy.includes(row), row);
});
