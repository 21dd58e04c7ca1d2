/** A list that was read from the API, as a table: grey lines until it is there, and a filter when it is long. */
import { useSignal } from "@preact/signals";
import type { ComponentChildren, JSX } from "preact";
import type { ApiError } from "../client/api.ts";
import { formatTime } from "../format/text.ts";
import { Skeleton, ErrorMessage } from "./basics.tsx";
import { Filter, filter, matches } from "./filter.tsx";

/** So many rows are drawn at first, and so many more at each click. */
const PAGE_SIZE = 100;
const FILTER_THRESHOLD = 10;

interface TableProps<Row> {
  /** undefined: not read yet. */
  rows: readonly Row[] | undefined;
  error?: ApiError | null;
  rowKey: (row: Row) => string;
  /** `kind` has classes: `n` for numbers, `lo` for what a phone leaves out, `text` for what may have several lines. */
  columns: readonly (readonly [head: string, cell: (row: Row) => ComponentChildren, kind?: string])[];
  actions?: (row: Row) => ComponentChildren;
  /** The texts in which the filter looks. Absent: there is none. */
  searchTerms?: (row: Row) => readonly string[];
}

export function Table<Row>({ rows, error = null, rowKey, columns, actions, searchTerms }: TableProps<Row>): JSX.Element | null {
  const limit = useSignal(PAGE_SIZE);
  if (rows === undefined) return error === null ? <Skeleton /> : <ErrorMessage what="The list could not be read." error={error} />;
  if (rows.length === 0) return null;
  const found = searchTerms === undefined ? rows : rows.filter((row) => matches(searchTerms(row)));
  return (
    <div class="stack">
      {searchTerms !== undefined && (rows.length >= FILTER_THRESHOLD || filter.value !== "") && <Filter />}
      <table class="listed" hidden={found.length === 0}>
        <thead>
          <tr>
            {columns.map(([head, , kind]) => (
              <th key={head} class={kind}>
                {head}
              </th>
            ))}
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

export function Timestamp({ ms }: { ms: number }): JSX.Element {
  return <time title={new Date(ms).toLocaleString()}>{formatTime(ms)}</time>;
}
