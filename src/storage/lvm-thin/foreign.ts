/** The logical volumes that another program has in a pool's volume group. */
import type { ForeignDevices } from "../block/store.ts";
import type { VolumeGroup } from "../lvm/volume-group.ts";

export function openForeignVolumes(group: VolumeGroup, thinPool: string): ForeignDevices {
  const toId = (name: string): string => `${group.name}/${name}`;
  return {
    toId,
    rename: async (id, newId) => void (await group.run("lvrename", id, newId)),
    async find(name) {
      const rows = await group.report("lv", ["lv_name", "lv_size", "pool_lv", "origin", "lv_attr", "lv_device_open"], group.name);
      const row = rows.find(({ lv_name }) => lv_name === name);
      if (row === undefined) return [];
      // After a rollback, only its name ties a snapshot of Proxmox VE to the volume.
      const snapshot = rows.find(({ lv_name, origin }) => origin === name || lv_name.startsWith(`snap_${name}_`));
      const [obstacle = ""] = [
        row.pool_lv !== thinPool && `it is ${row.pool_lv === "" ? "thick" : `in ${toId(row.pool_lv)}`}, and not in ${toId(thinPool)}`,
        snapshot !== undefined && `it has the snapshot ${snapshot.lv_name}; delete that first`,
        // Unlike `lv_permissions`, the second attribute is also known of an inactive volume.
        row.lv_attr[1] !== "w" && "it is read-only",
      ].filter((reason) => reason !== false);
      // LVM says `unknown` of an inactive volume, which has no device that anything could open.
      return [{ id: toId(name), sizeBytes: Number(row.lv_size), obstacle, isOpen: row.lv_device_open === "open" }];
    },
  };
}
