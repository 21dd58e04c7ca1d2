/**
 * Every call in the agent that deletes or overwrites something, by file. A new one fails test/tidy.test.ts until it is assigned here: either a user
 * has asked for that item, or it is one of the automatic deletions in src/model/retention/deletions.ts, and meets what that table says about it.
 */
import { AUTOMATIC_DELETIONS, type DeletionKind } from "../../src/model/retention/deletions.ts";
import { type Files, stripLiterals } from "./checks.ts";

/** Clients delete only what their user names, and the simulated driver has no data. */
const SCOPE = /^src\/(?!(?:gen|ui|cli|compat|offline|hypervisor\/simulated)\/).*\.ts$/;

const DELETING_CALLS = [
  // Appliers that give up a row together with its data.
  /(?<!function )\b(?:startDeletion|discardVolume|removeVolume|deleteSnapshot|discardSnapshotVolumes|discardInstanceSnapshot|purgeVm|trashBackup|purgeBackup|trashCopy|deleteBackup)\(/,
  /\b(?:vm\.desire"|enqueue\().*\baction: "delete"|\brequest\(tx, vm, "delete"|\binTrash: true/,
  // Files.
  /(?<!function )\b(?:removeTree|rm|rmSync|rmdir|unlink|unlinkSync|unlinkIfExists)\(/,
  // Drivers. Unlike a Map or a Set, they are awaited, or go by these names.
  /(?:\bawait [\w.#!?]+|\b(?:backend|store|target|pool|rbd|dir|driver|checkpoints|increments|marks)!?)\.(?:delete|remove|merge|discard)\(|\bdriver\.terminate\(|\bawait discard\(pass\b/,
];

/** `requested`: a user has named the item. `primitive`: it deletes what its caller names, and its callers are listed. */
type Reason = DeletionKind | "requested" | "primitive";

/** For each reason, the number of such calls in each file under src. */
const CALLERS: Readonly<Record<Reason, Readonly<Record<string, number>>>> = {
  "expired backups": { "state/backup/schedules.ts": 1 },
  "expired snapshots": { "state/snapshot/retention.ts": 1 },
  "expired trash": { "state/retention/trash.ts": 3 },
  "expired snapshots that crowd out new ones": { "state/snapshot/retention.ts": 1 },
  "expired state backups": { "cluster/persistence/state-backup-target.ts": 1, "storage/backup/state-backups.ts": 1 },
  "unreferenced chunks": { "storage/backup/collect.ts": 1 },
  "disks of deleted templates": { "state/snapshot/snapshots.ts": 1 },
  "disks of replaced service members": { "state/service/members.ts": 1 },
  "sources of live migrations": { "state/volume/copy-rows.ts": 1, "state/volume/disk-transfer.ts": 1 },
  "unused cloud addresses": { "cloud/ec2/devices.ts": 3 },
  "incomplete replicas": { "state/replica/replicas.ts": 2 },
  "superseded replicas": { "agent/replica/receiver.ts": 1, "state/replica/replicas.ts": 2 },
  "unfinished work": {
    "agent/backup/backup-job.ts": 1,
    "hypervisor/process/last-status.ts": 1,
    "agent/backup/copy-job.ts": 1,
    "agent/replica/receiver.ts": 3,
    "agent/volume/copy-volumes.ts": 1,
    "state/cloud/snapshots.ts": 1,
    "state/import/staged-files.ts": 1,
    "state/snapshot/snapshots.ts": 2,
    "state/volume/copy-result.ts": 2,
    "state/volume/disk-transfer.ts": 1,
    "storage/backup/write.ts": 1,
  },
  "stale saved memory": { "agent/vm/disks/memory-image.ts": 2, "state/vm/suspend.ts": 1 },
  "test VMs": { "state/backup/restore.ts": 1 },
  "removed storage daemons": { "agent/ceph/monitor.ts": 1, "agent/ceph/osd.ts": 2 },
  "scratch files and logs": {
    "agent/capture/leftovers.ts": 1,
    "agent/capture/stale-checkpoints.ts": 1,
    "agent/ceph/monitor.ts": 2,
    "agent/ceph/workspace.ts": 1,
    "agent/edge/reconciler.ts": 1,
    "agent/keeper/main.ts": 1,
    "agent/keeper/process.ts": 1,
    "agent/pool/known-pools.ts": 1,
    "agent/pool/pools.ts": 1,
    "agent/self-test/probes.ts": 1,
    "agent/vm/cloud-init/seed.ts": 1,
    "agent/vm/console/serial-logs.ts": 1,
    "agent/vm/disks/orphaned-marks.ts": 1,
    "base/files/atomic-write.ts": 1,
    "base/process/services.ts": 1,
    "base/process/supervised.ts": 1,
    "base/rpc/call-listener.ts": 1,
    "base/rpc/unix-socket.ts": 2,
    "cluster/consensus/checkpoints/receiver.ts": 1,
    "cluster/persistence/state-backup-target.ts": 3,
    "cluster/secrets/tpm.ts": 1,
    "daemon/exit-triggers.ts": 1,
    "daemon/parts/consensus.ts": 1,
    "daemon/parts/edges.ts": 1,
    "daemon/parts/networks.ts": 2,
    "daemon/parts/transfer.ts": 1,
    "daemon/upgrade/program-file.ts": 1,
    "daemon/upgrade/remote.ts": 2,
    "daemon/upgrade/resume.ts": 1,
    "daemon/upgrade/switch/data.ts": 4,
    "daemon/upgrade/switch/launcher.ts": 1,
    "daemon/upgrade/switch/records.ts": 1,
    "daemon/upgrade/switch/watcher.ts": 1,
    "daemon/upgrade/upgrade.ts": 1,
    "hypervisor/libvirt/backups.ts": 4,
    "hypervisor/libvirt/limits.ts": 1,
    "hypervisor/libvirt/migration.ts": 2,
    "hypervisor/process/kill.ts": 1,
    "hypervisor/process/tpm.ts": 2,
    "hypervisor/script/driver.ts": 1,
    "hypervisor/script/records.ts": 1,
    "network/cleanup.ts": 1,
    "network/dhcp-servers.ts": 1,
    "network/edge/certificates.ts": 1,
    "network/edge/haproxy.ts": 1,
    "network/edge/namespace.ts": 2,
    "network/flush-guard.ts": 1,
    "raft/transport/checkpoint-file.ts": 3,
    "storage/backup/backends/dir.ts": 1,
    "storage/backup/chunk-writer.ts": 1,
    "storage/backup/collect.ts": 3,
    "storage/backup/guest-files.ts": 1,
    "storage/backup/leases.ts": 1,
    "storage/backup/names.ts": 1,
    "storage/backup/repository.ts": 2,
    "storage/backup/tombstones.ts": 2,
    "storage/backup/verify.ts": 1,
    "storage/copy/export.ts": 3,
    "storage/copy/nbd-server.ts": 1,
    "storage/dir/atomic-files.ts": 3,
    "storage/dir/downloads.ts": 2,
    "storage/dir/files.ts": 2,
    "storage/dir/mark-files.ts": 3,
    "storage/dir/records.ts": 2,
    "storage/dir/reserve.ts": 2,
    "storage/dir/tags.ts": 1,
    "storage/dir/uploads.ts": 3,
    "storage/iscsi/addresses.ts": 2,
    "storage/lvm-thin/store.ts": 2,
    "storage/lvm/scsi.ts": 1,
    "storage/lvm/store.ts": 1,
    "storage/rbd/connection.ts": 1,
    "storage/staging.ts": 2,
  },
  requested: {
    "state/node/inherited-pools.ts": 1,
    "agent/ceph/recovery.ts": 3,
    "cluster/joining/identity.ts": 1,
    "daemon/startup/abandon.ts": 1,
    "daemon/systemd/install.ts": 2,
    "state/backup/trash.ts": 2,
    "state/cloud/snapshots.ts": 1,
    "state/snapshot/snapshots.ts": 1,
    "state/vm/trash.ts": 3,
    "state/volume/copy-result.ts": 1,
    "state/volume/save.ts": 1,
    "state/volume/volumes.ts": 2,
  },
  primitive: {
    "agent/backup/store-jobs.ts": 1,
    "agent/vm/disks/disks.ts": 6,
    "agent/volume/jobs.ts": 8,
    "base/files/no-follow.ts": 1,
    "base/files/runtime-dirs.ts": 3,
    "controllers/cloud/session.ts": 1,
    "state/snapshot/snapshots.ts": 3,
    "state/volume/copy-rows.ts": 1,
    "state/volume/volumes.ts": 1,
    "storage/backup/backends/dir.ts": 1,
    "storage/backup/backends/locked-s3.ts": 1,
    "storage/backup/session.ts": 1,
    "storage/backup/tombstones.ts": 1,
    "storage/block/devices.ts": 1,
    "storage/block/pool.ts": 1,
    "storage/block/removal.ts": 1,
    "storage/dir/increments.ts": 1,
    "storage/dir/pool.ts": 1,
    "storage/iscsi/backing.ts": 1,
    "storage/iscsi/ceph-pool.ts": 2,
    "storage/iscsi/storage-node.ts": 2,
  },
};

export function countDeletingCalls(source: string): number {
  const lines = source.split("\n");
  // Comments are blank there, but so are the literals that some patterns need.
  const code = stripLiterals(source).split("\n");
  return lines.filter((line, at) => code[at]!.trim() !== "" && DELETING_CALLS.some((pattern) => pattern.test(line))).length;
}

export function deletionFindings(files: Files): string[] {
  const listed = Object.values(CALLERS).flatMap((callers) => Object.entries(callers));
  const expected = Map.groupBy(listed, ([path]) => `src/${path}`);
  const paths = new Set([...[...files.keys()].filter((path) => SCOPE.test(path)), ...expected.keys()]);
  const unassigned = [...paths].flatMap((path) => {
    const found = countDeletingCalls(files.get(path) ?? "");
    const assigned = (expected.get(path) ?? []).reduce((sum, [, count]) => sum + count, 0);
    return found === assigned
      ? []
      : `${path}: it has ${found} calls that delete something, but scripts/tidy/deletions.ts lists ${assigned}`;
  });
  return [...unassigned, ...listUngated(files)];
}

/** A kind of deletion that waits for a hold must ask somewhere whether there is one. */
function listUngated(files: Files): string[] {
  const sources = [...files].flatMap(([path, text]) => (SCOPE.test(path) ? text : []));
  return Object.entries(AUTOMATIC_DELETIONS).flatMap(([kind, rule]) => {
    const gate = new RegExp(`mayDelete\\(.*"${kind}"`);
    return "continuesBecause" in rule || sources.some((text) => gate.test(text)) ? [] : `nothing calls mayDelete for "${kind}"`;
  });
}
