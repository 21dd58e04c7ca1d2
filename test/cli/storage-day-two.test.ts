import t from "tap";
import { cliHost } from "../support/api/cli.ts";
import { storageCluster } from "../support/cluster/storage.ts";

async function storageHost(t: { teardown: (end: () => Promise<void>) => void }, size: number) {
  const host = await cliHost(size);
  t.teardown(() => host.close());
  const cluster = await storageCluster(size, host.cluster);
  await cluster.report();
  return { ...cluster, host, run: (line: string) => host.run(line.split(" ")) };
}

await t.test("`down` and `upgrade` wait until the storage can spare the node", async (t) => {
  const { host, run, report, stops } = await storageHost(t, 3);
  const busy = { spareNodes: [], recovery: { leftBytes: 2 ** 30, bytesPerSecond: 1 } };
  await report(busy);
  const lines: string[] = [];
  const onWait = (line: string): void => {
    lines.push(`${stops.length + host.handled.length} ${line}`);
    void report();
  };
  t.match(await host.run(["upgrade", "/roost"], { err: onWait }), { code: 0 });
  t.same(lines, ["0 n1: waiting, because VMs would risk blocked I/O without n1: the cluster storage is restoring replicas (1 GiB left)\n"]);

  await report(busy);
  let nowMs = 0;
  t.match(await host.run(["down"], { nowMs: () => (nowMs += 3_600_000) }), { err: /n1 cannot stop now.*\n.*--accept storage/ });
  t.equal(stops.length, 0);
  t.match(await run("down --accept storage"), { code: 0 });
});

await t.test("the pool of the cluster storage is not exported", async (t) => {
  const { run } = await storageHost(t, 3);
  t.match((await run("pool list")).out, /^cluster /m);
  t.notMatch((await run("export pool")).out, /name: cluster/);
});

await t.test("disks are named by path or OSD, and removing them asks first", async (t) => {
  const { run, report, disk } = await storageHost(t, 5);
  await report({}, { registered: [{ diskId: disk("n4")!.id, osdId: 7 }] });
  t.match(await run("storage disk delete n4 osd.7"), { code: 2, err: /--yes/ });
  t.match(await run("storage disk delete n4 --yes"), { code: 2, err: /--all/ }, "no names does not mean everything");
  t.match(await run("storage disk delete n4 osd.8 --yes"), { code: 3, err: /osd\.7 \(\/dev\/sdb\)/ });
  t.match(await run("storage disk delete n4 osd.7 --dry-run"), { code: 0 });
  t.equal(disk("n4")?.phase, "active");
  t.match(await run("storage disk delete n4 osd.7 --yes"), { code: 0, out: /^n4: removing \(t2\)/ });
  t.match(await run("storage disk delete n5 --all --yes"), { code: 0 });
  t.match(await run("storage disk delete n3 /dev/sdb --yes"), { err: /only 2 nodes would have a working disk/ });
  t.match(await run("storage disk replace n3 /dev/sdb --yes"), { code: 2, err: /path of the new disk/ });
  await report({ recovery: { leftBytes: 600 * 2 ** 20, bytesPerSecond: 2 ** 20 } });
  t.match((await run("task show t2")).out, /600 MiB left to copy \(8m55s left\)/);
});
