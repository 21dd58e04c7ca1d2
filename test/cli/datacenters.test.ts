/** `roost datacenter list` and `roost vm list --all-datacenters`, with other clusters that respond, hang, fail and lie. */
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import t from "tap";
import type { CloudSpec } from "../../src/model/cloud/cloud.ts";
import { startOtherCluster } from "../cloud/other-cluster.ts";
import { cliHost } from "../support/api/cli.ts";
import type { TestCluster } from "../support/api/cluster.ts";
import { catchError, create, LIMITS, openTestApi } from "../support/api/users.ts";

function addCloud({ store }: TestCluster, cloud: CloudSpec): void {
  store.state.write({ table: "clouds", key: cloud.id, row: cloud });
}

t.test("a datacenter that hangs does not delay the others, and one that fails keeps its last data", async (t) => {
  const host = await cliHost();
  t.teardown(() => host.close());
  const west = await startOtherCluster(t);
  await west.cluster.create({ db1: 256 });
  const hanging = createServer().listen(0, "127.0.0.1");
  const connected = once(hanging, "connection");
  await once(hanging, "listening");
  addCloud(host.cluster, west.cloud);
  addCloud(host.cluster, { ...west.cloud, id: "cloud-2", name: "north", endpoint: `127.0.0.1:${(hanging.address() as AddressInfo).port}` });

  let out = "";
  const westPrinted = Promise.withResolvers<void>();
  const print = (text: string): void => {
    out += text;
    if (out.includes("west") && out.includes("lab")) westPrinted.resolve();
  };
  const listing = host.run(["datacenter", "list"], { out: print });
  await westPrinted.promise;
  t.match(out, /^west +ok +1\/1 +1\/1 +-$/m);
  t.notMatch(out, /north/);
  (await connected)[0].destroy();
  hanging.close();
  t.equal((await listing).code, 5);
  t.match(out, /^north +unreachable +- +- +127\.0\.0\.1/m);

  await west.api.close(0);
  const vms = await host.run(["vm", "list", "--all-datacenters"]);
  t.match(vms.out, /Datacenter west: unreachable \(.*; showing data from 1m.* ago\)\nNAME .*\ndb1 +running +n1 +default/);
  const json = await host.run(["vm", "list", "--all-datacenters", "-o", "json"]);
  t.match(JSON.parse(json.out), [{ name: "db1", datacenter: "west" }]);
  t.match(json.err, /Datacenter west is unreachable/);
});

t.test("tenants see no datacenters, and another cluster's text is cut and made printable", async (t) => {
  const { cluster, root, withToken } = await openTestApi(t);
  const west = await startOtherCluster(t);
  await west.cluster.create({ db1: 256 });
  const [vm] = west.cluster.store.state.vms.values();
  const definition = { ...vm!.definition, name: `\u001B[2J${"x".repeat(10_000)}` };
  west.cluster.store.state.write({ table: "vms", key: vm!.id, row: { ...vm!, definition } });
  addCloud(cluster, { ...west.cloud, vdcs: ["web"] });

  const { datacenter } = await root.call("DatacenterService", "GetDatacenter", { datacenter: "west" }, LIMITS);
  t.match(datacenter?.vms[0]?.name, /^␛\[2Jx{296}$/);
  await create(root, "ann", "admin");
  await create(root, "olga", "", { web: "operator" });
  const tenant = await withToken({ user: "olga" });
  t.match(await catchError(tenant.call("DatacenterService", "ListDatacenters", {}, LIMITS)), { kind: "denied" });
  t.match(await catchError(tenant.call("DatacenterService", "GetDatacenter", { datacenter: "west" }, LIMITS)), { kind: "denied" });
});
