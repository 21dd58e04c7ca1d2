/** Every request beside every operation, against the real appliers. The golden file has the outcome of each pair, because clients rely on the codes. */
import t from "tap";
import { listOperations, mayRunBeside, type VmOperation, type VmRequest } from "../../../src/model/vm/operations.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import type { Command } from "../../../src/state/commands.ts";
import { golden } from "../../support/api/golden.ts";
import { createNetwork } from "../../support/cluster/commands.ts";
import { storeBackup } from "../../support/fakes/stored-backups.ts";
import { CommandLog, diskIn, KEPT, pool, reread } from "../log.ts";
import { change, desire, POOLS, rollback, run, snapshot, stop } from "../volume/copy-steps.ts";

const BACKUP = "aaaaaaaaaaaa";
const NIC = { network: "net", bridge: "", mac: "", model: "virtio" } as const;

/** The VM `v` is running on n2. It has a snapshot and a backup, and the volume `spare` is not attached. */
function setUp(): CommandLog {
  const log = CommandLog.withNodes(3, { pools: POOLS, bridges: ["roost1"], actions: ["migrate", "suspend"] });
  for (const name of ["shared", "local"]) log.ok(pool(name, name === "shared"));
  log.ok(createNetwork({ id: "net", name: "net", base: "10.0.0.0", size: 250, prefix: 24, mtu: 1_450 }));
  log.running("v", "n2", { disks: [diskIn("shared")], nics: [NIC] });
  run(log, snapshot("s"));
  run(log, { type: "snapshot.copy", snapshotId: "s", name: "spare" });
  storeBackup(log.state, log.vm("v"), { id: BACKUP, atMs: 1 });
  return log;
}

const migrate = (log: CommandLog, nodeId: string): Command => ({
  type: "vm.migrate",
  vmId: "v",
  nodeId,
  generation: log.vm("v").generation,
  why: "",
});
const moveDisks = (pool: string): Command => ({ type: "vm.move-disks", vmId: "v", pool });
const set = (log: CommandLog, changes: Partial<Vm["definition"]>): Command => {
  const { definition, nextDefinition = definition } = log.vm("v");
  return { type: "vm.set", vmId: "v", definition: { ...nextDefinition, ...changes } };
};
const findSpare = (log: CommandLog): string => [...log.state.volumes.values()].find(({ name }) => name === "spare")!.id;
const ATTACH_BACKUP: Command = { type: "backup.attach", backupId: BACKUP, disk: "vda", vmId: "v" };
const SUSPEND: Command = { type: "vm.suspend", vmId: "v" };

function restore(log: CommandLog, into: Command<"restore.start">["into"]): Command {
  const { config, disks } = storeBackup(log.state, log.vm("v"), { id: BACKUP, atMs: 1 });
  return { type: "restore.start", backupId: BACKUP, config, disks, into, start: false, live: false };
}

function suspend(log: CommandLog): void {
  log.ok(SUSPEND);
  log.send("v");
  log.report("v", { kind: "saved" });
}

function abortMigration(log: CommandLog): void {
  log.ok(migrate(log, "n3"));
  log.report("v", { kind: "not-migrated", detail: "" });
  log.report("v", { kind: "running" });
}

/** For what only a cloud or a backup store can bring about. */
function edit(log: CommandLog, changes: Partial<Vm>): void {
  log.state.write({ table: "vms", key: "v", row: { ...log.vm("v"), ...changes } });
}

function restoreLive(log: CommandLog): void {
  const volume = log.volume("v");
  log.state.write({ table: "volumes", key: volume.id, row: { ...volume, backing: { backupId: BACKUP, disk: "vda" } } });
}

function testBackup(log: CommandLog): void {
  const { taskIds: [taskId = ""] = [] } = log.ok({ type: "snapshot.copy", snapshotId: "s", name: "unfinished" });
  edit(log, { restoreTest: { backupId: BACKUP, taskId, deadlineMs: Infinity } });
}

type Step = (log: CommandLog) => unknown;
const send =
  (command: Command): Step =>
  (log) =>
    log.ok(command);

/** How each operation begins, on a VM that is running or not. */
const OPERATIONS: Record<VmOperation, { running?: Step[]; stopped?: Step[] }> = {
  "moving-home": {
    running: [
      (log) => {
        const instance = { cloudId: "vc", generation: 1, type: "", costPerHour: 0, image: "", id: "i" };
        edit(log, { instance, reservedDefinition: log.vm("v").definition });
      },
    ],
  },
  deleting: { running: [send(desire("delete"))], stopped: [stop, send(desire("delete"))] },
  migrating: { running: [(log) => log.ok(migrate(log, "n3"))] },
  "aborting-migration": { running: [abortMigration], stopped: [abortMigration, stop] },
  "moving-disks-live": { running: [send(moveDisks("local"))] },
  "moving-disks": { stopped: [stop, send(moveDisks("local"))] },
  "replacing-disks-live": { running: [send(rollback("s"))] },
  "replacing-disks": { stopped: [stop, send(rollback("s"))] },
  "creating-disks": {
    stopped: [
      stop,
      (log) => {
        const vms = [{ id: "new", definition: { ...log.vm("v").definition, name: "new", nics: [] } }];
        log.ok({ type: "vm.clone", from: { kind: "snapshot", id: "s" }, vms, nodeId: null, start: false });
      },
    ],
  },
  suspending: { running: [send(SUSPEND)] },
  suspended: { stopped: [suspend] },
  "awaiting-resume": { stopped: [suspend, send(desire("start"))] },
  "backup-attached": {
    running: [(log) => edit(log, { backupDisks: [{ target: "vdy", backupId: BACKUP, disk: "vdb" }] })],
    stopped: [stop, send({ ...ATTACH_BACKUP, disk: "vdb" })],
  },
  "testing-backup": { running: [testBackup], stopped: [stop, testBackup] },
  "restoring-live": { running: [restoreLive], stopped: [stop, restoreLive] },
  "hot-plugging": {
    running: [
      (log) => change(log, { disks: [...log.vm("v").definition.disks, { ...diskIn("shared"), target: "vdb" }] }),
      (log) => log.send("v"),
    ],
  },
};

const resize = (log: CommandLog): Command => ({ type: "volume.resize", volumeId: log.volume("v").id, sizeBytes: 2 ** 20 });
const attach = (log: CommandLog) =>
  ({ type: "volume.attach", volumeId: findSpare(log), vmId: "v", bus: "virtio", readonly: false }) as const;

/** The commands that make each request. None of them repeats the one that has begun an operation. */
const REQUESTS: Record<VmRequest, (log: CommandLog) => Command[]> = {
  start: () => [desire("start")],
  stop: () => [desire("shutdown")],
  "force-stop": () => [desire("force-shutdown")],
  restart: () => [desire("restart"), desire("force-restart")],
  pause: () => [desire("pause")],
  quiesce: () => [{ type: "guest.quiesce", vmId: "v", forMs: 60_000 }],
  delete: () => [desire("delete")],
  suspend: () => [SUSPEND],
  change: (log) => [set(log, { labels: { a: "b" } })],
  "change-hardware": (log) => [set(log, { cpus: 2 }), attach(log), resize(log), { type: "volume.detach", volumeId: log.volume("v").id }],
  protect: () => [{ type: "vm.protect", vmId: "v", protected: true }],
  "live-migrate": (log) => [migrate(log, "n1")],
  "cold-migrate": () => [{ type: "vm.rehome", vmId: "v", nodeId: "n1" }],
  "move-disks": () => [moveDisks("local")],
  "rescue-disk": () => [{ type: "vm.move-disks", vmId: "v", pool: "shared", detached: ["vda"] }],
  "replace-disk": (log) => [
    { type: "vm.replace-disks", vmId: "v", targets: ["vda"] },
    { ...attach(log), insteadOf: "vda" },
  ],
  snapshot: (log) => [
    snapshot("another"),
    { type: "volume.clone", volumeId: log.volume("v").id, name: "copy" },
    {
      type: "vm.clone",
      from: { kind: "vm", id: "v" },
      vms: [{ id: "c", definition: { ...log.vm("v").definition, name: "c", nics: [] } }],
      nodeId: null,
      start: false,
    },
  ],
  "back-up": () => [{ type: "backup.create", vmId: "v", storeId: "store-1", backupId: "bbbbbbbbbbbb", description: "" }],
  "roll-back": (log) => [
    { type: "snapshot.rollback", snapshotId: "s", start: false, force: true },
    restore(log, { kind: "vm", vmId: "v", force: true }),
  ],
  "attach-backup": () => [ATTACH_BACKUP],
  "fail-over": () => [{ type: "vm.fail-over", vmId: "v", acceptLoss: true }],
  "run-job": () => [{ type: "task.start", vmId: "v", job: "check-disks", params: {} }],
  "move-home": (log) => {
    const source = { kind: "vsphere", cloudId: "vc", instanceId: "i", shutsDown: true, movesHome: true } as const;
    return [
      {
        type: "vm.import",
        vms: [{ id: "v", definition: log.vm("v").definition, source, label: "", addresses: [] }],
        nodeId: "n1",
        start: false,
      },
    ];
  },
  "move-to-vdc": (log) => [{ ...set(log, { vdc: "other" }), move: { userDataIds: {} } } as Command],
  "abandon-instance": () => [{ type: "cloud.abandon", cloudId: "vc", vmIds: ["v"] }],
};

/** Applies the command to a copy of the state. */
function attempt(log: CommandLog, command: Command): string {
  const copy = new CommandLog();
  copy.state = reread(log.state);
  const { outcome, changes, failure } = copy.apply(command);
  if (failure !== undefined) throw failure;
  if (!outcome.ok) return "code" in outcome.fault ? outcome.fault.code : outcome.fault.kind;
  return changes.some(({ table }) => !KEPT.has(table)) ? "accepted" : "unchanged";
}

function* listScenes(): Generator<{ operation: VmOperation; name: string; log: CommandLog }> {
  for (const [operation, scenes] of Object.entries(OPERATIONS) as [VmOperation, Record<string, Step[]>][])
    for (const [power, steps] of Object.entries(scenes)) {
      const log = setUp();
      for (const step of steps) step(log);
      yield { operation, name: `${operation}, ${power}`, log };
    }
}

t.test("a request changes a busy VM only if the table allows it", async (t) => {
  const lines: string[] = [];
  const wrong: string[] = [];
  for (const { operation, name, log } of listScenes()) {
    const isNew = operation === "creating-disks";
    t.same(listOperations(log.state, log.vm(isNew ? "new" : "v"), isNew), [operation], name);
    lines.push(`${name}:`);
    for (const [request, listCommands] of Object.entries(REQUESTS) as [VmRequest, (typeof REQUESTS)[VmRequest]][]) {
      // A new VM has no snapshots or volumes yet.
      const commands = listCommands(log).filter((command) => !isNew || JSON.stringify(command).includes('"v"'));
      const outcomes = commands.map((command) =>
        attempt(log, isNew ? JSON.parse(JSON.stringify(command).replaceAll('"v"', '"new"')) : command),
      );
      if (outcomes.includes("accepted") && !mayRunBeside(request, operation)) wrong.push(`${request} beside ${name}`);
      lines.push(`  ${request}: ${outcomes.join(", ")}`);
    }
  }
  t.same(wrong, []);
  golden(t, "vm-overlaps", `${lines.join("\n")}\n`);
});

t.test("a definition can be applied again beside any operation that the VM outlasts", async (t) => {
  for (const { operation, name, log } of listScenes()) {
    const expected = { deleting: "vm-being-deleted", "moving-home": "vm-moving-home" }[operation as string] ?? "unchanged";
    t.equal(attempt(log, set(log, {})), expected, name);
  }
});

t.test("the refusal for a VM that is waiting to be resumed says how to see why, and how to give up", async (t) => {
  const { log } = [...listScenes()].find(({ operation }) => operation === "awaiting-resume")!;
  t.match(log.apply(moveDisks("local")).outcome, { ok: false, hint: /roost explain v`.*roost task cancel/ });
});
