/** What tenants and viewers may do with services. */
import tap from "tap";
import type { RpcClient } from "../../src/base/rpc/client.ts";
import type { RoleDefinition } from "../../src/gen/roost/v1/service.ts";
import { REDACTED } from "../../src/model/vm/definition-format.ts";
import { catchError, create, LIMITS, openTestApi } from "../support/api/users.ts";

const vm = { cpus: 1, memoryMib: 64, context: { userData: "#!/bin/sh\necho secret" } };

const apply = (by: RpcClient, name: string, vdc: string, role: RoleDefinition = {}): Promise<unknown> =>
  by.call("ServiceService", "ApplyService", { definition: { name, vdc, roles: [{ name: "app", vm, ...role }] } }, LIMITS);

tap.test("a tenant manages only their own services, with the rights that they have for VMs", async (t) => {
  const { root, certified } = await openTestApi(t);
  await create(root, "boss", "admin");
  await create(root, "ann", "", { web: "operator", db: "viewer" });
  const ann = await certified("ann");
  await apply(root, "theirs", "hidden");
  await apply(root, "shown", "db");
  await apply(ann, "mine", "", { placement: [{ rule: "prefer", place: "different-nodes" }] });

  const { services } = await ann.call("ServiceService", "ListServices", {}, LIMITS);
  t.same(
    services.map(({ name, vdc, roles }) => [name, vdc, roles[0]?.vm?.context?.userData]),
    [
      ["mine", "web", vm.context.userData],
      ["shown", "db", REDACTED],
    ],
  );
  t.notMatch(JSON.stringify(await ann.call("ServiceService", "GetService", { service: "shown" }, LIMITS)), /secret/);
  t.match(await catchError(ann.call("ServiceService", "DeleteService", { service: "theirs" }, LIMITS)), { kind: "not-found" });
  t.match(await catchError(apply(ann, "theirs", "web")), { kind: "exists" });
  const refused = [
    ann.call("ServiceService", "StopService", { service: "shown" }, LIMITS),
    ann.call("ServiceService", "ScaleService", { service: "shown", counts: { app: 2 } }, LIMITS),
    apply(ann, "shown", ""),
    apply(ann, "other", "hidden"),
    apply(ann, "other", "web", { vm: { ...vm, nics: [{ bridge: "br0" }] } }),
    apply(ann, "other", "web", { vm: { ...vm, ha: { priority: 5 } } }),
    apply(ann, "other", "web", { placement: [{ rule: "must", nodes: ["n1"] }] }),
  ];
  for (const error of await Promise.all(refused.map(catchError))) t.match(error, { kind: "denied" });
});

tap.test("a tenant does not see what other tenants have in a shared cloud", async (t) => {
  const { root, certified, cluster } = await openTestApi(t);
  await create(root, "boss", "admin");
  await create(root, "ann", "", { web: "operator" });
  const connection = { driver: "ec2", endpoint: "", region: "eu-west-1", accessKeyId: "ID", caFingerprint: "", secret: "" } as const;
  const spec = { id: "aws", name: "aws", ...connection, images: {}, instanceTypes: [], maxVms: 1, vdcs: ["web", "db"] };
  const status = { resources: ["elastic IP 192.0.2.1 of VM payroll"], strays: ["i-payroll"] };
  cluster.store.state.write({ table: "clouds", key: "aws", row: { ...spec, ...status } });
  t.match(await root.call("ResourceService", "ListClouds", {}, LIMITS), { clouds: [status] });
  const { clouds } = await (await certified("ann")).call("ResourceService", "ListClouds", {}, LIMITS);
  t.equal(clouds.length, 1);
  t.notMatch(JSON.stringify(clouds), /payroll/);
});
