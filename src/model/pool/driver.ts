/** What a pool driver declares. ./drivers.ts lists the drivers. */

export interface PoolDriver {
  /** Its entry in the web UI's list of pool types. */
  label: string;
  /** A short description, such as `files in a directory`. */
  about: string;
  /** By name, as in `roost pool create --set`. */
  settings: Readonly<Record<string, PoolSetting>>;
  /** For a driver that takes block storage of the hosts. */
  source?: PoolSourceSetting;
  /** Its volumes are files, which can be overlays, and be replaced atomically. */
  hasFiles: boolean;
  /** Otherwise all its volumes are raw. */
  hasQcow2: boolean;
  /** Every node reaches the storage over the network. So the pool is always shared, and a VM that starts waits for an outage to end. */
  isRemote: boolean;
  /** The hypervisor connects to the storage itself, without a file or device on the node. */
  hasNetworkDisks?: true;
  /** Its storage may hold the volumes of other pools, which a pool can take over (./other-pools.ts). */
  findsOtherPools?: true;
  /** The storage itself rejects a fenced client's writes, even those in flight (docs/design/never-twice.md, rule 29). */
  fencesWrites: boolean;
  /**
   * Its volumes belong to somebody else, and have neither marks nor locks. So only admins may use them, the state allows each only one writer,
   * and new disks never default to the pool.
   */
  hasForeignVolumes: boolean;
  /** A guest locks the volumes that it writes to, and keeps them while it reconnects. Otherwise the state allows each volume only one writer. */
  hasLocks?: true;
  /** A volume takes all its space when it is created, so guests can still write when the pool is full. */
  isThick?: true;
  /** Written zeros take space, so the copy of a running VM's disk takes its full size. */
  storesZeros?: true;
  /** Its lock and its fence rest on the persistent reservations of a LUN. */
  usesReservations?: true;
  /** The pool is one LUN, and records its identifier in `Pool.lunId`. */
  hasLunId: boolean;
  /** Why it cannot keep its data in this pool, or null. Only for a driver with a `backing-pool` setting (./backing.ts). */
  checkBacking?(backing: { name: string; kind: string; shared: boolean }): string | null;
}

export type PoolSourceKind = "disk" | "lun" | "volume-group" | "thin-pool" | "zfs-pool";

export interface PoolSourceSetting {
  /** The setting that names the storage. */
  setting: string;
  /** The flag of `roost pool create` that chooses the driver and gives that setting. A local and a remote driver may have the same one. */
  flag: string;
  /** What discovery offers for it. An empty disk or LUN is formatted. */
  kinds: readonly PoolSourceKind[];
  /** Gives all spellings of the same storage one name. */
  normalize?: (value: string) => string;
}

export interface PoolSetting {
  /** A short description with an example. */
  about: string;
  /** In the web UI. Defaults to its name. */
  label?: string;
  isOptional?: true;
  /** It says how to reach the storage, not which storage it is, so it can be changed. */
  isMutable?: true;
  /** It begins with the address of a server, which can be changed while no VM uses the pool. Returns the rest, which cannot. */
  stripServer?: (value: string) => string;
  /** A password or key. It is stored encrypted, never listed, and the driver reads it with `OpenOptions.secrets`. */
  isSecret?: true;
  /** Its value is the name of the pool that stores this pool's data, or of the only node that serves them. */
  refersTo?: "backing-pool" | "storage-node";
  /** Null if the value is good, otherwise what was expected. */
  validate: (value: string) => string | null;
}
