import type { PoolDriver } from "../driver.ts";
import { parseWwid } from "../wwid.ts";

export const LVM_DRIVER: PoolDriver = {
  label: "Shared LVM on a SAN",
  about: "qcow2 and raw logical volumes on one LUN that all nodes reach over iSCSI, Fibre Channel or NVMe-oF",
  settings: {
    device: {
      about: "an empty LUN's WWID, such as 3600a098038303053",
      label: "LUN",
      validate: (text) =>
        parseWwid(text) === null ? "expected a WWID or a path that ends with one, because names like /dev/sdb differ between hosts" : null,
    },
  },
  source: { setting: "device", flag: "--lvm", kinds: ["lun"], normalize: (text) => parseWwid(text) ?? text },
  hasFiles: false,
  hasQcow2: true,
  isRemote: true,
  fencesWrites: false,
  hasForeignVolumes: false,
  isThick: true,
  usesReservations: true,
  hasLunId: false,
};
