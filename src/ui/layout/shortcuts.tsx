/** Global keyboard shortcuts, and the dialog that lists them. */
import { createRef, type JSX } from "preact";
import { useLayoutEffect } from "preact/hooks";
import { visiblePages } from "../pages.tsx";
import { DetailRow } from "../components/basics.tsx";
import { navigate } from "../router.ts";
import { openSearch } from "./search.tsx";

const ROWS = "main tbody tr:not(.space, .why), main .list > li";
const FIELDS = "input:not([type=checkbox], [type=radio]), select, textarea, dialog, dialog *";

const dialog = createRef<HTMLDialogElement>();

export function showShortcuts(): void {
  dialog.current?.showModal();
}

/** Moves the real focus, so that Enter, Tab and screen readers continue from that row. Starts at the first visible row. */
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
  useLayoutEffect(() => {
    const keys: Record<string, () => void> = {
      "/": openSearch,
      "?": showShortcuts,
      f: () => document.querySelector<HTMLElement>(".filter")?.focus(),
      j: () => moveFocus(1),
      k: () => moveFocus(-1),
      x: () => document.activeElement?.closest(ROWS)?.querySelector<HTMLElement>("[type=checkbox]")?.click(),
    };
    let before = "";
    const findAction = ({ key, ctrlKey, metaKey, altKey, target }: KeyboardEvent): (() => void) | undefined => {
      const isAfterG = before === "g";
      before = "";
      if (ctrlKey || metaKey || altKey) return key === "k" && !altKey ? openSearch : undefined;
      if (target instanceof Element && target.matches(FIELDS) && target.checkVisibility())
        return target.matches(".filter") && (key === "Enter" || key === "ArrowDown") ? keys["j"] : undefined;
      const page = isAfterG ? visiblePages().find((one) => one.key === key) : undefined;
      if (page !== undefined) return () => navigate(page.path);
      before = key;
      return keys[key];
    };
    const onKey = (event: KeyboardEvent): void => {
      const action = findAction(event);
      if (action === undefined) return;
      event.preventDefault();
      action();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
  return (
    <dialog ref={dialog} aria-label="Keyboard shortcuts">
      <form method="dialog" class="stack">
        <h2>Keyboard shortcuts</h2>
        <div class="two gapped keylist">
          <dl>
            <DetailRow name="/" value="Search" />
            <DetailRow name="f" value="Filter the list" />
            <DetailRow name="j k" value="Next or previous row" />
            <DetailRow name="x" value="Select the row" />
            <DetailRow name="Enter" value="Open the row" />
            <DetailRow name="← ↑ ↓ →" value="Navigate the capacity map" />
            <DetailRow name="?" value="Show shortcuts" />
          </dl>
          <dl>{visiblePages().map(({ key, name }) => key !== undefined && <DetailRow key={key} name={`g ${key}`} value={name} />)}</dl>
        </div>
        <div class="acts">
          <button>Close</button>
        </div>
      </form>
    </dialog>
  );
}
