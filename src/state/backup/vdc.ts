/** A VM's backups are in the VM's vdc. */
import { getVdcName } from "../../model/access/vdc.ts";
import { nameDeletedVdc, nameDisputedVdc } from "../../model/access/vdc-identity.ts";
import { compareBackups, type VmBackup } from "../../model/backup/backup.ts";
import { DEFAULT_VDC, type Vm } from "../../model/vm/vm.ts";
import type { Transaction } from "../transaction.ts";
import { listAllBackups, putAnyBackup } from "./rows.ts";

/** For a VM that has left that vdc. A move to the vdc that a disputed backup names ends the dispute. */
export function moveBackups(tx: Transaction, vm: Vm, from: string): void {
  const vdc = getVdcName(vm.definition);
  // A scan may have come before the review has brought the vdc back.
  const isDue = (backup: VmBackup): boolean => backup.isFound === true && backup.vdc === nameDeletedVdc(vdc);
  for (const backup of listOwnBackups(tx, vm))
    if (backup.vdc === from || backup.vdc === nameDisputedVdc(vdc) || isDue(backup)) putAnyBackup(tx, { ...backup, vdc });
}

/**
 * For a VM that the state knows only from its record in a pool. A scan has filed its backups under the vdcs in their manifests, and the VM may have
 * moved since. But the record may be forged, so it gets them only if the newest manifest agrees. Otherwise neither tenant does.
 */
export function claimBackups(tx: Transaction, vm: Vm): void {
  const vdc = getVdcName(vm.definition);
  // The scan may have come before the review has brought the vdc back.
  const isInVdc = (backup: VmBackup): boolean => backup.vdc === vdc || backup.vdc === nameDeletedVdc(vdc);
  const backups = listOwnBackups(tx, vm).toSorted(compareBackups);
  for (const backup of backups.filter((one) => one.vdc !== vdc)) {
    const isVisible = backup.vdc === DEFAULT_VDC || tx.get("vdcs", backup.vdc) !== undefined;
    if (isInVdc(backup) || isInVdc(backups[0]!)) putAnyBackup(tx, { ...backup, vdc });
    // If no scan has added it, the state has seen the VM deleted in that vdc.
    else if (isVisible && backup.isFound === true) putAnyBackup(tx, { ...backup, vdc: nameDisputedVdc(backup.vdc) });
  }
}

/** Including those of the VMs whose place it has taken. */
function listOwnBackups(tx: Transaction, { id, formerIds = [] }: Vm): VmBackup[] {
  const goneIds = formerIds.filter((one) => tx.get("vms", one) === undefined && tx.get("trash", one) === undefined);
  return [id, ...goneIds].flatMap((vmId) => listAllBackups(tx, vmId)).filter(({ foreign }) => foreign !== true);
}
