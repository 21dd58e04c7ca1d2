/** A column header that sorts its table. The order is in the URL: `order=memory`, or `order=-memory` for the largest first. */
import type { JSX } from "preact";
import { updateQuery } from "../router.ts";

export interface SortOrder {
  column: string;
  down: boolean;
}

interface SortHeaderProps<Order extends SortOrder> {
  column: Order["column"];
  text: string;
  order: Order;
  /** CSS classes. A column of numbers (`n`) begins with the largest. */
  kind?: string | undefined;
}

export function SortHeader<Order extends SortOrder>({ column, text, order, kind = "" }: SortHeaderProps<Order>): JSX.Element {
  const isThis = order.column === column;
  const goesDown = isThis ? !order.down : kind.split(" ").includes("n");
  return (
    <th class={`${column} ${kind}`} aria-sort={isThis ? (order.down ? "descending" : "ascending") : undefined}>
      <button type="button" onClick={() => updateQuery({ order: goesDown ? `-${column}` : column })}>
        {text}
        {isThis ? (order.down ? " ↓" : " ↑") : ""}
      </button>
    </th>
  );
}
