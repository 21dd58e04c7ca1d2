/** What a vdc owns, who manages it, and what it has been granted (docs/design/046-vdc-networks.md). */
import t from "tap";
import { catchError, create, LIMITS, openTestApi, vm } from "../../support/api/users.ts";

const { root, cluster, certified } = await openTestApi(t);
const { store } = cluster;
const call = async (by: typeof root, method: string, request: object) =>
  (await by.call("ResourceService", method as never, request as never, LIMITS)) as Record<string, never>;
await create(root, "alice", "admin");
await create(root, "olga", "", { web: "operator" });
await create(root, "dan", "", { db: "operator" });
const [olga, dan] = [await certified("olga"), await certified("dan")];

await t.test("only a vdc's operators manage its resources", async (t) => {
  await root.call("VmService", "CreateVm", { definitions: [vm("web1", "web"), vm("db1", "db")], stopped: true }, LIMITS);
  await call(root, "CreateFirewall", { name: "everywhere", vms: ["web1", "db1"] });
  t.match(await call(olga, "CreateFirewall", { name: "own", vms: ["web1", "db1"] }), { firewall: { vdc: "web" } });
  t.same((await call(root, "GetFirewall", { name: "own" }))["firewall"]!["matchedVms"], ["web1"]);
  t.match(await catchError(call(olga, "CreateFirewall", { name: "x", vms: ["db1"], vdc: "db" })), { kind: "denied" });
  t.match(await catchError(call(olga, "UpdateFirewall", { name: "own", vdc: "db" })), { violations: [{ field: "vdc" }] });
  t.match(await catchError(call(root, "CreateFirewall", { name: "x", vms: ["db1"], vdc: "nope" })), { violations: [{ field: "vdc" }] });
  for (const name of ["own", "everywhere"]) t.match(await catchError(call(dan, "DeleteFirewall", { name })), { kind: "not-found" });
  t.match(await call(root, "ListFirewalls", { vdc: "web" }), { firewalls: { length: 1, 0: { name: "own" } } });

  await call(root, "UpdateVdc", { name: "web", maxFirewalls: 1 });
  t.match(await catchError(call(olga, "CreateFirewall", { name: "x", vms: ["web1"] })), { reason: /firewalls: 1 requested, 1 of 1 used/ });
  await call(olga, "UpdateFirewall", { name: "own", allow: ["icmp"] });
  t.match(await catchError(call(root, "DeleteVdc", { name: "web" })), { reason: /firewall own/ });
  await call(olga, "DeleteFirewall", { name: "own" });
  t.equal(store.state.vdcUsage("web").firewalls, 0);
});
