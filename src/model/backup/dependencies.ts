/** Disks that are read from a backup: those of a live restore, and attached ones (docs/design/backups.md). Pure. */
import { precondition, type RoostError } from "../../base/errors.ts";
import type { View } from "../view.ts";
import { listDefinitions, type Vm, listClaimedVms } from "../vm/vm.ts";
import { type BackupDiskRef, findAttachedVolume, volumeName, listVmsWithTrashed } from "../volume/volume.ts";
import type { Task } from "../task/task.ts";

type Volumes = Pick<View, "volumes">;

export interface BackupDependency extends BackupDiskRef {
  /** The disk's target in the VM. */
  target: string;
}

/** The VM's disks whose blocks have not all been fetched yet. */
export function listRestoringDisks(view: Volumes, vm: Vm): (BackupDependency & { volumeId: string })[] {
  const disks = listDefinitions(vm).flatMap(({ disks }) => disks);
  const restoring = disks.flatMap((disk) => {
    const volume = findAttachedVolume(view, vm.id, disk);
    return volume?.backing === undefined ? [] : [{ ...volume.backing, target: disk.target, volumeId: volume.id }];
  });
  return [...new Map(restoring.map((disk) => [disk.target, disk])).values()];
}

/** What the VM's node must serve for the VM to run. */
export function listBackupDependencies(view: Volumes, vm: Vm): BackupDependency[] {
  return [...listRestoringDisks(view, vm), ...(vm.backupDisks ?? [])];
}

/** The backups that the node reads on behalf of its VMs. It needs the secrets of their stores. */
export function listBackupsServedBy(view: Pick<View, "volumes" | "vms" | "claimsByNode">, nodeId: string): string[] {
  const vms = listClaimedVms(view, nodeId);
  return vms.flatMap((vm) => listBackupDependencies(view, vm).map(({ backupId }) => backupId));
}

/** Describes what reads from each backup, by the backup's id. Such a backup must not be deleted, because a volume is incomplete without it. */
export function indexBackupUsers(view: Pick<View, "volumes" | "vms" | "trash">): Map<string, string[]> {
  const users = new Map<string, string[]>();
  const add = (backupId: string, user: string): void =>
    void users.set(backupId, [...new Set([...(users.get(backupId) ?? []), user])].toSorted());
  const vms = new Map(listVmsWithTrashed(view).map((vm) => [vm.id, vm]));
  const describe = ({ id, definition }: Vm): string => `VM ${definition.name}${view.vms.has(id) ? "" : " (in the trash)"}`;
  for (const volume of view.volumes.values()) {
    if (volume.backing === undefined) continue;
    const vm = vms.get(volume.vmId ?? "");
    add(volume.backing.backupId, vm === undefined ? `volume ${volumeName(volume)}` : describe(vm));
  }
  for (const vm of vms.values()) for (const { backupId } of vm.backupDisks ?? []) add(backupId, describe(vm));
  return users;
}

/** A VM in the trash that needs the backup. Its live restore cannot finish there. */
export function findTrashedUser(view: Pick<View, "volumes" | "trash">, backupId: string): Vm | undefined {
  const trashed = [...view.trash.values()].map(({ vm }) => vm);
  return trashed.find((vm) => listBackupDependencies(view, vm).some((disk) => disk.backupId === backupId));
}

/** Why the VM's disks cannot be copied or moved now; null if they are complete. */
export function checkRestored(view: Volumes, vm: Vm): RoostError | null {
  const { name } = vm.definition;
  if (vm.restoreTest !== undefined)
    return precondition(
      "restore-test-vm",
      `VM ${name} is a temporary copy that tests a backup`,
      `end the test with \`roost task cancel ${vm.restoreTest.taskId}\``,
    );
  if (listRestoringDisks(view, vm).length === 0) return null;
  return precondition(
    "restore-in-progress",
    `VM ${name} is still being restored from a backup`,
    `follow the progress with \`roost vm tasks ${name}\``,
  );
}

/** The latest attempt to fetch the VM's remaining blocks, if it failed. */
export function findFailedPull({ tasks }: Pick<View, "tasks">, vmId: string): Task | undefined {
  const ended = [...tasks.values()].filter(
    ({ action, object, endedAtMs }) => action === "finish-restore" && object.id === vmId && endedAtMs !== null,
  );
  const last = ended.toSorted((a, b) => b.number - a.number)[0];
  return last?.state === "failed" ? last : undefined;
}

/** What to do after the blocks of a live restore could not be fetched. */
export function formatResumeHint(name: string, cause: "file-lost" | "backup-damaged" | "other"): string {
  if (cause === "file-lost")
    return `put the file back and run \`roost restore ${name} --resume\`; if it is gone, run \`roost vm delete ${name}\`, and restore the backup again`;
  const next =
    cause === "backup-damaged"
      ? `if another store has a copy of the backup, send it back with \`roost backup copy\`, which repairs it; otherwise, to continue with zeros in place of the damaged data, stop the VM and run \`roost restore ${name} --resume --skip-damaged\``
      : `fix the cause, then wait for the automatic retry or run \`roost restore ${name} --resume\``;
  return `everything that the guest has written is kept; ${next}`;
}
