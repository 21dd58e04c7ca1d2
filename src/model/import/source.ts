/** Where the task of an imported VM finds its disks (docs/design/import.md). Pure. */
import { flag, type Infer, list, object, optional, record, tagged, text, wholeNumber } from "../../base/schema.ts";

/** The description of an archive is within its first bytes. */
export const HEAD_BYTES = 2 ** 20;

/** The titles of the lists in a plan. */
export const PLAN_SECTIONS = { kept: "Kept", changed: "Changed", lost: "Not imported", blockers: "Blockers" } as const;

export type ImportFile = Infer<typeof importFileSchema>;
const importFileSchema = object({
  /** The key of its download. */
  id: text,
  name: text,
  /** A path on the node, a URL or an upload, as in `Volume.source`. */
  source: text,
  checksum: optional(text),
  /** The address of the disk whose data this is, whatever the description says. */
  disk: optional(text),
  /** An upload finds the files that it refers to among those with the same value. */
  directory: optional(text),
  /** From the node that has the file, if its root user asked for the import. */
  permit: optional(text),
});

export type ImportSource = Infer<typeof importSourceSchema>;
export const importSourceSchema = tagged("kind", {
  /** The first file has the description. `index` selects one of its VMs. */
  files: {
    files: list(importFileSchema),
    index: wholeNumber,
    configuration: text,
  },
  /** The name of each disk in the storage of the target pool, by its address. */
  "in-place": { names: record(text) },
  vsphere: {
    cloudId: text,
    instanceId: text,
    /** The VM was running when the import was requested. */
    shutsDown: flag,
    /** It is the instance of the task's VM, which must never run there again. */
    movesHome: flag,
  },
});
