/** Snapshots for captures, in a pool whose store is thin. Each is a clone. That of a checkpoint stays, for the next one to be compared with. */
import { hash } from "node:crypto";
import { assert } from "../../base/errors.ts";
import { ANY_OPERATIONAL, ignore, settled } from "../../base/failures.ts";
import type { ByteRange, Checkpoint, StoragePool } from "../pool.ts";
import { type BlockVolume, type Catalog, listDependents, toDependentName } from "./catalog.ts";
import type { Devices } from "./devices.ts";
import type { ThinDevices } from "./store.ts";
import { endLoans } from "./adoption.ts";

export function createSnapshots(devices: Devices, thin: ThinDevices): Required<Pick<StoragePool, "prepareSnapshot" | "checkpoints">> {
  const listChanges = async (since: string | null, { device, sizeBytes }: BlockVolume): Promise<ByteRange[] | null> => {
    const ranges = await thin.listChanges(since, device).catch(ignore(ANY_OPERATIONAL, null));
    return (
      ranges && ranges.flatMap(({ offset, length }) => (offset < sizeBytes ? { offset, length: Math.min(length, sizeBytes - offset) } : []))
    );
  };
  const listCheckpoints = (catalog: Catalog, name: string): { entry: string; checkpoint: string }[] =>
    listDependents(catalog, name, "checkpoint/").map((entry) => ({ entry, checkpoint: entry.split("/").slice(3).join("/") }));

  /** Keeps two of a series, because the next capture needs `since` again if this one fails. Returns that one, if it is of use. */
  const keepCheckpoint = (catalog: Catalog, name: string, checkpoint: Checkpoint, clone: BlockVolume): BlockVolume | undefined => {
    const series = `checkpoint/${hash("sha256", checkpoint.series).slice(0, 24)}/`;
    const prefix = toDependentName(devices.require(catalog, name), series);
    const next = prefix + checkpoint.name;
    const since = prefix + (checkpoint.since ?? "");
    for (const entry of listDependents(catalog, name, series)) if (entry !== next && entry !== since) devices.retire(catalog, entry);
    const base = catalog.volumes.get(since);
    const earlier = catalog.volumes.get(next);
    if (earlier === undefined) catalog.scratch.delete(clone.device);
    catalog.volumes.set(next, earlier === undefined ? clone : { ...earlier, isAmbiguous: true });
    return base?.sizeBytes === clone.sizeBytes && base.isAmbiguous !== true ? base : undefined;
  };

  return {
    async prepareSnapshot(name, { isInUse, checkpoint }) {
      const requireSource = async (catalog: Catalog): Promise<BlockVolume> => {
        const source = devices.require(catalog, name);
        if (!isInUse) await devices.revoke(catalog, (user) => user.device === source.device && user.isWriter);
        await endLoans(devices, catalog, source);
        return source;
      };
      await devices.transact(requireSource);
      const scratch = await devices.reserve(name);
      let taken: { clone: BlockVolume; base: BlockVolume | undefined } | undefined;
      return {
        take: () =>
          devices.transact(async (catalog) => {
            const { device, format, sizeBytes } = await requireSource(catalog);
            await thin.clone(device, scratch.device);
            const clone = { device: scratch.device, format, sizeBytes };
            taken = { clone, base: checkpoint && keepCheckpoint(catalog, name, checkpoint, clone) };
            devices.options.members?.noteInUse(name);
          }),
        async open() {
          assert(taken !== undefined, "a snapshot is taken before it is opened");
          const { clone, base } = taken;
          const path = await devices.transact((catalog) => devices.map(catalog, clone));
          const changes = base === undefined ? null : await listChanges(base.device, clone);
          const dataRanges = checkpoint && (await listChanges(null, clone));
          return {
            location: { kind: "block", path, format: clone.format },
            sizeBytes: clone.sizeBytes,
            changes,
            ...(dataRanges && { dataRanges }),
          };
        },
        async remove() {
          await scratch[Symbol.asyncDispose]();
          await settled(devices.sweep());
        },
      };
    },
    checkpoints: {
      list: async (name) => listCheckpoints(await devices.read(), name).map(({ checkpoint }) => checkpoint),
      remove: (name, unwanted) =>
        devices.discard((catalog) => {
          for (const { entry, checkpoint } of listCheckpoints(catalog, name)) if (checkpoint === unwanted) devices.retire(catalog, entry);
        }),
    },
  };
}
