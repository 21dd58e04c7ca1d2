/** The command palette (`/` or Ctrl-K). ../search/sources.ts lists what it finds. */
import { signal } from "@preact/signals";
import { createRef, type JSX } from "preact";
import { useEffect, useLayoutEffect } from "preact/hooks";
import { runInBackground } from "../../base/failures.ts";
import { cluster } from "../client/store.ts";
import { showForm } from "../components/form/button.tsx";
import { formatNames } from "../format/text.ts";
import { navigate } from "../router.ts";
import {
  failedSources,
  isSearching,
  loadSources,
  type Row,
  rows,
  searchText,
  setSearchText,
  startSearch,
  waitForSearch,
} from "../search/results.ts";

const dialog = createRef<HTMLDialogElement>();
const input = createRef<HTMLInputElement>();
const isOpen = signal(false);
const activeIndex = signal(0);

export function openSearch(): void {
  startSearch();
  activeIndex.value = 0;
  isOpen.value = true;
  // Open synchronously, or a fast typist would lose the first letters.
  dialog.current?.showModal();
}

function choose(row: Row): void {
  if ("expand" in row) {
    input.current?.focus();
    return row.expand();
  }
  dialog.current?.close();
  if (row.href.startsWith("/docs/")) return void open(row.href);
  navigate(row.href);
  if (row.form !== undefined) runInBackground("opening a form", showForm(row.form));
}

async function chooseActive(): Promise<void> {
  if (rows.value.length === 0) await waitForSearch();
  const row = rows.value[activeIndex.value];
  if (row !== undefined && isOpen.value) choose(row);
}

function moveActive(event: KeyboardEvent): void {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (step === undefined) return;
  event.preventDefault();
  activeIndex.value = Math.max(0, Math.min(rows.value.length - 1, activeIndex.value + step));
}

export function Search(): JSX.Element {
  // The serving node may be down by the time the search opens.
  useEffect(() => void loadSources(), []);
  return (
    <dialog ref={dialog} aria-label="Search" onClose={(event) => (isOpen.value = event.currentTarget.open)}>
      <form
        class="stack"
        onSubmit={(event) => {
          event.preventDefault();
          runInBackground("searching", chooseActive());
        }}
      >
        <div class="field">
          <input
            ref={input}
            type="search"
            aria-label={`Search ${cluster.value?.name ?? ""}`}
            placeholder="Search names, addresses, labels, actions, settings and docs"
            value={searchText.value}
            onKeyDown={moveActive}
            onInput={(event) => {
              setSearchText(event.currentTarget.value);
              activeIndex.value = 0;
            }}
          />
        </div>
        {isOpen.value && <Results />}
        <p class="small lo">Press ? on any page to see the keyboard shortcuts.</p>
      </form>
    </dialog>
  );
}

function Results(): JSX.Element {
  useLayoutEffect(() => void dialog.current?.querySelector(".at")?.scrollIntoView({ block: "nearest" }), [activeIndex.value]);
  return (
    <>
      <table class="rows">
        <tbody>
          {rows.value.map((row, i) => (
            <ResultRow key={i} row={row} isActive={i === activeIndex.value} />
          ))}
        </tbody>
      </table>
      <p class="soft" role="status">
        {isSearching.value ? "Searching..." : rows.value.length === 0 && "No results."}
        {failedSources.value.length > 0 && ` Could not search ${formatNames(failedSources.value)}.`}
      </p>
    </>
  );
}

function ResultRow({ row, isActive }: { row: Row; isActive: boolean }): JSX.Element {
  const hit = "expand" in row ? null : row;
  const onClick = (event: MouseEvent): void => {
    if (hit !== null && (event.ctrlKey || event.metaKey || event.shiftKey)) return;
    event.preventDefault();
    choose(row);
  };
  return (
    <tr class={isActive ? "at" : undefined}>
      <td class="text">
        <a class={hit === null ? "soft" : undefined} href={hit?.href ?? "#more"} onClick={onClick}>
          {row.name}
        </a>{" "}
        <span class="soft">{hit?.alias}</span>
      </td>
      <td class="soft">{hit?.kind}</td>
      <td class="n lo">{isActive && <kbd>Enter</kbd>}</td>
    </tr>
  );
}
