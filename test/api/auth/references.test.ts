/** What a tenant may name in a definition or a request. tenant-sweep.test.ts tries every field; these are the cases that need a second look. */
import t from "tap";
import { requireDefinitionReferences } from "../../../src/api/auth/definition-references.ts";
import type { UserIdentity } from "../../../src/api/auth/authenticate.ts";
import { requireRequestReferences } from "../../../src/api/auth/request-references.ts";
import { scopeStore } from "../../../src/api/auth/vdc-scope.ts";
import { findMethod, openTwoTenants, OUR_BACKUP, OURS, send, THEIRS } from "../../support/api/two-tenants.ts";
import { LIMITS } from "../../support/api/users.ts";

const { root, tenant, cluster, run } = await openTwoTenants(t);
const { state } = cluster.store;
const identity = { kind: "user", name: OURS, grants: { vdcs: { [OURS]: "admin" } } } as unknown as UserIdentity;
const base = { name: "new", vdc: OURS, cpus: 1, memoryMib: 64, disks: [{ sizeBytes: 2 ** 20 }] };
const call = (method: string, request: object): Promise<unknown> => send(tenant, findMethod(method), request);

await t.test("a definition is checked on every path", async (t) => {
  const cases: [fields: object, error: RegExp][] = [
    [{ labels: { [THEIRS]: THEIRS } }, /setting label theirs, by which a policy ties the VM/],
    [{ ha: { replicaNode: "n2" } }, /keeping a replica on n2/],
    [{ smbiosUuid: state.vmIdByName.get(THEIRS) }, /using SMBIOS UUID/],
    [{ partition: THEIRS }, /has not been granted partition theirs/],
    [{ hostDevices: [THEIRS] }, /has not been granted to vdc ours/],
  ];
  const { definition: present } = (await tenant.call("VmService", "GetVm", { vm: OURS }, LIMITS)).vm!;
  for (const [fields, message] of cases) {
    const definition = { ...base, ...fields };
    const overrides = { name: "new", ...fields };
    const requests: [method: string, request: object][] = [
      ["CreateVm", { definitions: [definition] }],
      ["CreateVm", { definitions: [overrides], fromVm: OURS }],
      ["CreateVm", { definitions: [overrides], template: OURS }],
      ["UpdateVm", { vm: OURS, definition: { ...present, ...fields } }],
      ["DefineTemplate", { definition }],
      ["ApplyService", { definition: { name: "new", vdc: OURS, roles: [{ name: "app", vm: { ...definition, name: "" } }] } }],
    ];
    for (const [method, request] of requests) await t.rejects(call(method, request), { message }, `${method} ${JSON.stringify(fields)}`);
  }
});

await t.test("a restore drops a replica node that the tenant could not choose, and checks the rest", async (t) => {
  const { definition } = (await cluster.server.hooks.backupStores.readManifest(OUR_BACKUP)).config;
  const request = { backup: OUR_BACKUP, name: "restored" };
  definition.ha.replicaNode = "n2";
  definition.labels[THEIRS] = THEIRS;
  await t.rejects(call("RestoreBackup", request), { message: /setting label theirs/ });
  delete definition.labels[THEIRS];
  t.match(JSON.stringify(await call("RestoreBackup", request)), "n2 is not a node in the VM's partition");
  t.equal(state.vms.get(state.vmIdByName.get("restored")!)!.definition.ha.replicaNode, undefined);
});

await t.test("what an admin has given a VM does not block its tenant's changes", async (t) => {
  const read = async () => (await root.call("VmService", "GetVm", { vm: OURS }, LIMITS)).vm!.definition!;
  await run("UpdateVm", { vm: OURS, definition: { ...(await read()), labels: { [THEIRS]: THEIRS }, ha: { replicaNode: "n2" } } });
  await t.resolves(call("UpdateVm", { vm: OURS, definition: { ...(await read()), description: "edited" } }));
});

await t.test("a tenant puts no data on a node of another's partition", async (t) => {
  for (const node of ["n2", cluster.nodeIds[1]!.slice(0, -1)])
    await t.rejects(call("CreateVolume", { name: "new", sizeBytes: 2 ** 20, node }), {
      message: /is in a partition that your vdc has not/,
    });
});

await t.test("a vdc needs a port group of its own in vSphere, and sees no other", async (t) => {
  const definitions = [{ ...base, disks: [], noNics: true, target: "vc", targetImage: "base" }];
  t.match(await call("GetCloud", { name: "vc" }), { cloud: { vdcs: [OURS], networks: { [OURS]: OURS, [THEIRS]: undefined } } });
  await t.resolves(call("CreateVm", { definitions, dryRun: true }));
  await run("UpdateCloud", { name: "vc", networks: { [THEIRS]: THEIRS } });
  await t.rejects(call("CreateVm", { definitions }), { message: /cloud vc has no network for vdc ours/ });
  await t.rejects(run("UpdateCloud", { name: "vc", vdcs: [OURS] }), { message: /vdc theirs may not use this cloud/ });
});

t.test("the rules hold without the method, and a string that has none is refused", (t) => {
  const check = (request: object): void =>
    requireRequestReferences(identity, scopeStore(cluster.store, identity, "").view(), "/roost.v1.VmService/StartVm", request);
  t.doesNotThrow(() => check({ vm: OURS }));
  t.throws(() => check({ vm: THEIRS }), { message: /not found/ });
  t.throws(() => check({ vm: OURS, beside: { vms: [THEIRS] } }), { message: /setting vms in StartVm requires the operator role/ });
  const { definition } = state.vms.get(state.vmIdByName.get(`${OURS}-app-1`)!)!;
  t.doesNotThrow(() => requireDefinitionReferences(identity, state, [definition]));
  const extended = { ...definition, beside: THEIRS };
  t.throws(() => requireDefinitionReferences(identity, state, [extended]), { message: /setting beside requires the operator role/ });
  t.end();
});
