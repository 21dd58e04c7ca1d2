/** The snapshots table, which also holds the templates. */
import type { Snapshot } from "../../model/snapshot/snapshot.ts";
import { Table } from "../table.ts";
import { indexReferences, type Reference } from "../vm/rows.ts";

export class SnapshotRows extends Table<Snapshot, "byVmOrVolume" | "byTemplateName" | "expiredByVdc" | Reference> {
  constructor() {
    super({
      indexes: {
        byVmOrVolume: ({ source }) => [source.id],
        byTemplateName: ({ kind, name }) => (kind === "template" ? [name] : []),
        expiredByVdc: ({ vdc, expiredAtMs }) => (expiredAtMs === undefined ? [] : [vdc]),
        ...indexReferences<Snapshot>(({ config }) => (config === null ? [] : [config.definition])),
      },
    });
  }

  countUnexpired(): number {
    return this.indexes.expiredByVdc.values().reduce((count, expired) => count - expired.size, this.size);
  }
}
