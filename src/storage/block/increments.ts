/** Updates of replicas, in a pool whose store is thin. The changes are written to a clone, which later takes the volume's place in one step. */
import { open } from "node:fs/promises";
import { SerialQueue } from "../../base/async/concurrency.ts";
import { RoostError, unavailable } from "../../base/errors.ts";
import { ANY_OPERATIONAL, ignore } from "../../base/failures.ts";
import { MIB } from "../../base/units.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { BLOCK_BYTES, listChanges, PARALLEL_READS } from "../copy/changes.ts";
import { NbdClient } from "../copy/nbd-client.ts";
import { ALLOCATION_CONTEXT } from "../copy/nbd-protocol.ts";
import { alignRanges, countRangeBytes, intersectRanges, splitRanges, subtractRanges } from "../copy/ranges.ts";
import { type ByteRange, checkSize, type Increments, requireFreeSpace } from "../pool.ts";
import { type Catalog, listDependents, toDependentName } from "./catalog.ts";
import type { Devices } from "./devices.ts";
import type { ThinDevices } from "./store.ts";

const SPACE_CHECK_BYTES = 256 * MIB;

export function createIncrements(pool: Pool, devices: Devices, thin: ThinDevices): Increments {
  const toLabel = (number: number): string => `increment/${number % 2}`;
  const find = (catalog: Catalog, name: string, number: number): string | undefined => listDependents(catalog, name, toLabel(number))[0];
  const requireSpace = async (): Promise<void> => requireFreeSpace(pool, await devices.store.check(), 0);
  /** At least the parts of the source's holes in which a new clone has data. */
  const listStaleRanges = async (device: string, sizeBytes: number, holes: ByteRange[]): Promise<ByteRange[]> => {
    if (holes.length === 0) return holes;
    const held = await thin.listChanges(null, device);
    if (held !== null) return intersectRanges(holes, alignRanges(held, BLOCK_BYTES, sizeBytes));
    if (thin.scanHoles === undefined) return holes;
    // Either the holes or the clone's data must be read, so take the smaller.
    const allocatedBytes = (await devices.store.list()).get(device)?.allocatedBytes ?? Infinity;
    if (countRangeBytes(holes) <= allocatedBytes) return holes;
    return intersectRanges(holes, alignRanges([...subtractRanges(holes, await thin.scanHoles(device))], BLOCK_BYTES, sizeBytes));
  };
  return {
    async stage(name, number, source, { signal }) {
      const { address } = source;
      const base = devices.require(await devices.read(), name);
      using client = await NbdClient.connect(address, ALLOCATION_CONTEXT, signal);
      const { sizeBytes } = client;
      const { data, holes } = await listChanges(client, source, signal);
      if (data.length + holes.length === 0) return;
      checkSize(sizeBytes);
      await requireSpace();
      await using scratch = await devices.reserve(name);
      const clone = { device: scratch.device, format: base.format, sizeBytes: Math.max(sizeBytes, base.sizeBytes) };
      const path = await devices.transact(async (catalog) => {
        await thin.clone(base.device, clone.device);
        if (sizeBytes > base.sizeBytes) await devices.store.grow(clone.device, sizeBytes);
        return await devices.map(catalog, clone);
      });
      const stale = await listStaleRanges(clone.device, sizeBytes, holes).catch(ignore(ANY_OPERATIONAL, holes));
      await copyDifferences(client, path, [...data, ...stale], requireSpace).catch(async (cause: Error) => {
        await requireSpace();
        throw "errno" in cause
          ? unavailable("pool-unavailable", `replicating to ${name} failed: ${cause.message}`, "check `dmesg`")
          : cause;
      });
      await devices.transact((catalog) => {
        if (find(catalog, name, number) !== undefined) throw new RoostError({ kind: "exists", what: "increment", name });
        if (devices.require(catalog, name).device !== base.device) throw unavailable("cancelled", `${name} was replaced during its update`);
        catalog.scratch.delete(clone.device);
        catalog.volumes.set(toDependentName(base, toLabel(number)), clone);
      });
    },

    merge: (name, number) =>
      devices.discard(async (catalog) => {
        const entry = find(catalog, name, number);
        if (entry === undefined) return;
        await devices.requireIdle(catalog, devices.require(catalog, name).device);
        const clone = devices.require(catalog, entry);
        catalog.volumes.delete(entry);
        devices.retire(catalog, name);
        catalog.volumes.set(name, clone);
      }),

    discard: (name, number) =>
      devices.discard((catalog) => {
        const entry = find(catalog, name, number);
        if (entry !== undefined) devices.retire(catalog, entry);
      }),
  };
}

/** What is equal is not written, so it stays shared or unallocated. */
async function copyDifferences(
  source: NbdClient,
  path: string,
  ranges: readonly ByteRange[],
  requireSpace: () => Promise<void>,
): Promise<void> {
  await using file = await open(path, "r+");
  const pieces = splitRanges(ranges, MIB);
  const queue = new SerialQueue();
  const old = Buffer.alloc(MIB);
  let uncheckedBytes = 0;
  const update = async (offset: number, data: Buffer): Promise<void> => {
    if (data.equals(old.subarray(0, (await file.read(old, 0, data.length, offset)).bytesRead))) return;
    for (let done = 0; done < data.length;) done += (await file.write(data, done, data.length - done, offset + done)).bytesWritten;
    uncheckedBytes += data.length;
    if (uncheckedBytes < SPACE_CHECK_BYTES) return;
    uncheckedBytes = 0;
    await file.sync();
    await requireSpace();
  };
  const copyPieces = async (): Promise<void> => {
    for (const { offset, length } of pieces) {
      const data = Buffer.alloc(length);
      await source.read(offset, data);
      await queue.run(() => update(offset, data));
    }
  };
  await Promise.all(Array.from({ length: PARALLEL_READS }, copyPieces));
  await file.sync();
}
