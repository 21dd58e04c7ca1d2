/** A list that was read from the API, as a table: grey lines until it is there, and a filter when it is long. */
import { useSignal } from "@preact/signals";
import type { ComponentChildren, JSX } from "preact";
import type { Refusal } from "../api.ts";
import { moment } from "../text.ts";
import { Ghost, Refused } from "./basics.tsx";
import { Filter, filter, matches } from "./filter.tsx";

/** So many rows are drawn at first, and so many more at each click. */
const ROWS = 100;
const FILTERED_FROM = 10;

interface TableProps<Row> {
  /** undefined: not read yet. */
  rows: readonly Row[] | undefined;
  refusal?: Refusal | null;
  keyOf: (row: Row) => string;
  /** `kind` has classes: `n` for numbers, `lo` for what a phone leaves out, `text` for what may have several lines. */
  columns: readonly (readonly [head: string, cell: (row: Row) => ComponentChildren, kind?: string])[];
  actions?: (row: Row) => ComponentChildren;
  /** The texts in which the filter looks. Absent: there is none. */
  textsOf?: (row: Row) => readonly string[];
}

export function Table<Row>({ rows, refusal = null, keyOf, columns, actions, textsOf }: TableProps<Row>): JSX.Element | null {
  const most = useSignal(ROWS);
  if (rows === undefined) return refusal === null ? <Ghost /> : <Refused what="The list could not be read." refusal={refusal} />;
  if (rows.length === 0) return null;
  const found = textsOf === undefined ? rows : rows.filter((row) => matches(textsOf(row)));
  return (
    <div class="stack">
      {textsOf !== undefined && (rows.length >= FILTERED_FROM || filter.value !== "") && <Filter />}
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
          {found.slice(0, most.value).map((row) => (
            <tr key={keyOf(row)}>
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
      {found.length > most.value && (
        <div class="acts">
          <button type="button" onClick={() => (most.value += ROWS)}>
            Show more
          </button>
          <span class="soft">
            {most.value} of {found.length}
          </span>
        </div>
      )}
    </div>
  );
}

export function When({ ms }: { ms: number }): JSX.Element {
  return <time title={new Date(ms).toLocaleString()}>{moment(ms)}</time>;
}
