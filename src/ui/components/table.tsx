/** A table for a list from the API, with loading and error states, paging, and a filter when it is long. */
import { useSignal } from "@preact/signals";
import type { ComponentChildren, JSX } from "preact";
import type { ApiError } from "../client/api.ts";
import { formatTime } from "../format/text.ts";
import { query } from "../router.ts";
import { Skeleton, ErrorMessage } from "./basics.tsx";
import { Filter, filter, matches } from "./filter.tsx";
import { SortHeader, type SortOrder } from "./sort-header.tsx";

/** Rows shown at first, and added by each click on "Show more". */
const PAGE_SIZE = 100;
export const FILTER_THRESHOLD = 10;

/** `name` identifies the column in the URL. */
type SortKey<Row> = readonly [name: string, value: (row: Row) => number];

/** `kind` holds CSS classes: `n` for numbers, `lo` to hide the column on phones, `text` to let it wrap (with `words`, only at spaces). */
export type Column<Row> = readonly [head: string, cell: (row: Row) => ComponentChildren, kind?: string, sortKey?: SortKey<Row>];

interface TableProps<Row> {
  /** Undefined while loading. */
  rows: readonly Row[] | undefined;
  error?: ApiError | null;
  rowKey: (row: Row) => string;
  /** If some have a sort key, the rows are sorted by the one that the URL names, or else by the first, largest first. */
  columns: readonly Column<Row>[];
  actions?: (row: Row) => ComponentChildren;
  /** The strings that the filter searches. Without it, the table has no filter. */
  searchTerms?: (row: Row) => readonly string[];
}

export function Table<Row>({ rows, error = null, rowKey, columns, actions, searchTerms }: TableProps<Row>): JSX.Element | null {
  const limit = useSignal(PAGE_SIZE);
  if (rows === undefined) return error === null ? <Skeleton /> : <ErrorMessage what="Could not load the list." error={error} />;
  if (rows.length === 0) return null;
  const { sorted, order } = sortRows(rows, columns);
  const found = searchTerms === undefined ? sorted : sorted.filter((row) => matches(searchTerms(row)));
  return (
    <div class="stack">
      {searchTerms !== undefined && (rows.length >= FILTER_THRESHOLD || filter.value !== "") && <Filter />}
      <table class="listed" hidden={found.length === 0}>
        <thead>
          <tr>
            {columns.map(([head, , kind, sortKey]) =>
              sortKey === undefined ? (
                <th key={head} class={kind}>
                  {head}
                </th>
              ) : (
                <SortHeader key={head} column={sortKey[0]} text={head} order={order} kind={kind} />
              ),
            )}
            {actions !== undefined && <td />}
          </tr>
        </thead>
        <tbody>
          {found.slice(0, limit.value).map((row) => (
            <tr key={rowKey(row)}>
              {columns.map(([head, cell, kind]) => (
                <td key={head} class={kind}>
                  {cell(row)}
                </td>
              ))}
              {actions !== undefined && (
                <td>
                  <div class="acts">{actions(row)}</div>
                </td>
              )}
            </tr>
          ))}
        </tbody>
      </table>
      {found.length === 0 && <p>Nothing matches this filter.</p>}
      {found.length > limit.value && (
        <div class="acts">
          <button type="button" onClick={() => (limit.value += PAGE_SIZE)}>
            Show more
          </button>
          <span class="soft">
            {limit.value} of {found.length}
          </span>
        </div>
      )}
    </div>
  );
}

function sortRows<Row>(rows: readonly Row[], columns: readonly Column<Row>[]): { sorted: readonly Row[]; order: SortOrder } {
  const keys = columns.flatMap(([, , , sortKey]) => (sortKey === undefined ? [] : [sortKey]));
  if (keys.length === 0) return { sorted: rows, order: { column: "", down: false } };
  const text = query.value.get("order");
  const [column, value] = keys.find(([name]) => text === name || text === `-${name}`) ?? keys[0]!;
  const down = text !== column;
  return { sorted: rows.toSorted((a, b) => (down ? value(b) - value(a) : value(a) - value(b))), order: { column, down } };
}

export function Timestamp({ ms }: { ms: number }): JSX.Element {
  return <time title={new Date(ms).toLocaleString()}>{formatTime(ms)}</time>;
}
