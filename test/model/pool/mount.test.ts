import t from "tap";
import { findStaleLock, lockTimeoutMs, mountFindings, poolMountFindings } from "../../../src/model/pool/mount.ts";
import { diskIn } from "../../state/log.ts";
import { testNode, testPool, testView, testVm } from "../../support/cluster/builders.ts";
import type { PoolMount } from "../../../src/model/node/node.ts";

const NFS4: PoolMount = { type: "nfs4", source: "san:/vms", at: "/mnt/vms", options: "rw,vers=4.2,hard,local_lock=none", leaseMs: 10_000 };
const NFS3: PoolMount = { type: "nfs", source: "san:/vms", at: "/mnt/vms", options: "rw,vers=3,hard,local_lock=none" };
const says = (mount: PoolMount): string[] => mountFindings(mount).map(({ severity, what }) => `${severity}: ${what}`);

t.test("NFS version 4: the server's lease is how long a dead node's locks last", async (t) => {
  t.same(says(NFS4), []);
  t.equal(lockTimeoutMs(NFS4), 20_000); // lease 10 s + 10 s until the next try has started the VM
  const slow = { ...NFS4, leaseMs: 90_000 };
  t.match(says(slow), [/^warning: holds a failed node's locks for 1m30s/]);
  t.match(mountFindings(slow)[0]?.do, /^on san, .*lease-time=10.*systemctl restart nfs-server/);
  t.equal(lockTimeoutMs(slow), 100_000);
});

t.test("mount options that are unsafe for HA or for guests are findings", async (t) => {
  t.match(says(NFS3), [/^error: uses NFSv3, which holds a failed node's locks until the node returns/]);
  t.equal(lockTimeoutMs(NFS3), Infinity);
  const noLocks = { ...NFS3, options: "rw,vers=3,nolock,local_lock=all" };
  t.match(says(noLocks), [/^error: is mounted without locking between nodes/]);
  t.equal(lockTimeoutMs(noLocks), 0);
  t.match(mountFindings(noLocks)[0]?.do, /san:\/vms \/mnt\/vms nfs4 vers=4.2,hard,_netdev 0 0`$/, "a line for fstab");
  t.match(says({ ...NFS4, options: "rw,vers=4.2,softerr,timeo=10" }), [/^warning: is mounted with the soft option/]);
  t.match(says({ type: "ceph", source: "mon:/", at: "/mnt", options: "rw" }), [
    /^warning: is on CephFS, whose locking .* has not been tested/,
  ]);
  t.same(says({ type: "xfs", source: "/dev/sda", at: "/", options: "rw" }), []);
});

const mounted = (nodeId: string, mount: PoolMount) =>
  testNode(nodeId, { pools: [{ poolId: "p-nfs", available: true, problem: "", totalBytes: 0, freeBytes: 0, mount }] });
const pool = testPool("nfs", true);

t.test("each finding is reported once, with the affected nodes", async (t) => {
  const slow = { ...NFS4, leaseMs: 90_000 };
  const view = testView([mounted("n1", slow), mounted("n2", slow), mounted("n3", NFS4)], [], [pool]);
  t.match(poolMountFindings(view, pool), [{ nodes: ["n1", "n2"], severity: "warning" }]);
  t.equal(poolMountFindings(view, pool).length, 1);
});

t.test("a VM waits for stale locks only on its writable NFS disks", async (t) => {
  const view = testView([mounted("n1", NFS4), mounted("n2", NFS3)], [], [pool, testPool("other", true)]);
  const definition = (...disks: ReturnType<typeof diskIn>[]) => testVm("v", { disks }).definition;
  t.same(findStaleLock(view, definition(diskIn("other"), diskIn("nfs")), "n1"), { pool: "nfs", ms: 20_000 });
  t.same(findStaleLock(view, definition(diskIn("nfs")), "n2"), { pool: "nfs", ms: Infinity });
  t.equal(findStaleLock(view, definition(diskIn("other")), "n1"), null);
  t.equal(findStaleLock(view, definition({ ...diskIn("nfs"), readonly: true }), "n1"), null, "a disk that is only read is not waited for");
});
