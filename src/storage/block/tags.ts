/** Tags the devices of a block pool, so that the volume manager's own tools show what they are. */
import { TAG_KEYS, type VolumeTags } from "../../model/volume/tags.ts";
import type { Devices } from "./devices.ts";
import type { DeviceTags } from "./store.ts";

export const DEVICE_TAG_KEYS = ["volume", ...TAG_KEYS] as const;

export async function tagDevices(devices: Devices, tags: ReadonlyMap<string, VolumeTags>): Promise<void> {
  const { volumes } = await devices.read();
  // A device on loan may go back to its program.
  const own = [...volumes].filter(([name, { loan }]) => tags.has(name) && loan === undefined);
  if (own.length === 0) return;
  const current = await devices.store.listTags();
  for (const [name, { device }] of own) {
    const wanted = toDeviceTags(name, tags.get(name)!);
    const found = current.get(device);
    if (found === undefined || DEVICE_TAG_KEYS.every((key) => found[key] === wanted[key])) continue;
    // One at a time, so that other nodes get the lock in between.
    await devices.transact(async (catalog) => {
      if (catalog.volumes.get(name)?.device === device) await devices.store.setTags(device, wanted);
    });
  }
}

/** LVM allows only some characters in a tag. */
function toDeviceTags(volume: string, tags: VolumeTags): DeviceTags {
  const entries = Object.entries({ volume, ...tags }).map(([key, value]) => [key, value.replaceAll(/[^\w+./=-]/g, "_")]);
  return Object.fromEntries(entries) as DeviceTags;
}
