/** A node's worker. Each job waits for a random time, has its effect, and waits again before it answers, so the answers come in any order. */
import { interruptedError } from "../../../src/agent/capture/context.ts";
import type { Capture, CaptureVm } from "../../../src/agent/capture/contract.ts";
import { selectDisks } from "../../../src/agent/capture/sources.ts";
import { InterruptedError, type JobContext } from "../../../src/agent/jobs/handler.ts";
import { runHandler } from "../../../src/agent/jobs/handlers.ts";
import { tryImageCopies } from "../../../src/agent/transfer/volumes.ts";
import { formatFromName } from "../../../src/agent/volume/jobs.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { asRoostError, conflict, notFound, unavailable } from "../../../src/base/errors.ts";
import { ignore, runInBackground } from "../../../src/base/failures.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { toVmConfig } from "../../../src/model/snapshot/snapshot.ts";
import { isHypervisorJob } from "../../../src/model/task/definitions.ts";
import { findJob } from "../../../src/model/task/flow.ts";
import { INTERRUPTED, isDispatched, type Job, type Task, toTaskError } from "../../../src/model/task/task.ts";
import type { JobResult } from "../../../src/model/task/worker-jobs.ts";
import type { View } from "../../../src/model/view.ts";
import type { DiskDefinition, Vm } from "../../../src/model/vm/vm.ts";
import type { VolumeCopy } from "../../../src/model/volume/copy.ts";
import { resolveTransfers } from "../../../src/model/volume/disk-transfer.ts";
import { isNvram } from "../../../src/model/volume/nvram.ts";
import { locateDisk, mustExist, parseCaptureSource, type Volume, volumeNodeId } from "../../../src/model/volume/volume.ts";
import type { Command } from "../../../src/state/commands.ts";
import type { ReadableDisk } from "../../../src/storage/copy/disk-reader.ts";
import { parseVolumeReference } from "../../../src/storage/names.ts";
import { takeTime } from "../platform/kernel.ts";
import { DISK_FILE } from "../testbed.ts";
import { toExport } from "./backup-stores.ts";
import type { Agent } from "./cluster.ts";
import type { File, Place } from "./storage.ts";
import { isSteady } from "../../../src/model/backup/steady.ts";

const MAX_DELAY_MS = 150;
const STEADY_POLL_MS = 400;
const CANCELLED = { code: "cancelled", message: "cancelled", hint: "" };

type Answer = Pick<Command<"task.answer">, "outcome" | "result">;

/** Runs each attempt once. After a crash, the next agent runs it again. */
export function startWorker(agent: Agent): void {
  const { host, store } = agent;
  const view = store.view();
  const begun = new Set<string>();
  const beginJobs = (): void => {
    for (const taskId of view.tasksByNode.get(host.nodeId) ?? []) {
      const task = view.tasks.get(taskId)!;
      for (const job of task.jobs) {
        if (!isDispatched(job) || job.nodeId !== host.nodeId || isHypervisorJob(job.name)) continue;
        const key = `${taskId} ${job.path} ${job.attempt}`;
        if (!begun.has(key)) runInBackground("running a job", new Attempt(agent, task, job).run());
        begun.add(key);
      }
    }
  };
  store.subscribe(({ tables }) => tables.has("tasks") && beginJobs());
  beginJobs();
}

class Attempt {
  readonly #agent: Agent;
  readonly #view: View;
  readonly #node: string;
  readonly #task: Task;
  readonly #job: Job;

  constructor(agent: Agent, task: Task, job: Job) {
    this.#agent = agent;
    this.#view = agent.store.view();
    this.#node = agent.host.name;
    this.#task = task;
    this.#job = job;
  }

  async run(): Promise<void> {
    const { host, propose } = this.#agent;
    const { path, attempt, generation } = this.#job;
    const answer = await this.#computeAnswer();
    await takeTime(MAX_DELAY_MS);
    const key = { taskId: this.#task.id, path, attempt, nodeId: host.nodeId, generation };
    // It may come too late.
    await propose({ type: "task.answer", ...key, ...answer, steps: [] }).catch(ignore(["precondition", "conflict", "not-found"]));
  }

  async #computeAnswer(): Promise<Answer> {
    try {
      await this.#wait(MAX_DELAY_MS);
      const result = await (this.#job.state === "sent" ? this.#perform() : this.#undo());
      return { outcome: { ok: true }, ...(result && { result }) };
    } catch (thrown) {
      const error = asRoostError(thrown);
      if (error.fault.kind === "internal") throw thrown;
      const code = thrown instanceof InterruptedError ? INTERRUPTED : undefined;
      return { outcome: { ok: false, error: this.#isCancelled() ? CANCELLED : toTaskError(error, code) } };
    }
  }

  async #perform(): Promise<object | undefined | void> {
    const { judge } = this.#agent;
    const { object, copy } = this.#task;
    switch (this.#job.name) {
      case "create-volume":
        return this.#createVolume(this.#requireVolume(object.id));
      case "resize-volume":
        return this.#resizeVolume(this.#requireVolume(object.id));
      case "remove-volume":
        return this.#deleteVolume();
      case "copy-image":
        return await this.#copyImage(this.#requireVolume(object.id));
      case "copy-volumes":
        return await this.#copyVolumes(copy!);
      case "copy-disks":
        return this.#copyDisks();
      case "mirror-disks":
        return await this.#mirrorDisks();
      case "perform-backup":
      case "scan-backups":
      case "record-names":
      case "copy-backups":
      case "verify-backups":
      case "scrub-backups":
      case "collect-garbage":
        return await this.#runProductHandler();
      default:
        return judge.fail(`not simulated: the job ${this.#job.name}`);
    }
  }

  async #undo(): Promise<void> {
    const { host, judge } = this.#agent;
    switch (this.#job.name) {
      case "create-volume":
      case "copy-image":
        return this.#deleteVolume();
      case "mirror-disks":
        for (const drive of host.domains.get(this.#task.object.id)?.drives.values() ?? []) drive.mirror = undefined;
        return;
      case "perform-backup":
        return void (await this.#runProductHandler());
      default:
        return judge.fail(`not simulated: the undo of the job ${this.#job.name}`);
    }
  }

  /** The backup jobs need only this part of their context. */
  #runProductHandler(): Promise<object | undefined> {
    const { backupStores, propose } = this.#agent;
    const context: Partial<JobContext> = {
      task: this.#task,
      job: this.#job,
      view: () => this.#view,
      signal: new AbortController().signal,
      step: () => {},
      progress: () => {},
      confirmAttempt: () => this.#wait(0),
      report: async (command) => void (await propose(command)),
      captureVm: this.#captureVm,
      backupStores,
      openBackupDisk: (backupId, target) => backupStores.openDisk(backupId, target),
      clock: systemClock,
      log: silentLogger,
    };
    return runHandler(context as JobContext);
  }

  #createVolume(volume: Volume): void {
    this.#createOnce(volume, { content: "", sizeBytes: volume.sizeBytes ?? 0 });
  }

  #resizeVolume(volume: Volume): void {
    this.#agent.storage.require(this.#node, volume).sizeBytes = volume.sizeBytes ?? 0;
  }

  #deleteVolume(): void {
    const { storage, cluster } = this.#agent;
    const volume = this.#requireVolume(this.#task.object.id);
    if (cluster.isOpen(storage.find(this.#node, volume))) throw conflict("volume-in-use", `${volume.file} is open`);
    storage.delete(this.#node, volume);
  }

  async #copyImage(volume: Volume): Promise<JobResult<"copy-image">> {
    const { sizeBytes } = this.#createOnce(volume, await this.#readImageSource(volume));
    return { volume: { format: formatFromName(volume.file) ?? volume.format ?? "raw", sizeBytes } };
  }

  async #readImageSource(volume: Volume): Promise<File> {
    if (volume.copy === true) return await tryImageCopies(this.#view, volume, async (copy) => this.#readVolume(copy));
    const captured = parseCaptureSource(volume.source);
    if (captured === null) return { content: `0:${DISK_FILE.word}`, sizeBytes: DISK_FILE.content.length };
    return this.#requireClosed(this.#agent.storage.require(this.#node, parseVolumeReference(captured.reference)));
  }

  async #copyVolumes({ origin, disks }: VolumeCopy): Promise<JobResult<"copy-volumes">> {
    const { storage, backupStores } = this.#agent;
    const targets = disks.map(({ volumeId }) => this.#requireVolume(volumeId));
    if (targets.some((volume) => storage.find(this.#node, volume))) throw new InterruptedError("the agent restarted during the copy");
    const names = disks.map(({ from }) => from);
    if (origin.kind === "vm") {
      const request = { vmId: origin.vmId, targets: names, signal: new AbortController().signal, step: () => {} };
      const capture = await this.#captureVm(request, (one) => this.#wait(MAX_DELAY_MS).then(() => one));
      const sources = names.map((name) => capture.disks.find(({ disk }) => disk.target === name));
      const sizes = this.#fillAll(
        targets,
        sources.map((source) => source && fromExport(source)),
      );
      return { consistency: capture.consistency, capturedAtMs: capture.atMs, sizes };
    }
    const sources: File[] = [];
    for (const name of names)
      if (origin.kind === "backup") sources.push(fromExport(await backupStores.openDisk(origin.backupId, name)));
      else sources.push(this.#readVolume(this.#requireVolume(name)));
    const missing = this.#listDestroyed();
    return { consistency: "stopped", sizes: this.#fillAll(targets, sources), ...(missing.length > 0 && { missing }) };
  }

  /** The volumes that the task replaces, and whose files a fault has deleted. */
  #listDestroyed(): string[] {
    const { storage, judge } = this.#agent;
    const { destination, disks } = this.#task.copy!;
    const isReplaced = ({ id, vmId }: Volume): boolean =>
      destination.kind === "vm" ? vmId === destination.vmId : disks.some(({ replaces }) => replaces === id);
    return [...this.#view.volumes.values()]
      .filter((volume) => judge.model.destroyed.has(volume.id) && isReplaced(volume) && storage.find(this.#node, volume) === undefined)
      .map(({ id }) => id);
  }

  /** Creates all of the files or none. Returns their sizes. */
  #fillAll(targets: readonly Volume[], sources: readonly (File | undefined)[]): (number | null)[] {
    const { storage } = this.#agent;
    try {
      return sources.map((source, i) => (source === undefined ? null : storage.create(this.#node, targets[i]!, source).sizeBytes));
    } catch (thrown) {
      for (const { pool, file } of targets) storage.list(this.#node, pool).delete(file);
      throw thrown;
    }
  }

  readonly #captureVm: CaptureVm = async (request, use) => {
    const { vmId, signal } = request;
    const vm = await this.#waitUntilSteady(vmId);
    const disks = selectDisks(vm, request).flatMap((disk) => {
      const file = this.#readDisk(vm, disk) ?? (isNvram(disk) ? undefined : this.#agent.storage.readSource(this.#node, disk));
      return file === undefined ? [] : { disk, ...toExport(file), changedContext: null };
    });
    const consistency = vm.claim === null && vm.memoryImage === undefined ? "stopped" : "crash";
    const capture: Capture = { atMs: Date.now(), consistency, config: toVmConfig(vm), disks, signal };
    const result = await use(capture);
    const now = this.#requireVm(vmId);
    if (now.desired.deleted || now.generation !== vm.generation || now.claim?.generation !== vm.claim?.generation)
      throw interruptedError(vm, "it was started, stopped or deleted");
    return result;
  };

  async #waitUntilSteady(vmId: string): Promise<Vm> {
    for (; ; await this.#wait(STEADY_POLL_MS)) {
      const vm = this.#requireVm(vmId);
      if (vm.desired.deleted) throw notFound("vm", vm.definition.name);
      if (vm.claim !== null && vm.claim.nodeId !== this.#job.nodeId) throw interruptedError(vm, "it is on another node now");
      if (vm.claim === null ? vm.migration === undefined : isSteady(this.#view, vm)) return vm;
    }
  }

  #copyDisks(): JobResult<"copy-disks"> {
    const { vm, transfers } = this.#describeMove();
    const sizes: Record<string, number> = {};
    for (const { disk, copy } of transfers) {
      const source = this.#readDisk(vm, disk);
      if (source !== undefined) sizes[disk.target] = this.#createOnce(copy, this.#requireClosed(source)).sizeBytes;
    }
    return { copied: Object.keys(sizes), sizes };
  }

  async #mirrorDisks(): Promise<JobResult<"mirror-disks">> {
    const { vm, transfers } = this.#describeMove();
    const sizes: Record<string, number> = {};
    for (const { disk, copy } of transfers) {
      const drive = this.#agent.host.domains.get(vm.id)?.drives.get(disk.target);
      if (drive === undefined) throw notFound("disk", disk.target);
      drive.mirror = this.#createOnce(copy, drive.file);
      sizes[disk.target] = drive.file.sizeBytes;
      await this.#wait(MAX_DELAY_MS);
    }
    return { sizes };
  }

  #describeMove(): { vm: Vm; transfers: ReturnType<typeof resolveTransfers> } {
    const vm = this.#requireVm(this.#task.object.id);
    return { vm, transfers: resolveTransfers(this.#view, vm, vm.diskMove?.taskId === this.#task.id ? vm.diskMove.copies : []) };
  }

  /** Undefined if it has no file yet. */
  #readDisk(vm: Vm, disk: DiskDefinition): File | undefined {
    const { storage } = this.#agent;
    const place = locateDisk(this.#view, vm.id, disk);
    const file = storage.find(this.#reach(storage.isShared(place.pool) ? null : (vm.claim?.nodeId ?? vm.homeNodeId)), place);
    if (file === undefined && mustExist(this.#view, vm, disk)) throw storage.toLostError(vm, disk);
    return file;
  }

  #readVolume(volume: Volume): File {
    return this.#agent.storage.require(this.#reach(volumeNodeId(this.#view, volume)), volume);
  }

  /** Returns the name of the node to read from. Null stands for this one. */
  #reach(nodeId: string | null): string {
    const host = nodeId === null ? this.#agent.host : this.#agent.cluster.getHost(nodeId);
    if (host.silentSinceMs !== null) throw unavailable("unreachable", `cannot reach node ${host.name}`);
    return host.name;
  }

  #createOnce(place: Place, source: File): File {
    const { storage } = this.#agent;
    return storage.find(this.#node, place) ?? storage.create(this.#node, place, source);
  }

  #requireClosed(file: File): File {
    if (this.#agent.cluster.isOpen(file)) throw conflict("volume-in-use", "a guest has the file open");
    return file;
  }

  /** Throws if the attempt is no longer wanted afterwards. */
  async #wait(maxMs: number): Promise<void> {
    await takeTime(maxMs);
    const task = this.#view.tasks.get(this.#task.id);
    const job = task && findJob(task, this.#job.path);
    if (job?.attempt !== this.#job.attempt || !isDispatched(job) || this.#isCancelled()) throw conflict("superseded", "the job has ended");
  }

  #isCancelled(): boolean {
    return this.#job.state === "sent" && Boolean(this.#view.tasks.get(this.#task.id)?.cancel);
  }

  #requireVm(id: string): Vm {
    const vm = this.#view.vms.get(id);
    if (vm === undefined) throw notFound("vm", id);
    return vm;
  }

  #requireVolume(id: string): Volume {
    const volume = this.#view.volumes.get(id);
    if (volume === undefined) throw notFound("volume", id);
    return volume;
  }
}

function fromExport({ location, sizeBytes }: ReadableDisk): File {
  if (location.kind !== "nbd") throw new TypeError("expected an export");
  return { content: location.exportName, sizeBytes };
}
