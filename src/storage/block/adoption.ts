/**
 * Takes over another program's devices by renaming them (docs/design/import.md#in-place). Such a device is the only copy of its data, so it is
 * never scratch, and the catalog records its old name before it loses that.
 */
import { basename } from "node:path";
import { precondition, unavailable } from "../../base/errors.ts";
import { checkVolumeName } from "../names.ts";
import type { Adoption, ForeignVolume } from "../pool.ts";
import type { BlockVolume, Catalog } from "./catalog.ts";
import { createDeviceName, type Devices } from "./devices.ts";
import type { ForeignDevices } from "./store.ts";

export function createAdoption(devices: Devices, foreign: ForeignDevices): Adoption {
  async function inspect(name: string): Promise<ForeignVolume> {
    const [found, twin] = await foreign.find(name);
    if (found === undefined) return { id: name, sizeBytes: 0, obstacle: "it is not in the pool's storage" };
    if (twin !== undefined) return { ...found, obstacle: `${twin.id} has the same name` };
    return found.isOpen ? { ...found, obstacle: "it is in use; shut down its VM first" } : found;
  }

  return {
    inspect: (name) => devices.read().then(() => inspect(name)),
    async adopt(name, { original, sizeBytes, taskId }, { confirm, signal }) {
      checkVolumeName(name);
      const requireAdoptable = async (current: string): Promise<string> => {
        const found = await inspect(current);
        const obstacle = found.obstacle || (found.sizeBytes === sizeBytes ? "" : "its size has changed");
        if (obstacle !== "") throw precondition("import-blocked", `cannot take over ${original}: ${obstacle}`);
        return found.id;
      };
      const device = createDeviceName(original);
      await confirm?.(device);
      await devices.transact(async (catalog, commit) => {
        if (signal?.aborted === true) throw unavailable("cancelled", `taking over ${original} was aborted`);
        // The cleanup after an earlier attempt may not have run yet.
        for (const [other, { loan }] of catalog.volumes)
          if (loan?.taskId === taskId && basename(loan.id) === original) await giveBack(devices, catalog, other);
        if (catalog.volumes.has(name)) throw precondition("import-blocked", `volume ${name} already exists`);
        const id = await requireAdoptable(original);
        catalog.volumes.set(name, { device, format: "raw", sizeBytes, loan: { id, taskId } });
        await commit();
        await foreign.rename(id, foreign.toId(device));
        // Its VM may have started just before. From now on it cannot.
        await requireAdoptable(device);
      });
    },
  };
}

/** Needs the lock. Makes an adopted volume the pool's own for good. */
export async function endLoan({ store }: Devices, volume: BlockVolume): Promise<void> {
  if (volume.loan !== undefined) await store.foreign?.keep?.(volume.device);
  delete volume.loan;
}

/** Needs the lock. Returns false unless the volume is on loan. After a crash, its device may have either name. */
export async function giveBack({ store }: Devices, { volumes }: Catalog, name: string): Promise<boolean> {
  const { device = "", loan } = volumes.get(name) ?? {};
  // A shared pool adopts nothing, whatever another node has written to its catalog.
  if (loan === undefined || store.foreign === undefined) return false;
  for (const { id } of await store.foreign.find(device)) await store.foreign.rename(id, loan.id);
  return volumes.delete(name);
}
