/** A task that a recovered state shows as open may have ended long ago. The recovery ends it, and undoes nothing. */
import t from "tap";
import { rebuild } from "../../../src/cluster/persistence/rebuild.ts";
import type { TrashedBackup } from "../../../src/model/backup/backup.ts";
import { listTrash, listHeldTrash } from "../../../src/model/retention/trash.ts";
import { getGuest, updateGuest, isMeantToRun } from "../../../src/model/vm/guest.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import type { Command } from "../../../src/state/commands.ts";
import { type CommandLog, diskIn } from "../log.ts";
import { Cluster } from "../replica/cluster.ts";
import { change, clone, cluster, desire, dispatch, request, rollback, run, snapshot, stop, task, POOLS } from "../volume/copy-steps.ts";
import { isDispatched, type JobName, type Task } from "../../../src/model/task/task.ts";
import { isStartTask } from "../../../src/model/task/flow.ts";
import { listJobCandidates } from "../../../src/controllers/task/candidates.ts";

/** By default, the VM's own node survives, so its tasks could go on. */
function recover(log: CommandLog, keepNodeId = "n2", off = ["n1", "n3"]): void {
  const command = { generation: 2, keepNodeId, node: null, off, why: "restore" };
  log.term = rebuild(log.state, command, { lastTerm: 7, nowMs: log.nowMs, actor: "user:root" }).position.term;
  log.proposer = keepNodeId;
  log.nowMs += 60_000;
}

t.test("a rollback or a move of a stopped VM's disks fails, and the VM keeps its files", async (t) => {
  for (const command of [rollback("s"), { type: "vm.move-disks", vmId: "v", pool: "local" }] satisfies Command[]) {
    const log = cluster("shared");
    run(log, snapshot("s"));
    stop(log);
    const { file } = log.volume("v");
    const taskId = request(log, command);
    dispatch(log, taskId);
    recover(log);
    t.same([task(log, taskId).state, log.volume("v").file], ["cancelled", file], command.type);
    t.doesNotThrow(() => log.ok(command), "it can be repeated");
  }
});

t.test("a deletion that would save a disk over its source is called off", async (t) => {
  const log = cluster("shared");
  const volume = { id: "f", pool: "shared", file: "f.raw", source: "/srv/f", vdc: "default" };
  log.ok({ type: "volume.import", volume, nodeId: "n1" });
  log.done("f", "copy-image");
  log.running("w", "n2", { disks: [{ ...diskIn("shared"), source: "shared/f.raw", sizeBytes: null, save: "shared/f.raw" }] });
  const taskId = request(log, { type: "vm.desire", vmId: "w", action: "delete", nodeId: null, keepDisks: true });
  recover(log);
  t.match([task(log, taskId), log.vm("w")], [{ state: "cancelled" }, { desired: { power: "on", deleted: false } }]);
});

t.test("a disk whose removal was pending does not expire", async (t) => {
  const log = cluster("shared", { disks: [diskIn("shared"), { ...diskIn("shared"), target: "vdb" }] });
  const { id } = log.volume("v", "vdb");
  change(log, { disks: log.vm("v").definition.disks.slice(0, 1) });
  recover(log);
  log.report("v", { kind: "gone", cause: "shutdown", detail: "" });
  finishReview(log);
  t.match([log.state.volumes.get(id), listTrash(log.state).length], [{ removed: { vm: "v" } }, 0]);
});

t.test("the consent to close a disk that only QEMU holds is withdrawn", async (t) => {
  const log = cluster("shared");
  log.state.write({ table: "vms", key: "v", row: updateGuest(log.vm("v"), { acceptedLosses: [log.volume("v").id] }) });
  recover(log);
  t.equal(getGuest(log.vm("v")).acceptedLosses, undefined);
});

t.test("a failover to a replica is withdrawn", async (t) => {
  const replicated = new Cluster();
  replicated.fail("n2", 1_000);
  replicated.log.ok({ type: "vm.fail-over", vmId: "v", acceptLoss: true });
  recover(replicated.log, "n3", ["n1", "n2"]);
  t.equal(replicated.replica.failover, undefined);
});

t.test("a live restore does not go on to replace damaged data with zeros", async (t) => {
  const log = cluster("shared");
  stop(log);
  const volume = { ...log.volume("v"), backing: { backupId: "aaaaaaaaaaaa", disk: "vda" } };
  log.state.write({ table: "volumes", key: volume.id, row: volume });
  const taskId = request(log, { type: "restore.resume", vmId: "v", skipDamaged: true });
  recover(log);
  t.equal(task(log, taskId).state, "cancelled");
});

t.test("a backup that was being purged stays in the trash", async (t) => {
  const log = cluster("shared");
  const row = { backup: { id: "b", vmId: "v", storeId: "s" }, atMs: log.nowMs, isPurging: true } as TrashedBackup;
  log.state.write({ table: "backupTrash", key: "b", row });
  recover(log);
  t.same([log.state.backupTrash.has("b"), log.state.backupTrash.get("b")?.isPurging], [true, undefined]);
  finishReview(log);
  t.same([listTrash(log.state), listHeldTrash(log.state)], [[], [{ kind: "backup", id: "b" }]], "and never expires");
});

function finishReview(log: CommandLog): void {
  log.state.write({ table: "review", key: "self", row: null });
}

const listOpenTasks = (log: CommandLog): Task[] => [...log.state.tasks.values()].filter(({ endedAtMs }) => endedAtMs === null);

/** Places a VM, dispatches a job or answers one. Returns false if there is nothing to do. */
function advance(log: CommandLog): boolean {
  for (const { id: taskId, jobs, copy } of listOpenTasks(log)) {
    const job = jobs.find((one) => isDispatched(one) && one.nodeId !== null && !["migrate", "switch-disks", "save"].includes(one.name));
    if (job === undefined) continue;
    const { path, attempt, nodeId, generation, name } = job;
    const results: Partial<Record<JobName, object>> = {
      "copy-volumes": { consistency: "crash", sizes: copy?.disks.map(() => 1) },
      "copy-disks": { copied: ["vda"] },
    };
    const answer = { taskId, path, attempt, nodeId: nodeId!, generation, steps: [], ...(results[name] && { result: results[name] }) };
    log.ok({ type: "task.answer", ...answer, outcome: { ok: true } }, { origin: nodeId! });
    return true;
  }
  const [candidate] = listJobCandidates(log.state, log.nowMs);
  const waiting = [...log.state.vms.values()].find((vm) => vm.state === "pending" && vm.startsAfter === undefined);
  if (candidate !== undefined) dispatch(log, candidate.task.id);
  else if (waiting !== undefined) log.place(waiting.id, "n2");
  return (candidate ?? waiting) !== undefined;
}

const moveDisks: Command = { type: "vm.move-disks", vmId: "v", pool: "local" };
const migrate = (log: CommandLog): unknown =>
  log.ok({ type: "vm.migrate", vmId: "v", nodeId: "n3", generation: log.vm("v").generation, why: "" });

/** Each begins with the VM running on n2. `off`: it is being stopped or deleted. */
const REQUESTS: Record<string, { begin(log: CommandLog): unknown; off?: true }> = {
  "first start": { begin: (log) => log.create("w", { disks: [diskIn("shared")], restart: "never" }) },
  start: { begin: (log) => (stop(log), log.ok(desire("start"))) },
  stop: { begin: (log) => log.ok(desire("shutdown")), off: true },
  "force stop": { begin: (log) => log.ok(desire("force-shutdown")), off: true },
  suspend: {
    begin: (log) => (log.hello("n2", { pools: POOLS, actions: ["suspend"] }), log.ok({ type: "vm.suspend", vmId: "v" })),
    off: true,
  },
  delete: { begin: (log) => log.ok(desire("delete")), off: true },
  purge: {
    begin(log) {
      stop(log);
      log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null, keepDisks: true });
      log.ok({ type: "trash.purge", vmIds: ["v"] });
    },
    off: true,
  },
  pause: { begin: (log) => log.ok(desire("pause")) },
  "restart with changes": { begin: (log) => (change(log, { memoryMib: 512 }), log.ok(desire("restart"))) },
  snapshot: { begin: (log) => log.ok(snapshot("s")) },
  "snapshot deletion": { begin: (log) => (run(log, snapshot("s")), log.ok({ type: "snapshot.delete", snapshotId: "s" })) },
  clone: { begin: (log) => log.ok(clone(log, "w")) },
  rollback: { begin: (log) => (run(log, snapshot("s")), log.ok(rollback("s"))) },
  "disk move": { begin: (log) => (stop(log), log.ok(moveDisks)), off: true },
  "live disk move": { begin: (log) => log.ok(moveDisks) },
  migration: { begin: migrate },
  import: {
    begin: (log) =>
      log.ok({ type: "volume.import", volume: { id: "f", pool: "shared", file: "f.raw", source: "/srv/f", vdc: "default" }, nodeId: "n1" }),
  },
};

function listViolations(log: CommandLog): string[] {
  const { vms, volumes, snapshots } = log.state;
  const isNewStart = (one: Task): boolean => isStartTask(one) && one.state === "waiting" && log.vm(one.object.id).claim === null;
  const hasStart = (vm: Vm): boolean => listOpenTasks(log).some(({ object }) => object.id === vm.id);
  const isStuck = (vm: Vm): boolean =>
    ["prolog", "boot", "shutdown", "epilog"].includes(vm.state) || (["pending", "recovering"].includes(vm.state) && !hasStart(vm));
  return [
    ...listOpenTasks(log).flatMap((one) => (isNewStart(one) ? [] : `${one.action} is open`)),
    ...[...volumes.values(), ...snapshots.values()].flatMap(({ id, state }) =>
      state === "making" || state === "deleting" ? `${id} is ${state}` : [],
    ),
    ...[...vms.values()].flatMap((vm) => (isStuck(vm) || vm.desired.deleted || vm.diskMove !== undefined ? `${vm.id} is ${vm.state}` : [])),
    ...log.events.flatMap(({ kind }) => (kind === "command.failed" ? kind : [])),
  ];
}

const CRASHED = { kind: "gone", cause: "crashed", detail: "" } as const;

t.test("at every step of every task, whatever has become of the VM's node", async (t) => {
  for (const [name, { begin, off }] of Object.entries(REQUESTS)) {
    const found: string[] = [];
    for (const fate of ["running", "gone", "fenced"] as const)
      for (let steps = 0, hasMore = true; hasMore; steps++) {
        const log = cluster("shared");
        begin(log);
        for (let i = 0; i < steps && hasMore; i++) hasMore = advance(log);
        const files = [...log.state.volumes.values()].filter(({ vmId }) => vmId !== null).map(({ id }) => id);
        const hasClone = name === "clone" && listOpenTasks(log).some(({ action }) => action === "clone");
        if (fate === "fenced") recover(log, "n1", ["n2", "n3"]);
        else recover(log);
        const problems = listViolations(log);
        if (!hasClone && files.some((id) => !log.state.volumes.has(id))) problems.push("a disk is gone");
        for (const { id } of [...log.state.vms.values()].filter(({ claim }) => claim !== null)) {
          log.report(id, fate === "running" ? { kind: "running" } : CRASHED);
          if (fate === "running" && log.vm(id).state !== "running") problems.push(`${id} is ${log.vm(id).state}`);
          if (fate === "running" && id === "v") log.report(id, CRASHED);
        }
        problems.push(...listViolations(log));
        const [v, w] = ["v", "w"].map((id) => log.state.vms.get(id));
        if (v !== undefined && isMeantToRun(v) === (off === true)) problems.push(`v is ${v.state}`);
        if (name === "first start" && hasMore && fate === "gone" && w?.failures !== 0) problems.push("the start counts as a crash");
        if (name === "purge" && files.length > 0 && log.state.trash.get("v")?.vm.definition.name !== "v") problems.push("not in the trash");
        found.push(...problems.map((problem) => `${fate}, step ${steps}: ${problem}`));
      }
    t.same(found, [], name);
  }
});

t.test("a VM that was being stopped restarts again once a user has started it", async (t) => {
  const log = cluster("shared");
  log.ok(desire("shutdown"));
  recover(log);
  t.same([log.vm("v").state, isMeantToRun(log.vm("v"))], ["running", false]);
  log.ok(desire("start"));
  log.report("v", CRASHED);
  t.equal(log.vm("v").state, "pending");
});

t.test("the trash's timers start again when the review ends", async (t) => {
  const log = cluster("shared");
  stop(log);
  log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null, keepDisks: true });
  log.ok({ type: "trash.tick", lastRevision: null, passedMs: 0 });
  recover(log);
  t.same([log.state.trashTimers.size, listTrash(log.state)], [0, []]);
  finishReview(log);
  t.match(listTrash(log.state), [{ kind: "vm", id: "v" }]);
});
