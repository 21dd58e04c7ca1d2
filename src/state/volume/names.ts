/** The names of volumes, which are unique within a vdc. */
import { holdsName } from "../../model/volume/volume.ts";
import type { Transaction } from "../transaction.ts";

export function isNameTaken(tx: Transaction, vdc: string, name: string): boolean {
  return tx.rows("volumes", (volume) => volume.name === name && volume.vdc === vdc && holdsName(volume)).length > 0;
}
