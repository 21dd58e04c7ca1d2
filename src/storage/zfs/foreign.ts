/** The zvols that another program has in a pool's dataset, or below it. */
import { readdir, readlink, realpath } from "node:fs/promises";
import { openExclusively } from "../../base/files/open-device.ts";
import { ignore } from "../../base/failures.ts";
import { runHostTool } from "../block/host.ts";
import type { ForeignDevices } from "../block/store.ts";
import { listRows, zfs } from "./host.ts";

/** @param findPath gets a zvol's name relative to the dataset */
export function openForeignZvols(dataset: string, findPath: (name: string) => Promise<string>): ForeignDevices {
  return {
    toId: (name) => `${dataset}/${name}`,
    rename: async (id, newId) => void (await zfs("rename", id, newId)),
    // With a reservation, each snapshot would need the disk's size again.
    keep: async (name) => void (await zfs("set", "refreservation=none", "com.sun:auto-snapshot=false", `${dataset}/${name}`)),
    async find(name) {
      const zvols = await listRows("name,volsize,origin,readonly", "-rtvolume", dataset);
      const found = [];
      for (const [id = "", size, origin, readonly] of zvols.filter(([one]) => one?.endsWith(`/${name}`))) {
        const [[snapshot] = []] = await listRows("name", "-tsnapshot", id);
        const [obstacle = ""] = [
          snapshot !== undefined && `it has the snapshot ${snapshot}; delete that first, and any replication job`,
          origin !== "-" && `it is a linked clone of ${origin}`,
          readonly !== "off" && "it is read-only",
        ].filter((reason) => reason !== false);
        const path = await findPath(id.slice(dataset.length + 1));
        // udev opens a zvol for a moment after each change.
        await runHostTool("udev", "udevadm", "settle");
        found.push({ id, sizeBytes: Number(size), obstacle, isOpen: await isOpen(await realpath(path)) });
      }
      return found;
    },
  };
}

/** ZFS does not report it. A mount or a mapping holds a device exclusively, but QEMU does not. */
async function isOpen(path: string): Promise<boolean> {
  for (const pid of (await readdir("/proc")).filter(Number))
    for (const fd of await readdir(`/proc/${pid}/fd`).catch(ignore(["ENOENT", "ESRCH"], []))) {
      const target = await readlink(`/proc/${pid}/fd/${fd}`).catch(ignore(["ENOENT", "ESRCH"], ""));
      if (target === path || target.startsWith(`${path}p`)) return true;
    }
  await using file = await openExclusively(path).catch(ignore("EBUSY"));
  return file === undefined;
}
