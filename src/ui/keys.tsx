/** The keys that work on every page, and their list, which `?` shows. */
import type { JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { ownPages, type Page } from "./pages.tsx";
import { Pair } from "./parts/basics.tsx";
import { go } from "./place.ts";
import { openSearch } from "./search.tsx";

const ROWS = "main tbody tr:not(.space, .why), main .list > li";
const FIELDS = "input:not([type=checkbox], [type=radio]), select, textarea, dialog, dialog *";

/** By the key after `g`: the first page that begins with this letter. */
function places(): Map<string, Page> {
  const all = Map.groupBy(ownPages(), ({ name }) => name.charAt(0).toLowerCase());
  return new Map([...all].flatMap(([letter, [page]]) => (page === undefined ? [] : [[letter, page]])));
}

/** Moves the focus, so that Enter, Tab and screen readers go on from that row. It begins with the first row that can be seen. */
function walk(step: 1 | -1): void {
  const rows = [...document.querySelectorAll<HTMLElement>(ROWS)];
  const at = rows.findIndex((row) => row.contains(document.activeElement));
  const row = at < 0 ? rows.find((one) => one.getBoundingClientRect().top > 0) : rows[at + step];
  if (row === undefined) return;
  const link = row.querySelector("a");
  if (link === null) row.tabIndex = -1;
  (link ?? row).focus({ preventScroll: true });
  row.scrollIntoView({ block: "nearest" });
}

export function Keys(): JSX.Element {
  const list = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const keys: Record<string, () => void> = {
      "/": openSearch,
      "?": () => list.current?.showModal(),
      f: () => document.querySelector<HTMLElement>(".filter")?.focus(),
      j: () => walk(1),
      k: () => walk(-1),
      x: () => document.activeElement?.closest(ROWS)?.querySelector<HTMLElement>("[type=checkbox]")?.click(),
    };
    let before = "";
    const actionOf = ({ key, ctrlKey, metaKey, altKey, target }: KeyboardEvent): (() => void) | undefined => {
      const isAfterG = before === "g";
      before = "";
      if (ctrlKey || metaKey || altKey) return key === "k" && !altKey ? openSearch : undefined;
      if (target instanceof Element && target.matches(FIELDS) && target.checkVisibility())
        return target.matches(".filter") && (key === "Enter" || key === "ArrowDown") ? keys["j"] : undefined;
      const place = isAfterG ? places().get(key) : undefined;
      if (place !== undefined) return () => go(place.path);
      before = key;
      return keys[key];
    };
    const onKey = (event: KeyboardEvent): void => {
      const action = actionOf(event);
      if (action === undefined) return;
      event.preventDefault();
      action();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
  return (
    <dialog ref={list} aria-label="Keys">
      <form method="dialog" class="stack">
        <h2>Keys</h2>
        <div class="two gapped keylist">
          <dl>
            <Pair name="/" value="search everything" />
            <Pair name="f" value="filter this list" />
            <Pair name="j k" value="next row, row before" />
            <Pair name="x" value="choose the row" />
            <Pair name="Enter" value="open it" />
            <Pair name="← ↑ ↓ →" value="move in a map" />
            <Pair name="?" value="this list" />
          </dl>
          <dl>
            {[...places()].map(([letter, { name }]) => (
              <Pair key={letter} name={`g ${letter}`} value={name} />
            ))}
          </dl>
        </div>
        <div class="acts">
          <button>Close</button>
        </div>
      </form>
    </dialog>
  );
}
