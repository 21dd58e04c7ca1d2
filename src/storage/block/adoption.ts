/**
 * Takes over another program's devices by renaming them (docs/design/import.md#in-place). Such a device is the only copy of its data, so it is
 * never scratch, and the catalog records its old name before it loses that.
 */
import { existsSync } from "node:fs";
import { basename } from "node:path";
import { precondition, unavailable } from "../../base/errors.ts";
import { checkVolumeName } from "../names.ts";
import type { Adoption, ForeignVolume } from "../pool.ts";
import type { BlockVolume, Catalog } from "./catalog.ts";
import { createDeviceName, type Devices } from "./devices.ts";
import { hasWrites } from "./host.ts";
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

/** Needs the lock. Makes an adopted volume the pool's own for good, along with the others of its VM, which are of no use without it. */
export async function endLoans({ store }: Devices, { volumes }: Catalog, { loan }: BlockVolume): Promise<void> {
  if (loan === undefined) return;
  // An operator may have given a device its old name by hand.
  const existing = await store.list();
  for (const volume of volumes.values()) {
    if (volume.loan?.taskId !== loan.taskId) continue;
    if (existing.has(volume.device)) await store.foreign?.keep?.(volume.device);
    delete volume.loan;
  }
}

/** A reboot resets the kernel's counters. A write that is missed for that reason leaves the loan in force, which destroys nothing. */
export async function endWrittenLoans(devices: Devices): Promise<void> {
  if (devices.store.foreign === undefined) return;
  for (const volume of (await devices.read()).volumes.values())
    if (volume.loan !== undefined && (await hasWrites(devices.toPath(volume.device))))
      await devices.transact((catalog) => endLoans(devices, catalog, volume));
}

/** Needs the lock. Returns false unless the volume is on loan. After a crash, its device may have either name. Throws `conflict` while it is open. */
export async function giveBack(devices: Devices, catalog: Catalog, name: string): Promise<boolean> {
  const { foreign } = devices.store;
  const { device = "", loan } = catalog.volumes.get(name) ?? {};
  // A shared pool adopts nothing, whatever another node has written to its catalog.
  if (loan === undefined || foreign === undefined) return false;
  if (existsSync(devices.toPath(device))) {
    await devices.requireIdle(catalog, device);
    await devices.unmap(catalog, device);
  }
  for (const { id } of await foreign.find(device)) await foreign.rename(id, loan.id);
  catalog.users = catalog.users.filter((user) => user.device !== device);
  return catalog.volumes.delete(name);
}
