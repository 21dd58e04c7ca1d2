/** Where a disk's bytes are, in words that pools and hypervisors share (STO-2). */
export type DiskAddress = FileAddress | BlockAddress | NetworkAddress;

/** A file that this node sees. The path is absolute, without links. */
export interface FileAddress {
  kind: "file";
  path: string;
}

/** A device of this node: a logical volume, or a LUN that the host itself is logged in to. */
export interface BlockAddress {
  kind: "block";
  path: string;
}

/** The VM's own process speaks to the storage, and the host has no device of it. */
export interface NetworkAddress {
  kind: "network";
  protocol: "rbd" | "iscsi";
  /** `pool/image` of RBD, `target IQN/LUN` of iSCSI. */
  name: string;
  hosts: { name: string; port: number }[];
  /** Who logs in. The secret is one that the hypervisor knows by its id (a UUID). */
  auth?: { user: string; secretId: string };
  /** Of iSCSI: the IQN that the VM's process logs in as. */
  initiator?: string;
}

/** For people. */
export function formatDiskAddress(address: DiskAddress): string {
  return address.kind === "network" ? `${address.protocol}:${address.name}` : address.path;
}
