/** Snapshots and templates: tenants, quotas, limits, and what happens to them when VMs, nodes and pools go away. */
import t, { type Test } from "tap";
import type { RpcClient } from "../../../src/base/rpc/client.ts";
import { findTemplateNvram, groupImageCopies, listMissingCopies } from "../../../src/model/image/image.ts";
import { SNAPSHOT_LIMITS } from "../../../src/model/snapshot/snapshot.ts";
import { volumeReference } from "../../../src/model/volume/volume.ts";
import type { Command } from "../../../src/state/commands.ts";
import { createTrashController } from "../../../src/controllers/retention/trash.ts";
import { type JobResponder, startFakeAgents } from "../../support/api/cli.ts";
import { catchError, create, LIMITS, openTestApi } from "../../support/api/users.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { isMessage } from "../../../src/model/messages/message.ts";
import { mentions } from "../../support/messages.ts";
import { toDryRun } from "../../support/api/dry-run.ts";
import { createNetwork, createPool } from "../../support/cluster/commands.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";

const GIB = 2 ** 30;

async function setUp(t: Test) {
  const api = await openTestApi(t, 2);
  const { store, nodeIds } = api.cluster;
  const lead = (command: Command) => store.propose(command, { actor: "test", term: store.term });
  await lead(createPool({ id: "p", name: "default", path: "/p", shared: false }));
  await lead(createPool({ id: "s", name: "shared", path: "/s", shared: true }));
  await lead(createNetwork({ id: "n", name: "default", base: "10.200.0.0", size: 250, prefix: 24, mtu: 1_450 }));
  for (const node of store.state.nodes.values()) {
    const info = { ...node.info!, bridges: ["br0", "roost1"], firmwares: ["uefi" as const], tpm: true as const };
    store.state.write({ table: "nodes", key: node.id, row: { ...node, role: "voter", info } });
  }
  const responder: { answer: JobResponder } = { answer: () => ({ ok: true }) };
  // VMs run on n2, so that it can be removed.
  const agents = startFakeAgents(api.cluster, nodeIds[1], (task, job) => responder.answer(task, job));
  t.teardown(agents);
  await agents.quiet();
  /** Resolves once the agents have finished what the call started. */
  const call = (client: RpcClient) => async (service: string, method: string, request: object) => {
    const response = await client.call(service as never, method as never, request as never, LIMITS);
    await agents.quiet();
    return response as Record<string, unknown>;
  };
  const root = call(api.root);
  await create(api.root, "admin", "admin");
  await create(api.root, "ann", "", { web: "operator" });
  await create(api.root, "bob", "", { db: "operator" });
  await create(api.root, "eve", "viewer", { db: "operator" });
  const ann = call(await api.withToken({ user: "ann" }));
  const bob = call(await api.withToken({ user: "bob" }));
  const eve = call(await api.withToken({ user: "eve" }));
  const definition = {
    name: "app",
    vdc: "web",
    cpus: 1,
    memoryMib: 64,
    firmware: "uefi",
    tpm: true,
    disks: [{ pool: "default", sizeBytes: GIB }],
    context: { hostname: "app.example.org", userData: "#!/bin/sh\necho secret" },
  };
  await ann("VmService", "CreateVm", { definitions: [definition] });
  await ann("VmService", "StopVm", { vm: "app" });
  const trash = createTrashController(store, { clock: { ...systemClock, wallMs: () => store.nowMs, monotonicMs: () => store.nowMs } });
  return {
    api,
    store,
    lead,
    root,
    ann,
    bob,
    eve,
    responder,
    vm: (name: string) => store.state.vms.get(store.state.vmIdByName.get(name) ?? "")!,
    snapshots: () => [...store.state.snapshots.values()],
    copies: () => [...store.state.volumes.values()].filter(({ role }) => role.kind === "snapshot"),
    purge: async (afterMs: number) => {
      await reconcileAll(trash, store.term);
      store.nowMs += afterMs;
      await reconcileAll(trash, store.term);
      await agents.quiet();
    },
    replicate: async () => {
      for (const missing of listMissingCopies(store.state))
        await lead({ type: "image.copy", volumeId: api.cluster.server.newId(), ...missing });
      await agents.quiet();
    },
    loseSecondNode: async () => {
      const node = store.state.nodes.get(nodeIds[1]!)!;
      store.state.write({ table: "nodes", key: node.id, row: { ...node, role: "none", removing: { atMs: 0, actor: "test" } } });
      await lead({ type: "node.removed", nodeId: node.id });
      await agents.quiet();
    },
  };
}

t.test("only users of its vdc can see or use a snapshot or template", async (t) => {
  const { ann, bob, eve, snapshots, copies } = await setUp(t);
  await ann("SnapshotService", "CreateSnapshot", { vm: "app", name: "one" });
  await ann("TemplateService", "CreateTemplate", { vm: "app", name: "base" });
  const snapshot = snapshots().find(({ kind }) => kind === "vm")!.id;
  const source = volumeReference(copies().find(({ image }) => image?.endsWith("vda"))!);
  const definitions = [{ name: "stolen", vdc: "db" }];
  const attempts: [string, string, object][] = [
    ["SnapshotService", "CreateSnapshot", { vm: "app", name: "two" }],
    ["SnapshotService", "RollbackSnapshot", { snapshot }],
    ["SnapshotService", "CopySnapshot", { snapshot, name: "files" }],
    ["SnapshotService", "DeleteSnapshot", { snapshot }],
    ["TemplateService", "CreateTemplate", { vm: "app", name: "mine" }],
    ["TemplateService", "DeleteTemplate", { template: "base" }],
    ["VmService", "CreateVm", { definitions, template: "base" }],
    ["VmService", "CreateVm", { definitions, fromSnapshot: snapshot }],
    ["VmService", "CreateVm", { definitions, fromVm: "app" }],
    ["VmService", "EmptyTrash", { snapshots: [snapshot] }],
  ];
  for (const attempt of attempts) {
    t.match(await catchError(bob(...attempt)), { kind: "not-found" }, `another tenant: ${JSON.stringify(attempt)}`);
    t.match(await catchError(eve(...attempt)), { kind: "denied" }, `a viewer: ${JSON.stringify(attempt)}`);
  }
  const byHand = { definitions: [{ ...definitions[0], cpus: 1, memoryMib: 64, disks: [{ source }] }], stopped: true };
  t.match(await catchError(bob("VmService", "CreateVm", byHand)), { kind: "denied" });
  t.match(
    await catchError(ann("VmService", "CreateVm", { definitions, fromVm: "app" })),
    { kind: "invalid" },
    "nor copy it out of the vdc",
  );
  t.same((await bob("SnapshotService", "ListSnapshots", {}))["snapshots"], []);
  t.same((await bob("TemplateService", "ListTemplates", {}))["templates"], []);
  t.notMatch(JSON.stringify(await eve("SnapshotService", "ListSnapshots", {})), "secret");
  t.notMatch(JSON.stringify(await eve("TemplateService", "ListTemplates", {})), "secret");
});

t.test("a rollback does not return what an admin has taken away from a tenant's VM", async (t) => {
  const { root, ann, vm } = await setUp(t);
  const { definition } = (await root("VmService", "GetVm", { vm: "app" }))["vm"] as { definition: object };
  await root("VmService", "SetVm", { vm: "app", definition: { ...definition, nics: [{ bridge: "br0" }] } });
  await ann("SnapshotService", "CreateSnapshot", { vm: "app", name: "bridged" });
  await root("VmService", "SetVm", { vm: "app", definition });
  t.match(await catchError(ann("SnapshotService", "RollbackSnapshot", { snapshot: "app/bridged" })), { kind: "denied" });
  await root("SnapshotService", "RollbackSnapshot", { snapshot: "app/bridged" });
  t.match(vm("app").definition.nics, [{ bridge: "br0" }]);
});

t.test("a rollback neither duplicates a MAC address nor leaves out a disk", async (t) => {
  const { root, store, snapshots } = await setUp(t);
  const rollBack = (snapshot: string) => catchError(root("SnapshotService", "RollbackSnapshot", { snapshot }));
  const { definition } = (await root("VmService", "GetVm", { vm: "app" }))["vm"] as { definition: object };
  const nics = [{ bridge: "br0", mac: "02:00:00:00:00:07" }];
  await root("VmService", "SetVm", { vm: "app", definition: { ...definition, nics } });
  await root("SnapshotService", "CreateSnapshot", { vm: "app", name: "bridged" });
  await root("VmService", "SetVm", { vm: "app", definition });
  const disks = ["default", "shared"].map((pool) => ({ pool, sizeBytes: GIB }));
  await root("VmService", "CreateVm", { definitions: [{ name: "two", cpus: 1, memoryMib: 64, disks, nics }] });
  t.match(await rollBack("app/bridged"), { code: "mac-in-use", reason: mentions("02:00:00:00:00:07") });

  await root("VmService", "StopVm", { vm: "two" });
  await root("SnapshotService", "CreateSnapshot", { vm: "two", name: "mixed" });
  const mixed = snapshots().find(({ name }) => name === "mixed")!;
  store.state.write({ table: "snapshots", key: mixed.id, row: { ...mixed, disks: mixed.disks.slice(1) } });
  t.match(await rollBack("two/mixed"), { code: "snapshot-disk-lost", reason: mentions("vda", "mixed") });
});

t.test("a snapshot's volumes cannot be listed, attached, deleted or used as a source", async (t) => {
  const { root, lead, copies } = await setUp(t);
  await root("SnapshotService", "CreateSnapshot", { vm: "app", name: "one" });
  const volume = copies().find(({ format }) => format === "qcow2")!;
  const source = volumeReference(volume);
  t.notMatch(JSON.stringify(await root("VolumeService", "ListVolumes", {})), volume.id);
  t.match(await catchError(lead({ type: "volume.delete", volumeId: volume.id })), { kind: "precondition" });
  const uses = [
    { disks: [{ volumeId: volume.id }] },
    { disks: [{ source }] },
    { disks: [{ source, clone: false }] },
    { boot: { kernel: source } },
  ];
  for (const use of uses) {
    const definitions = [{ name: "other", vdc: "web", cpus: 1, memoryMib: 64, ...use }];
    t.match(await catchError(root("VmService", "CreateVm", { definitions, stopped: true })), { kind: "invalid" }, JSON.stringify(use));
  }
  const withCd = { fromVm: "app", definitions: [{ name: "other", disks: [{ source, device: "cdrom" }] }] };
  t.match(await catchError(root("VmService", "CreateVm", withCd)), { kind: "invalid" });
});

t.test("snapshots count toward the quota, and their number is limited", async (t) => {
  const { root, ann, store, snapshots } = await setUp(t);
  await ann("SnapshotService", "CreateSnapshot", { vm: "app", name: "one" });
  const vdc = store.state.vdcs.get("web")!;
  store.state.write({ table: "vdcs", key: "web", row: { ...vdc, quota: { diskBytes: 2.5 * GIB } } });
  t.match(await catchError(ann("SnapshotService", "CreateSnapshot", { vm: "app", name: "two" })), { code: "quota-exceeded" });
  t.equal(await catchError(ann("DryRunService", "DryRun", toDryRun("SnapshotService", "RollbackSnapshot", { snapshot: "app/one" }))), null);
  store.state.write({ table: "vdcs", key: "web", row: vdc });
  const [one] = snapshots();
  for (let i = 1; i < SNAPSHOT_LIMITS.perSource; i++)
    store.state.write({ table: "snapshots", key: `s${i}`, row: { ...one!, id: `s${i}`, name: `s${i}` } });
  t.match(await catchError(root("SnapshotService", "CreateSnapshot", { vm: "app", name: "two" })), {
    code: "too-many-snapshots",
    reason: mentions("64 snapshots"),
  });
});

t.test("a failed rollback changes nothing, and what a rollback replaces expires in the trash", async (t) => {
  const { ann, vm, store, responder, snapshots, copies, purge } = await setUp(t);
  for (const name of ["one", "two"]) await ann("SnapshotService", "CreateSnapshot", { vm: "app", name });
  const state = () => [snapshots(), vm("app").definition, [...store.state.volumes.values()]];
  const before = state();
  responder.answer = (_task, { name }) =>
    name === "copy-volumes" ? { ok: false, error: { code: "exhausted", message: "full", hint: "" } } : { ok: true };
  await ann("SnapshotService", "RollbackSnapshot", { snapshot: "app/one" });
  t.same(state(), before);
  responder.answer = () => ({ ok: true });
  await ann("SnapshotService", "RollbackSnapshot", { snapshot: "app/one" });
  await purge(60_000);
  t.match(snapshots(), [{ name: "one" }, { name: "two" }, { inTrash: true }], "the later snapshot stays");
  t.match(await catchError(ann("VmService", "EmptyTrash", { snapshots: ["app/one"] })), { code: "not-in-trash" });
  await purge(store.state.cluster!.settings["trash.keepMs"]);
  t.equal(snapshots().length, 2);
  t.equal(copies().length, 6, "a disk, UEFI variables and TPM state for each");
});

t.test("clones and VMs from a template have identities of their own", async (t) => {
  const { ann, vm, store, snapshots } = await setUp(t);
  await ann("VmService", "ProtectVm", { vm: "app", protected: true });
  await ann("TemplateService", "CreateTemplate", { vm: "app", name: "base" });
  t.same(
    snapshots()[0]?.disks.map(({ target }) => target),
    ["vda", "nvram"],
    "a template has no TPM state",
  );
  await ann("VmService", "CreateVm", { fromVm: "app", definitions: [{ name: "twin" }], stopped: true });
  await ann("VmService", "CreateVm", { template: "base", definitions: [{ name: "a", cpus: 2 }, { name: "b" }], stopped: true });
  const all = ["app", "twin", "a", "b"].map((name) => vm(name).definition);
  t.equal(new Set(all.flatMap(({ nics, disks }) => [nics[0]?.mac, nics[0]?.ip, disks[0]?.volumeId])).size, 12);
  for (const { context, protected: isProtected, firmware, tpm, vdc } of all.slice(1))
    t.same([context, isProtected, firmware, tpm, vdc], [{ userData: "#!/bin/sh\necho secret" }, undefined, "uefi", true, "web"]);
  t.same(
    all.map(({ cpus }) => cpus),
    [1, 1, 2, 1],
  );
  t.equal(vm("a").homeNodeId, null, "it can start on any node");
  const nvram = store.state.volumes.get(snapshots()[0]!.disks[1]!.volumeId)!;
  const findNvram = (name: string) => findTemplateNvram(store.state, groupImageCopies(store.state), vm(name));
  t.equal(findNvram("a"), volumeReference(nvram));
  await ann("VmService", "StartVm", { vm: "a" });
  t.equal(findNvram("a"), null);
});

t.test("the disks of a deleted template stay until its VMs have copied them", async (t) => {
  const { ann, copies, purge, replicate } = await setUp(t);
  await ann("TemplateService", "CreateTemplate", { vm: "app", name: "base" });
  await replicate();
  await ann("VmService", "CreateVm", { template: "base", definitions: [{ name: "late" }], stopped: true });
  await ann("TemplateService", "DeleteTemplate", { template: "base" });
  await purge(0);
  t.equal(copies().length, 4, "the disk and the UEFI variables, on two nodes");
  await ann("VmService", "StartVm", { vm: "late" });
  await purge(0);
  t.same(copies(), []);
  const { definition } = (await ann("VmService", "GetVm", { vm: "late" }))["vm"] as { definition: { disks: object[] } };
  const disks = definition.disks.map((disk) => ({ ...disk, sizeBytes: 2 * GIB }));
  await t.resolves(ann("VmService", "SetVm", { vm: "late", definition: { ...definition, disks } }), "its tenant can still resize it");
});

t.test("snapshots are only copies when a node is removed or a pool is deleted", async (t) => {
  const { api, root, lead, store, snapshots, copies, replicate, loseSecondNode } = await setUp(t);
  await root("SnapshotService", "CreateSnapshot", { vm: "app", name: "local" });
  await root("TemplateService", "CreateTemplate", { vm: "app", name: "base" });
  const disks = ["default", "shared"].map((pool) => ({ pool, sizeBytes: GIB }));
  await root("VmService", "CreateVm", { definitions: [{ name: "two", cpus: 1, memoryMib: 64, disks }] });
  await root("SnapshotService", "CreateSnapshot", { vm: "two", name: "mixed" });
  for (const vm of ["app", "two"]) await root("VmService", "DeleteVm", { vm, now: true });
  await replicate();
  const used = store.state.vdcUsage("web").diskBytes;
  t.match(await catchError(root("ResourceService", "DeletePool", { name: "shared" })), { reason: /snapshot mixed of two/ });
  const refusal = await catchError(lead({ type: "node.delete", nodeId: api.cluster.nodeIds[1]!, dead: false, proof: null }));
  t.match(refusal, { code: "only-copy", reason: mentions("snapshot local of app, snapshot mixed of two") });

  await loseSecondNode();
  const left = snapshots().map(({ name, disks }) => [name, ...disks.map(({ target }) => target)].join(" "));
  t.same(left.toSorted(), ["base vda nvram", "mixed vdb"]);
  t.same(
    copies()
      .map(({ id }) => id)
      .toSorted(),
    snapshots()
      .flatMap((row) => row.disks.map(({ volumeId }) => volumeId))
      .toSorted(),
  );
  t.ok(store.state.vdcUsage("web").diskBytes >= used / 2 - 2 ** 20, "the template still counts toward the quota");
  t.match(await root("VmService", "CreateVm", { fromSnapshot: "two/mixed", definitions: [{ name: "rest" }], stopped: true }), {
    warnings: [/disk vda is left out/],
  });
});

t.test("an uploaded definition cannot reach into the cluster, and a failed disk leaves nothing behind", async (t) => {
  const { root, ann, responder, snapshots, copies, purge } = await setUp(t);
  const definition = {
    cpus: 1,
    memoryMib: 64,
    vdc: "web",
    labels: { firewall: "open" },
    ha: { priority: 9 },
    boot: { kernel: "default/x" },
    disks: [
      { target: "vda", pool: "elsewhere" },
      { target: "vdb" },
      { source: "default/secret.raw", clone: false },
      { volumeId: "theirs" },
    ],
    nics: [{ bridge: "br0", script: "run", mac: "52:54:00:00:00:01", model: "e1000" }],
  };
  const uploads = ["vda", "vdb"].map((target) => ({ target, source: `upload:${target}/512` }));
  const request = { name: "foreign", pool: "default", definition, uploads };
  t.match(await catchError(ann("TemplateService", "ImportTemplate", request)), { kind: "denied" });
  const wrong = [
    [],
    [...uploads, uploads[0]],
    [...uploads, { target: "tpm", source: "upload:a/1" }],
    [uploads[0], { target: "vdb", source: "/etc/shadow" }],
  ];
  for (const one of wrong)
    t.match(await catchError(root("TemplateService", "ImportTemplate", { ...request, uploads: one })), { kind: "invalid" });

  const error = { code: "invalid", message: "it has a backing file", hint: "" };
  responder.answer = ({ cause }, { state }) =>
    isMessage(cause, "template-disk") && cause.values.target === "vdb" && state === "sent" ? { ok: false, error } : { ok: true };
  await root("TemplateService", "ImportTemplate", request);
  await purge(0);
  t.same([snapshots(), copies()], [[], []]);

  responder.answer = () => ({ ok: true });
  t.match(await root("TemplateService", "ImportTemplate", request), { warnings: [/boot, labels, disks\[2\], disks\[3\], the connection/] });
  const [template] = snapshots();
  t.match(template, { state: "ready", vdc: "default" });
  const { boot, labels, ha, vdc, disks, nics } = template!.config!.definition;
  t.same(
    [boot, labels, ha.priority, vdc, disks.map(({ pool, source }) => [pool, source])],
    [
      null,
      {},
      0,
      undefined,
      [
        ["default", null],
        ["default", null],
      ],
    ],
  );
  t.same(nics, [{ network: "default", bridge: "", mac: "", model: "e1000" }]);
});

t.test("an image of a disk in the default vdc is shared only on request", async (t) => {
  const { root } = await setUp(t);
  await root("VmService", "CreateVm", {
    definitions: [{ name: "own", cpus: 1, memoryMib: 64, disks: [{ pool: "default", sizeBytes: GIB }] }],
  });
  await root("VmService", "StopVm", { vm: "own" });
  t.match(await catchError(root("ImageService", "CaptureImage", { name: "x", vm: "own", pool: "default" })), { code: "image-private" });
});

t.test("an image of a disk in place is shared only on request, and is read on its VM's node", async (t) => {
  const { root, store, vm } = await setUp(t);
  const disks = [{ source: "default/old.raw", format: "raw", clone: false }];
  await root("VmService", "CreateVm", { definitions: [{ name: "old", cpus: 1, memoryMib: 64, disks }] });
  await root("VmService", "StopVm", { vm: "old" });
  const request = { name: "x", vm: "old", pool: "default" };
  t.match(await catchError(root("ImageService", "CaptureImage", request)), { code: "image-private" });
  const { taskId } = await root("ImageService", "CaptureImage", { ...request, allVdcs: true });
  t.equal(store.state.tasks.get(taskId as string)?.targetNodeId, vm("old").homeNodeId);
});

t.test("a copy gets neither the original's clients nor its shared disk", async (t) => {
  const { root, vm } = await setUp(t);
  const disks = [
    { pool: "shared", sizeBytes: GIB },
    { source: "shared/gfs.raw", clone: false, format: "raw", shareable: true },
  ];
  await root("VmService", "CreateVm", { definitions: [{ name: "shop", cpus: 1, memoryMib: 64, labels: { role: "web" }, disks }] });
  await root("ResourceService", "CreateLoadBalancer", { name: "site", port: 80, labels: { role: "web" } });
  await root("SnapshotService", "CreateSnapshot", { vm: "shop", name: "old" });
  for (const [name, origin] of Object.entries({ past: { fromSnapshot: "shop/old" }, twin: { fromVm: "shop" } })) {
    const { warnings } = await root("VmService", "CreateVm", { definitions: [{ name }], ...origin });
    t.match(warnings, [/vdb is left out/, /site sends it no traffic/]);
    t.same([vm(name).definition.labels, vm(name).definition.disks.length], [{ role: "web", "load-balancer": "none" }, 1]);
  }
  await root("VmService", "CreateVm", { definitions: [{ name: "golden", cpus: 1, memoryMib: 64, disks: disks.slice(0, 1) }] });
  await root("VmService", "CreateVm", { definitions: [{ name: "member", labels: { role: "web" } }], fromVm: "golden" });
  t.same(vm("member").definition.labels, { role: "web" }, "unless the user has given it that label");
});

t.test("a volume is not rolled back while a service copies it", async (t) => {
  const { root } = await setUp(t);
  const volume = "shared/base.raw";
  await root("VolumeService", "ImportVolume", { name: volume, path: "https://example.org/base.raw" });
  await root("SnapshotService", "CreateSnapshot", { volume, name: "old" });
  const roles = [{ name: "web", vm: { cpus: 1, memoryMib: 64, disks: [{ source: volume }] } }];
  await root("ServiceService", "ApplyService", { definition: { name: "shop", roles } });
  t.match(await catchError(root("SnapshotService", "RollbackSnapshot", { volume, snapshot: "old" })), { code: "used-by-service" });
});

t.test("an uploaded template keeps its swap and its floppy", async (t) => {
  const { root, snapshots } = await setUp(t);
  const disks = [
    { target: "vda", type: "swap" },
    { target: "fda", bus: "fdc", device: "floppy" },
  ];
  const uploads = disks.map(({ target }) => ({ target, source: `upload:${target}/1` }));
  await root("TemplateService", "ImportTemplate", { name: "dos", definition: { cpus: 1, memoryMib: 64, disks }, uploads });
  t.match(snapshots()[0]?.config?.definition.disks, disks);
});

t.test("a VM from a template gets the size that the template's disk was waiting to grow to", async (t) => {
  const { ann, lead, store, copies, vm } = await setUp(t);
  const { id: vmId, definition } = vm("app");
  await lead({ type: "vm.set", vmId, definition: { ...definition, disks: [{ ...definition.disks[0]!, sizeBytes: 2 * GIB }] } });
  await ann("TemplateService", "CreateTemplate", { vm: "app", name: "base" });
  // As a real node would have measured it.
  const copy = copies().find(({ sizeBytes }) => sizeBytes === 2 * GIB)!;
  store.state.write({ table: "volumes", key: copy.id, row: { ...copy, sizeBytes: GIB } });
  await ann("VmService", "CreateVm", { template: "base", definitions: [{ name: "new" }] });
  t.equal(vm("new").definition.disks[0]?.sizeBytes, 2 * GIB);
});

t.test("the copies of a file that does not end with a whole sector get whole sectors", async (t) => {
  const { ann, store, vm } = await setUp(t);
  const volume = store.state.volumes.get(vm("app").definition.disks[0]!.volumeId!)!;
  store.state.write({ table: "volumes", key: volume.id, row: { ...volume, sizeBytes: GIB - 1 } });
  await ann("VmService", "CreateVm", { fromVm: "app", stopped: true, definitions: [{ name: "copy" }] });
  t.equal(vm("copy").definition.disks[0]?.sizeBytes, GIB);
  await ann("SnapshotService", "CreateSnapshot", { vm: "app", name: "odd" });
  await ann("SnapshotService", "RollbackSnapshot", { snapshot: "app/odd" });
  t.equal(vm("app").definition.disks[0]?.sizeBytes, GIB);
});
