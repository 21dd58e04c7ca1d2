/** What each command asks of which VMs. overlaps.ts checks that against what they are doing. */
import type { VmAction } from "../../model/vm/lifecycle.ts";
import type { VmRequest } from "../../model/vm/operations.ts";
import type { Command, CommandType } from "../commands.ts";
import type { Transaction } from "../transaction.ts";

/** The commands of these topics ask nothing of a VM, unless they have a `vmId`. Every other command must be in the table. */
type OtherTopic =
  | ("alert" | "backup-store" | "bench" | "ca" | "ceph" | "claims" | "cluster" | "digest" | "edge" | "fence" | "fencing" | "ha" | "image")
  | (
      | "metering"
      | "node"
      | "policy"
      | "pool"
      | "provider"
      | "receiver"
      | "recovery"
      | "resource"
      | "retention"
      | "secrets"
      | "self-test"
      | "session"
    )
  | ("object" | "setting" | "settings" | "state-backup" | "subscription" | "template" | "token" | "trash" | "user" | "vdc" | "zone");

type VmCommandType =
  | Exclude<CommandType, `${OtherTopic}.${string}`>
  | { [T in CommandType]: "vmId" extends keyof Command<T> ? T : never }[CommandType];

/** An id that is not a VM's is ignored, because the applier rejects it or creates that VM. */
export type Requests = [vmId: string, request: VmRequest][];

type ListRequests<Fields> = (command: Fields, tx: Transaction) => Requests;

const ofVm =
  (request: VmRequest): ListRequests<{ vmId: string }> =>
  ({ vmId }) => [[vmId, request]];

const ofOwner =
  (request: VmRequest): ListRequests<{ volumeId: string }> =>
  ({ volumeId }, tx) => [[tx.get("volumes", volumeId)?.vmId ?? "", request]];

/** It records what has happened, or drives or ends an operation. So it is never refused. */
const PROGRESS = (): Requests => [];
/** It changes no existing VM and none of its disks. */
const NO_VM = (): Requests => [];
/** It acts on VMs only through other requests, each of which is checked when it is made. */
const INDIRECT = (): Requests => [];

const REQUEST_BY_ACTION: Readonly<Record<VmAction, VmRequest>> = {
  start: "start",
  deploy: "start",
  shutdown: "stop",
  "force-shutdown": "force-stop",
  restart: "restart",
  "force-restart": "restart",
  pause: "pause",
  unpause: "pause",
  delete: "delete",
};

const REQUESTS: { [T in VmCommandType]: ListRequests<Command<T>> } = {
  "vm.desire": ({ vmId, action }) => [[vmId, REQUEST_BY_ACTION[action]]],
  "vm.enroll-certificates": ofVm("replace-disk"),
  "vm.suspend": ofVm("suspend"),
  "vm.set": ofVm("change"),
  "vm.protect": ofVm("protect"),
  "vm.migrate": ofVm("live-migrate"),
  "vm.rehome": ofVm("cold-migrate"),
  "vm.move-disks": ({ vmId, detached = [] }) => [[vmId, detached.length === 0 ? "move-disks" : "rescue-disk"]],
  "vm.rescue-disk": ofVm("rescue-disk"),
  "vm.replace-disks": ofVm("replace-disk"),
  "vm.clone": ({ from }) => [[from.id, "snapshot"]],
  "vm.import": ({ vms }) => vms.map(({ id }) => [id, "move-home"]),
  "vm.fail-over": ofVm("fail-over"),
  "replica.promote": ofVm("fail-over"),
  "guest.quiesce": ofVm("quiesce"),
  "guest.quiesce-own": ofVm("quiesce"),
  "task.start": ofVm("run-job"),
  "cloud.abandon": ({ vmIds }) => vmIds.map((id) => [id, "abandon-instance"]),

  "volume.attach": ({ vmId, insteadOf }) => [[vmId, insteadOf === undefined ? "change" : "replace-disk"]],
  "volume.detach": ofOwner("change"),
  "volume.resize": ofOwner("change"),
  "volume.clone": ofOwner("snapshot"),
  "snapshot.create": ({ sourceId }, tx) => [[findSourceVm(tx, sourceId), "snapshot"]],
  "snapshot.rollback": ({ snapshotId }, tx) => [[findSourceVm(tx, tx.get("snapshots", snapshotId)?.source.id ?? ""), "roll-back"]],

  "backup.create": ofVm("back-up"),
  "backup.repair": ofVm("back-up"),
  "backup.attach": ofVm("attach-backup"),
  "backup.detach": ofVm("attach-backup"),
  "restore.start": ({ into }) => (into.kind === "vm" ? [[into.vmId, "roll-back"]] : []),

  "backup-schedule.queue": INDIRECT,
  "node.evict": INDIRECT,
  "rebalance.start": INDIRECT,
  "schedule.step": INDIRECT,
  "service.apply": INDIRECT,
  "service.power": INDIRECT,
  "service.scale": INDIRECT,
  "service.step": INDIRECT,

  "cloud.observe": PROGRESS,
  "guest.addresses": PROGRESS,
  "guest.lease": PROGRESS,
  "guest.quiesced": PROGRESS,
  "guest.unquiesced": PROGRESS,
  "member.report": PROGRESS,
  "replica.assign": PROGRESS,
  "replica.behind": PROGRESS,
  "replica.report": PROGRESS,
  "restore.fail-test": PROGRESS,
  "restore.resume": PROGRESS,
  "bulk.add": PROGRESS,
  "bulk.begin": PROGRESS,
  "task.answer": PROGRESS,
  "task.begin": PROGRESS,
  "task.cancel": PROGRESS,
  "task.dispatch": PROGRESS,
  "task.progress": PROGRESS,
  "task.stall": PROGRESS,
  "vm.abort-migration": PROGRESS,
  "vm.dequeue-starts": PROGRESS,
  "vm.devices": PROGRESS,
  "vm.place": PROGRESS,
  "vm.report": PROGRESS,
  "vm.retry": PROGRESS,
  "vm.unplugs": PROGRESS,
  "volume.accept-file": PROGRESS,
  "volume.measure": PROGRESS,
  "volume.overlay": PROGRESS,

  "backup-schedule.expire": NO_VM,
  "backup-schedule.run": NO_VM,
  "backup-schedule.trigger": NO_VM,
  "backup.copy": NO_VM,
  "backup.delete": NO_VM,
  "backup.index": NO_VM,
  "backup.report-damage": NO_VM,
  "backup.undelete": NO_VM,
  "backup.verify": NO_VM,
  "cloud.adopt": NO_VM,
  "cloud.report": NO_VM,
  "cloud.report-devices": NO_VM,
  "cloud.terminate-strays": NO_VM,
  "rebalance.measure": NO_VM,
  "rebalance.queue": NO_VM,
  "rebalance.skip": NO_VM,
  "schedule.end": NO_VM,
  "schedule.run": NO_VM,
  "schedule.trigger": NO_VM,
  "service.scaling-problem": NO_VM,
  "snapshot.copy": NO_VM,
  "snapshot.delete": NO_VM,
  "snapshot.undelete": NO_VM,
  "vm.create": NO_VM,
  "vm.undelete": NO_VM,
  "volume.adopt-orphan": NO_VM,
  "replica.merged": NO_VM,
  "volume.create": NO_VM,
  "volume.delete": NO_VM,
  "volume.import": NO_VM,
  "volume.set": NO_VM,
  "volume.trash": NO_VM,
  "volume.undelete": NO_VM,
};

export function listRequests(tx: Transaction, command: Command): Requests {
  return (REQUESTS as Partial<Record<CommandType, ListRequests<never>>>)[command.type]?.(command as never, tx) ?? [];
}

/** @param id of a VM or a volume */
function findSourceVm(tx: Transaction, id: string): string {
  return tx.get("vms", id)?.id ?? tx.get("volumes", id)?.vmId ?? "";
}
