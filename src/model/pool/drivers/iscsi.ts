import type { PoolDriver } from "../driver.ts";

export const IQN_PREFIX = "iqn.2026-01.local.roost:";

export const ISCSI_DRIVER: PoolDriver = {
  label: "iSCSI, served by roost",
  about: "iSCSI LUNs that the agents serve from a Ceph pool, or from a directory on one node",
  settings: {
    backing: {
      about: "the pool that stores the data: an rbd pool such as cluster, or a local dir pool",
      label: "Backing pool",
      refersTo: "backing-pool",
      validate: (name) => (name === "" ? "expected the name of a pool" : null),
    },
    node: {
      about: "for a dir pool, the storage node whose directory is used, such as n1",
      isOptional: true,
      refersTo: "storage-node",
      validate: (name) => (name === "" ? "expected the name of a node" : null),
    },
  },
  hasFiles: false,
  hasQcow2: false,
  isRemote: true,
  hasNetworkDisks: true,
  fencesWrites: false,
  hasForeignVolumes: false,
  hasLunId: false,
  checkBacking: ({ name, kind, shared }) =>
    kind === "rbd" || (kind === "dir" && !shared) ? null : `expected an rbd pool or a local dir pool, not pool ${name}`,
};
