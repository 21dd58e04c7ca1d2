/** Ceph on one host. */
import { type Infer, list, nullable, object, oneOf, optional, record, text, wholeNumber } from "../../base/schema.ts";

/** A daemon that crashes this often within an hour is failing. */
export const CRASH_LIMIT = 3;

/** What a node reports about Ceph on its host (`NodeInfo.ceph`). Absent if Ceph is not installed. */
export type NodeCeph = Infer<typeof nodeCephSchema>;
export const nodeCephSchema = object({
  /** Such as `16.2.15`. */
  version: text,
  /** The node's address in the storage network, or its cluster address if there is none. Null if it has no address in that network. */
  address: nullable(text),
  /** The daemons that should be running but are not. `daemon` is `mon`, `mgr`, or the id of a disk. */
  problems: list(object({ daemon: text, message: text })),
  /**
   * While the storage is silent (./monitors.ts): its monitor, as the node itself sees it. `running`: but not in quorum. `no-address`: the host
   * or its monitor no longer has the address that the state lists. Absent: it has none, or the monitor did not answer.
   */
  monitor: optional(oneOf("in-quorum", "running", "stopped", "no-store", "no-address")),
  /** While the monitors are being rebuilt: the epoch of the OSD map on each disk, and with a `diskId` of null, in the monitor's store. 0: unreadable. */
  survey: optional(object({ rebuiltIn: wholeNumber, copies: list(object({ diskId: nullable(text), epoch: wholeNumber })) })),
  /** The daemons that are next to restart, such as onto upgraded packages. `mon` includes the manager. */
  outdated: optional(oneOf("mon", "osd")),
  /** By daemon: how often it has exited in the last hour while it was in service. */
  crashes: optional(record(wholeNumber)),
  /** By disk: its SMART warnings. A disk without an entry is unknown, not healthy. */
  smart: optional(record(list(text))),
  /** By how much its monitor's disk needs Ceph's timeouts to be multiplied (./slowdown.ts). Absent: not at all. */
  slowdown: optional(wholeNumber),
  /** The ids of the storage nodes that are running, but that this one cannot reach in the storage network. */
  unreachable: optional(list(text)),
  /** Those of `unreachable` that small packets do reach. */
  dropsLargePackets: optional(list(text)),
  /** The ids of the storage nodes whose links work, but keep losing packets. */
  lossy: optional(list(text)),
  /** It has left the storage because of a broken link (./links.ts). */
  isolated: optional(oneOf(true)),
});
