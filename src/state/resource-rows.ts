/** The table of a declared resource kind. */
import { UsageByVdc } from "../model/access/vdc.ts";
import { apiNames, getResourceVdc, type ResourceKind, type ResourceRow } from "../model/resource.ts";
import { Table } from "./table.ts";

export class ResourceTableRows<Row extends ResourceRow = ResourceRow> extends Table<Row> {
  /** Usage by vdc. */
  readonly used = new UsageByVdc();
  readonly #kind: ResourceKind;

  constructor(kind: ResourceKind) {
    super(({ name }) => name);
    this.#kind = kind;
  }

  /** Adds to `usage` what this write would change. */
  count(usage: UsageByVdc, key: string, row: Row | null): void {
    const toVdc = (one: Row | null | undefined): string | null => (one ? getResourceVdc(this.#kind, one) : null);
    usage.replaceResource(apiNames(this.#kind).table, toVdc(this.get(key)), toVdc(row));
  }

  override write(key: string, row: Row | null): void {
    this.count(this.used, key, row);
    super.write(key, row);
  }
}
