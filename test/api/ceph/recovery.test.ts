/** What `roost storage recover` requires, and what it says before and after it gives up disks. */
import t from "tap";
import { storageService } from "../../../src/api/ceph/ceph.ts";
import { formatMinute, HOUR_MS } from "../../../src/base/units.ts";
import { storageFindings } from "../../../src/model/health/ceph.ts";
import type { Command } from "../../../src/state/commands.ts";
import { storageCluster } from "../../support/cluster/storage.ts";
import { addHostDisks } from "../../support/web/sample-storage.ts";

const REBUILD: Command = { type: "ceph.recover", found: [], rebuilds: true, network: null };
const DEGRADED = { total: 8, clean: 0, degraded: 8, inactive: 0 };

async function formed() {
  const cluster = await storageCluster();
  const { store, server, state, editNode, report } = cluster;
  addHostDisks(cluster);
  server.nowMs = () => store.nowMs;
  await report();
  const recover = async (request: { dryRun?: boolean; steps?: string[] }) =>
    await storageService.RecoverStorage({ network: "", requestId: "", dryRun: false, steps: [], ...request }, cluster.as());
  return {
    ...cluster,
    recover,
    plan: async (): Promise<string> => (await recover({ dryRun: true })).steps!.join("\n"),
    fence: (...names: string[]): void => names.forEach((name) => editNode(name, { state: "fenced" })),
    findRollback: () => storageFindings(state, store.nowMs + HOUR_MS).find(({ code }) => code === "storage-rolled-back"),
  };
}

await t.test("monitors are rebuilt only with evidence that too few are left", async (t) => {
  const { report, setCeph, editNode, fence, plan } = await formed();
  await report({ problem: "the Ceph client is not installed" });
  await t.rejects(plan(), /n1, n2, n3 may be healthy/, "nothing is known");
  for (const name of ["n1", "n2", "n3"]) setCeph(name, { monitor: "running" });
  await t.rejects(plan(), /may be healthy/, "they may only be unable to reach each other");
  fence("n3");
  for (const monitor of ["running", "stopped"] as const) {
    setCeph("n2", { monitor });
    await t.rejects(plan(), /n1, n2 may be healthy/, monitor);
  }
  setCeph("n2", { problems: [{ daemon: "mon", message: "it crashed" }] });
  t.match(await plan(), /because the monitor on n2 fails to start and n3 is fenced/);
  setCeph("n2", { monitor: "no-address" });
  t.match(await plan(), /because n2 no longer has its monitor's address/);
  editNode("n2", { state: "unreachable" });
  t.match(await plan().catch((error: unknown) => error), { hint: /roost node fence n2/ });
  fence("n2");
  setCeph("n1", { monitor: "in-quorum" });
  await t.rejects(plan(), /has quorum according to n1/, "Ceph may have monitors that the state does not know");
});

await t.test("a survivor that was off: the plan, the consent and a finding give the age of its data", async (t) => {
  const { store, state, ask, node, report, plan, recover, findRollback } = await formed();
  store.nowMs += HOUR_MS;
  await ask({ type: "trash.tick", lastRevision: null, passedMs: 0 });
  const time = formatMinute(state.trashClock.get("self")!.wallMs);
  store.nowMs += 3.5 * HOUR_MS;
  const off = [node("n2").id, node("n3").id];
  await ask({
    type: "cluster.recover",
    keepNodeId: node("n1").id,
    node: null,
    generation: state.cluster!.generation + 1,
    off,
    why: "test",
  });
  await report({ problem: "timed out" });
  const steps = (await plan()).split("\n");
  t.match(steps.at(-1), `last known to be current at ${time} (3h`);
  store.nowMs += HOUR_MS;
  await t.rejects(recover({ steps }), new RegExp(`may lack all writes after ${time}`), "it is the same plan an hour later");
  await ask(REBUILD, { acceptsLoss: true });
  const { rebuild: _, ...ceph } = state.ceph.get("self")!;
  state.write({ table: "ceph", key: "self", row: ceph });
  await report();
  t.match(findRollback()?.what, `after ${time} may be lost`);
  await ask({ type: "retention.release" }, { acceptsLoss: true });
  t.equal(findRollback(), undefined);
});

await t.test("the age is that of the disk, which may be older than the state", async (t) => {
  const { store, disk, report, fence, setCeph, plan } = await formed();
  const down = [disk("n1")!.id];
  const fail = async (): Promise<string> => {
    await report({ down, groups: DEGRADED });
    const time = formatMinute(store.nowMs);
    store.nowMs += 24 * HOUR_MS;
    return time;
  };
  await fail();
  await report();
  const time = await fail();
  await report({ groups: DEGRADED, recovery: { leftBytes: 1, bytesPerSecond: 1 } });
  await report({ problem: "timed out" });
  fence("n3");
  setCeph("n2", { monitor: "no-store" });
  t.notMatch(await plan(), /last known/, "every write is on two hosts");
  fence("n2");
  t.match(await plan(), `current at ${time}`, "it had caught up after the first failure, but not after the second");
});

await t.test("giving up the last current replicas with `storage disk delete` is a rollback too", async (t) => {
  const { state, store, ask, disk, report } = await formed();
  await report({ down: [disk("n1")!.id], groups: DEGRADED });
  const time = formatMinute(store.nowMs);
  store.nowMs += HOUR_MS;
  const diskIds = [disk("n2")!.id, disk("n3")!.id];
  await report({ down: diskIds, groups: { ...DEGRADED, inactive: 8 } });
  const remove: Command = { type: "ceph.remove-disks", diskIds, replacement: null };
  await t.rejects(ask(remove), new RegExp(`may lack all writes after ${time}`));
  await ask(remove, { acceptsLoss: true });
  t.match(state.cluster!.deletionHold, { cause: { kind: "storage-rollback" } }, "newer backups do not expire");
});
