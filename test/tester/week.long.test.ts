/**
 * A week's work on the simulated hosts: backups and snapshots every two hours, their retention, VMs that come and go, certificate renewals and
 * log compaction. It measures every table, directory and Raft log, and the processes. Whatever still grows at the end of the week must be in
 * `DISTANT_LIMITS`.
 *
 * The heartbeats of a whole week would take hours of CPU time. So two hours last one virtual minute, and the periods are shortened alike.
 */
// @area tester core vm volume backup ha task cluster
// @lane background
import "./platform/loader.ts";
import t from "tap";
import type { Inode } from "./platform/filesystem.ts";
import type { Process } from "./platform/kernel.ts";

// The stand-ins import parts of the product, so those load only in this order.
const { Run } = await import("./run.ts");
const { openSimulation } = await import("./simulated/testbed.ts");
const { MINUTE_MS } = await import("../../src/base/units.ts");
const { LOG_LIMITS } = await import("../../src/cluster/consensus/log/view.ts");
const { asState } = await import("../../src/state/state.ts");
const { TABLE_NAMES } = await import("../../src/state/tables.ts");
const { endRun } = await import("./ending.ts");

const ROUND_MS = MINUTE_MS;
const ROUNDS_PER_DAY = 12;
const DAY_MS = ROUNDS_PER_DAY * ROUND_MS;
/** By then, the retention rules and the trash are full. */
const STEADY_DAY = 4;
/** Numbers get more digits, and a sample may catch work in progress. */
const TOLERANCE = 1.15;

/** What may still grow after a week, and the limit that ends its growth. */
const DISTANT_LIMITS: Readonly<Record<string, string>> = {
  "bytes in table audit": "AUDIT_LIMITS",
  "bytes in table callers": "MAX_CALLER_RESULTS",
  "bytes in table history": "the setting scheduler.historyMib",
  "bytes in table requests": "NODE_RESULT_REVISIONS",
  "bytes in table usageRecords": "MAX_USAGE_RECORDS",
  "bytes in /var/lib/roost/runs": "MAX_BYTES in agent/runs/log.ts",
  "entries in /srv/backups/chunks": "256 directories, one for each first byte of a hash",
  "entries in /srv/backups/tombstones": "TOMBSTONE_KEEP_MS",
  "bytes in /srv/backups/tombstones": "TOMBSTONE_KEEP_MS",
};

const SETTINGS = {
  "ha.marginMs": "1s",
  "ha.claimMs": "60s",
  "ha.suspectMs": "40s",
  "ha.heartbeatMs": "10s",
  "node.certificateMs": 2 * DAY_MS,
  "state.eventsKept": 100,
  "state.verifyMs": ROUND_MS,
  "tasks.kept": 50,
  "trash.keepMs": DAY_MS / 2,
};

type Sizes = Map<string, number>;

function measure(): Sizes {
  const sizes: Sizes = new Map();
  const add = (name: string, amount: number): void => void sizes.set(name, (sizes.get(name) ?? 0) + amount);
  const addFiles = (inode: Inode, path: string): void => {
    for (const [name, child] of inode.children) {
      // These come from the stand-ins for QEMU and the transport, which never delete them.
      if (child.kind === "socket") continue;
      // IDs and hashes would give each sample other names.
      const kind = `${path}/${/\d|^[a-f]{2}$/.test(name) ? "*" : name}`;
      add(`entries in ${path}`, 1);
      add(`bytes in ${path}`, child.size);
      addFiles(child, kind);
    }
  };
  for (const name of TABLE_NAMES) {
    const rows = asState(run.view).tables[name];
    for (const key of rows.keys()) add(`bytes in table ${name}`, JSON.stringify(rows.get(key)).length);
  }
  for (const { mounts, databases, processes } of simulation.machines) {
    for (const [path, { root }] of mounts.byPath) addFiles(root, path.replace(/\/$/, ""));
    for (const { log } of databases.values()) add("records in Raft logs", log.read().size);
    add("processes", processes.size);
  }
  return sizes;
}

/** Returns the largest size of each thing during the day. */
async function passDay(day: number): Promise<Sizes> {
  const peaks: Sizes = new Map();
  const chores = [
    `vm create job${day} --memory 128M --pool shared --disk 4M --yes --wait`,
    `vm migrate job${day} --wait`,
    `vm delete job${day} --yes --wait`,
  ];
  for (let round = 0; round < ROUNDS_PER_DAY; round++) {
    if (run.violation !== null) throw new Error(run.violation);
    const chore = chores[round];
    if (chore !== undefined) await run.require(chore);
    // Halfway between two runs of the schedules.
    await simulation.run(ROUND_MS - ((simulation.nowMs + ROUND_MS / 2) % ROUND_MS));
    for (const [name, size] of measure()) peaks.set(name, Math.max(size, peaks.get(name) ?? 0));
  }
  return peaks;
}

t.setTimeout(3_600_000);
Object.assign(LOG_LIMITS, { maxEntries: 200, keepEntries: 50 });
const run = await Run.start(1, openSimulation);
const { simulation } = run.testbed.findAgent("n1") as Process;

await t.test("nothing grows without a limit", { timeout: 3_600_000 }, async (t) => {
  for (const [key, value] of Object.entries(SETTINGS)) await run.require(`settings set ${key} ${value}`);
  // This renews the certificates, which gives them the short lifetime.
  await run.require("cluster address create main --ip 192.0.2.100");
  await run.require("vm create web --memory 128M --pool shared --disk 4M --yes --wait");
  await run.require("backup schedule create often --cron '* * * * *' --verify-cron '*/12 * * * *' --store store --vms web --keep-last 6");
  await run.require("schedule create often --cron '* * * * *' --vms web --action snapshot --keep 3");
  const days: Sizes[] = [];
  const certificates = new Set<string>();
  for (let day = 1; day <= 7; day++) {
    days.push(await passDay(day));
    for (const { name, info } of run.view.nodes.values()) certificates.add(`${name} ${info?.certificateEndsMs}`);
  }

  const growing = [...days.at(-1)!.keys()]
    .filter((name) => !(name in DISTANT_LIMITS))
    .flatMap((name) => {
      const peaks = days.map((sizes) => sizes.get(name) ?? 0);
      return peaks.at(-1)! > TOLERANCE * Math.max(...peaks.slice(0, STEADY_DAY)) ? `${name}: ${peaks.join(", ")}` : [];
    });
  t.same(growing, []);
  t.ok(certificates.size >= 4 * run.view.nodes.size, "each node has renewed its certificate several times");
  t.equal(run.view.vmBackups.size, 6);
  t.ok(
    [...run.view.vmBackups.values()].every(({ atMs }) => simulation.wallMs - atMs < 7 * ROUND_MS),
    "the schedule still runs",
  );
  await endRun(run);
  t.equal(run.violation, null, "the backups restore, and no other promise is broken");
});
