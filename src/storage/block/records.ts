/** The records of a block pool, which are part of its catalog. */
import { exhausted } from "../../base/errors.ts";
import { MIB } from "../../base/units.ts";
import type { PoolRecords } from "../records.ts";
import type { Devices } from "./devices.ts";

/** The rest of the catalog must never run out of space because of them. This holds about 1,500 VMs. */
const MAX_TOTAL_LENGTH = 3 * MIB;

export function createCatalogRecords(devices: Devices): PoolRecords {
  return {
    list: async () => [...(await devices.read()).records.keys()],
    async read(names) {
      const { records } = await devices.read();
      return new Map(names.filter((name) => records.has(name)).map((name) => [name, records.get(name)!]));
    },
    write: (texts) =>
      devices.transact(({ records }) => {
        const measure = (): number => records.values().reduce((sum, text) => sum + text.length, 0);
        const before = measure();
        for (const [name, text] of texts) {
          if (text === null) records.delete(name);
          else records.set(name, text);
        }
        if (measure() > Math.max(before, MAX_TOTAL_LENGTH))
          throw exhausted("too-many-volumes", "the pool's catalog has no space for more records", "use another pool for new VMs");
      }),
  };
}
