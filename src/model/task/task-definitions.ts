/** The jobs of each action, and the properties of each job. Everything about tasks is read from these two tables. */
import type { SettingKey } from "../settings.ts";
import type { HypervisorJob, Job, JobName, JobTree, TaskAction } from "./task.ts";

const job = (name: JobName): JobTree => ({ kind: "job", name });
const sequence = (...of: JobTree[]): JobTree => ({ kind: "sequence", of });

const START = sequence(job("place"), job("configure"), job("power-on"));

export const DEFINITIONS: Record<TaskAction, JobTree> = {
  deploy: START,
  recover: START,
  shutdown: sequence(job("shutdown"), job("wait-for-power-off")),
  "force-shutdown": job("power-off"),
  restart: job("reboot"),
  "force-restart": job("reset"),
  pause: job("pause"),
  unpause: job("unpause"),
  delete: sequence(job("power-off"), job("unconfigure")),
  migrate: job("migrate"),
  reconfigure: job("reconfigure"),
  "move-disks": job("copy-disks"),
  "update-devices": job("configure-device"),
  backup: job("perform-backup"),
  "import-volume": job("copy-image"),
  "copy-image": job("copy-image"),
  "delete-volume": job("remove-volume"),
};

/** The tree as the jobs of a new task, in the order in which it is written. */
export function jobsOf(tree: JobTree): Job[] {
  const jobs: Job[] = [];
  lay(tree, "", [], jobs);
  return jobs;
}

/** @returns the paths of the jobs for which the next one has to wait */
function lay(tree: JobTree, path: string, after: readonly string[], jobs: Job[]): readonly string[] {
  if (tree.kind === "job") {
    const own = path === "" ? "0" : path;
    jobs.push(newJob(own, tree.name, after));
    return [own];
  }
  const paths = tree.of.map((part, i) => ({ part, at: path === "" ? String(i) : `${path}.${i}` }));
  if (tree.kind === "concurrent") return paths.flatMap(({ part, at }) => lay(part, at, after, jobs));
  return paths.reduce((before, { part, at }) => lay(part, at, before, jobs), after);
}

function newJob(path: string, name: JobName, after: readonly string[]): Job {
  return {
    path,
    name,
    after: [...after],
    state: "waiting",
    attempt: 0,
    nodeId: null,
    generation: 0,
    slot: null,
    begunBy: null,
    begunAtMs: null,
    sentAtMs: null,
    endedAtMs: null,
    error: null,
    retryAtMs: 0,
    steps: [],
    progress: null,
  };
}

export type PoolKind = "compute" | "device" | "backup";

export interface JobRule {
  /** The setting with its time limit (TSK-7); null: it waits for the scheduler. */
  limit: SettingKey | null;
  /** What its undo does. Null: it has none, because it changes nothing or cannot be undone. */
  undo: string | null;
  /** Whose slots it needs (LIM-1): those of the hypervisor, a network device or a backup manager. Null: the node does it by itself (LIM-5). */
  pool: PoolKind | null;
  /** `configure` always needs a slot, `state-change` unless `faststatechanges` is set, `none` never (LIM-4, LIM-5). */
  takes: "configure" | "state-change" | "none";
  /** `rollback` the task, or repeat the job until it succeeds, because it cannot be undone. */
  onFailure: "rollback" | "retry";
  /** False: doing it twice would do harm. So it is never repeated, and may end as `unknown`. */
  repeatable: boolean;
}

export const JOBS: Record<JobName, JobRule> = {
  place: { limit: null, undo: "release the claim", pool: "compute", takes: "none", onFailure: "rollback", repeatable: true },
  configure: {
    limit: "vm.configureTimeoutMs",
    undo: "delete the disks that it made",
    pool: "compute",
    takes: "configure",
    onFailure: "rollback",
    repeatable: true,
  },
  "power-on": {
    limit: "vm.bootTimeoutMs",
    undo: "end the domain",
    pool: "compute",
    takes: "state-change",
    onFailure: "rollback",
    repeatable: true,
  },
  shutdown: { limit: "vm.operationTimeoutMs", undo: null, pool: "compute", takes: "state-change", onFailure: "rollback", repeatable: true },
  "wait-for-power-off": {
    limit: "vm.shutdownTimeoutMs",
    undo: null,
    pool: "compute",
    takes: "none",
    onFailure: "rollback",
    repeatable: true,
  },
  "power-off": { limit: "vm.operationTimeoutMs", undo: null, pool: "compute", takes: "state-change", onFailure: "retry", repeatable: true },
  unconfigure: { limit: "vm.configureTimeoutMs", undo: null, pool: "compute", takes: "configure", onFailure: "retry", repeatable: true },
  pause: {
    limit: "vm.operationTimeoutMs",
    undo: "unpause",
    pool: "compute",
    takes: "state-change",
    onFailure: "rollback",
    repeatable: true,
  },
  unpause: {
    limit: "vm.operationTimeoutMs",
    undo: "pause",
    pool: "compute",
    takes: "state-change",
    onFailure: "rollback",
    repeatable: true,
  },
  reboot: { limit: "vm.operationTimeoutMs", undo: null, pool: "compute", takes: "state-change", onFailure: "rollback", repeatable: false },
  reset: { limit: "vm.operationTimeoutMs", undo: null, pool: "compute", takes: "state-change", onFailure: "rollback", repeatable: false },
  reconfigure: {
    // New disks may be copied.
    limit: "vm.configureTimeoutMs",
    // What the VM did not get waits for its next start.
    undo: null,
    pool: "compute",
    takes: "configure",
    onFailure: "rollback",
    repeatable: true,
  },
  migrate: {
    limit: "vm.migrateTimeoutMs",
    // If it is given up, the source has always kept the VM, and the row says whether the target still has something of it.
    undo: null,
    pool: "compute",
    takes: "none",
    onFailure: "rollback",
    repeatable: true,
  },
  "configure-device": {
    limit: "vm.operationTimeoutMs",
    undo: "take its entries off the device",
    pool: "device",
    takes: "configure",
    onFailure: "rollback",
    repeatable: true,
  },
  "unconfigure-device": {
    limit: "vm.operationTimeoutMs",
    undo: null,
    pool: "device",
    takes: "configure",
    onFailure: "retry",
    repeatable: true,
  },
  "perform-backup": {
    limit: "vm.configureTimeoutMs",
    undo: "delete the unfinished backup",
    pool: "backup",
    takes: "configure",
    onFailure: "rollback",
    repeatable: true,
  },
  "copy-image": {
    limit: "volume.importTimeoutMs",
    undo: "delete the copy",
    pool: null,
    takes: "none",
    onFailure: "rollback",
    repeatable: true,
  },
  "copy-disks": {
    limit: "volume.importTimeoutMs",
    undo: "delete the copies",
    pool: null,
    takes: "none",
    onFailure: "rollback",
    repeatable: true,
  },
  "remove-volume": { limit: "vm.configureTimeoutMs", undo: null, pool: null, takes: "none", onFailure: "retry", repeatable: true },
};

export function isHypervisors(name: JobName): name is HypervisorJob {
  return Object.hasOwn(JOBS, name) && JOBS[name].pool === "compute";
}
