/** Who owns what is read from a backup. */
import { precondition } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import type { VmBackup } from "../../model/backup/backup.ts";
import { DEFAULT_VDC, type Vm } from "../../model/vm/vm.ts";
import type { Transaction } from "../transaction.ts";

/** The backup's vdc, or the default one if that has been deleted. */
export function getRestoreVdc(tx: Transaction, { vdc }: VmBackup): string {
  return tx.get("vdcs", vdc) === undefined ? DEFAULT_VDC : vdc;
}

/** Another cluster's backup finds its VM by name, and a tenant can choose any name. */
export function requireMayReplace({ id, foreign, vdc: owner }: VmBackup, { definition }: Vm): void {
  const vdc = getVdcName(definition);
  if (foreign !== true || vdc === DEFAULT_VDC || vdc === owner) return;
  const reason = `backup ${id} is from vdc ${owner} of another cluster, but VM ${definition.name} is in vdc ${vdc}`;
  throw precondition("wrong-vdc", reason, "restore it as a new VM with `--name`");
}
