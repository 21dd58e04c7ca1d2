/** How a shared pool's file system affects HA: how long a failed node's image locks persist, and what is wrong with the mount. */

import { parsePoolName } from "../placement/constraints.ts";
import type { View } from "../view.ts";
import type { VmDefinition } from "../vm/vm.ts";
import type { Pool } from "./pool.ts";

/** The mount of a pool's directory on one node. */
export interface PoolMount {
  /** The kernel's name for it: `nfs4`, `ceph`, `xfs`. */
  type: string;
  /** What is mounted there: `san:/vms`. */
  source: string;
  /** The mount point: the pool's directory, or one above it. */
  at: string;
  /** Mount options, with commas between. */
  options: string;
  /** For NFS version 4: how long the server keeps the locks of a silent client, ms. Absent: it has no lease, or it is not known. */
  leaseMs?: number;
}

export interface MountFinding {
  severity: "error" | "warning";
  what: string;
  do: string;
}

/** A longer lease is reported. The least that a Linux server accepts is 10 s. */
const SHORT_LEASE_MS = 15_000;
/** Time from lease expiry to VM start. The server expires leases every few seconds, and a locked disk is retried every 5 s. */
const AFTER_LEASE_MS = 10_000;

/** Other file systems that several hosts can mount, with what is known of them. */
const NETWORK_FILESYSTEMS: Readonly<Record<string, string>> = {
  ceph: "CephFS",
  "fuse.glusterfs": "GlusterFS",
  cifs: "SMB",
  smb3: "SMB",
  gfs2: "GFS2",
  ocfs2: "OCFS2",
  "fuse.sshfs": "SSHFS",
  "9p": "9P",
};

/** How long after a dead node's last heartbeat its disks there may still be locked, ms; Infinity: until it is back. */
export function lockTimeoutMs(mount: PoolMount): number {
  if (isNfs3(mount)) return hasNoLocks(mount) ? 0 : Infinity;
  return mount.leaseMs === undefined ? 0 : mount.leaseMs + AFTER_LEASE_MS;
}

/** Returns the pool that keeps the VM's disks locked longest after this node fails, and for how long after its last heartbeat, or null. */
export function findStaleLock(
  view: Pick<View, "nodes" | "poolIdByName">,
  definition: VmDefinition,
  nodeId: string,
): { pool: string; ms: number } | null {
  const mounts = new Map(view.nodes.get(nodeId)?.info?.pools.map(({ poolId, mount }) => [poolId, mount]));
  const locked = definition.disks.filter((disk) => !disk.readonly && disk.shareable !== true);
  const locks = locked.flatMap((disk) => {
    const pool = disk.source !== null && !disk.clone ? parsePoolName(disk.source) : disk.pool;
    const mount = mounts.get(view.poolIdByName.get(pool) ?? "");
    return mount === undefined ? [] : [{ pool, ms: lockTimeoutMs(mount) }];
  });
  const ms = Math.max(0, ...locks.map((lock) => lock.ms));
  return ms === 0 ? null : (locks.find((lock) => lock.ms === ms) ?? null);
}

/** What is wrong with the mounts of a shared pool, each problem once, with its nodes. */
export function poolMountFindings(view: Pick<View, "nodes">, pool: Pool): (MountFinding & { nodes: string[] })[] {
  const found = new Map<string, MountFinding & { nodes: string[] }>();
  for (const node of [...view.nodes.values()].toSorted((a, b) => a.peerId - b.peerId)) {
    const mount = node.state === "removed" ? undefined : node.info?.pools.find(({ poolId }) => poolId === pool.id)?.mount;
    for (const finding of mount === undefined ? [] : mountFindings(mount)) {
      const known = found.get(finding.what);
      if (known === undefined) found.set(finding.what, { ...finding, nodes: [node.name] });
      else known.nodes.push(node.name);
    }
  }
  return [...found.values()];
}

/** What an operator should change, each with the command. */
export function mountFindings(mount: PoolMount): MountFinding[] {
  const name = NETWORK_FILESYSTEMS[mount.type];
  if (name !== undefined) {
    return [
      {
        severity: "warning",
        what: `is on ${name}, where nobody has tried what happens to the locks and late writes of a dead node`,
        do: "try a failover before you rely on HA there; NFS version 4 was tried",
      },
    ];
  }
  if (mount.type !== "nfs" && mount.type !== "nfs4") return [];
  const found: MountFinding[] = [];
  if (isNfs3(mount)) {
    const what = hasNoLocks(mount)
      ? "is mounted without locks between nodes (NFS version 3, nolock): nothing at the disk prevents a second writer"
      : "is NFS version 3, which keeps a dead node's locks until that node is back: its VMs wait for it";
    found.push({ severity: "error", what, do: formatMountCommand(mount) });
  } else if (mount.leaseMs !== undefined && mount.leaseMs > SHORT_LEASE_MS) {
    found.push({
      severity: "warning",
      what: `keeps a dead node's locks for ${mount.leaseMs / 1_000} s (the NFS server's lease): its VMs start elsewhere only after that`,
      do: `on ${mountServer(mount)}: put lease-time=10 and grace-time=10 under [nfsd] in /etc/nfs.conf, then: systemctl restart nfs-server`,
    });
  }
  if (mountOptions(mount).some((option) => option === "soft" || option === "softerr")) {
    found.push({
      severity: "warning",
      what: "is mounted soft: when the server does not answer for a while, guests get I/O errors and are paused instead of waiting",
      do: formatMountCommand(mount),
    });
  }
  return found;
}

function mountOptions(mount: PoolMount): string[] {
  return mount.options.split(",");
}

function isNfs3(mount: PoolMount): boolean {
  return mount.type === "nfs" && !mountOptions(mount).some((option) => option.startsWith("vers=4"));
}

function hasNoLocks(mount: PoolMount): boolean {
  return mountOptions(mount).some((option) => option === "nolock" || (option.startsWith("local_lock=") && option !== "local_lock=none"));
}

function mountServer({ source }: PoolMount): string {
  return /^(\[[^\]]+\]|[^:]+):/.exec(source)?.[1] ?? "the server";
}

/** NFS takes these options only when it is mounted, not with a remount. */
function formatMountCommand({ source, at }: PoolMount): string {
  return `stop its VMs on this node, umount ${at}, and mount it again; in /etc/fstab: ${source} ${at} nfs4 vers=4.2,hard,_netdev 0 0`;
}
