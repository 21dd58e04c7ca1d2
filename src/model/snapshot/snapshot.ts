/** Snapshots and templates. Each owns complete copies of its disks, so it depends on neither its source nor another snapshot. Pure. */
import { exhausted, precondition, type RoostError } from "../../base/errors.ts";
import { defineIndex } from "../../base/row-index.ts";
import type { View } from "../view.ts";
import { isNvram } from "../volume/nvram.ts";
import { type Volume, volumeName } from "../volume/volume.ts";
import { listVolumeUsers } from "../volume/users.ts";
import { isOmittedDisk, isOwnDisk } from "../volume/own-disk.ts";
import type { CopyConsistency } from "../volume/copy.ts";
import { objectSchema, optional, text } from "../../base/schema.ts";
import { formatText } from "../messages/format.ts";
import { type Message, msg, type Text } from "../messages/message.ts";
import { type Machine, type NicDefinition, type Vm, type VmDefinition, vmDefinitionSchema } from "../vm/vm.ts";
import { machineLayoutSchema, type VmInstance } from "../vm/records.ts";
import type { CanaryMark } from "../self-test/canaries.ts";

/** Everything besides its disks that is needed to rebuild a VM. */
export interface VmConfig extends Machine, Pick<Vm, "instanceId"> {
  definition: VmDefinition;
}

export const vmConfigSchema = objectSchema<VmConfig>({
  definition: vmDefinitionSchema,
  hardware: optional(text),
  layout: optional(machineLayoutSchema),
  instanceId: optional(text),
});

export interface SnapshotDisk {
  /** `vda`, or one of the NVRAM targets (nvram.ts). Empty in a volume's snapshot. */
  target: string;
  /** The copy. Its role is `snapshot`. */
  volumeId: string;
  /** The volume that was copied. It may no longer exist. */
  sourceVolumeId: string;
  /** Set if that was a standalone volume: its name, or empty. */
  standaloneName?: string;
}

export function describeStandalone({ role, name = "" }: Volume): Pick<SnapshotDisk, "standaloneName"> {
  return role.kind === "standalone" ? { standaloneName: name } : {};
}

export interface Snapshot extends CanaryMark {
  id: string;
  /** Unique for its source. A template's name is unique in the cluster. */
  name: string;
  kind: "vm" | "volume" | "template";
  /** The VM or volume that was copied, with its last name. It may no longer exist. Empty for an uploaded template. */
  source: { id: string; name: string };
  vdc: string;
  description: Text;
  /** Null in a volume's snapshot. */
  config: VmConfig | null;
  disks: SnapshotDisk[];
  /** `making`: its disks are being copied, and the row is deleted if that fails. */
  state: "making" | "ready";
  /** Null until it is ready. */
  consistency: CopyConsistency | null;
  /** Why it is crash-consistent although the guest had an agent. */
  freezeError?: string;
  /** The instant that its disks show. Absent until it is ready, and for a template that was not copied from a VM. */
  capturedAtMs?: number;
  /** It is deleted after `trash.keepMs`. Unless it has expired, it holds what a rollback or restore replaced. */
  inTrash?: true;
  /** As in `TrashedVm`. */
  isHeld?: true;
  /** When the run began whose snapshot displaced it, and so moved it to the trash. */
  expiredAtMs?: number;
  /** For a scheduled snapshot, while retention applies to it: the index of the command that created it. Unlike a date, that is never wrong. */
  sequence?: number;
  /** The targets of the standalone volumes that were detached then. They are in `config`, and a rollback attaches them again. */
  detached?: string[];
  /** The cloud stores it with the VM's instance, so it has no disks or configuration here, and ends with that instance. `size` is the instance's. */
  inCloud?: Pick<VmInstance, "size">;
  /** The disks in place that the restore which made it has replaced with copies. Their files are untouched, so a rollback goes back to them. */
  released?: string[];
  /** A template without disks of its own. New VMs get its definition as it is. */
  isDefinition?: true;
  createdAtMs: number;
  createdBy: string;
  revision: number;
}

/** The configuration that the VM is running with, or would start with if it is stopped. */
export function toVmConfig(vm: Vm): VmConfig {
  return { definition: vm.definition, ...toMachine(vm), ...(vm.instanceId !== undefined && { instanceId: vm.instanceId }) };
}

/** Warnings for the writable disks that no snapshot or template of the VM contains. */
export function describeOmittedDisks({ disks }: VmDefinition): string[] {
  const omitted = disks.filter(isOmittedDisk);
  return omitted.map(({ target, source }) => `disk ${target} is not included, because the VM uses ${source ?? ""} in place`);
}

export function toMachine({ hardware, layout }: Machine): Machine {
  return {
    ...(hardware !== undefined && { hardware }),
    ...(layout !== undefined && { layout: { machineType: layout.machineType, addresses: layout.addresses } }),
  };
}

/** Every node holds all rows in memory. What rollbacks have replaced counts toward `perSource` separately, and what has expired only toward its own limit. */
export const SNAPSHOT_LIMITS = { perSource: 64, expiredPerSource: 24, total: 10_000 } as const;

/** True if it holds what a rollback or restore replaced. */
export function isUndoSnapshot({ inTrash, expiredAtMs }: Snapshot): boolean {
  return inTrash === true && expiredAtMs === undefined;
}

/** The files of an undo were ordinary volumes. A VM that uses one may have been in the trash during the rollback. */
export function findUsedDisk(view: View, snapshot: Snapshot): { volume: Volume; users: Vm[] } | undefined {
  if (!isUndoSnapshot(snapshot)) return undefined;
  return snapshot.disks
    .flatMap((disk) => (isNvram(disk) ? [] : (view.volumes.get(disk.volumeId) ?? [])))
    .map((volume) => ({ volume, users: listVolumeUsers(view, volume).filter(({ id }) => view.vms.get(id)?.desired.deleted === false) }))
    .find(({ users }) => users.length > 0);
}

/** The name of the snapshot that holds what this task replaced. */
export function trashSnapshotName(taskId: string): string {
  return `before-${taskId}`;
}

export function isTrashName(name: string): boolean {
  return /^before-t\d+$/.test(name);
}

/** The current name of the snapshot's VM or volume. Null if that was deleted. */
export function findSourceName({ vms, volumes }: Pick<View, "vms" | "volumes">, { kind, source }: Snapshot): string | null {
  const vm = vms.get(source.id);
  if (kind !== "volume") return vm === undefined || vm.desired.deleted ? null : vm.definition.name;
  const volume = volumes.get(source.id);
  return volume === undefined || volume.state === "deleting" ? null : volumeName(volume);
}

const indexUndoSnapshots = defineIndex((row: Snapshot) => (isUndoSnapshot(row) ? [row.source.id] : []));
const indexVmsByMac = defineIndex(({ definition }: Vm) => definition.nics.map(({ mac }) => mac));

/** Why the source cannot be rolled back to this snapshot, or null. */
export function checkRollback(view: Pick<View, "vms" | "volumes" | "trash" | "snapshots">, snapshot: Snapshot): RoostError | null {
  const { id, name, kind, state, source } = snapshot;
  if (kind === "template") return precondition("template-rollback", `${name} is a template, which has no rollback`);
  if (state !== "ready")
    return precondition("snapshot-not-ready", `snapshot ${name} is still being created`, "follow its task with `roost task list --open`");
  if (findSourceName(view, snapshot) === null) {
    const undelete = view.trash.has(source.id) ? `restore it with \`roost vm undelete ${source.id}\`, or ` : "";
    return precondition(
      "snapshot-source-deleted",
      `snapshot ${name} belongs to a deleted ${kind === "vm" ? "VM" : "volume"} named ${source.name}`,
      kind === "vm"
        ? `${undelete}create a new VM with \`roost vm create NAME --from-snapshot ${id}\``
        : `create a new volume with \`roost snapshot copy ${id} --name NAME\``,
    );
  }
  const refusal = checkComplete(snapshot) ?? checkMacsFree(view, snapshot);
  if (refusal !== null) return refusal;
  const replaced = indexUndoSnapshots(view.snapshots)(source.id);
  if (replaced.length < SNAPSHOT_LIMITS.perSource) return null;
  return exhausted(
    "trash-full",
    `the trash already has ${replaced.length} snapshots of ${source.name}, which is the limit`,
    "delete some with `roost snapshot delete`, or run `roost trash empty`",
  );
}

/** Otherwise the VM would mix disks from two points in time. One that undoes a rollback holds only the disks that were replaced. */
function checkComplete(snapshot: Snapshot): RoostError | null {
  const { id, name, config, disks } = snapshot;
  const lost = config?.definition.disks.find((disk) => isOwnDisk(disk) && !disks.some(({ target }) => target === disk.target));
  if (lost === undefined || isUndoSnapshot(snapshot)) return null;
  return precondition(
    "snapshot-disk-lost",
    `disk ${lost.target} of snapshot ${name} was lost with its node`,
    `restore a backup, or create a VM from the other disks with \`roost vm create NAME --from-snapshot ${id}\``,
  );
}

/** On a virtual network, the NIC gets another address instead. */
function checkMacsFree({ vms }: Pick<View, "vms">, { id, name, config, source }: Snapshot): RoostError | null {
  const isUsedBy = ({ definition }: Vm, nic: NicDefinition): boolean =>
    definition.nics.some(({ mac, bridge }) => mac === nic.mac && bridge === nic.bridge);
  const taken = config?.definition.nics.find((nic) => {
    const users = nic.network === undefined ? indexVmsByMac(vms)(nic.mac).filter((vm) => isUsedBy(vm, nic)) : [];
    return users.length > 0 && !users.some((vm) => vm.id === source.id);
  });
  if (taken === undefined) return null;
  return precondition(
    "mac-in-use",
    `MAC address ${taken.mac} in snapshot ${name} is now used by another VM on bridge ${taken.bridge}`,
    `change that VM's address, or create a new VM with \`roost vm create NAME --from-snapshot ${id}\``,
  );
}

export function nameSnapshot({ kind, source, name }: Snapshot): Message {
  return kind === "template" ? msg("template", { template: name }) : msg("snapshot", { snapshot: name, source: source.name });
}

export function describeSnapshot(snapshot: Snapshot): string {
  return formatText(nameSnapshot(snapshot));
}
