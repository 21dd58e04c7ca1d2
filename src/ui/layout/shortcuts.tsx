/** The keys that work on every page, and their list, which `?` shows. */
import type { JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { visiblePages, type Page } from "../pages.tsx";
import { DetailRow } from "../components/basics.tsx";
import { navigate } from "../router.ts";
import { openSearch } from "./search.tsx";

const ROWS = "main tbody tr:not(.space, .why), main .list > li";
const FIELDS = "input:not([type=checkbox], [type=radio]), select, textarea, dialog, dialog *";

/** By the key after `g`: the first page that begins with this letter. */
function pagesByKey(): Map<string, Page> {
  const all = Map.groupBy(visiblePages(), ({ name }) => name.charAt(0).toLowerCase());
  return new Map([...all].flatMap(([letter, [page]]) => (page === undefined ? [] : [[letter, page]])));
}

/** Moves the focus, so that Enter, Tab and screen readers go on from that row. It begins with the first row that can be seen. */
function moveFocus(step: 1 | -1): void {
  const rows = [...document.querySelectorAll<HTMLElement>(ROWS)];
  const at = rows.findIndex((row) => row.contains(document.activeElement));
  const row = at < 0 ? rows.find((one) => one.getBoundingClientRect().top > 0) : rows[at + step];
  if (row === undefined) return;
  const link = row.querySelector("a");
  if (link === null) row.tabIndex = -1;
  (link ?? row).focus({ preventScroll: true });
  row.scrollIntoView({ block: "nearest" });
}

export function KeyboardShortcuts(): JSX.Element {
  const list = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const keys: Record<string, () => void> = {
      "/": openSearch,
      "?": () => list.current?.showModal(),
      f: () => document.querySelector<HTMLElement>(".filter")?.focus(),
      j: () => moveFocus(1),
      k: () => moveFocus(-1),
      x: () => document.activeElement?.closest(ROWS)?.querySelector<HTMLElement>("[type=checkbox]")?.click(),
    };
    let before = "";
    const actionOf = ({ key, ctrlKey, metaKey, altKey, target }: KeyboardEvent): (() => void) | undefined => {
      const isAfterG = before === "g";
      before = "";
      if (ctrlKey || metaKey || altKey) return key === "k" && !altKey ? openSearch : undefined;
      if (target instanceof Element && target.matches(FIELDS) && target.checkVisibility())
        return target.matches(".filter") && (key === "Enter" || key === "ArrowDown") ? keys["j"] : undefined;
      const place = isAfterG ? pagesByKey().get(key) : undefined;
      if (place !== undefined) return () => navigate(place.path);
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
            <DetailRow name="/" value="search everything" />
            <DetailRow name="f" value="filter this list" />
            <DetailRow name="j k" value="next row, row before" />
            <DetailRow name="x" value="choose the row" />
            <DetailRow name="Enter" value="open it" />
            <DetailRow name="← ↑ ↓ →" value="move in a map" />
            <DetailRow name="?" value="this list" />
          </dl>
          <dl>
            {[...pagesByKey()].map(([letter, { name }]) => (
              <DetailRow key={letter} name={`g ${letter}`} value={name} />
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
