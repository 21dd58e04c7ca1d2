/** Every path that moves a disk's bytes, with each option that changes how. */
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { writeFileSync } from "node:fs";
import { open } from "node:fs/promises";
import { join } from "node:path";
import type { Transport } from "../../../src/agent/transfer/transport.ts";
import { sleep } from "../../../src/base/async/timeout.ts";
import { MIB } from "../../../src/base/units.ts";
import type { DomainSpec, OpenChannel, Session } from "../../../src/hypervisor/driver.ts";
import { processMark } from "../../../src/hypervisor/libvirt/domain-mark.ts";
import { findProcesses } from "../../../src/hypervisor/process/kill.ts";
import type { NbdAddress } from "../../../src/model/volume/disk.ts";
import type { BackupStore, DiskToStore } from "../../../src/storage/backup/contract.ts";
import { copyVolume } from "../../../src/storage/copy/copy-volume.ts";
import { withDamageMasked } from "../../../src/storage/copy/mask-damage.ts";
import { splitRanges } from "../../../src/storage/copy/ranges.ts";
import { openDiskReader } from "../../../src/storage/copy/read-volume.ts";
import { importDisk } from "../../../src/storage/import/convert.ts";
import { exportDisk } from "../../../src/storage/import/export.ts";
import { findFile } from "../../../src/storage/import/source.ts";
import type { ChangedExport, StoragePool, VolumeFormat, VolumeLocation } from "../../../src/storage/pool.ts";
import { backUp } from "../backup/support.ts";
import { countIoBytes, createEmptyDisk, type DiskFile, editDisk, GIB, SIZE_BYTES, trimDisk } from "./support.ts";

/** What a path works with. All that it creates is removed afterwards. */
export interface Scene {
  disk: DiskFile;
  dir: string;
  pool: StoragePool;
  signal: AbortSignal;
  cleanup: AsyncDisposableStack;
  /** The hypervisors and transports of two nodes. */
  nodes: Record<"source" | "target", { session: Session; transport: Transport }>;
  openStore(): Promise<BackupStore>;
  /** Serves the disk as a capture does. Every read counts, also one of a hole. */
  serve(bitmap?: string): Promise<NbdAddress>;
  /** The same for another export. */
  watch(address: NbdAddress): Promise<NbdAddress>;
  /** What came before was preparation. */
  startCounting(): void;
  /** For processes that are not children of the test. */
  count(bytes: number): void;
}

export interface TransferPath {
  /** The files under `src` whose reading or copying it covers. */
  sources: string[];
  /** Returns the copy, which must equal the disk. */
  run(scene: Scene): Promise<{ path: string; format: string }>;
  /** QEMU marks each hole in the tables of a qcow2 target, which takes 128 KiB for each GiB. */
  marksHoles?: (format: VolumeFormat) => boolean;
  formats?: VolumeFormat[];
}

const NOW = { confirm: null };
const OTHER_FORMAT = { raw: "qcow2", qcow2: "raw" } as const;
const WHOLE_DISK = [{ offset: 0, length: SIZE_BYTES }];

async function clone({ pool, disk }: Scene, source: VolumeLocation, format = disk.format, compare = false): Promise<DiskFile> {
  await pool.clone(source, `copy.${format}`, { format, sizeBytes: null }, { ...NOW, compare });
  return { kind: "file", path: await pool.file(`copy.${format}`), format };
}

async function serveBackup(scene: Scene, store: BackupStore, id: string): Promise<NbdAddress> {
  const served = scene.cleanup.adopt(await store.serve(id, "vda", join(scene.dir, randomUUID().slice(0, 8))), (one) => one.close());
  return await scene.watch(served.location as NbdAddress);
}

async function restore(scene: Scene, store: BackupStore, id: string): Promise<DiskFile> {
  return await clone(scene, { ...(await serveBackup(scene, store, id)), format: "raw" });
}

async function backUpDisk(store: BackupStore, id: string, address: NbdAddress, base: DiskToStore["base"] = null): Promise<BackupStore> {
  await backUp(store, id, { target: "vda", volumeId: "v", sizeBytes: SIZE_BYTES, address, base });
  return store;
}

async function backUpFully(scene: Scene): Promise<BackupStore> {
  return await backUpDisk(await scene.openStore(), "full", await scene.serve());
}

function restoreLive(isMasked: boolean): TransferPath["run"] {
  return async (scene) => {
    const overlays = scene.pool.overlays!;
    const source = await serveBackup(scene, await backUpFully(scene), "full");
    await overlays.create("copy.qcow2", { sizeBytes: SIZE_BYTES, label: "full/vda", source }, NOW);
    const fill = (backing: NbdAddress): Promise<void> => overlays.fill("copy.qcow2", backing, {});
    await (isMasked ? withDamageMasked(source, { isDamage: async () => true, signal: scene.signal }, fill) : fill(source));
    return { path: await scene.pool.file("copy.qcow2"), format: "qcow2" };
  };
}

/** The guest has trimmed its disk and written to it since the first sync. */
function syncReplica(changes: Omit<ChangedExport, "address">): TransferPath["run"] {
  return async (scene) => {
    const copy = await clone(scene, scene.disk);
    const name = `copy.${copy.format}`;
    trimDisk(scene.disk);
    editDisk(scene.disk, `write -q -P 7 ${GIB + MIB} 4k`, `write -q -P 8 ${SIZE_BYTES - 3 * GIB} 1M`);
    scene.startCounting();
    await scene.pool.increments!.stage(name, 2, { ...changes, address: await scene.serve() }, {});
    await scene.pool.increments!.merge(name, 2);
    return copy;
  };
}

function toSpec(disk: DiskFile, vmId: string, generation: number): DomainSpec {
  const vda = { source: disk, target: "vda", bus: "virtio", device: "disk", readonly: false, cache: "default", isLocal: true } as const;
  return {
    vmId,
    generation,
    clusterId: "c",
    name: "sparse",
    cpus: 1,
    memoryMib: 8,
    boot: null,
    disks: [vda],
    nics: [],
    serialLogPath: null,
  };
}

/** Returns a function that counts what its QEMU has read and written. */
async function startGuest(scene: Scene, spec: DomainSpec): Promise<() => void> {
  const { session } = scene.nodes.source;
  await session.define(spec);
  await session.start(spec, { paused: false });
  scene.cleanup.defer(() => session.destroy(spec));
  const [qemu] = await findProcesses({ uuid: spec.vmId, processMark: processMark(spec) });
  return () => scene.count(countIoBytes(qemu!.pid));
}

/** With a limit, a migration that counted the holes would take hours. */
function migrateLive({ migrateMibps = null as number | null, maxMibps = 0, streams = 1 }): TransferPath["run"] {
  return async (scene) => {
    const { disk, dir, nodes, cleanup, signal } = scene;
    const copy = createEmptyDisk(join(dir, "copy"), disk.format);
    const here = toSpec(disk, randomUUID(), 1);
    const there = toSpec(copy, here.vmId, 2);
    const countQemu = await startGuest(scene, here);
    const outgoing = await nodes.source.session.migrateOut(here, { disks: ["vda"] });
    const incoming = await nodes.target.session.migrateIn(there, outgoing.offer, { disks: ["vda"], streams });
    cleanup.defer(() => incoming.close());
    const tunnel =
      (socketPath: string, isBlank: boolean): OpenChannel =>
      async (place) => {
        const { ticket } = await nodes.target.transport.offer(socketPath, { peerId: "source", streams: isBlank ? 1 : streams, signal });
        return (await nodes.source.transport.connect(ticket, { ...place, isBlank, peerId: "target" })).socketPath;
      };
    nodes.source.transport.limitBandwidth(maxMibps);
    const receipt = await outgoing.push(incoming.ticket, tunnel(incoming.socketPath, false), {
      signal,
      openDiskChannel: tunnel(incoming.diskSocketPath!, true),
      bandwidthMibPerSecond: migrateMibps,
      downtimeMs: 300,
      generation: 2,
      progress() {},
    });
    await incoming.complete(receipt);
    countQemu();
    await nodes.target.session.destroy(there);
    return copy;
  };
}

function moveLive(toFormat: (format: VolumeFormat) => VolumeFormat): TransferPath {
  return {
    sources: ["hypervisor/libvirt/disk-mirrors.ts"],
    marksHoles: (format) => toFormat(format) === "qcow2",
    async run(scene) {
      const { session } = scene.nodes.source;
      const copy = createEmptyDisk(join(scene.dir, "copy"), toFormat(scene.disk.format));
      const spec = toSpec(scene.disk, randomUUID(), 1);
      const countQemu = await startGuest(scene, spec);
      await session.startMirror(spec, "vda", copy);
      while (!(await session.diskStatus(spec, "vda")).mirror!.isReady) await sleep(50);
      await session.pause(spec);
      await session.endMirror(spec, "vda", "pivot");
      countQemu();
      return copy;
    },
  };
}

function exportAndImport(format: "vmdk" | "vhdx" | "vdi" | VolumeFormat): TransferPath {
  return {
    sources: ["storage/import/export.ts", "storage/import/convert.ts"],
    formats: ["qcow2"],
    async run({ disk, dir, pool, signal }) {
      const path = join(dir, `exported.${format}`);
      writeFileSync(path, "");
      await exportDisk(disk, { path, format }, { signal });
      await importDisk(pool, "copy.qcow2", { name: "exported", file: (await findFile(path))! }, { ...NOW, format: "qcow2", signal });
      return { path: await pool.file("copy.qcow2"), format: "qcow2" };
    },
  };
}

export const PATHS: Record<string, TransferPath> = {
  "a clone, snapshot, rollback or copy of an image": { sources: ["storage/dir/pool.ts"], run: (scene) => clone(scene, scene.disk) },
  "a move of a stopped VM's disk, which is compared": {
    sources: [],
    run: (scene) => clone(scene, scene.disk, scene.disk.format, true),
  },
  "the same to the other format": { sources: [], run: (scene) => clone(scene, scene.disk, OTHER_FORMAT[scene.disk.format], true) },
  "a cold migration, a replica's first sync, or a clone of a running VM": {
    sources: [],
    async run(scene) {
      const { source, target } = scene.nodes;
      const address = await scene.serve();
      const { ticket } = await source.transport.offer(address.socketPath, { peerId: "target", signal: scene.signal });
      const { socketPath } = await target.transport.connect(ticket, { peerId: "source" });
      return await clone(scene, { ...address, socketPath, format: "raw" }, scene.disk.format, true);
    },
  },
  "a copy into a blank volume of Ceph, iSCSI, LVM or ZFS": {
    sources: ["storage/copy/copy-volume.ts"],
    async run({ disk, dir }) {
      const copy = createEmptyDisk(join(dir, "copy"), "raw");
      await copyVolume(disk, copy, { what: "copying", timeoutMs: 60_000, isTargetZero: true, compare: true });
      return copy;
    },
  },
  "a live migration": { sources: ["hypervisor/libvirt/migration.ts"], run: migrateLive({}) },
  "a live migration with vm.migrateMibps": { sources: [], run: migrateLive({ migrateMibps: 32 }) },
  "a live migration with transfer.maxMibps and several streams": {
    sources: [],
    formats: ["raw"],
    run: migrateLive({ maxMibps: 32, streams: 2 }),
  },
  "a live migration of zeros that the source takes for data, as on LVM and ZFS": {
    sources: [],
    formats: ["raw"],
    run(scene) {
      editDisk(scene.disk, "write -q -P 0 4G 320M");
      scene.startCounting();
      return migrateLive({})(scene);
    },
  },
  "a live move": moveLive((format) => format),
  "a live move to the other format": moveLive((format) => OTHER_FORMAT[format]),
  "a replica's sync without a bitmap": { sources: ["storage/dir/increments.ts"], run: syncReplica({ changedContext: null }) },
  "a replica's sync after a trim": { sources: [], run: syncReplica({ changedContext: null, changedRanges: WHOLE_DISK }) },
  "a replica's refresh": { sources: [], run: syncReplica({ changedContext: null, changedRanges: [], refresh: { from: 0.5, to: 1.5 } }) },
  "a full backup, its verification and its restore": {
    sources: ["storage/backup/write.ts"],
    async run(scene) {
      const store = await backUpFully(scene);
      await store.verify(null, {});
      return await restore(scene, store, "full");
    },
  },
  "an incremental backup after a trim": {
    sources: ["storage/copy/ranges.ts"],
    formats: ["qcow2"],
    async run(scene) {
      const store = await backUpFully(scene);
      execFileSync("qemu-img", ["bitmap", "--add", scene.disk.path, "b"]);
      trimDisk(scene.disk);
      // This leaves the rest of a chunk as it was.
      editDisk(scene.disk, `write -q -z -u ${GIB + MIB} 64k`);
      scene.startCounting();
      await backUpDisk(store, "next", await scene.serve("b"), { backupId: "full", changedContext: "qemu:dirty-bitmap:b" });
      return await restore(scene, store, "next");
    },
  },
  "a copy of a backup in another store": {
    sources: [],
    formats: ["qcow2"],
    async run(scene) {
      const original = await serveBackup(scene, await backUpFully(scene), "full");
      return await restore(scene, await backUpDisk(await scene.openStore(), "copy", original), "copy");
    },
  },
  "a live restore": { sources: ["storage/dir/backed-volumes.ts"], formats: ["qcow2"], marksHoles: () => true, run: restoreLive(false) },
  "a live restore with --skip-damaged": {
    sources: ["storage/copy/mask-damage.ts"],
    formats: ["qcow2"],
    marksHoles: () => true,
    run: restoreLive(true),
  },
  "an export to vmdk, and its import": exportAndImport("vmdk"),
  "an export to vhdx, and its import": exportAndImport("vhdx"),
  "an export to vdi, and its import": exportAndImport("vdi"),
  "an export to raw, and its import": exportAndImport("raw"),
  "the reading of an image that is published to EC2": {
    sources: ["storage/copy/read-volume.ts"],
    async run(scene) {
      const copy = createEmptyDisk(join(scene.dir, "copy"), "raw");
      await using file = await open(copy.path, "r+");
      await using reader = await openDiskReader({ location: { ...(await scene.serve()), format: "raw" }, async close() {} }, scene.signal);
      for (const { offset, length } of splitRanges(await reader.listDataRanges(), MIB)) {
        const data = Buffer.alloc(length);
        await reader.read(offset, data);
        await file.write(data, 0, length, offset);
      }
      return copy;
    },
  },
};

const FILE = "transfers a file as it is, which a checksum covers";
const THICK = "a thick volume must be zeroed, because its extents may hold another tenant's data";

/** The other files that read or copy disks. docs/explanation/storage.md tells users which of them follow the size. */
export const NOT_COVERED: Record<string, string> = {
  "agent/capture/export-ova.ts": "packs the vmdk files of an export",
  "agent/import/files.ts": FILE,
  "agent/transfer/thread.ts": FILE,
  "cli/client/upload.ts": "test/cli/client/upload.test.ts counts what it sends",
  "hypervisor/libvirt/block-pull.ts": "pulls only what the overlay of a live restore lacks",
  "storage/backup/store.ts": "moves no data",
  "storage/block/host.ts": THICK,
  "storage/block/increments.ts": "needs thin LVM or ZFS, and plans as a directory's replica does",
  "storage/block/pool.ts": THICK,
  "storage/dir/atomic-files.ts": "test/cli/client/download.test.ts counts what it sends",
  "storage/dir/downloads.ts": "test/storage/sparse/between-nodes.real.test.ts counts what it sends and allocates",
  "storage/dir/image-locks.ts": "moves no data",
  "storage/images/curl.ts": FILE,
  "storage/import/pack-vmdk.ts": FILE,
  "storage/import/source.ts": FILE,
  "storage/lvm-thin/store.ts": "moves no data",
  "storage/lvm/store.ts": THICK,
  "storage/zfs/store.ts": "moves no data",
};
