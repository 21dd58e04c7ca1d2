/** Reads a shared volume group straight from its LUN. That changes nothing, and cannot confuse a copy with its original, whose UUIDs it has. */
import { assert } from "../../base/errors.ts";
import { openRawDevice, type RawDevice } from "../block/raw-device.ts";
import { VolumeGroup } from "./volume-group.ts";

/** No host has this system ID. So LVM refuses the group to every command but roost's, which take the lock. */
const SYSTEM_ID = "roost";
export const AS_OWNER = `global/system_id_source="lvmlocal" local/system_id="${SYSTEM_ID}"`;
/** LVM would otherwise "repair" what another node is just writing. */
export const READ_ONLY = `${AS_OWNER} global/metadata_read_only=1 backup/backup=0 backup/archive=0`;

export interface LunContents {
  /** It has the name that it was given on its first LUN. */
  group: VolumeGroup;
  /** Opens the first contiguous part of a logical volume for reading. Undefined if there is no such volume. */
  openVolume(name: string): RawDevice | undefined;
}

export class LunInspector {
  readonly #timeoutMs: number;
  /** By path. Each knows whether a read is still hanging. */
  readonly #devices = new Map<string, RawDevice>();

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs;
  }

  /** Null unless roost has created a volume group on this device, or on its original. */
  async read(path: string): Promise<LunContents | null> {
    // It may be a single path of a LUN that has no multipath device yet.
    const args = [`--devices=${path}`, "--nohints", `--config=${READ_ONLY} devices/multipath_component_detection=0`];
    const fields = ["vg_name", "vg_systemid", "vg_extent_size", "pe_start", "lv_name", "seg_start", "pvseg_start"] as const;
    const segments = await new VolumeGroup("", { args }).report("pv", fields, "--segments");
    if (segments[0]?.vg_systemid !== SYSTEM_ID) return null;
    const device = this.#devices.get(path) ?? openRawDevice(path, this.#timeoutMs);
    this.#devices.set(path, device);
    return {
      group: new VolumeGroup(segments[0].vg_name, { args }),
      openVolume(name) {
        const first = segments.find(({ lv_name, seg_start }) => lv_name === name && Number(seg_start) === 0);
        if (first === undefined) return undefined;
        const startBytes = Number(first.pe_start) + Number(first.pvseg_start) * Number(first.vg_extent_size);
        return {
          read: (offset, length) => device.read(startBytes + offset, length),
          write: async () => assert(false, "an inspection writes nothing"),
        };
      },
    };
  }
}
