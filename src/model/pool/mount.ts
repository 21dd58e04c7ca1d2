/** How a shared pool's file system affects HA: how long a failed node's image locks persist, and what is wrong with the mount. */

import { formatDuration } from "../../base/units.ts";
import { parsePoolName } from "../placement/constraints.ts";
import type { View } from "../view.ts";
import type { VmDefinition } from "../vm/vm.ts";
import { listNodes } from "../node/choose.ts";
import type { PoolMount } from "../node/node.ts";
import type { Pool } from "./pool.ts";
import type { FindingScope } from "../health/finding.ts";

export interface MountFinding {
  severity: "error" | "warning";
  what: string;
  do: string;
  scope?: FindingScope;
}

/** For what may delay a failover, but is no known risk to any VM's disks. */
const NO_VMS: FindingScope = { vmIds: [] };

/** Longer leases are reported. A Linux server's minimum is 10 s. */
const SHORT_LEASE_MS = 15_000;
/** Time from lease expiry to VM start. The server expires leases every few seconds, and a locked disk is retried every 5 s. */
const AFTER_LEASE_MS = 10_000;

/** Display names of other shared file systems. */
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

/** True if other machines can change the file system's directories. */
export function isNetworkMount({ type }: Pick<PoolMount, "type">): boolean {
  return Object.hasOwn(NETWORK_FILESYSTEMS, type) || /^(?:nfs4?|fuse\..*|virtiofs|lustre|beegfs|gpfs)$/.test(type);
}

/** How long a failed node's disks may stay locked after its last heartbeat; Infinity means until it returns. */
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
  const statuses = view.nodes.get(nodeId)?.info?.pools ?? [];
  const locked = definition.disks.filter((disk) => !disk.readonly && disk.shareable !== true);
  const locks = locked.flatMap((disk) => {
    const pool = disk.source !== null && !disk.clone ? parsePoolName(disk.source) : disk.pool;
    const mount = statuses.findLast(({ poolId }) => poolId === view.poolIdByName.get(pool))?.mount;
    return mount === undefined ? [] : [{ pool, ms: lockTimeoutMs(mount) }];
  });
  const ms = Math.max(0, ...locks.map((lock) => lock.ms));
  return ms === 0 ? null : (locks.find((lock) => lock.ms === ms) ?? null);
}

/** What is wrong with the mounts of a shared pool, each problem once, with its nodes. */
export function poolMountFindings(view: Pick<View, "nodes">, pool: Pool): (MountFinding & { nodes: string[] })[] {
  const found = new Map<string, MountFinding & { nodes: string[] }>();
  for (const node of listNodes(view.nodes.values(), { state: "member" })) {
    const mount = node.info?.pools.find(({ poolId }) => poolId === pool.id)?.mount;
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
        what: `is on ${name}, whose locking and write-back behavior after a node failure has not been tested`,
        do: "test a failover before you rely on HA with this pool, or use NFSv4, which has been tested",
        scope: NO_VMS,
      },
    ];
  }
  if (mount.type !== "nfs" && mount.type !== "nfs4") return [];
  const found: MountFinding[] = [];
  if (isNfs3(mount)) {
    const what = hasNoLocks(mount)
      ? "is mounted without locking between nodes (NFSv3 with nolock), so the storage cannot stop two nodes from writing to the same disk"
      : "uses NFSv3, which holds a failed node's locks until the node returns, so that node's VMs cannot fail over";
    found.push({ severity: "error", what, do: formatMountCommand(mount) });
  } else if (mount.leaseMs !== undefined && mount.leaseMs > SHORT_LEASE_MS) {
    found.push({
      severity: "warning",
      what: `holds a failed node's locks for ${formatDuration(mount.leaseMs)} (the NFS lease time), which delays failover by the same amount`,
      do: `on ${mountServer(mount)}, set \`lease-time=10\` and \`grace-time=10\` under [nfsd] in /etc/nfs.conf, then run \`systemctl restart nfs-server\``,
      scope: NO_VMS,
    });
  }
  if (mountOptions(mount).some((option) => option === "soft" || option === "softerr")) {
    found.push({
      severity: "warning",
      what: "is mounted with the soft option, so if the server stops responding, guests get I/O errors and are paused",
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
  return `stop the pool's VMs on this node, run \`umount ${at}\`, and mount it again with this line in /etc/fstab: \`${source} ${at} nfs4 vers=4.2,hard,_netdev 0 0\``;
}
