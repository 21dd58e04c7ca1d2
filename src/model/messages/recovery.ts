/** Messages about the review after a recovery. */
import { formatCount } from "../../base/text/words.ts";

export const RECOVERY_MESSAGES = {
  "review-finished": (v: { vms: number; volumes: number; snapshots: number }) =>
    `took over the records of ${formatCount(v.vms, "VM")}, ${formatCount(v.volumes, "volume")} and ${formatCount(v.snapshots, "snapshot")}`,
  "review-clean": () => "the review has ended, because the pools agree with the recovered state",
  "pool-superseded": (v: { generation: number }) => `generation ${v.generation} of this cluster is using it`,
  "pool-taken-back": (v: { generation: number }) => `reclaimed from generation ${v.generation} of this cluster`,
  "records-differ": (v: { count: number }) => `found ${formatCount(v.count, "record")} that the state does not know`,
  "taken-from-record": () => "taken over from its record in a pool",
  "superseded-by-record": () => "the records in the pools were newer than the recovered state",
  "may-be-outdated": () =>
    "it may have been deleted, moved or failed over after the time of the recovered state, so its disks may be out of date",
  "nics-left-out": () => "its NICs in networks were left out, because their addresses are not available",
};
