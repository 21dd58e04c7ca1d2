/** Restores, tests and attachments of backups: tenants, hostile manifests, lost nodes, and each way in which a test can end. */
import t from "tap";
import { findSourceBlocker } from "../../../src/model/placement/migration-blockers.ts";
import { hasGuestPrinted } from "../../../src/model/backup/boot-test.ts";
import { getSystemUuid, type VmDefinition } from "../../../src/model/vm/vm.ts";
import { catchError } from "../../support/api/users.ts";
import { restoreFindings } from "../../../src/model/health/restores.ts";
import { listAttachedVolumes } from "../../../src/model/volume/volume.ts";
import { mentions } from "../../support/messages.ts";
import { toDryRun } from "../../support/api/dry-run.ts";
import { createPool } from "../../support/cluster/commands.ts";
import { listBackends } from "../../../src/model/edge/load-balancer.ts";
import { FloatingIpGroups } from "../../../src/agent/network/extra-addresses.ts";
import { createProtectionChecker } from "../../../src/api/protection/checks.ts";
import { GIB, setUp } from "./restore-cluster.ts";

const FAILURE = { ok: false, error: { code: "unavailable", message: "the store is gone", hint: "" } } as const;

t.test("only operators of its vdc can use a backup", async (t) => {
  const { root, bob, eve } = await setUp(t);
  const attempts: [string, object][] = [
    ["RestoreBackup", { backup: "b1", name: "stolen" }],
    ["RestoreBackup", { backup: "b1", disks: ["vda"], volume: "stolen" }],
    ["RestoreBackup", { backup: "b1", replace: true }],
    ["TestBackup", { backup: "b1" }],
    ["AttachBackup", { backup: "b1", vm: "spy" }],
  ];
  for (const attempt of attempts) {
    t.match(await catchError(bob(...attempt)), { kind: "not-found" }, `another tenant: ${JSON.stringify(attempt)}`);
    t.match(await catchError(eve(...attempt)), { kind: "denied" }, `a viewer: ${JSON.stringify(attempt)}`);
  }
  t.match(
    await catchError(root("AttachBackup", { backup: "b1", vm: "spy" })),
    { code: "wrong-vdc", reason: mentions("web") },
    "not even root",
  );
});

t.test("another cluster's backup does not go to a tenant who has taken its VM's name", async (t) => {
  const { root, backUp } = await setUp(t);
  backUp("theirs", {}, { vmId: "far", vmName: "spy", foreign: true });
  t.match(await catchError(root("RestoreBackup", { backup: "theirs", replace: true })), { code: "wrong-vdc" });
  backUp("ours", {}, { vmId: "far", vmName: "app", foreign: true });
  t.equal(await catchError(root("RestoreBackup", { backup: "ours", replace: true })), null, "its vdc has the same name");
});

t.test("a manifest cannot give a tenant more than `vm create` does", async (t) => {
  const { ann, vm, original, backUp, state } = await setUp(t);
  const restore = (backup: string) => ann("RestoreBackup", { backup, name: `from-${backup}` });
  const [disk] = original.definition.disks;
  const loot = `default/${state.volumes.get(vm("spy").definition.disks[0]!.volumeId!)!.file}`;
  const cases: [Partial<VmDefinition>, string][] = [
    [{ nics: [{ bridge: "br0", mac: "02:00:00:00:00:01", model: "virtio" }] }, "denied"],
    [{ ha: { ...original.definition.ha, priority: 9 } }, "denied"],
    [{ disks: [disk!, { ...disk!, target: "vdc", source: loot, clone: false, readonly: true, sizeBytes: null }] }, "denied"],
    [{ boot: { kernel: "default/../../etc/shadow", initrd: null, cmdline: "" } }, "invalid"],
    [{ cpus: "many" as never }, "damaged"],
  ];
  for (const [i, [changes, kind]] of cases.entries()) {
    backUp(`evil${i}`, changes);
    t.match(await catchError(restore(`evil${i}`)), { kind }, JSON.stringify(changes));
  }
  backUp("xml", { vdc: "db" }).config.hardware = "<domain><qemu:commandline/></domain>";
  t.match((await restore("xml"))["warnings"], [/standard virtual hardware/, /in use/]);
  t.same([vm("from-xml").hardware, vm("from-xml").definition.vdc], [undefined, "web"]);

  state.write({ table: "vdcs", key: "web", row: { ...state.vdcs.get("web")!, quota: { diskBytes: 5 * GIB } } });
  t.match(await catchError(restore("b1")), { kind: "exhausted" }, "quotas apply");
});

t.test("a manifest cannot use an admin's permissions to reach a host or another vdc", async (t) => {
  const { root, vm, original, backUp, state } = await setUp(t);
  const restore = (backup: string) => root("RestoreBackup", { backup, name: `from-${backup}` });
  const hostile = {
    args: '<domain><qemu:commandline><qemu:arg value="-readconfig"/></qemu:commandline></domain>',
    share: '<domain><devices><filesystem><source dir="/"/><target dir="host"/></filesystem></devices></domain>',
    entity: '<domain><devices><channel type="unix"><source path="&#47;run&#x2f;x"/></channel></devices></domain>',
    garbage: "<",
  };
  for (const [id, xml] of Object.entries(hostile)) {
    backUp(id).config.hardware = xml;
    t.match((await restore(id))["warnings"], [/standard virtual hardware/, /in use/], id);
    t.equal(vm(`from-${id}`).hardware, undefined);
  }
  const harmless = "<domain><features><acpi/></features></domain>";
  backUp("plain").config.hardware = harmless;
  await restore("plain");
  t.equal(vm("from-plain").hardware, harmless);

  const [disk] = original.definition.disks;
  const loot = `default/${state.volumes.get(vm("spy").definition.disks[0]!.volumeId!)!.file}`;
  const disks = [disk!, { ...disk!, target: "vdc", source: loot, clone: false, readonly: true, sizeBytes: null }];
  backUp("disk", { disks });
  backUp("kernel", { boot: { kernel: loot, initrd: null, cmdline: "" } });
  for (const id of ["disk", "kernel"]) t.match(await catchError(restore(id)), { kind: "denied" }, id);
  t.equal(await catchError(root("RestoreBackup", { backup: "disk", name: "without", skipMissing: true })), null);
  t.equal(vm("without").definition.disks.length, 1);
});

t.test("a clone does not get the host resources of an adopted VM", async (t) => {
  const { ann, vm, state } = await setUp(t);
  const hardware = "<domain><os><nvram>/var/lib/libvirt/qemu/nvram/app.fd</nvram></os></domain>";
  state.write({ table: "vms", key: vm("app").id, row: { ...vm("app"), hardware } });
  await ann("CreateSnapshot", { vm: "app", name: "s" }, "SnapshotService");
  for (const from of [{ fromVm: "app" }, { fromSnapshot: "app/s" }])
    t.match(await catchError(ann("CreateVm", { ...from, definitions: [{ name: "twin" }] }, "VmService")), {
      code: "uses-host-resources",
    });
});

t.test("a restore never succeeds with a disk missing", async (t) => {
  const { ann, vm, backUp } = await setUp(t);
  backUp("short").disks.pop();
  t.match(await catchError(ann("RestoreBackup", { backup: "short", name: "copy" })), {
    code: "not-in-backup",
    reason: mentions("disk vdb"),
  });
  await ann("RestoreBackup", { backup: "short", name: "copy", skipMissing: true });
  t.equal(vm("copy").definition.disks.length, 1);
  backUp("rotten", {}, { damaged: ["vdb"] });
  t.match(await catchError(ann("RestoreBackup", { backup: "rotten", name: "other" })), {
    code: "backup-damaged",
    reason: mentions("vdb", "backup rotten"),
  });
  t.equal(
    await catchError(ann("RestoreBackup", { backup: "rotten", disks: ["vda"], volume: "files" })),
    null,
    "its other disks are usable",
  );
});

t.test("a disk that was taken over since a backup that lacks it keeps its data", async (t) => {
  const { root, state, vm, original, backUp, tasks } = await setUp(t);
  const [first, second] = original.definition.disks;
  const { volumeId, ...inPlace } = second!;
  backUp("early", { disks: [first!, { ...inPlace, source: "default/old.raw", clone: false }] }).disks.pop();
  const volume = { ...state.volumes.get(volumeId!)!, sourceId: "the old file" };
  state.write({ table: "volumes", key: volume.id, row: volume });
  const { warnings } = await root("RestoreBackup", { backup: "early", replace: true });
  t.match([tasks("restore")[0]?.state, warnings], ["done", [/vdb is not part of the backup, and keeps its current data/]]);
  t.same([vm("app").definition.disks[1]?.volumeId, state.volumes.get(volume.id)?.file], [volume.id, volume.file]);
});

t.test("a restore says when a disk that is left out of backups has taken the place of one in the backup", async (t) => {
  const { root, state, vm, original, backUp } = await setUp(t);
  const [first, second] = original.definition.disks;
  backUp("early", {}).disks[1]!.volumeId = "an earlier volume";
  const definition = { ...original.definition, disks: [first!, { ...second!, backup: false }] };
  state.write({ table: "vms", key: original.id, row: { ...vm("app"), definition } });
  const { warnings } = await root("RestoreBackup", { backup: "early", replace: true });
  t.match(warnings, [
    /keeps its current data; the backup has another disk as vdb, which `roost restore .* --disk vdb --name NAME` restores/,
  ]);
});

t.test("a VM's own copy of a CD is restored without its source", async (t) => {
  const { ann, vm, original, backUp } = await setUp(t);
  const [first, second] = original.definition.disks;
  backUp("cd", { disks: [first!, { ...second!, device: "cdrom", bus: "sata", readonly: true, source: "default/gone.iso" }] });
  await ann("RestoreBackup", { backup: "cd", disks: ["vda"], volume: "files" });
  await ann("RestoreBackup", { backup: "cd", name: "copy" });
  t.match(vm("copy").definition.disks[1], { device: "cdrom", source: null, sizeBytes: GIB });
});

t.test("a disk whose definition is rejected does not block the restore of another", async (t) => {
  const { ann, original, backUp } = await setUp(t);
  const [first, second] = original.definition.disks;
  backUp("odd", { disks: [first!, { ...second!, device: "floppy" }] });
  t.match(await catchError(ann("RestoreBackup", { backup: "odd", name: "copy" })), { kind: "invalid" });
  for (const into of [{ volume: "files" }, { replace: true }])
    t.equal(await catchError(ann("RestoreBackup", { backup: "odd", disks: ["vda"], ...into })), null);
});

t.test("a second VM gets a new identity, and a successor keeps the old one", async (t) => {
  const { ann, vm, original } = await setUp(t);
  await ann("RestoreBackup", { backup: "app", name: "twin" });
  const [old] = original.definition.nics;
  const [twin] = vm("twin").definition.nics;
  t.ok(twin!.mac !== old!.mac && twin!.ip !== old!.ip && vm("twin").instanceId === undefined);
  await ann("DeleteVm", { vm: "app" }, "VmService");
  await ann("RestoreBackup", { backup: "app" });
  t.match(vm("app"), { state: "stopped", instanceId: original.id, definition: { nics: [old] } });
  const readUuid = async (name: string) => ((await ann("GetVm", { vm: name }, "VmService"))["vm"] as { systemUuid: string }).systemUuid;
  t.same([await readUuid("app"), await readUuid("twin"), vm("app").id === original.id], [original.id, vm("twin").id, false]);
  await ann("RestoreBackup", { backup: "b1", name: "third" });
  t.equal(await readUuid("third"), vm("third").id, "only one VM succeeds it");

  await ann("DeleteVm", { vm: "app" }, "VmService");
  await ann("CreateVm", { definitions: [{ name: "app", vdc: "web", cpus: 1, memoryMib: 64, disks: [{ sizeBytes: GIB }] }] }, "VmService");
  const { task } = await ann("RestoreBackup", { backup: "b1", replace: true });
  t.equal(await readUuid("app"), original.id, "a VM that was created again gets it from the restore");
  await ann("RollbackSnapshot", { snapshot: `app/before-${String(task)}` }, "SnapshotService");
  t.equal(await readUuid("app"), vm("app").id, "the undo returns its own");
});

t.test("a VM that is undeleted beside its restored successor gets another system UUID", async (t) => {
  const { ann, vm, original } = await setUp(t);
  await ann("DeleteVm", { vm: "app" }, "VmService");
  await ann("RestoreBackup", { backup: "app" });
  t.match(await ann("UndeleteVm", { vm: original.id, name: "old" }, "VmService"), { warnings: [/^system UUID .* no longer available/] });
  const renewed = getSystemUuid(vm("old"));
  t.equal(getSystemUuid(vm("app")), original.id);
  t.not(renewed, original.id);
  await ann("RestoreBackup", { backup: "b1", replace: true });
  t.equal(getSystemUuid(vm("old")), renewed, "a backup from before that does not bring the old one back");
});

t.test("of concurrent restores of a deleted VM, one gets its identity", async (t) => {
  const { root, vm, original, backUp } = await setUp(t);
  backUp("b2", { nics: [...original.definition.nics, { bridge: "br0", mac: "02:00:00:00:00:07", model: "virtio" }] });
  await root("DeleteVm", { vm: "app" }, "VmService");
  const names = ["a", "b", "c"];
  await Promise.all(names.map((name) => root("RestoreBackup", { backup: "b2", name })));
  const identities = names
    .map(vm)
    .map(({ id, instanceId = id, definition: { nics } }) => [instanceId, nics[0]!.ip, nics[0]!.mac, nics[1]!.mac]);
  t.equal(new Set(identities.flat()).size, 12);
  t.equal(identities.filter(([id]) => id === original.id).length, 1);
});

t.test("a name alone never selects the backup of another VM with that name", async (t) => {
  const { root, store, backUp } = await setUp(t);
  await root("DeleteVm", { vm: "app" }, "VmService");
  backUp("theirs", {}, { vmId: "other", foreign: true, atMs: store.nowMs });
  t.match(await catchError(root("RestoreBackup", { backup: "app" })), { code: "ambiguous-backup" });
  await root("CreateVm", { definitions: [{ name: "app", vdc: "web", cpus: 1, memoryMib: 64, disks: [{ sizeBytes: GIB }] }] }, "VmService");
  const request = { replace: true };
  t.match(await catchError(root("RestoreBackup", { ...request, backup: "app" })), { code: "backup-of-other-vm", reason: mentions("app") });
  t.equal(
    await catchError(root("DryRun", toDryRun("BackupService", "RestoreBackup", { ...request, backup: "b1" }), "DryRunService")),
    null,
  );
});

t.test("a VM whose node has failed is restored on another one", async (t) => {
  const { ann, vm, state, nodeIds } = await setUp(t);
  const request = { backup: "app", replace: true };
  t.match(await catchError(ann("RestoreBackup", { backup: "app" })), { code: "vm-exists", reason: mentions("app") });
  t.equal(await catchError(ann("DryRun", toDryRun("BackupService", "RestoreBackup", request), "DryRunService")), null);
  const running = vm("app");
  state.write({ table: "vms", key: running.id, row: { ...running, state: "unknown" } });
  t.match(await catchError(ann("RestoreBackup", request)), { hint: /roost node fence n2/ });
  state.write({ table: "vms", key: running.id, row: running });
  await ann("StopVm", { vm: "app" }, "VmService");
  state.write({ table: "nodes", key: nodeIds[1]!, row: { ...state.nodes.get(nodeIds[1]!)!, state: "fenced" } });
  await ann("RestoreBackup", request);
  t.equal(vm("app").homeNodeId, nodeIds[0]);
});

t.test("a VM keeps its volumes when a restore changes their pool or format", async (t) => {
  const { ann, vm, state, lead, original, backUp } = await setUp(t);
  await lead(createPool({ id: "s", name: "shared", path: "/s", shared: true }));
  await ann("StopVm", { vm: "app" }, "VmService");
  backUp("raw", { disks: original.definition.disks.map((disk) => ({ ...disk, format: "raw" })) });
  for (const request of [{ backup: "b1", pool: "shared" }, { backup: "raw" }, { backup: "raw", live: true }]) {
    await ann("RestoreBackup", { ...request, replace: true });
    t.equal(listAttachedVolumes(state, vm("app")).length, 2, JSON.stringify(request));
  }
});

t.test("a live restore is retried until its volumes are complete", async (t) => {
  const { root, ann, vm, state, outcomes, tasks, tick } = await setUp(t);
  outcomes["finish-restore"] = FAILURE;
  await ann("RestoreBackup", { backup: "b1", name: "live", live: true, node: "n2" });
  const countBacked = (): number => [...state.volumes.values()].filter(({ backing }) => backing !== undefined).length;
  t.same([vm("live").state, countBacked(), tasks("finish-restore").length], ["running", 2, 1]);
  t.match(await ann("GetVm", { vm: "live" }, "VmService"), { vm: { warnings: [/restore failed: the store is gone/] } });
  t.match(restoreFindings(state), [{ code: "restore-failed", subject: "vm live" }]);
  t.match(findSourceBlocker(state, vm("live")), { detail: /still being restored/ });
  t.match(await catchError(root("DeleteBackups", { backups: ["b1"] })), { reason: /VM live/ });
  t.match(await catchError(ann("CreateSnapshot", { vm: "live", name: "s" }, "SnapshotService")), { code: "restore-in-progress" });
  t.match(await catchError(ann("ResumeRestore", { vm: "live", skipDamaged: true })), { code: "vm-not-stopped" });

  await ann("DeleteVm", { vm: "live" }, "VmService");
  t.match(await catchError(root("DeleteBackups", { backups: ["b1"] })), { reason: /VM live \(in the trash\)/ });
  await ann("UndeleteVm", { vm: "live" }, "VmService");
  await tick();
  await tick(30_000);
  await tick(30_000);
  t.equal(tasks("finish-restore").length, 2, "the delay doubles");
  delete outcomes["finish-restore"];
  await tick(30_000);
  t.equal(countBacked(), 0);
});

t.test("the copy of a test is isolated, and always deleted", async (t) => {
  const { root, ann, vm, state, outcomes, names, tasks, tick } = await setUp(t);
  const result = () => state.vmBackups.get("b1")!.test;
  const start = async (): Promise<string> => (await ann("TestBackup", { backup: "b1", node: "n2" }))["task"] as string;
  const requireCleanedUp = (what: string): void =>
    void t.same([names(), state.trash.size, state.volumes.size], [["app", "spy"], 0, 4], what);

  outcomes["test-backup"] = null;
  const task = await start();
  const copy = vm(names().find((name) => name.startsWith("app-test-"))!);
  t.same([copy.state, copy.definition.nics, copy.definition.labels, copy.underHa], ["running", [], {}, false]);
  t.same(tasks("finish-restore"), [], "it fetches nothing");
  await t.rejects(root("ProtectVm", { vm: copy.id, protected: true }, "VmService"), /cannot be protected/);
  await ann("CancelTask", { task }, "TaskService");
  requireCleanedUp("after a cancel");
  t.equal(result(), undefined);

  await start();
  await ann("DeleteVm", { vm: names().find((name) => name.startsWith("app-test-")) }, "VmService");
  requireCleanedUp("after a user deleted it");

  await start();
  await tick(16 * 60_000);
  requireCleanedUp("after its node stopped answering");
  t.match(result(), { passed: false, message: /did not run in time/ });

  outcomes.restore = FAILURE;
  await start();
  requireCleanedUp("after its disks could not be created");
  t.match(result(), { passed: false, message: "the store is gone" });
  t.match(restoreFindings(state), [{ code: "backup-test", what: /app failed: the store is gone/ }]);

  outcomes.restore = null;
  const early = await start();
  delete outcomes.restore;
  await ann("CancelTask", { task: early }, "TaskService");
  requireCleanedUp("after a cancel while its disks were being created");

  delete outcomes["test-backup"];
  await start();
  requireCleanedUp("after it passed");
  t.match(result(), { passed: true });
  t.same(restoreFindings(state), []);
});

t.test("a schedule tests the newest backup of each VM once per run", async (t) => {
  const { state, store, original, backUp, tasks, tick } = await setUp(t);
  backUp("b2", {}, { atMs: store.nowMs - 1 });
  const keep = { last: 0, daily: 0, weekly: 0, monthly: 0 };
  const spec = { id: "s", name: "s", storeId: "store-1", crons: { backup: "@daily", test: "@daily" }, timeZone: "UTC", keep };
  const schedule = { ...spec, vmIds: [original.id], createdAtMs: 0, revision: 1 };
  const run = async (): Promise<void> => {
    state.write({ table: "backupSchedules", key: "s", row: { ...schedule, lastRuns: { test: ++store.nowMs } } });
    await tick();
    await tick();
  };
  await run();
  t.match(tasks("test-backup"), [{ cause: { code: "backup", values: { backupId: "b2" } }, state: "done" }]);
  t.equal(tasks("test-backup").length, 1);
  backUp("b3", { arch: "riscv64" }, { atMs: store.nowMs });
  await run();
  t.match(state.vmBackups.get("b3")!.test, { passed: false, message: /could not be started: no node can run/ });
});

t.test("an attachment lasts until it is detached, or the VM stops", async (t) => {
  const { root, ann, vm, state, outcomes } = await setUp(t);
  const attach = (disk: string) => ann("AttachBackup", { backup: "b1", disk, vm: "app" });
  const targets = () => vm("app").backupDisks?.map(({ target }) => target);
  t.match(await catchError(attach("vdq")), { kind: "invalid" });
  for (const disk of ["vda", "vdb", "vda"]) await attach(disk);
  t.same(targets(), ["vdy", "vdx"]);
  t.match(findSourceBlocker(state, vm("app")), { detail: /has a backup attached/ });
  t.match(await catchError(root("DeleteBackups", { backups: ["b1"] })), { reason: /VM app/ });
  outcomes["detach-backup"] = FAILURE;
  await ann("DetachBackup", { vm: "app" });
  t.same(targets(), ["vdy", "vdx"], "the guest still has them");
  delete outcomes["detach-backup"];
  await ann("DetachBackup", { vm: "app", targets: ["vdy"] });
  outcomes["attach-backup"] = FAILURE;
  await attach("vda");
  t.same(targets(), ["vdx"]);
  await ann("StopVm", { vm: "app" }, "VmService");
  t.equal(targets(), undefined);
});

t.test("firmware messages do not prove a boot", async (t) => {
  const firmware =
    "SeaBIOS\r\nBooting from Hard Disk...\r\n\u001b[0mNo bootable device.\r\n\u001b[01;01HBdsDxe: failed to load Boot0001\r\n";
  for (const text of ["boot", "Boot", "device"]) t.notOk(hasGuestPrinted(firmware, text), text);
  t.ok(hasGuestPrinted(`${firmware}\u001b[1mweb1\u001b[0m login: `, "web1 login:"));
});

t.test("the copy of a test gets no host device", async (t) => {
  const { root, vm, names, outcomes, backUp } = await setUp(t);
  backUp("hba", { hostDevices: ["hba"] });
  outcomes["test-backup"] = null;
  await root("TestBackup", { backup: "hba", node: "n2" });
  t.equal(vm(names().find((name) => name.startsWith("app-test-"))!).definition.hostDevices, undefined);
});

t.test("a backup that waits for a lost node does not hold up the restore", async (t) => {
  const { root, ann, vm, state, nodeIds, outcomes, tasks } = await setUp(t);
  await ann("StopVm", { vm: "app" }, "VmService");
  state.write({ table: "nodes", key: nodeIds[1]!, row: { ...state.nodes.get(nodeIds[1]!)!, state: "fenced" } });
  outcomes.backup = null;
  await root("CreateBackup", { vm: "app" });
  await ann("RestoreBackup", { backup: "b1", replace: true });
  t.same([tasks("restore")[0]!.state, vm("app").homeNodeId], ["done", nodeIds[0]]);
});

t.test("a second VM from another cluster's backup gets its own identity", async (t) => {
  const { root, vm, backUp } = await setUp(t);
  const mac = "02:00:00:00:00:07";
  backUp("theirs", { nics: [{ bridge: "br0", mac, model: "virtio" }] }, { vmId: "far", foreign: true }).vmId = "far";
  await root("RestoreBackup", { backup: "theirs", name: "copy" });
  t.not(vm("copy").definition.nics[0]!.mac, mac);
  t.equal(vm("copy").instanceId, undefined);
});

t.test("a second VM from a backup gets no live traffic", async (t) => {
  const { ann, state } = await setUp(t);
  await ann("CreateLoadBalancer", { name: "site", port: 80, labels: { tier: "web" } }, "ResourceService");
  await ann("RestoreBackup", { backup: "b1", name: "old", start: true });
  const members = listBackends(state, [...state.loadBalancers.values()][0]!);
  t.match(members, [
    { name: "app", isActive: true },
    { name: "old", isActive: false },
  ]);
});

t.test("a backup that waits for a dead pool is cancelled by the restore", async (t) => {
  const { root, ann, state, lead, outcomes, tasks } = await setUp(t);
  await lead(createPool({ id: "s", name: "shared", path: "/s", shared: true }));
  await ann("StopVm", { vm: "app" }, "VmService");
  outcomes.backup = null;
  await root("CreateBackup", { vm: "app" });
  for (const node of state.nodes.values()) {
    const pools = node.info!.pools.map((pool) => ({ ...pool, available: pool.poolId !== "p" }));
    state.write({ table: "nodes", key: node.id, row: { ...node, info: { ...node.info!, pools } } });
  }
  await root("RestoreBackup", { backup: "b1", replace: true, pool: "shared" });
  t.not(tasks("backup")[0]!.cancel, null);
});

t.test("a restore does not wait in a store's queue behind its VM's backup", async (t) => {
  const cases = [
    { name: "a scheduled backup", isScheduled: true, isStoreDown: false, restore: "done" },
    { name: "a backup to a store that is down", isScheduled: false, isStoreDown: true, restore: "done" },
    { name: "a backup that a user has requested", isScheduled: false, isStoreDown: false, restore: "done" },
  ];
  for (const { name, isScheduled, isStoreDown, restore } of cases) {
    const { root, state, lead, outcomes, tasks, original } = await setUp(t);
    const busy = { ...[...state.backupStores.values()][0]!, id: "busy", name: "busy" };
    state.write({ table: "backupStores", key: busy.id, row: busy });
    await root("CreateVm", { definitions: [{ name: "big", cpus: 1, memoryMib: 64, disks: [{ sizeBytes: GIB }] }] }, "VmService");
    outcomes.backup = null;
    for (const vm of ["spy", "big"]) await root("CreateBackup", { vm, store: "busy" });
    if (isScheduled) {
      await root("CreateBackupSchedule", { name: "nightly", cron: "@daily", store: "busy", vms: ["app"] }, "ResourceService");
      const [scheduleId = ""] = state.backupSchedules.keys();
      await lead({ type: "backup-schedule.trigger", scheduleId });
      await lead({ type: "backup-schedule.queue", scheduleId, cursor: "", backups: [{ vmId: original.id, backupId: "b2" }], isLast: true });
    } else await root("CreateBackup", { vm: "app", store: "busy" });
    const backupStores = [{ storeId: busy.id, problem: isStoreDown ? "it does not respond" : "" }];
    for (const node of state.nodes.values())
      state.write({ table: "nodes", key: node.id, row: { ...node, info: { ...node.info!, backupStores } } });
    await root("RestoreBackup", { backup: "b1", replace: true });
    t.equal(tasks("restore")[0]!.state, restore, name);
  }
});

t.test("the backup of a deleted vdc is restored into the default vdc, and no other", async (t) => {
  const { root, state } = await setUp(t);
  state.write({ table: "vmBackups", key: "b1", row: { ...state.vmBackups.get("b1")!, vdc: "gone (deleted)" } });
  await t.rejects(root("RestoreBackup", { backup: "b1", replace: true }), { message: /b1 is in vdc default,/ });
});

t.test("a manifest cannot name roost's files that have no row", async (t) => {
  const { root, vm, original, backUp } = await setUp(t);
  const [disk] = original.definition.disks;
  for (const [i, file] of [`vm-${vm("spy").id}-tpm.raw`, "lun+san+vol-1.raw.raw"].entries()) {
    const loot = { ...disk!, target: "vdc", source: `default/${file}`, clone: false, readonly: true, sizeBytes: null };
    backUp(`loot${i}`, { disks: [disk!, loot] });
    t.match(await catchError(root("RestoreBackup", { backup: `loot${i}`, name: `copy${i}` })), { code: "source-not-granted" }, file);
  }
});

t.test("a second VM from a backup cannot take a shared address", async (t) => {
  const { root, ann, state, original } = await setUp(t);
  await root("CreateFloatingIp", { name: "vip", vdc: "web", network: "default", labels: { tier: "web" } }, "ResourceService");
  await ann("RestoreBackup", { backup: "b1", name: "old", start: true });
  const { vrrpPeers } = new FloatingIpGroups(state).get(state.networks.get("n")!, [...state.floatingIps.values()]);
  t.same(vrrpPeers, [original.definition.nics[0]!.ip]);
});

t.test("a network mapping that applies to no NIC is reported", async (t) => {
  const { root, backUp } = await setUp(t);
  backUp("b2", { nics: [{ network: "default", bridge: "", mac: "02:00:00:00:00:07", model: "virtio" }] });
  const listUnused = async (request: object): Promise<string[]> => {
    const { warnings } = await root("RestoreBackup", { backup: "b2", ...request });
    return (warnings as string[]).filter((warning) => warning.includes("mapping"));
  };
  t.same(await listUnused({ name: "right", networkMap: { default: "none" } }), []);
  t.same(await listUnused({ name: "typo", networkMap: { defualt: "none" } }), [
    "the network mapping for defualt has no effect, because the backup's NICs are in default",
  ]);
  t.match(await listUnused({ disks: ["vda"], volume: "files", networkMap: { default: "none" } }), [/no NIC is restored/]);
});

t.test("a restore does not take a removed node's block device to another node", async (t) => {
  const { root, vm, backUp, state } = await setUp(t);
  const app = vm("app");
  const [first] = app.definition.disks;
  const { volumeId: _, ...device } = { ...first!, target: "vdc", pool: "", source: "/dev/sdb", clone: false, sizeBytes: null };
  const disks = [...app.definition.disks, device];
  backUp("b", { disks });
  const [node] = state.nodes.values();
  state.write({ table: "nodes", key: "gone", row: { ...node!, id: "gone", name: "gone", state: "removed" } });
  const row = { ...app, state: "stopped" as const, claim: null, homeNodeId: "gone", definition: { ...app.definition, disks } };
  state.write({ table: "vms", key: app.id, row });
  t.match(await catchError(root("RestoreBackup", { backup: "b", replace: true })), { code: "not-in-backup", reason: mentions("/dev/sdb") });
});

t.test("a backup that caught a change halfway is restored without the setting that conflicts", async (t) => {
  const { root, vm, original, backUp } = await setUp(t);
  const [vda, vdb] = original.definition.disks;
  const cases: [Partial<VmDefinition>, RegExp][] = [
    [{ cpuShare: 0.5, cpuPinning: { numa: "any" } }, /`cpu-pinning`/],
    [{ boot: { kernel: "default/vmlinuz", initrd: null, cmdline: "", root: "vdz1" } }, /`boot.root`/],
    [{ disks: [vda!, vdb!].map((disk) => ({ ...disk, serial: "same" })) }, /`disks\[1\].serial`/],
    [{ startDelay: "30s" }, /`start-delay`/],
  ];
  for (const [i, [changes, warning]] of cases.entries()) {
    backUp(`half${i}`, changes);
    t.match(String((await root("RestoreBackup", { backup: `half${i}`, name: `whole${i}`, stopped: true }))["warnings"]), warning);
    t.equal(vm(`whole${i}`).definition.disks.length, 2);
  }
});

t.test("the time of a test begins when its disks have been copied", async (t) => {
  const { root, outcomes, tasks, tick } = await setUp(t);
  outcomes.restore = null;
  outcomes["test-backup"] = null;
  await root("TestBackup", { backup: "b1" });
  await tick(3_600_000);
  t.match(tasks("test-backup"), [{ endedAtMs: null }]);
});

t.test("a tenant without a store is told to have one shared", async (t) => {
  const { ann } = await setUp(t);
  await t.rejects(ann("CreateBackup", { vm: "app" }), { message: /shared with vdc web/, hint: /backup store set STORE --vdcs/ });
});

t.test("a rollback outdates the backups of a VM, and a restore all but its own", async (t) => {
  const { root, state, store, vm, backUp } = await setUp(t);
  const inspection = { atMs: 0, revision: 0, problems: [], seenBy: new Map() };
  const getLabel = () => createProtectionChecker(state, store.nowMs, inspection)(vm("app")).backup.label;
  await root("CreateSnapshot", { vm: "app", name: "before" }, "SnapshotService");
  t.equal(getLabel(), "no schedule");
  await root("RollbackSnapshot", { snapshot: "app/before", force: true }, "SnapshotService");
  t.equal(getLabel(), "disks replaced");
  backUp("b2", {}, { atMs: store.nowMs });
  t.equal(getLabel(), "no schedule");
  await root("RestoreBackup", { backup: "b1", replace: true, force: true });
  t.equal(getLabel(), "disks replaced");
  await root("RestoreBackup", { backup: "b2", replace: true, force: true });
  t.equal(getLabel(), "no schedule");
});

t.test("a disk that a restore has brought back is in that backup", async (t) => {
  const { root, lead, state, store, vm } = await setUp(t);
  const inspection = { atMs: 0, revision: 0, problems: [], seenBy: new Map() };
  const getLabel = () => createProtectionChecker(state, store.nowMs, inspection)(vm("app")).backup.label;
  const { id: vmId, definition } = vm("app");
  const volumeIds = definition.disks.map(({ volumeId }) => volumeId!);
  state.write({ table: "vmBackups", key: "b1", row: { ...state.vmBackups.get("b1")!, volumeIds } });
  await root("StopVm", { vm: "app" }, "VmService");
  await lead({ type: "vm.set", vmId, definition: { ...definition, disks: definition.disks.slice(0, -1) } });
  await root("RestoreBackup", { backup: "b1", replace: true, force: true });
  t.equal(vm("app").definition.disks.length, volumeIds.length);
  t.equal(getLabel(), "no schedule");

  const { atMs, ...backup } = state.vmBackups.get("b1")!;
  state.write({ table: "vmBackups", key: "b2", row: { ...backup, id: "b2", atMs, orderMs: atMs + 1 } });
  t.equal(getLabel(), "vdb not in it", "but not in another one with the same time");
});
