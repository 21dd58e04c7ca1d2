/**
 * Declares worker jobs and their schemas. Each needs a handler in src/agent/jobs/handlers.ts; see docs/development/new-job.md.
 * The first page of the web UI loads this file, so it imports only types from other features.
 */
import {
  flag,
  dropUnknownFields,
  validateSchema,
  type SchemaNode,
  list,
  nullable,
  object,
  oneOf,
  optional,
  record,
  text,
  type Infer,
  wholeNumber,
  objectSchema,
} from "../../base/schema.ts";
import type { VolumeMetadata } from "../volume/volume.ts";
import { declareDeviceJob, mapDeviceJobs } from "./device-jobs.ts";
import type { JobRule, Task, TaskDefinition } from "./task.ts";

interface JobDeclaration extends JobRule {
  params: SchemaNode;
  result: SchemaNode;
  /** A worker repeats its jobs after a crash. */
  repeatable: true;
  /** Makes it a task action too: one of the same name, with only this job. */
  task?: Omit<TaskDefinition, "jobs">;
}

const DEFAULTS = {
  undo: null,
  pool: null,
  takes: "none",
  onFailure: "rollback",
  repeatable: true,
  params: object({}),
  result: object({}),
} as const;

const BACKGROUND = { ...DEFAULTS, background: true } as const;

/** Only in a task whose connection is a `conversionQueue`. */
const CONVERTS = { pool: "conversion", takes: "configure" } as const;

export const backupSummaryFields = {
  atMs: wholeNumber,
  consistency: oneOf("stopped", "quiesced", "crash"),
  freezeError: optional(text),
  volumeIds: optional(list(text)),
  sizeBytes: wholeNumber,
  addedBytes: wholeNumber,
  lockedUntilMs: optional(wholeNumber),
};

/** In bytes, by target. */
const diskSizes = optional(record(wholeNumber));

const volumeMetadataSchema = objectSchema<VolumeMetadata>({
  format: nullable(oneOf("raw", "qcow2")),
  sizeBytes: nullable(wholeNumber),
  checksum: optional(text),
  isIso: optional(flag),
});

/** The jobs that an operator can run on a VM with `roost task start`. Each is a task action of its own. */
export const VM_JOBS = {
  "check-disks": {
    ...BACKGROUND,
    description: "Report each disk's size and allocated space, and whether its volume is missing, damaged, or was replaced while in use",
    limit: "vm.operationTimeoutMs",
    params: object({ disk: optional(text) }),
    result: object({
      disks: list(
        object({
          target: text,
          volume: text,
          status: oneOf("ok", "not-created", "missing", "damaged", "replaced"),
          sizeBytes: wholeNumber,
          allocatedBytes: wholeNumber,
        }),
      ),
    }),
  },
} as const satisfies Record<string, JobDeclaration & { background: true; description: string }>;

export const WORKER_JOBS = {
  ...VM_JOBS,
  ...mapDeviceJobs((device, operation) => ({ ...DEFAULTS, ...declareDeviceJob(device, operation) })),
  "perform-backup": {
    ...BACKGROUND,
    waitsForPools: true,
    limit: "backup.timeoutMs",
    undo: "delete the unfinished backup",
    undone: "no backup was kept",
    pool: "backup",
    takes: "configure",
    /** `isRepair`: it only rewrites the damaged chunks that the VM still has, and stores no backup. */
    params: object({
      backupId: text,
      storeId: text,
      schedule: optional(text),
      description: optional(text),
      isRepair: optional(oneOf(true)),
    }),
    /** `isChecked`: it has checked all the data that it shares with other backups. */
    result: object({ ...backupSummaryFields, isChecked: optional(oneOf(true)), repairedChunks: optional(wholeNumber) }),
  },
  /** It checks the store's backups that match all of its parameters. */
  "verify-backups": {
    ...DEFAULTS,
    limit: "backup.timeoutMs",
    pool: "backup",
    takes: "configure",
    params: object({ backupIds: optional(list(text)), schedule: optional(text), damaged: optional(oneOf(true)) }),
    result: object({ checkedBytes: wholeNumber }),
    task: { labels: ["verify backups in", "Verifying backups in", "Verified backups in"] },
  },
  /** It copies the backups that its task uses into the store. With `schedule`, that schedule's retention applies to the copies. */
  "copy-backups": {
    ...DEFAULTS,
    limit: "backup.timeoutMs",
    pool: "backup",
    takes: "configure",
    params: object({ schedule: optional(text) }),
    task: { labels: ["copy backups to", "Copying backups to", "Copied backups to"] },
  },
  /** These four take no slot, so that they never wait for the backups that are filling the store. */
  "scrub-backups": {
    ...DEFAULTS,
    limit: "backup.timeoutMs",
    params: object({ vmIds: list(text), part: wholeNumber, parts: wholeNumber }),
    result: object({ checkedBytes: wholeNumber }),
    task: {
      labels: ["scrub backup store", "Scrubbing backup store", "Scrubbed backup store"],
      retry: "backup verify --all --store {name}",
    },
  },
  "scan-backups": {
    ...DEFAULTS,
    limit: "backup.timeoutMs",
    result: object({
      added: wholeNumber,
      removed: wholeNumber,
      unreadable: wholeNumber,
      keepsDeletedData: optional(oneOf(true)),
      lacksNames: optional(oneOf(true)),
    }),
    task: { labels: ["scan backup store", "Scanning backup store", "Scanned backup store"], retry: "backup store scan {name}" },
  },
  /** The store has the names as of `revision`. */
  "record-names": {
    ...DEFAULTS,
    limit: "backup.timeoutMs",
    result: object({ revision: wholeNumber }),
    task: { labels: ["record VM names in", "Recording VM names in", "Recorded VM names in"], retry: "backup store scan {name}" },
  },
  "collect-garbage": {
    ...DEFAULTS,
    limit: "backup.timeoutMs",
    result: object({ freedBytes: wholeNumber, usedBytes: wholeNumber }),
    task: {
      labels: ["free space in backup store", "Freeing space in backup store", "Freed space in backup store"],
      retry: "backup store gc {name}",
    },
  },
  /** Its own task copies an image from one node to another. */
  "copy-image": {
    ...DEFAULTS,
    ...CONVERTS,
    limit: "volume.importTimeoutMs",
    undo: "delete the copy",
    undone: "copy deleted",
    result: object({ volume: volumeMetadataSchema }),
    task: { labels: ["copy", "Copying", "Copied"] },
  },
  /** Uploads an image to a cloud. */
  "export-image": {
    ...DEFAULTS,
    limit: "volume.importTimeoutMs",
    undo: "delete what was uploaded",
    params: object({ cloudId: text }),
    result: object({ imageId: text }),
    task: { labels: ["export", "Exporting", "Exported"], retry: "image export {name} --cloud CLOUD" },
  },
  /** `copied`: the targets of the disks, NVRAM and TPM state that had a file. It needs no undo, because separate tasks delete its copies. */
  "copy-disks": { ...DEFAULTS, limit: "volume.importTimeoutMs", result: object({ copied: optional(list(text)), sizes: diskSizes }) },
  /** It has no undo: separate tasks delete what it leaves behind, so that no VM has to wait for them. */
  "copy-volumes": {
    ...BACKGROUND,
    ...CONVERTS,
    limit: "volume.importTimeoutMs",
    /** `sizes`: in bytes, in the order of the task's `copy.disks`. Null for UEFI or TPM state that does not exist. `capturedAtMs`: if the origin is a VM. */
    result: object({
      consistency: oneOf("stopped", "quiesced", "crash"),
      freezeError: optional(text),
      capturedAtMs: optional(wholeNumber),
      sizes: list(nullable(wholeNumber)),
      /** The ids of the volumes that are replaced or removed, and whose files no longer exist. */
      missing: optional(list(text)),
    }),
  },
  /** Fetches the remaining blocks of a live restore. */
  "finish-restore": {
    ...BACKGROUND,
    limit: "volume.importTimeoutMs",
    params: object({ skipDamaged: optional(oneOf(true)) }),
    result: object({ volumeIds: list(text) }),
    task: { labels: ["finish restoring", "Fetching the data of", "Finished restoring"], retry: "restore {name} --resume" },
  },
  "test-backup": {
    ...BACKGROUND,
    limit: "volume.importTimeoutMs",
    params: object({ pattern: optional(text), timeoutMs: wholeNumber }),
    result: object({ proof: text }),
    task: { labels: ["test a backup as", "Testing a backup as", "Tested a backup as"] },
  },
  "attach-backup": {
    ...DEFAULTS,
    limit: "vm.operationTimeoutMs",
    params: object({ target: text }),
    task: { labels: ["attach a backup to", "Attaching a backup to", "Attached a backup to"] },
  },
  "detach-backup": {
    ...DEFAULTS,
    limit: "vm.operationTimeoutMs",
    params: object({ target: text }),
    task: { labels: ["detach a backup from", "Detaching a backup from", "Detached a backup from"], retry: "backup detach {name}" },
  },
  "create-volume": {
    ...DEFAULTS,
    limit: "vm.configureTimeoutMs",
    undo: "delete the volume",
    undone: "volume deleted",
    task: { labels: ["create", "Creating", "Created"], retry: "{kind} create {name}" },
  },
  "resize-volume": {
    ...DEFAULTS,
    limit: "vm.configureTimeoutMs",
    task: { labels: ["resize", "Resizing", "Resized"], retry: "{kind} resize {name}" },
  },
  "mirror-disks": {
    ...BACKGROUND,
    limit: "volume.importTimeoutMs",
    undo: "stop mirroring",
    undone: "original disks still in use",
    params: object({ pool: text }),
    result: object({ sizes: diskSizes }),
  },
  /** Part of a VM's deletion. It needs no undo, because it replaces its file in one step. */
  "save-disk": {
    ...DEFAULTS,
    limit: "volume.importTimeoutMs",
    /** `nodeId`: the node that has the file to replace. Absent: the VM's own node saves the disk. */
    params: object({ target: text, to: text, nodeId: optional(text) }),
    result: object({ volume: volumeMetadataSchema }),
  },
  "remove-volume": { ...DEFAULTS, limit: "vm.configureTimeoutMs", onFailure: "retry" },
} as const satisfies Record<string, JobDeclaration>;

export type VmJob = keyof typeof VM_JOBS;
export type WorkerJob = keyof typeof WORKER_JOBS;
export type JobParams<Name extends WorkerJob> = Infer<(typeof WORKER_JOBS)[Name]["params"]>;
export type JobResult<Name extends WorkerJob> = Infer<(typeof WORKER_JOBS)[Name]["result"]>;

type JobWithTask = { [Name in WorkerJob]: (typeof WORKER_JOBS)[Name] extends { task: object } ? Name : never }[WorkerJob];

/** The tasks that consist of the job of their name. */
export const WORKER_TASKS = Object.fromEntries(
  Object.entries<JobDeclaration>(WORKER_JOBS).flatMap(([name, job]) => {
    const task = isVmJob(name) ? { retry: `task start ${name} {name}`, ...job.task } : job.task;
    return task === undefined ? [] : [[name, { jobs: [name], ...task }]];
  }),
) as unknown as Record<JobWithTask | VmJob, TaskDefinition>;

export function isWorkerJob(name: string): name is WorkerJob {
  return Object.hasOwn(WORKER_JOBS, name);
}

export function isVmJob(name: string): name is VmJob {
  return Object.hasOwn(VM_JOBS, name);
}

/** Undefined unless the task backs up a VM. */
export function getBackupParams({ action, jobs }: Task): JobParams<"perform-backup"> | undefined {
  return action === "backup" ? (jobs[0]?.params as JobParams<"perform-backup"> | undefined) : undefined;
}

/** Maps each of `VM_JOBS` to a value. */
export function mapVmJobs<T>(map: (name: VmJob, job: JobDeclaration & { description: string }) => T): Record<VmJob, T> {
  const entries = Object.entries<JobDeclaration & { description: string }>(VM_JOBS);
  return Object.fromEntries(entries.map(([name, job]) => [name, map(name as VmJob, job)])) as Record<VmJob, T>;
}

/** The schema of each parameter of a job, by name. */
export function listParams({ params }: JobDeclaration): ReadonlyMap<string, SchemaNode> {
  return new Map(params.kind === "object" ? params.fields : []);
}

/** Every replica stores parameters and results for as long as it keeps the task. */
const MAX_JSON_LENGTH = 16_384;

/** Returns why the value is not valid as the job's parameters or result, or null if it is. */
export function validateJobData(name: WorkerJob, part: "params" | "result", value: object): string | null {
  const problem = validateSchema(WORKER_JOBS[name][part], value);
  if (problem !== null) return `${part}${problem}`;
  return JSON.stringify(value).length > MAX_JSON_LENGTH ? `${part}: expected at most ${MAX_JSON_LENGTH} characters of JSON` : null;
}

/** What the task's job of this name has reported. Empty until it is done. A compromised node may have added any field, so those are left out. */
export function getJobResult<Name extends WorkerJob>({ jobs }: Task, name: Name): Partial<JobResult<Name>> {
  return dropUnknownFields(WORKER_JOBS[name].result, jobs.find((job) => job.name === name)?.result ?? {}) as Partial<JobResult<Name>>;
}
