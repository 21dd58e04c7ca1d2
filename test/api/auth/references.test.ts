/** What a tenant may name in a definition or a request. tenant-sweep.test.ts tries every field; these are the cases that need a second look. */
import t from "tap";
import { requireDefinitionReferences } from "../../../src/api/auth/definition-references.ts";
import type { UserIdentity } from "../../../src/api/auth/authenticate.ts";
import { requireRequestReferences } from "../../../src/api/auth/request-references.ts";
import { scopeStore } from "../../../src/api/auth/vdc-scope.ts";
import { ALL_METHODS, findMethod, openTwoTenants, OUR_BACKUP, OURS, send, THEIRS } from "../../support/api/two-tenants.ts";
import { LIMITS } from "../../support/api/users.ts";
import { createPool } from "../../support/cluster/commands.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";

const { root, tenant, certified, cluster, run } = await openTwoTenants(t);
const { state } = cluster.store;
const identity = { kind: "user", name: OURS, grants: { vdcs: { [OURS]: "admin" } } } as unknown as UserIdentity;
const base = { name: "new", vdc: OURS, cpus: 1, memoryMib: 64, disks: [{ sizeBytes: 2 ** 20 }] };
const call = (method: string, request: object): Promise<unknown> => send(tenant, findMethod(method), request);

await t.test("a definition is checked on every path", async (t) => {
  const cases: [fields: object, error: RegExp][] = [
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
      ["SetVm", { vm: OURS, definition: { ...present, ...fields } }],
      ["DefineTemplate", { definition }],
      ["ApplyService", { definition: { name: "new", vdc: OURS, roles: [{ name: "app", vm: { ...definition, name: "" } }] } }],
    ];
    for (const [method, request] of requests) await t.rejects(call(method, request), { message }, `${method} ${JSON.stringify(fields)}`);
  }
});

await t.test("a restore drops a replica node that the tenant could not choose, and checks the rest", async (t) => {
  const { definition } = (await cluster.server.subsystems.backupStores.readManifest(OUR_BACKUP)).config;
  const request = { backup: OUR_BACKUP, name: "restored" };
  definition.ha.replicaNode = "n2";
  definition.hostDevices = [THEIRS];
  await t.rejects(call("RestoreBackup", request), { message: /has not been granted to vdc ours/ });
  delete definition.hostDevices;
  t.match(JSON.stringify(await call("RestoreBackup", request)), "n2 is not a node in the VM's partition");
  t.equal(state.vms.get(state.vmIdByName.get("restored")!)!.definition.ha.replicaNode, undefined);
});

await t.test("what an admin has given a VM does not block its tenant's changes", async (t) => {
  const read = async () => (await root.call("VmService", "GetVm", { vm: OURS }, LIMITS)).vm!.definition!;
  await run("SetVm", { vm: OURS, definition: { ...(await read()), ha: { replicaNode: "n2" } } });
  await t.resolves(call("SetVm", { vm: OURS, definition: { ...(await read()), description: "edited" } }));
});

await t.test("a tenant puts no data on a node of another's partition", async (t) => {
  for (const node of ["n2", cluster.nodeIds[1]!.slice(0, -1)])
    await t.rejects(call("CreateVolume", { name: "new", sizeBytes: 2 ** 20, node }), {
      message: /is in a partition that your vdc has not/,
    });
});

await t.test("nor does roost choose such a node", async (t) => {
  await cluster.store.propose(createPool({ id: "l", name: "local", path: "/l", shared: false }), { actor: "test" });
  await run("SetVdc", { name: OURS, pools: ["default", "local"] });
  const setPartitions = (n1: string, n2: string): void => {
    for (const [node, partition] of Object.entries({ n1, n2 })) {
      const row = state.nodes.get(state.nodeIdByName.get(node)!)!;
      state.write({ table: "nodes", key: row.id, row: { ...row, partition } });
    }
  };
  const requests: Record<string, object> = {
    CloneVolume: { volume: OURS, name: "cloned" },
    RestoreBackup: { backup: OUR_BACKUP, volume: "restored", disks: ["vda"] },
    CaptureImage: { vm: OURS, name: "captured" },
  };
  setPartitions(THEIRS, THEIRS);
  for (const [method, request] of Object.entries(requests))
    await t.rejects(call(method, { ...request, pool: "local" }), { message: /no node|has not been granted/ }, method);
  setPartitions(THEIRS, OURS);
  for (const [method, request] of Object.entries(requests)) await run(method, { ...request, pool: "local" }, tenant);
  const local = [...state.volumes.values()].filter(({ pool }) => pool === "local");
  t.same(
    local.map(({ nodeId }) => state.nodes.get(nodeId ?? "")?.name),
    ["n2", "n2", "n2"],
  );
  setPartitions("", THEIRS);
});

await t.test("a file in a local pool does not give a tenant its namesakes on other nodes", async (t) => {
  const disk = { source: "local/data.raw", format: "raw" };
  await run("CreateVm", { definitions: [{ ...base, name: "adopted", disks: [{ ...disk, clone: false }] }] });
  await t.rejects(call("CreateVm", { definitions: [{ ...base, name: "thief", disks: [disk] }] }), {
    message: /creating a disk from local/,
  });
});

await t.test("a tenant can still edit a VM that has such files", async (t) => {
  const boot = { kernel: "local/vmlinuz", initrd: "local/initrd" };
  await run("CreateVm", {
    definitions: [{ ...base, name: "direct", boot, disks: [{ source: "local/seed.raw", format: "raw", clone: false, readonly: true }] }],
  });
  const present = (await tenant.call("VmService", "GetVm", { vm: "direct" }, LIMITS)).vm!.definition!;
  const set = (changes: object): Promise<unknown> => call("SetVm", { vm: "direct", definition: { ...present, ...changes } });
  await t.resolves(set({ boot: { ...boot, cmdline: "quiet" } }));
  await t.resolves(set({ disks: [{ ...present.disks[0], cache: "writeback" }] }));
  await t.rejects(set({ disks: [{ ...present.disks[0], readonly: false }] }), { message: /local\/seed.raw/ });
});

await t.test("no tenant can reserve a label, or the word `none`", async (t) => {
  await t.resolves(call("CreateVm", { definitions: [{ ...base, labels: { [THEIRS]: THEIRS } }], dryRun: true }));
  await run("CreateNetwork", { name: "none", vdc: THEIRS }, await certified(THEIRS));
  await t.resolves(call("RestoreBackup", { backup: OUR_BACKUP, name: "isolated", networkMap: { [OURS]: "none" } }));
});

await t.test("a tenant does not learn who else shares a resource", async (t) => {
  const vdcs = [OURS, THEIRS];
  await run("CreateNetwork", { name: "common", sharedWith: vdcs });
  await run("SetHostDevice", { name: OURS, vdcs });
  const [store] = state.backupStores.values();
  state.write({ table: "backupStores", key: store!.id, row: { ...store!, vdcs } });
  for (const method of ["ListNetworks", "ListHostDevices", "ListBackupStores", "ListClouds"])
    t.notMatch(JSON.stringify(await call(method, {})), THEIRS, method);
  await run("SetNetwork", { name: OURS, sharedWith: [THEIRS] });
  t.match(await call("GetNetwork", { name: OURS }), { network: { sharedWith: [THEIRS] } }, "except of their own");
});

await t.test("a service does not boot an image whose name has passed to another vdc", async (t) => {
  const them = await certified(THEIRS);
  const { taskId } = (await call("CaptureImage", { name: "payroll", vm: OURS })) as { taskId: string };
  const vm = { cpus: 1, memoryMib: 64, disks: [{ image: "payroll" }] };
  await call("ApplyService", { definition: { name: "trap", vdc: OURS, roles: [{ name: "a", count: 0, min: 0, max: 1, vm }] } });
  await call("DefineTemplate", { definition: { ...vm, name: "trap", vdc: OURS } });
  await call("CancelTask", { task: taskId });
  await run("ListVms", {});
  const capture = () => run("CaptureImage", { name: "payroll", vm: THEIRS }, them);
  await t.rejects(capture(), { message: /the name default\/image-payroll is taken/ });

  state.write({ table: "services", key: state.services.idByName.get("trap")!, row: null });
  await t.resolves(capture(), "a template only remembers it");
  const definitions = [{ name: "trapped", vdc: OURS }];
  await t.rejects(run("CreateVm", { template: "trap", definitions }), { message: /has been deleted since/ }, "even for an admin");
  await run("DeleteTemplate", { template: "trap" }, tenant);
});

await t.test("a file that roost does not manage cannot pass to another vdc while a service names it", async (t) => {
  const disk = { source: "default/ledger.raw", format: "raw" };
  const vm = { cpus: 1, memoryMib: 64, disks: [disk] };
  await run("ApplyService", { definition: { name: "idle", vdc: OURS, roles: [{ name: "a", count: 0, min: 0, max: 1, vm }] } });
  const definitions = [{ ...base, name: "heir", vdc: THEIRS, disks: [{ ...disk, clone: false }] }];
  await t.rejects(run("CreateVm", { definitions }), { message: /already used by .* another vdc/ });
});

await t.test("an image's name never leads another vdc to a tenant's disk", async (t) => {
  const create = (vdc: string): Promise<unknown> =>
    run("CreateVm", { definitions: [{ ...base, vdc, disks: [{ image: THEIRS }] }], dryRun: true });
  await t.resolves(create(THEIRS));
  for (const vdc of ["", OURS]) await t.rejects(create(vdc), { message: /image "theirs" not found/ });
  const { definition } = (await root.call("VmService", "GetVm", { vm: OURS }, LIMITS)).vm!;
  const disks = [...definition!.disks, { image: THEIRS, device: "cdrom" }];
  await t.rejects(run("SetVm", { vm: OURS, definition: { ...definition, disks } }), { message: /image "theirs" not found/ });
  await t.rejects(call("CaptureImage", { name: "debian-13", vm: OURS }), { message: /reserved for the public image/ });
});

await t.test("a rollback does not bring back a CD that an admin has taken away", async (t) => {
  const cd = { source: "default/secret.iso", device: "cdrom" };
  const definitions = [
    { ...base, name: "lender", vdc: "", disks: [cd] },
    { ...base, name: "borrower", disks: [...base.disks, cd] },
  ];
  await run("CreateVm", { definitions });
  await run("CreateSnapshot", { vm: "borrower", name: "with-cd" }, tenant);
  await run("StopVm", { vm: "borrower", force: true });
  const read = async () => (await root.call("VmService", "GetVm", { vm: "borrower" }, LIMITS)).vm!.definition!;
  const present = await read();
  await run("SetVm", { vm: "borrower", definition: { ...present, disks: present.disks.slice(0, 1) } });
  await run("RollbackSnapshot", { snapshot: "borrower/with-cd" }, tenant);
  t.equal((await read()).disks.length, 1);
});

await t.test("a vdc needs a port group of its own in vSphere, and sees no other", async (t) => {
  const definitions = [{ ...base, disks: [], noNics: true, target: "vc", targetImage: "base" }];
  t.match(await call("GetCloud", { name: "vc" }), { cloud: { vdcs: [OURS], networks: { [OURS]: OURS, [THEIRS]: undefined } } });
  await t.resolves(call("CreateVm", { definitions, dryRun: true }));
  const { definition } = (await tenant.call("VmService", "CreateVm", { definitions, hold: true }, LIMITS)).vms[0]!;
  const row = state.vms.get(state.vmIdByName.get("new")!)!;
  const instance = { cloudId: [...state.clouds.values()].find(({ name }) => name === "vc")!.id } as Vm["instance"] & {};
  state.write({ table: "vms", key: row.id, row: { ...row, instance } });
  await run("SetCloud", { name: "vc", networks: { [THEIRS]: THEIRS } });
  await t.resolves(call("SetVm", { vm: "new", definition: { ...definition, description: "edited" } }), "but not to edit a VM there");
  state.write({ table: "vms", key: row.id, row: null });
  await t.rejects(run("SetCloud", { name: "vc", options: { network: "A" } }), { message: /use `--network VDC=PORTGROUP`/ });
  await t.rejects(call("CreateVm", { definitions }), { message: /cloud vc has no network for vdc ours/ });
  await t.rejects(run("SetCloud", { name: "vc", vdcs: [OURS] }), { message: /vdc theirs may not use this cloud/ });
});

t.test("the rules hold without the method, and a string that has none is refused", (t) => {
  const check = (request: object): void =>
    requireRequestReferences(identity, scopeStore(cluster.store, identity, "").view(), "/roost.v1.VmService/StartVm", request);
  t.doesNotThrow(() => check({ vm: OURS }));
  t.throws(() => check({ vm: THEIRS }), { message: /not found/ });
  t.throws(() => check({ vm: OURS, beside: { vms: [THEIRS] } }), { message: /setting beside in StartVm requires the operator role/ });
  const { definition } = state.vms.get(state.vmIdByName.get(`${OURS}-app-1`)!)!;
  t.doesNotThrow(() => requireDefinitionReferences(identity, state, [definition]));
  const extended = { ...definition, beside: THEIRS };
  t.throws(() => requireDefinitionReferences(identity, state, [extended]), { message: /setting beside requires the operator role/ });
  t.end();
});

t.test("only ConnectVm, which checks its own target, receives a stream", (t) => {
  const names = ALL_METHODS.filter(({ requestStream }) => requestStream).map(({ name }) => name);
  t.same(names, ["ConnectVm"], "the server applies no rules to a streamed request, so a new method must call requireRequestReferences");
  t.end();
});
