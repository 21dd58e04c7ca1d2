/** A command on one VM must not read the rows of the others. If it does, a bulk operation takes quadratic time on every node. */
import t from "tap";
import { adaptConfig } from "../../src/controllers/backup/restore-config.ts";
import { generateMac } from "../../src/model/network/mac.ts";
import { NO_RANGE } from "../../src/model/network/network.ts";
import { scheduleActor, type ScheduleSpec } from "../../src/model/schedule/schedule.ts";
import type { VmAction } from "../../src/model/vm/lifecycle.ts";
import { apply } from "../../src/state/apply.ts";
import { decodeEnvelope } from "../../src/state/envelope-codec.ts";
import type { State } from "../../src/state/state.ts";
import { Table } from "../../src/state/table.ts";
import { TABLE_NAMES, type TableName } from "../../src/state/tables.ts";
import type { BackupManifest } from "../../src/storage/backup/contract.ts";
import { createFirewall, createNetwork, createResource, createVdc } from "../support/cluster/commands.ts";
import { storeBackup } from "../support/fakes/stored-backups.ts";
import { CommandLog, diskIn, pool, reread } from "./log.ts";
import { answer, dispatch, request, run } from "./volume/copy-steps.ts";

const SMALL = 2;
const LARGE = 10 * SMALL;
const BACKUP_ID = "aaaaaaaaaaaa";
const DISK = { ...diskIn("shared"), sizeBytes: 512 };
const SCHEDULE: ScheduleSpec = {
  id: "hourly",
  name: "hourly",
  vdc: "shop",
  action: "snapshot",
  cron: "0 * * * *",
  at: "",
  timeZone: "UTC",
  armedAtMs: 0,
  vmIds: [],
  labels: { role: "web" },
  service: "",
  role: "",
  count: 0,
  holdMs: 0,
  keep: 1,
  maxDelayMs: 0,
  paused: false,
};

function createCluster(): { log: CommandLog; manifest: BackupManifest } {
  const log = CommandLog.withNodes(2, { cpus: 64, memoryMib: 65_536, bridges: ["br0", "roost1", "roost2"] });
  log.ok(pool("shared", true));
  log.ok(createVdc("shop", { diskBytes: 2 ** 40 }));
  log.ok(createNetwork({ id: "lan", name: "lan", ...NO_RANGE, mtu: 1_500, lan: { bridge: "br0" }, sharedWith: ["*"] }));
  log.ok(createNetwork({ id: "inner", name: "inner", base: "10.0.0.0", size: 250, prefix: 23, mtu: 1_450, sharedWith: ["*"] }));
  log.ok(createFirewall({ name: "web", vdc: "shop", vms: [], labels: { role: "web" }, allow: ["tcp/80"] }));
  log.ok(createResource("schedule", SCHEDULE));
  createVm(log, "original");
  return { log, manifest: storeBackup(log.state, log.vm("original"), { id: BACKUP_ID, atMs: 1 }) };
}

function createVm(log: CommandLog, id: string): void {
  const nics = ["lan", "inner"].map((network) => ({ network, bridge: "", mac: "", model: "virtio" as const }));
  const bridged = { bridge: "br0", mac: generateMac(id, 0), model: "virtio" as const };
  log.running(id, "n2", { vdc: "shop", disks: [DISK], nics: [...nics, bridged] });
}

function takeScheduledSnapshot(log: CommandLog, vmId: string, id: string): void {
  const scheduleId = SCHEDULE.id;
  log.ok({ type: "schedule.trigger", scheduleId });
  const position = { scheduleId, runAtMs: log.nowMs, cursor: "" };
  const step = { type: "schedule.step", ...position, targetId: vmId, snapshot: { id, name: id } } as const;
  const [taskId] = log.ok(step, { actor: scheduleActor(SCHEDULE) }).taskIds!;
  dispatch(log, taskId!);
  answer(log, taskId!);
  log.ok({ type: "schedule.end", ...position, cursor: vmId }, { term: log.term });
}

/** Leaves rows behind in each table that grows with the VMs. */
function runLifeCycle(log: CommandLog, manifest: BackupManifest, vmId: string): void {
  const desire = (action: VmAction, more: object = {}): unknown => log.ok({ type: "vm.desire", vmId, action, nodeId: null, ...more });
  const snapshot = (id: string): string => run(log, { type: "snapshot.create", id, name: id, kind: "vm", description: "", sourceId: vmId });

  createVm(log, vmId);
  const { generation, definition } = log.vm(vmId);
  const ip = `192.0.2.${log.state.vms.size}`;
  log.ok({ type: "guest.lease", vmId, generation, mac: definition.nics[0]!.mac, ip }, { origin: "n2" });
  log.ok({ type: "vm.set", vmId, definition: { ...definition, labels: { role: "web" } } });
  log.ok({ type: "vm.protect", vmId, protected: false });

  snapshot(`${vmId}-kept`);
  snapshot(`${vmId}-deleted`);
  run(log, { type: "snapshot.delete", snapshotId: `${vmId}-deleted` });
  for (const hour of [1, 2, 3]) takeScheduledSnapshot(log, vmId, `${vmId}-${hour}`);
  run(log, { type: "trash.purge", vmIds: [], snapshotIds: [`${vmId}-1`] });

  desire("force-shutdown");
  log.done(vmId, "power-off");
  while (log.state.tasksByObject.has(vmId)) log.done(vmId, log.sent(vmId));
  run(log, { type: "snapshot.rollback", snapshotId: `${vmId}-kept`, start: false });
  log.ok({ type: "vm.set", vmId, definition: { ...log.vm(vmId).definition, name: `${vmId}-renamed` } });
  desire("delete", { keepDisks: true });
  log.ok({ type: "vm.undelete", vmId, name: null });

  const cloneId = `${vmId}-clone`;
  const vms = [{ id: cloneId, definition: { ...log.vm(vmId).definition, name: cloneId, nics: [] } }];
  run(log, { type: "vm.clone", from: { kind: "vm", id: vmId }, vms, nodeId: null, start: false });
  log.ok({ type: "vm.desire", vmId: cloneId, action: "delete", nodeId: null, keepDisks: true });
  request(log, { type: "trash.purge", vmIds: [cloneId] });

  // Without a node, the choice of one sums the memory of all VMs.
  const into = { kind: "new-vm", vmId: `${vmId}-restored` } as const;
  const backup = log.state.vmBackups.get(BACKUP_ID)!;
  const options = { pool: undefined, poolMap: {}, networkMap: {}, skipMissing: false, isAdmin: true };
  const { content } = adaptConfig(log.state, { wholeView: log.state, backup, manifest, vmId: into.vmId, name: into.vmId, ...options });
  run(log, { type: "restore.start", backupId: BACKUP_ID, ...content, into, nodeId: "n2", start: false, live: false });

  desire("start");
  log.place(vmId, "n2");
  log.done(vmId, "power-on");
}

/** Calls `onRead` for each row that is looked up or iterated over. */
function watchReads(state: State, onRead: (table: TableName) => void): void {
  for (const name of TABLE_NAMES) {
    const rows = state.table(name);
    // A schedule keeps a fixed number of runs, which the first rounds have not reached.
    if (!(rows instanceof Table) || name === "scheduleRuns") continue;
    const count = <T>(value: T): T => {
      onRead(name);
      return value;
    };
    const get = rows.get.bind(rows);
    rows.get = (key): unknown => count(get(key));
    for (const method of ["keys", "values", "entries", Symbol.iterator] as const) {
      const iterate: () => IteratorObject<unknown> = rows[method].bind(rows);
      Object.assign(rows, { [method]: () => iterate().map(count) });
    }
  }
}

t.test("commands on one VM read no more rows in a cluster that is ten times as large", async (t) => {
  const { log, manifest } = createCluster();
  // The log's own checks read every row, so the reads are counted on a replica.
  const replica = reread(log.state);
  let reads = new Map<string, number>();
  let step = "";
  watchReads(replica, (table) => reads.set(`${step} reads ${table}`, (reads.get(`${step} reads ${table}`) ?? 0) + 1));

  const rounds = Array.from({ length: LARGE }, (_, round) => {
    const first = log.entries.length;
    runLifeCycle(log, manifest, `vm${round}`);
    reads = new Map();
    for (const [i, { data, index, term }] of log.entries.slice(first).entries()) {
      const envelope = decodeEnvelope(data);
      step = `command ${i} (${envelope.command.type})`;
      apply(replica, envelope, { index, term });
    }
    return reads;
  });

  const small = rounds[SMALL - 1]!;
  const large = rounds[LARGE - 1]!;
  t.equal(replica.vms.size, log.state.vms.size);
  t.ok(small.size > 0, "reads are counted");
  const grown = [...large].filter(([key, count]) => count > (small.get(key) ?? 0));
  t.same(
    grown.map(([key, count]) => `${key}: ${small.get(key) ?? 0}, then ${count}`),
    [],
  );
});
