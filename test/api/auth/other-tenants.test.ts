/** What a tenant's names, labels and grants can do to others, and what errors tell them. */
import t, { type Test } from "tap";
import type { RpcClient } from "../../../src/base/rpc/client.ts";
import { asRoostError } from "../../../src/base/errors.ts";
import { listPolicyMembers } from "../../../src/model/placement/policy.ts";
import { listFields } from "../../../src/model/resource-fields.ts";
import { apiNames, isTenantKind } from "../../../src/model/resource.ts";
import { RESOURCE_KINDS, type ResourceTable } from "../../../src/model/resources.ts";
import { SELECTOR_REACH } from "../../../src/model/vm/selector-reach.ts";
import { namePolicyVdcs } from "../../../src/state/migrations/from-4-policy-vdcs.ts";
import { findMethod, openTwoTenants, OURS, send, THEIRS } from "../../support/api/two-tenants.ts";
import { catchError, create } from "../../support/api/users.ts";

const HARDWARE = { cpus: 1, memoryMib: 64, disks: [{ sizeBytes: 2 ** 20 }], noNics: true };

async function setUp(t: Test) {
  const api = await openTwoTenants(t);
  const call = (client: RpcClient, method: string, request: object): Promise<unknown> => send(client, findMethod(method), request);
  const readError = (method: string, request: object): Promise<string> =>
    call(api.tenant, method, request).then(
      () => "no error",
      (thrown: unknown) => `${asRoostError(thrown).message}; ${asRoostError(thrown).hint}`,
    );
  return { ...api, state: api.cluster.store.state, call, readError };
}

t.test("a name of another vdc is reported as taken, for every kind", async (t) => {
  const { call, tenant, run, readError } = await setUp(t);
  await run("CreateNetwork", { name: "spare", vdc: OURS });
  const requests = (name: string): Record<string, object> => ({
    CreateVm: { definitions: [{ name, vdc: OURS, ...HARDWARE }] },
    UndeleteVm: { vm: `${OURS}-old`, name },
    CreateTemplate: { name, vm: OURS },
    CaptureImage: { name, vm: OURS },
    ApplyService: { ifRevision: 0, definition: { name, roles: [{ name: "web", vm: HARDWARE }] } },
    CreateUser: { name, grants: { vdcs: { [OURS]: "viewer" } } },
    CreateNetwork: { name },
    CreatePeering: { name, peer: "web" },
    CreateFirewall: { name, vms: [OURS] },
    CreateCertificate: { name, domains: ["example.org"], email: "ann@example.org" },
    CreateLoadBalancer: { name, port: 80, vms: [OURS] },
    CreateFloatingIp: { name, network: OURS },
    CreateNatGateway: { name, network: "spare", lan: "lan" },
    CreateVpn: { name, network: "lan", innerNetwork: "spare" },
    CreateVpnPeer: { name, vpn: OURS },
    CreateSchedule: { name, action: "stop", cron: "@daily", vms: [OURS] },
  });
  const creations = RESOURCE_KINDS.filter((kind) => isTenantKind(kind) && kind.scope !== "cluster").map(
    (kind) => `Create${apiNames(kind).type}`,
  );
  t.same(
    creations.filter((method) => !(method in requests(""))),
    [],
  );
  for (const [method, request] of Object.entries(requests(THEIRS)))
    t.match(await readError(method, request), /^the [\w ]+ name "theirs" is taken by another vdc; names are unique/, method);
  for (const [method, request] of Object.entries(requests(OURS)))
    t.match(await readError(method, request), "already exists", `own: ${method}`);
  t.match(await catchError(call(tenant, "CreateNetwork", { name: THEIRS, dryRun: true })), { kind: "exists", code: "name-taken" });
});

t.test("errors do not name another tenant's admins or networks", async (t) => {
  const { root, run, state, readError } = await setUp(t);
  await create(root, "their-boss", "", { [THEIRS]: "admin" });
  const intrude = async (vdc: string): Promise<string> =>
    (await readError("CreateVm", { definitions: [{ name: "new", vdc, ...HARDWARE }] })).replaceAll(vdc, "VDC");
  t.equal(await intrude(THEIRS), await intrude("nowhere"));
  await run("CreateNetwork", { name: "secret", vdc: THEIRS });
  const { base } = state.networks.get(state.networkIdByName.get("secret")!)!;
  const subnet = base.replace(/\d+$/, "0/26");
  t.match(await readError("CreateNetwork", { name: "new", subnet }), /overlaps a network of another vdc;/);
});

t.test("the table of selectors agrees with the resource kinds", async (t) => {
  for (const kind of RESOURCE_KINDS) {
    const reach = SELECTOR_REACH[apiNames(kind).table as ResourceTable];
    t.equal(
      reach !== "none",
      listFields(kind).some(({ picks }) => picks === "vm-labels"),
      kind.name,
    );
    if (reach === "own-vdc")
      t.equal(listFields(kind).find(({ name }) => name === "vdc")?.default, "default", `${kind.name} always has a vdc`);
  }
});

t.test("a policy's labels select only the vdcs that it names", async (t) => {
  const { root, call, run, state } = await setUp(t);
  const definitions = ["", OURS].map((vdc) => ({ name: `db${vdc}`, vdc, labels: { app: "db" }, ...HARDWARE }));
  await run("CreateVm", { definitions, hold: true });
  const listMembers = (): string[] =>
    listPolicyMembers(state, state.policies.get(state.policyIdByName.get("apart")!)!)
      .map((id) => state.vms.get(id)!.definition.name)
      .toSorted();
  const policy = { name: "apart", rule: "prefer", place: "different-nodes", memberLabels: { app: "db" } };
  t.match(await call(root, "CreatePolicy", policy), { warnings: [/VMs in vdc ours have these labels too/] });
  t.same(listMembers(), ["db"]);
  for (const [vdc, members] of Object.entries({ [OURS]: ["dbours"], "*": ["db", "dbours"], web: [] })) {
    await run("SetPolicy", { name: "apart", vdcs: [vdc] });
    t.same(listMembers(), members, vdc);
  }
  await run("DeleteVdc", { name: "web" });
  await run("SetPolicy", { name: "apart", weight: 2 });
  t.same([state.policies.get(state.policyIdByName.get("apart")!)?.vdcs, listMembers()], [[], []], "neither a later web nor default");
  t.match(await catchError(call(root, "SetPolicy", { name: "apart", vdcs: ["typo"] })), { kind: "invalid" });
});

t.test("a policy of 0.1.0 keeps the vdcs that it selects", async (t) => {
  const vms = new Map(["shop", "lab"].map((vdc) => [vdc, { definition: { vdc, labels: { app: vdc } } }]));
  const policies = new Map([
    ["a", { memberLabels: { app: "shop" } }],
    ["b", { memberLabels: {} }],
  ]);
  const migrated = namePolicyVdcs(
    new Map<string, Map<string, object>>([
      ["vms", vms],
      ["policies", policies],
    ]),
  );
  t.strictSame(
    [...migrated.get("policies")!.values()],
    [{ memberLabels: { app: "shop" }, vdcs: ["default", "shop"] }, { memberLabels: {} }],
  );
});

t.test("an admin gets a tenant's template only by naming that tenant", async (t) => {
  const { root, tenant, call } = await setUp(t);
  let count = 0;
  const createFrom = (client: RpcClient, template: string, vdc: string) =>
    catchError(call(client, "CreateVm", { template, definitions: [{ name: `vm${++count}`, vdc, noNics: true }] }));
  for (const vdc of ["", "default", THEIRS]) t.match(await createFrom(root, OURS, vdc), { code: "template-of-tenant" }, `into ${vdc}`);
  t.equal(await createFrom(root, OURS, OURS), null);
  t.equal(await createFrom(root, `${OURS}/${OURS}`, "default"), null);
  t.equal(await createFrom(tenant, OURS, OURS), null);
  t.match(await createFrom(tenant, `${THEIRS}/${THEIRS}`, OURS), { kind: "not-found" });
});

t.test("a role from another vdc's admin does not block a revocation", async (t) => {
  const { root, tenant, certified, call } = await setUp(t);
  const rival = await certified(THEIRS);
  const grant = (client: RpcClient, role: string) => call(client, "SetUser", { user: "olga", grants: { vdcs: { [THEIRS]: role } } });
  await create(root, "olga", "", { [OURS]: "operator" });
  await grant(rival, "viewer");
  await grant(rival, "operator");
  t.match(await catchError(call(rival, "RevokeUser", { user: "olga" })), { kind: "denied" });
  t.match(await catchError(grant(tenant, "admin")), { kind: "denied" });
  t.match(await catchError(call(tenant, "CreateUserToken", { user: "olga", name: "ci" })), { kind: "denied" });
  await t.resolves(call(tenant, "RevokeUser", { user: "olga" }));
  await t.resolves(grant(tenant, "none"), "her own admin can remove that role");
  await grant(root, "viewer");
  t.match(await catchError(call(tenant, "RevokeUser", { user: "olga" })), { kind: "denied" }, "unlike one from the cluster's admin");
  await grant(root, "none");
  await grant(rival, "viewer");
  await t.resolves(call(tenant, "DeleteUser", { user: "olga" }));
});
