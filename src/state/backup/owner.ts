/** Who owns what is read from a backup. */
import type { VmBackup } from "../../model/backup/backup.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";
import type { Transaction } from "../transaction.ts";

/** The backup's vdc, or the default one if that has been deleted. */
export function getRestoreVdc(tx: Transaction, { vdc }: VmBackup): string {
  return tx.get("vdcs", vdc) === undefined ? DEFAULT_VDC : vdc;
}
