/** The names of volumes, which are unique within a vdc. */
import { holdsName } from "../../model/volume/volume.ts";
import type { Transaction } from "../transaction.ts";

export function isNameTaken(tx: Transaction, vdc: string, name: string): boolean {
  return tx.find("volumes", "byName", name).some((volume) => volume.vdc === vdc && holdsName(volume));
}
