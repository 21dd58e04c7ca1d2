/** The guests, and the disks that no guest has open. Both are compared with the model. A guest reads each of its disks, and then writes to it. */
import { basename } from "node:path";
import { refKey } from "../../../src/hypervisor/driver-helpers.ts";
import { defaultPoolPath } from "../../../src/storage/dir/allowed-paths.ts";
import { findPoolByName, hasFiles } from "../../../src/model/pool/pool.ts";
import { type Volume, volumeName, volumeReference } from "../../../src/model/volume/volume.ts";
import { listIdleVolumes, listGuestVolumes, toContent } from "../data-model.ts";
import { isExcused } from "../excuses.ts";
import { findVolumeNode } from "../faults.ts";
import type { Inode } from "../platform/filesystem.ts";
import { BLOCK_BYTES, type Blocks, Image, readBlocks } from "../platform/image.ts";
import type { Machine, Simulation } from "../platform/kernel.ts";
import { type Drive, listQemus, type Qemu } from "../platform/qemu.ts";
import { driverByMachine } from "../platform/roost/hypervisor.ts";
import { listPorts } from "../platform/roost/network.ts";
import { BLOCKS, type Judge, PATHS } from "../testbed.ts";
import { listDevices, readMappedBytes } from "./block-stores.ts";
import { FileUses } from "./file-uses.ts";

export const DATA_DIR = "/var/lib/roost";
const MAX_WRITE_INTERVAL_MS = 1_500;

export class Guests {
  /** The files that faults have destroyed, as `MACHINE POOL/FILE`. */
  readonly destroyed = new Set<string>();
  readonly files: FileUses;
  readonly #deps: Pick<Judge, "view" | "model" | "fail"> & { simulation: Simulation };
  /** A drive keeps its volume until it is unplugged or moved, whatever happens to the VM's definition. */
  readonly #volumeIds = new WeakMap<Image, string>();
  readonly #known = new WeakSet<Qemu>();
  /** Those whose guests have powered themselves off. */
  readonly #poweredOff = new WeakSet<Qemu>();
  /** The VMs for which a user has accepted a loss. That lasts only while they have unfinished tasks, or the shutdown is under way. */
  readonly #consents = new Set<string>();
  #writes = 0;

  constructor(simulation: Simulation, { view, model, fail, watch }: Judge) {
    this.#deps = { simulation, view, model, fail };
    this.files = new FileUses({ simulation, view, fail, watch, findFile: (volume) => this.findFile(volume) });
    watch(({ acceptedLosses = [] }) => {
      for (const id of acceptedLosses) this.#consents.add(id.split("/")[0]!);
      return () => {
        for (const vmId of this.#consents) {
          if ([...view.tasks.values()].some(({ object, endedAtMs }) => object.id === vmId && endedAtMs === null)) continue;
          const isShuttingDown = this.listAll().some(({ domain }) => domain.vmId === vmId && domain.state === "shutting-down");
          if (!isExcused("shutdown that a cancel cannot stop", isShuttingDown)) this.#consents.delete(vmId);
        }
      };
    });
    this.#tick();
  }

  listAll(): Qemu[] {
    return this.#deps.simulation.machines.flatMap(listQemus);
  }

  /** Where a volume's file is; undefined if no node has it yet. */
  locate(volume: Volume): { machine: Machine; path: string } | undefined {
    const { view, simulation } = this.#deps;
    const pool = view.pools.get(view.poolIdByName.get(volume.pool) ?? "");
    const machine = simulation.machines.find(({ name }) => name === findVolumeNode(view, volume));
    if (machine === undefined) return undefined;
    if (hasFiles(pool)) return { machine, path: `${pool?.path ?? defaultPoolPath({ data: DATA_DIR })}/${volume.file}` };
    const dir = pool?.shared === true ? PATHS.shared : PATHS.local;
    const { root } = machine.mounts.findFilesystem(dir);
    return { machine, path: `${dir}/${listDevices(root)?.get(volume.file) ?? volume.file}` };
  }

  /** Undefined if it is missing or cannot be read. */
  findFile(volume: Volume): Inode | undefined {
    const { machine, path } = this.locate(volume) ?? {};
    return path === undefined || machine!.mounts.findFilesystem(path).fault === "failed" ? undefined : machine!.mounts.find(path);
  }

  isInDirectory({ pool }: Volume): boolean {
    return hasFiles(findPoolByName(this.#deps.view, pool));
  }

  checkIdleVolumes(): void {
    const { view, model, fail } = this.#deps;
    this.files.notePublicWords();
    this.files.checkServiceFiles((path) => this.#isLost(path));
    const open = new Set(this.listAll().flatMap(({ drives }) => [...drives.values()].map(({ image }) => image.inode.pages)));
    for (const volume of listIdleVolumes(view)) {
      const place = this.locate(volume);
      if (place === undefined) continue;
      const { machine, path } = place;
      if (machine.mounts.findFilesystem(path).fault === "failed") continue;
      const inode: Inode | undefined = machine.mounts.find(path);
      if (inode === undefined) {
        if (model.hasData(volume.id) && !this.destroyed.has(`${machine.name} ${volumeReference(volume)}`))
          fail(`data loss: ${path} is missing on ${machine.name}`);
      } else if (!open.has(inode.pages) && !this.files.damaged.has(inode)) {
        const { blocks } = new Image(inode, volume.format ?? "raw");
        const sizeBytes = readMappedBytes(inode.filesystem.root, volume.file);
        for (const block of blocks.keys()) if (block * BLOCK_BYTES >= sizeBytes) blocks.delete(block);
        model.check(volume.id, toContent(blocks), `volume ${volumeName(volume)}`);
      }
    }
  }

  /** As after `poweroff` in the guest. */
  shutDown(qemu: Qemu): void {
    if (qemu.domain.state === "paused") return;
    const { agent, driver } = driverByMachine.get(qemu.machine)!;
    this.#poweredOff.add(qemu);
    qemu.machine.poweredOffDomains.add(refKey(qemu.domain));
    if (agent.dead) qemu.stop();
    else agent.run(() => void Promise.allSettled([driver.end(qemu.domain, "shutdown")]));
  }

  #isLost(path: string): boolean {
    return [...this.destroyed].some((lost) => basename(lost) === basename(path));
  }

  #tick(): void {
    const { queue, random } = this.#deps.simulation;
    this.useDisks();
    queue.after(random.below(MAX_WRITE_INTERVAL_MS), () => this.#tick());
  }

  useDisks(): void {
    const { simulation, fail } = this.#deps;
    const running = this.listAll().filter(({ domain }) => domain.state !== "paused");
    for (const qemu of running) {
      const twin = running.find((other) => other !== qemu && other.domain.vmId === qemu.domain.vmId);
      if (twin !== undefined) fail(`twice: VM ${qemu.domain.name} is running on ${qemu.machine.name} and ${twin.machine.name}`);
      if (!this.#known.has(qemu)) qemu.onExit(() => this.#poweredOff.has(qemu) || this.#checkClosedFiles(qemu));
      if (!this.#known.has(qemu)) this.#printBootMessage(qemu);
      if (!this.#known.has(qemu) && qemu.kernel !== undefined) this.files.checkRead(qemu, "kernel", qemu.kernel);
      this.#known.add(qemu);
      this.files.checkNames(qemu, (path) => this.#isLost(path));
      for (const [target, drive] of qemu.drives)
        if (drive.readonly && drive.image.inode.filesystem.fault === null) this.files.checkRead(qemu, target, drive.image.blocks);
        else if (!drive.readonly && target !== "nvram") qemu.run(() => void this.#use(qemu, target, drive));
    }
    const addresses = simulation.machines.flatMap(listPorts).flatMap(({ address }) => address ?? []);
    if (new Set(addresses).size < addresses.length) fail(`twice: one of the addresses ${addresses.join(", ")} is up on two nodes`);
  }

  /** So a restore test passes with `--pattern booted`, and fails without. */
  #printBootMessage({ machine: { mounts }, domain: { vmId } }: Qemu): void {
    const vm = this.#deps.view.vms.get(vmId);
    if (vm?.restoreTest === undefined || mounts.findFilesystem(DATA_DIR).fault !== null) return;
    const path = `${DATA_DIR}/serial/${vm.definition.name}-${vmId}.log`;
    (mounts.find(path) ?? mounts.create(path, "file")).write(0, Buffer.from("booted\n"));
  }

  async #use(qemu: Qemu, target: string, drive: Drive): Promise<void> {
    const { view, model, simulation } = this.#deps;
    const vm = view.vms.get(qemu.domain.vmId);
    const volumeId = this.#volumeIds.get(drive.image) ?? listGuestVolumes(view, qemu.domain.vmId).get(target);
    const { fault } = drive.image.inode.filesystem;
    if (volumeId === undefined || vm?.restoreTest !== undefined || fault === "stalled") return;
    this.#volumeIds.set(drive.image, volumeId);
    if (fault !== null) return this.#pause(qemu, { cause: fault === "full" ? "no-space" : "io-error", disks: [target] });
    // During a live restore, a guest waits for its backup to be served.
    const below = drive.image.backing === undefined ? new Map() : await readBlocks(drive.image.backing).catch(() => null);
    if (below === null || qemu.dead || qemu.domain.state === "paused" || qemu.drives.get(target) !== drive) return;
    if (drive.image.inode.filesystem.fault !== null) return;
    const read = (): Blocks => new Map([...below, ...drive.image.blocks].filter(([, word]) => word !== ""));
    this.files.checkRead(qemu, target, read());
    model.check(volumeId, toContent(read()), `disk ${target} of VM ${vm?.definition.name}`);
    const { sizeBytes } = drive.image;
    const recordedBytes =
      target === "tpm" || (view.tasksByObject.get(qemu.domain.vmId)?.length ?? 0) > 0 ? null : view.volumes.get(volumeId)?.sizeBytes;
    if (sizeBytes > (recordedBytes ?? Infinity))
      this.#deps.fail(`wrong size: disk ${target} of VM ${vm?.definition.name} has ${sizeBytes} bytes`);
    if (qemu.isFrozen) return;
    if (sizeBytes === 0) drive.image.resize(BLOCK_BYTES);
    // It also uses the space by which the disk has grown.
    const block = simulation.random.below(BLOCKS.written);
    const lastBlock = Math.max(0, Math.ceil(sizeBytes / BLOCK_BYTES) - 1);
    const word = `w${++this.#writes}`;
    drive.write(block === BLOCKS.written - 1 ? lastBlock : Math.min(block, lastBlock), word);
    this.files.noteWrite(qemu, word, read());
    model.recordWrite(volumeId, toContent(read()));
  }

  #pause(qemu: Qemu, error: { cause: "no-space" | "io-error"; disks: string[] }): void {
    const { agent, driver } = driverByMachine.get(qemu.machine)!;
    if (agent.dead) qemu.domain = { ...qemu.domain, state: "paused", stoppedBy: error };
    else agent.run(() => void Promise.allSettled([driver.stop(qemu.domain, error)]));
  }

  /** A QEMU holds the only copy of a disk whose file was deleted. The guest, the keeper and power cuts may end it, but roost itself needs consent. */
  #checkClosedFiles({ domain: { vmId, name, generation }, drives, wasStopped, machine }: Qemu): void {
    const { view, fail, simulation } = this.#deps;
    const [target] =
      [...drives].find(
        ([, drive]) => drive.isDetached && drive.image.inode.filesystem.fault === null && this.#volumeIds.has(drive.image),
      ) ?? [];
    const vm = view.vms.get(vmId);
    const isFenced = vm?.claim?.generation !== generation || simulation.machines.some((other) => !simulation.isLinked(machine, other));
    if (target === undefined || !wasStopped || isExcused("only copy closed by a fence", isFenced)) return;
    if (!this.#consents.delete(vmId) && vm?.desired.deleted !== true)
      fail(`data loss: VM ${name} was stopped without consent while it held the only copy of ${target}`);
  }
}
