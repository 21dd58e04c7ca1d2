/** One node with a real directory pool, whose VMs can be captured. */
import { randomUUID } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Captures } from "../../../src/agent/capture/captures.ts";
import type { CaptureDeps } from "../../../src/agent/capture/context.ts";
import type { Capture, CapturedDisk, CaptureRequest } from "../../../src/agent/capture/contract.ts";
import { prepareDisks } from "../../../src/agent/vm/disks/disks.ts";
import { detachVolumes, recordClients } from "../../../src/agent/vm/disks/pool-access.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { silentLogger } from "../../../src/base/log.ts";
import type { Driver, Session } from "../../../src/hypervisor/driver.ts";
import { formatDiskAddress } from "../../../src/model/volume/disk.ts";
import { diskFileName } from "../../../src/model/volume/volume.ts";
import type { VmAction } from "../../../src/model/vm/lifecycle.ts";
import type { DiskDefinition, VmDefinition } from "../../../src/model/vm/vm.ts";
import { formatText } from "../../../src/model/messages/format.ts";
import { exportUnlocked } from "../../../src/storage/copy/export.ts";
import { NbdClient } from "../../../src/storage/copy/nbd-client.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import type { StoragePool } from "../../../src/storage/pool.ts";
import { oneNode } from "../../support/cluster/one-node.ts";
import { blockWriterDisk } from "../../support/real/block-writer.ts";
import { createPool } from "../../support/cluster/commands.ts";
import { runUnconfined } from "../../support/real/programs.ts";
import { vmOwner } from "../../../src/model/volume/names.ts";

export const MIB = 2 ** 20;
export const DISK_BYTES = 32 * MIB;

export const INTERRUPTED = { fault: { kind: "unavailable" }, message: /was interrupted/ };

export function testDisk(target: string, fields: Partial<DiskDefinition> = {}): DiskDefinition {
  const common = { pool: "vms", clone: true, format: "qcow2", bus: "virtio", device: "disk", readonly: false, cache: "default" } as const;
  return { ...common, target, source: null, sizeBytes: DISK_BYTES, ...fields };
}

export async function capturingNode(t: Parameters<typeof oneNode>[0], path: string, driver?: Driver, others: readonly StoragePool[] = []) {
  const node = await oneNode(t, {
    ...(driver && { driver }),
    info: {
      pools: ["p", ...others.map(({ pool }) => pool.id)].map((poolId) => ({
        poolId,
        available: true,
        problem: "",
        totalBytes: 2 ** 40,
        freeBytes: 2 ** 39,
      })),
      firmwares: ["uefi"],
      tpm: true,
    },
    volumes: {
      prepare: async (vm, call) => {
        await captures.releaseDisks(vm.id);
        return await prepareDisks(node.store.view(), vm, pools, call);
      },
      recordClients: (ref) => recordClients(others, { ...ref, owner: vmOwner(ref.vmId) }, silentLogger),
      detach: (ref) => detachVolumes(others, { ...ref, owner: vmOwner(ref.vmId) }, { clock: systemClock, log: silentLogger }),
    },
  });
  const { store, agent } = node;
  const propose = (command: Parameters<typeof store.propose>[0]) => store.propose(command, { actor: "test" });
  await propose(createPool({ id: "p", name: "vms", path, shared: false }));
  const pool = await openPool(store.view().pools.get("p")!, { nodeId: "n1", mayInitialise: true });
  const pools = new Map([pool, ...others].map((one) => [one.pool.name, one]));
  for (const { id, name, kind, shared } of others.map((one) => one.pool)) await propose(createPool({ id, name, kind, shared }));
  writeFileSync(join(path, "writer.raw"), blockWriterDisk());
  const deps: CaptureDeps = {
    nodeId: "n1",
    store,
    pools: () => Promise.resolve(pools),
    hypervisor: agent.hypervisor,
    holdVm: (ref) => agent.holdVm(ref),
    guests: null,
    exportVolume: exportUnlocked,
    clock: systemClock,
    log: silentLogger,
  };
  const captures = new Captures(deps);
  agent.start();
  await agent.ready;

  let count = 0;
  /** Creates a stopped VM that runs the guest of block-writer.ts. */
  const createVm = async (fields: Partial<VmDefinition> = {}) => {
    // QEMU processes are found by VM id across the whole machine, where other tests are running too.
    const vmId = randomUUID();
    const definition: VmDefinition = {
      name: `vm${++count}`,
      cpus: 1,
      memoryMib: 32,
      arch: "x86_64",
      boot: null,
      nics: [],
      labels: {},
      restart: "never",
      disks: [testDisk("vda", { source: "vms/writer.raw" }), testDisk("vdb")],
      ha: { enabled: false, priority: 0, onQuorumLoss: "stop" },
      ...fields,
    };
    await propose({ type: "vm.create", vms: [{ id: vmId, definition, hold: false, nodeId: null, power: "off" }] });
    const row = () => store.view().vms.get(vmId)!;
    const act = async (action: VmAction): Promise<void> => {
      const { id } = await node.desire(vmId, action);
      if (action === "start") await node.place(vmId);
      const { state, jobs } = await node.task(id, ({ endedRevision }) => endedRevision !== null);
      const error = jobs.find((job) => job.error !== null)?.error;
      if (error) throw new Error(`${action} is ${state}: ${formatText(error.message)}`);
    };
    const capture = <T>(request: Partial<CaptureRequest>, use: (capture: Capture) => Promise<T>, by = captures): Promise<T> =>
      by.capture({ vmId, signal: new AbortController().signal, step: () => {}, ...request }, use);
    return {
      vmId,
      row,
      act,
      capture,
      ref: () => ({ vmId, generation: row().generation }),
      path: (target: string) =>
        join(
          path,
          diskFileName(
            store.view(),
            vmId,
            row().definition.disks.find((disk) => disk.target === target)!,
          ),
        ),
    };
  };
  const session = <T>(work: (session: Session) => Promise<T>): Promise<T> => agent.hypervisor.withSession((call) => call("testing", work));
  const listScratch = async (): Promise<string[]> => (await pool.files!.listScratch()).map(({ name }) => name);
  return { ...node, pool, deps, captures, propose, createVm, session, listScratch };
}

export type CapturingNode = Awaited<ReturnType<typeof capturingNode>>;
export type TestVm = Awaited<ReturnType<CapturingNode["createVm"]>>;

/** Resolves when the capture is aborted. */
export function untilAborted({ signal }: Pick<Capture, "signal">): Promise<void> {
  return new Promise((resolve) => (signal.aborted ? resolve() : signal.addEventListener("abort", () => resolve())));
}

export async function readDisk({ location, sizeBytes }: CapturedDisk): Promise<Buffer> {
  await using stack = new AsyncDisposableStack();
  const address = location.kind === "nbd" ? location : stack.adopt(await exportUnlocked(location, undefined), (one) => one.close()).address;
  using client = await NbdClient.connect(address, "base:allocation");
  const data = Buffer.alloc(sizeBytes);
  for (let at = 0; at < sizeBytes; at += 8 * MIB) await client.read(at, data.subarray(at, at + 8 * MIB));
  return data;
}

export async function writeToImage(path: string, offset: number, byte: number): Promise<void> {
  const args = ["-f", "qcow2", "-c", `write -P ${byte} ${offset} 4096`, formatDiskAddress({ kind: "file", path })];
  await runUnconfined("qemu-io", args, { timeoutMs: 60_000 });
}

/** Backs up a VM to memory, and throws unless the previous backup and the changed blocks add up to a full read. */
export class BackupSeries {
  disks = new Map<string, Buffer>();
  readonly #vm: TestVm;
  readonly #series: string;
  #last: string | null = null;
  #count = 0;

  constructor(vm: TestVm, series = "store") {
    this.#vm = vm;
    this.#series = series;
  }

  /** Returns the changed bytes of each disk, or `full`. */
  async backUp(before?: (capture: Capture) => Promise<unknown>): Promise<Record<string, number | "full">> {
    const checkpoint = { series: this.#series, name: `backup ${++this.#count}`, since: this.#last };
    const changed: Record<string, number | "full"> = {};
    this.disks = await this.#vm.capture({ checkpoint }, async (capture) => {
      await before?.(capture);
      const disks = new Map<string, Buffer>();
      for (const one of capture.disks) {
        disks.set(one.disk.target, await readDisk(one));
        changed[one.disk.target] = await this.#compare(one, disks.get(one.disk.target)!);
      }
      return disks;
    });
    this.#last = checkpoint.name;
    return changed;
  }

  async #compare({ disk, location, changedContext, changedRanges, sizeBytes }: CapturedDisk, whole: Buffer): Promise<number | "full"> {
    if (location.kind !== "nbd") throw new Error(`${disk.target} is not an NBD export`);
    if (changedContext === null && changedRanges === undefined) return "full";
    using client = changedContext === null ? null : await NbdClient.connect(location, changedContext);
    const extents = client?.listExtents(0, sizeBytes) ?? changedRanges!.map((range) => ({ ...range, flags: 1 }));
    const patched = Buffer.from(this.disks.get(disk.target)!);
    let bytes = 0;
    for await (const { offset, length, flags } of extents)
      if ((flags & 1) === 1) bytes += whole.copy(patched, offset, offset, offset + length);
    if (!patched.equals(whole)) throw new Error(`the bitmap of ${disk.target} hides a change`);
    return bytes;
  }
}
