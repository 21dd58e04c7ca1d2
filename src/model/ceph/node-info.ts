/** Ceph on one host. */
import { type Infer, list, nullable, object, oneOf, optional, text } from "../../base/schema.ts";

/** What a node reports about Ceph on its host (`NodeInfo.ceph`). Absent if Ceph is not installed. */
export type NodeCeph = Infer<typeof nodeCephSchema>;
export const nodeCephSchema = object({
  /** Such as `16.2.15`. */
  version: text,
  /** The node's address in the storage network, or its cluster address if there is none. Null if it has no address in that network. */
  address: nullable(text),
  /** The daemons that should be running but are not. `daemon` is `mon`, `mgr`, or the id of a disk. */
  problems: list(object({ daemon: text, message: text })),
  /** The daemons that are next to restart, such as onto upgraded packages. `mon` includes the manager. */
  outdated: optional(oneOf("mon", "osd")),
});
