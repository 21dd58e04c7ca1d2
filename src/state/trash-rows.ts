/** Deleted VMs, with what is kept beside their rows so that nobody has to look through all of them. */
import { definitionBytes } from "../model/definition.ts";
import type { TrashedVm } from "../model/storage/trash.ts";
import { UsageByVdc } from "../model/vdc.ts";
import { Table } from "./table.ts";

export class TrashRows extends Table<TrashedVm> {
  /** What they take, by vdc. */
  readonly used = new UsageByVdc();
  /** Of all definitions. */
  definitionsBytes = 0;

  override write(key: string, row: TrashedVm | null): void {
    const before = this.get(key) ?? null;
    this.used.replaceTrashed(before, row);
    this.definitionsBytes += definitionBytes(row?.vm.definition) - definitionBytes(before?.vm.definition);
    super.write(key, row);
  }
}
