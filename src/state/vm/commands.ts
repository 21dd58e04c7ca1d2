/** Commands for VMs and their placement policies. */
import {
  flag,
  type Infer,
  list,
  nullable,
  number,
  object,
  oneOf,
  optional,
  readonlyList,
  record,
  tagged,
  text,
  wholeNumber,
} from "../../base/schema.ts";
import { planRecordSchema } from "../../model/placement/plan-record.ts";
import { zoneRoleSchema } from "../../model/placement/policy.ts";
import { vmActionSchema } from "../../model/vm/lifecycle.ts";
import { pendingReasonSchema, vmDefinitionSchema } from "../../model/vm/vm.ts";
import { diskIoErrorSchema, guestCpuSchema, machineLayoutSchema } from "../../model/vm/records.ts";
import { command } from "../define-command.ts";
import { afterRun } from "../node/commands.ts";

/**
 * `shutdown`: the guest powered off. `host`: the host terminated it unrequested, for example while shutting down. `host-reset`: the host
 * lost power or was reset. `destroyed`: it was forced off. `crashed`: the guest or its hypervisor process failed. `failed`, `never-started`: it did
 * not start. `fenced`: its claim expired.
 */
export type GoneCause = "shutdown" | "host" | "host-reset" | "destroyed" | "crashed" | "failed" | "fenced" | "stranded" | "never-started";

/** Changes in a VM that an agent observed outside of any job. */
export type VmObservation = Infer<typeof vmObservation>;
const vmObservation = tagged("kind", {
  /**
   * The node was unreachable, or someone unpaused the VM. `pause`: the VM was frozen until that time on its node's boot clock. `downtimeMs`: a
   * live migration paused it for that long, from the pause on the source to the resume here.
   */
  running: { pause: optional(object({ endedMs: number, lastedMs: number })), downtimeMs: optional(wholeNumber) },
  /** `signal`: its process got SIGSTOP. `asleep`: the guest has entered ACPI S3. */
  paused: { trouble: optional(diskIoErrorSchema), signal: optional(oneOf(true)), asleep: optional(oneOf(true)) },
  /** Nothing of this generation runs here any more. This is a release. */
  gone: {
    cause: oneOf("shutdown", "host", "host-reset", "destroyed", "crashed", "failed", "fenced", "stranded", "never-started"),
    detail: text,
  },
  /** The guest's memory image is complete, and nothing of this generation runs here any more. This is a release. */
  saved: {},
  /** The node is about to let the vCPUs run, so the VM's memory image must never be resumed again. */
  "image-obsolete": {},
  /**
   * From the migration source: all data has arrived and its domain stays paused. Releases the claim to the target's generation.
   * `isStoppedByHost`: the source's shutdown has asked the guest to power off.
   */
  "handed-over": { generation: wholeNumber, isStoppedByHost: optional(flag) },
  /** The guest has rebooted since it was asked to. */
  rebooted: {},
  /** The VM gained HA while it was running, and the keeper now enforces a deadline for it. The revision is the last that the node knew. */
  "deadline-armed": { disarmedRevision: optional(wholeNumber) },
  /** HA was turned off at this revision, and the keeper has dropped the deadline. */
  "deadline-dropped": { disarmedRevision: wholeNumber },
  /** The guest is paused for a live disk move, and QEMU has the copies of these disks open. */
  "disks-switched": { targets: list(text) },
  /** The pause for a live disk move is over. */
  "disk-move-finished": {},
  /** From either side of a live migration: it was aborted. */
  "not-migrated": { detail: text },
  /** From the target: the incoming domain is gone and will never run. */
  "incoming-gone": { detail: text },
});

export const VM_COMMANDS = {
  /** All VMs or none: if a single name is taken, the whole request is refused. */
  "vm.create": command({
    vms: list(
      object({
        id: text,
        definition: vmDefinitionSchema,
        hold: flag,
        nodeId: nullable(text),
        power: oneOf("on", "off"),
        /** The VM was a domain of that node (`vm.hardware`). */
        hardware: optional(text),
      }),
    ),
    /** A deleted VM whose place the one with its name takes (model/vm/name-lists.ts). */
    replacedId: optional(text),
  }),
  "vm.desire": command({
    vmId: text,
    action: vmActionSchema,
    /** Only for start and deploy: run only on this node. */
    nodeId: nullable(text),
    /** Refused if the VM has changed since this revision; absent: not checked. */
    revision: optional(wholeNumber),
    /** Only for start: refused unless a drain or a cluster shutdown has stopped the VM, and nobody has stopped it since. */
    isAfterMaintenance: optional(flag),
    /** Only for delete: its disks go into the trash. */
    keepDisks: optional(flag),
    /** Only for delete: its volumes are detached and kept. */
    keepVolumes: optional(flag),
  }),
  /** Suspends a running VM to disk. Starting it resumes it. */
  "vm.suspend": command({ vmId: text }),
  "vm.enroll-certificates": command({ vmId: text }),
  /** Restores a VM from the trash. `name` is a new name, in case the old one is taken. */
  "vm.undelete": command({ vmId: text, name: nullable(text) }),
  /** Deletes VMs and snapshots in the trash permanently. */
  "trash.purge": command({ snapshotIds: optional(readonlyList(text)), vmIds: readonlyList(text) }),
  /**
   * Replaces the VM's definition. Changes that cannot be applied live take effect at the next start. If `revision` is set, the command is rejected
   * when the definition has changed since.
   */
  "vm.set": command({
    vmId: text,
    definition: vmDefinitionSchema,
    revision: optional(wholeNumber),
    /** Allows another vdc. `userDataIds`: by the ID of stored user data, the one that it has there. */
    move: optional(object({ userDataIds: record(text) })),
  }),
  /** Sets deletion protection. */
  "vm.protect": command({ vmId: text, protected: flag }),
  /** Moves a VM's disks to this pool. The VM may be running. */
  "vm.move-disks": command({
    vmId: text,
    pool: text,
    /** The targets of the disks to move; absent: all. */
    disks: optional(list(text)),
    /** Disks of which QEMU holds the only current copy. They are copied even if they are in the pool already. */
    detached: optional(list(text)),
  }),
  /** From the VM's node: the pool no longer has this file of a disk, which QEMU still holds, and has space for a copy. */
  "vm.rescue-disk": command({ vmId: text, generation: wholeNumber, target: text, file: text, isRetry: optional(flag) }),
  /** Cold migration: a stopped VM gets another home node. Its local disks are copied there first. */
  "vm.rehome": command({ vmId: text, nodeId: text }),
  /** Live migration begins: the target may receive the VM, the source keeps its claim until it hands over. */
  "vm.migrate": command({
    vmId: text,
    nodeId: text,
    /** The generation of the claim when it was decided. If the VM was placed since, the command is refused. */
    generation: wholeNumber,
    /** As in the claim: CPUs of the target that only this VM uses. */
    cpus: optional(list(wholeNumber)),
    /** For display, such as `draining n1`; empty if a user requested it. */
    why: text,
  }),
  /** Aborts the current migration. Not possible after the handover. */
  "vm.abort-migration": command({ vmId: text, why: text }),
  /** A scheduler plan. Each placement is checked again, and the result lists those that no longer fit. */
  "vm.place": command(
    {
      /** `claim`: the VM's generation when the plan was made. If the VM was placed since, it is skipped. */
      placements: list(
        object({
          vmId: text,
          nodeId: text,
          generation: wholeNumber,
          /** As in the claim: CPUs that only this VM uses, or why it gets none although it asked. */
          cpus: optional(list(wholeNumber)),
          unpinned: optional(text),
        }),
      ),
      rejections: list(object({ vmId: text, generation: wholeNumber, reasons: list(pendingReasonSchema) })),
      /** For VMs that wait for their replicas on these nodes. */
      bookings: optional(list(object({ vmId: text, nodeId: text }))),
      /** How the plan was made, to explain it later. A scheduler outside of the cluster does not give this. */
      planRecord: optional(planRecordSchema),
    },
    { byLeader: true },
  ),
  /** What an agent reports about a VM for which its node has the claim. Reports of other nodes and about older generations are refused. */
  "vm.report": command({
    vmId: text,
    nodeId: text,
    generation: wholeNumber,
    /** The run of the agent. Reports of earlier runs are refused, because the present one may have started the VM again. */
    run: optional(text),
    afterRun: optional(afterRun),
    observed: vmObservation,
  }),
  /** From the VM's node: the domain's layout and CPU, and the disks and NICs of the definition that it lacks. Ignored if the row has changed since `revision`. */
  "vm.devices": command({
    vmId: text,
    generation: wholeNumber,
    revision: wholeNumber,
    missing: readonlyList(text),
    layout: optional(machineLayoutSchema),
    cpu: optional(guestCpuSchema),
  }),
  /** From the VM's node: all devices that the guest has been asked to release, or is about to be, and still has. */
  "vm.unplugs": command({ vmId: text, generation: wholeNumber, devices: readonlyList(text) }),
  /** From the VM's node: the addresses that the guest agent reports. */
  "guest.addresses": command({ vmId: text, generation: wholeNumber, addresses: list(object({ mac: text, ip: text })) }),
  /** From the VM's node: the address that a LAN's own DHCP server has assigned to a NIC. */
  "guest.lease": command({ vmId: text, generation: wholeNumber, mac: text, ip: text }),
  /** Allows freezing the guest's file systems. Whichever node has the VM after `forMs` thaws them. */
  "guest.quiesce": command({ vmId: text, forMs: wholeNumber }),
  /** The same from the VM's node, which need not be a voter, for a snapshot or backup. */
  "guest.quiesce-own": command({ vmId: text, generation: wholeNumber, forMs: wholeNumber }),
  /** From the VM's node: a slow freeze has just succeeded, so `forMs` counts from now. `index` is that of the quiesce command. */
  "guest.quiesced": command({ vmId: text, generation: wholeNumber, index: wholeNumber }),
  /** From the VM's node: the file systems are thawed. `index` is that of the quiesce command. */
  "guest.unquiesced": command({ vmId: text, generation: wholeNumber, index: wholeNumber, why: oneOf("asked", "expired", "failed") }),
  /** The backoff before the VM's next start has elapsed, or an operator is skipping it. */
  "vm.retry": command({ vmId: text }),
  /** An operator writes off the data on these disks, so that the next start may recreate their volumes. */
  "vm.replace-disks": command({ vmId: text, targets: readonlyList(text) }),
};

export const POLICY_COMMANDS = {
  "policy.enable": command({ policyId: text, enabled: flag }),
  /** The role of a zone in an active-active cluster; null removes it. */
  "zone.set": command({ zone: text, role: nullable(zoneRoleSchema) }),
};
