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
  t.same(lines, ["0 n1: waiting for storage: the cluster storage is restoring replicas (1 GiB left)\n"]);

  await report(busy);
  let nowMs = 0;
  t.match(await host.run(["down"], { nowMs: () => (nowMs += 3_600_000) }), { err: /n1 cannot stop now.*\n.*--force/ });
  t.equal(stops.length, 0);
  t.match(await run("down --force"), { code: 0 });
});

await t.test("the pool of the cluster storage is not exported", async (t) => {
  const { run } = await storageHost(t, 3);
  t.match((await run("pool list")).out, /^cluster /m);
  t.notMatch((await run("export pool")).out, /name: cluster/);
});
