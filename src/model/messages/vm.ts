/** Messages about VMs. */
import { type ChangeList, formatChangeList } from "./changes.ts";
import { formatCount } from "../../base/text/words.ts";
import { formatDuration, formatDurationExact, formatGeneration } from "../../base/units.ts";
import { formatDiscardHint } from "../vm/memory-image.ts";
import { formatDetail } from "./common.ts";

type DiskTrouble = { disks: string[]; pools: string[]; node: string };

const formatDisks = ({ disks }: DiskTrouble): string => (disks.length === 0 ? "a disk" : `disk ${disks.join(", ")}`);

export const VM_MESSAGES = {
  "created-by": (v: { actor: string }) => `created by ${v.actor}`,
  "on-hold": () => "on hold; start it with `roost vm start`",
  "disks-ready": () => "disks are ready",
  "shut-down": () => "shut down",
  "vcpus-paused": () => "vCPUs paused",
  "vcpus-resumed": () => "vCPUs resumed",
  "start-failed": (v: { detail: string }) => `failed to start${formatDetail(v.detail)}`,
  "disk-io-error": (v: DiskTrouble) => `I/O error on ${formatDisks(v)} in pool ${v.pools.join(", ")} on ${v.node}`,
  "pool-full": (v: DiskTrouble) => `cannot write to ${formatDisks(v)} because pool ${v.pools.join(", ")} is full on ${v.node}`,
  "disks-given-up": (v: { disks: string[] }) =>
    `data on ${v.disks.join(", ")} marked as lost; missing disks will be recreated at the next start`,
  "guest-addresses": (v: { ips: string }) => `the guest agent reports ${v.ips || "no address"}`,
  quiescing: (v: { forMs: number }) => `freezing its file systems for up to ${formatDuration(v.forMs)}`,
  "thawed-asked": () => "file systems thawed on request",
  "thawed-expired": () => "file systems thawed because the time limit was reached",
  "thawed-failed": () => "file systems thawed because freezing them failed",
  "device-released": (v: { device: string }) => `the guest released ${v.device}; completing its removal`,
  "wanted-device-released": (v: { device: string }) =>
    `the guest released ${v.device}; reattaching it, because it is still in the VM's definition`,
  migrating: (v: { from: string; to: string; generation: number }) =>
    `migrating from ${v.from} to ${v.to} (generation ${formatGeneration(v.generation)})`,
  "live-migration": (v: { node: string; why: string }) => `live migration to ${v.node} (${v.why})`,
  "handed-over": (v: { node: string }) => `handed over to ${v.node}`,
  "migrated-during-task": () => "the VM migrated to another node before the task finished",
  "target-released": () => "the target node released the VM",
  "target-fenced": () => "the target node was fenced",
  "zone-role-changed": (v: { from: string; to: string }) => `${v.from || "no role"} → ${v.to || "no role"}`,
  "paused-after-migration": () => "still paused after migrating",
  "guest-asleep": () => "the guest is asleep; resume the VM to wake it",
  "stopped-by-signal": () => "its process was stopped by a signal (SIGSTOP); resume it with `kill -CONT PID` on its node",
  "ha-active": () => "HA is active again",
  "frozen-without-quorum": (v: { lastedMs: number; node: string }) =>
    `frozen for ${formatDuration(v.lastedMs)} while ${v.node} had no quorum; the guest's clock is behind until it resyncs`,
  "disk-available": () => "its disk is available again",
  "reporting-resumed": () => "its node has resumed reporting the VM's state",
  "migration-finished": () => "migration finished",
  "failover-started": () => "starting on its new node",
  started: () => "started",
  "failover-running": (v: { afterMs: number }) =>
    `running again, ${formatDurationExact(Math.round(v.afterMs))} after the failed node's last heartbeat`,
  "guest-shut-down": () => "the guest shut down",
  "guest-shut-down-late": () => "the guest shut down as requested",
  "terminated-by-host": (v: { detail: string }) => `terminated by its host${formatDetail(v.detail)}`,
  crashed: (v: { detail: string }) => `crashed${formatDetail(v.detail)}`,
  destroyed: (v: { detail: string }) => `destroyed${formatDetail(v.detail)}`,
  "ended-soon": (v: { why: string; times: number }) => `${v.why} shortly after starting (${v.times} times in a row)`,
  "gave-up": (v: { why: string; failures: number }) => `${v.why}; gave up after ${formatCount(v.failures, "failure")}`,
  "was-suspended": () => "the VM was suspended",
  "saved-memory": (v: { vm: string }) => `the saved memory of ${v.vm}`,
  "saved-memory-stale": () => "its saved memory is no longer usable",
  "migration-aborted": (v: { why: string }) => `migration aborted${formatDetail(v.why)}`,
  "migration-to-node-aborted": (v: { node: string; why: string }) => `migration to ${v.node} aborted${formatDetail(v.why)}`,
  "its-node-failed": () => "its node failed",
  "start-attempt": (v: { attempt: number; max: number; why: string }) => `attempt ${v.attempt} of ${v.max}; last error: ${v.why}`,
  "claim-released": (v: { node: string }) => `${v.node} released the VM`,
  "cut-off-from-network": (v: { node: string }) => `${v.node} was cut off from the VM's network, and the VM could not be live-migrated`,
  "cut-off-from-storage": (v: { node: string }) => `${v.node} was cut off from the VM's storage`,
  "claim-expired": (v: { node: string }) => `${v.node} stopped responding`,
  "claim-fenced": (v: { node: string }) => `${v.node} was powered off`,
  "claim-ended-by-operator": (v: { user: string; node: string }) => `${v.user} confirmed that ${v.node} is powered off`,
  "stopped-on-source": () => "the VM stopped on the source node",
  "being-deleted": () => "being deleted",
  "resume-failed": (v: { why: string; vm: string }) => `${v.why}; try again, or ${formatDiscardHint(v.vm)}`,
  "memory-saved": () => "its memory is saved",
  "restarting-for-changes": () => "restarting to apply changes",
  "change-failed": (v: { why: string }) => `it did not start with its changes, and goes back to its previous definition: ${v.why}`,
  "change-pending-again": (v: { vm: string }) =>
    `the change is pending again; correct it with \`roost vm edit ${v.vm}\`, and restart the VM`,
  "local-changes-withdrawn": (v: { changes: string }) =>
    `the pending change of ${v.changes} was withdrawn, because it needs the node that the VM has left`,
  "change-not-placed": () => "no node has the capacity for it any more",
  "awaiting-incoming-cleanup": (v: { node: string }) => `waiting for ${v.node} to confirm that it has discarded the incoming migration`,
  "deleted-to-trash": () => "deleted; its disks are in the trash",
  "restored-by": (v: { actor: string }) => `restored by ${v.actor}`,
  "vm-untrashed": (v: { twin: string }) =>
    `restored from the trash${v.twin && ` with a new system UUID, because ${v.twin} has its old one`}; it is stopped`,
  purged: () => "purged from the trash",
  // Each side sees only its own event, and learns nothing about the other.
  "vm-left-vdc": (v: { vdc: string }) => `moved out of vdc ${v.vdc}, with its volumes, snapshots and backups`,
  "vm-changed": (v: { fields: string[]; pending: string[]; values?: ChangeList }) =>
    `${v.values === undefined ? `changed ${v.fields.join(", ")}` : formatChangeList(v.values)}${v.pending.length === 0 ? "" : `; restart pending for ${v.pending.join(", ")}`}`,
  "protection-enabled": () => "deletion protection enabled",
  "protection-disabled": () => "deletion protection disabled",
  "applying-changes": (v: { action: string }) => `${v.action} to apply changes`,
  "failover-planned": (v: { node: string; generation: number }) =>
    `failing over to ${v.node} (generation ${formatGeneration(v.generation)})`,
  placed: () => "placed",
  "cold-migrated": (v: { node: string }) => `cold-migrated to ${v.node}`,
  "unprotected-host-device": (v: { device: string }) =>
    `not HA-protected: it uses host block device ${v.device}, so it is unavailable whenever that node is down`,
  "move-to-shared-pool": (v: { vm: string }) =>
    `move its disks to a shared pool with \`roost vm move-disks ${v.vm} --pool POOL\`; if there is none, run \`roost storage init\``,
  "move-firmware-state": (v: { vm: string; pool: string }) =>
    `its UEFI or TPM state is still there; move it by migrating the VM once with \`roost vm migrate ${v.vm}\`, or with \`roost vm move-disks ${v.vm} --pool ${v.pool}\` while the VM is stopped`,
  "use-shared-copy": () => "the VM uses a file directly from that pool, so switch to a copy in a shared pool",
  "unprotected-local-pool": (v: { pools: string[]; help: string }) =>
    `not HA-protected: pool ${v.pools.join(", ")} is local to one node, so the VM is unavailable whenever that node is down; ${v.help}`,
};
