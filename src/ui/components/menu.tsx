/** A button that opens a list of actions. It is a native popover, so the browser handles Escape, outside clicks and focus return. */
import { useSignal } from "@preact/signals";
import type { ComponentChildren, JSX } from "preact";
import { useId, useRef } from "preact/hooks";

/** Distance from the button and from the edges of the window. */
const GAP_PX = 4;

interface MenuProps {
  /** The button's text. */
  label: ComponentChildren;
  /** Tells several menus apart for screen readers: "Actions for web1". */
  subject?: string;
  kind?: "plain";
  /** Buttons (`Action`, `FormButton`) and links, optionally separated by `<hr />`. A menu without any is hidden. */
  children: ComponentChildren;
}

export function Menu({ label, subject, kind, children }: MenuProps): JSX.Element {
  const id = useId();
  const trigger = useRef<HTMLButtonElement>(null);
  const list = useRef<HTMLDivElement>(null);
  const isOpen = useSignal(false);
  const open = (): void => {
    if (trigger.current === null || list.current === null) return;
    // Safari does not focus a clicked button, and the popover returns the focus to whatever had it.
    trigger.current.focus();
    list.current.showPopover();
    positionList(list.current, trigger.current);
    findItems(list.current)[0]?.focus({ preventScroll: true });
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    if (!list.current?.matches(":popover-open")) return;
    const items = findItems(list.current);
    const at = items.findIndex((item) => item === document.activeElement);
    const next = { ArrowDown: at + 1, ArrowUp: Math.max(at, 0) - 1, Home: 0, End: -1 }[event.key];
    if (next === undefined) return;
    event.preventDefault();
    items.at(next % items.length)?.focus();
  };
  return (
    <div
      class="menu"
      onKeyDown={onKeyDown}
      onFocusOut={({ currentTarget, relatedTarget }) => {
        if (relatedTarget instanceof Node && !currentTarget.contains(relatedTarget)) list.current?.hidePopover();
      }}
    >
      <button
        ref={trigger}
        type="button"
        class={kind}
        popovertarget={id}
        aria-expanded={isOpen.value}
        onClick={(event) => {
          if (list.current?.matches(":popover-open")) return;
          // Opening it here lets it be positioned before it is painted.
          event.preventDefault();
          open();
        }}
      >
        <span class="clip">
          {label}
          {subject !== undefined && <span class="hear"> for {subject}</span>}
        </span>
      </button>
      <div
        ref={list}
        id={id}
        popover="auto"
        onToggle={({ currentTarget }) => (isOpen.value = currentTarget.matches(":popover-open"))}
        // Close before the item's own handler runs, so that a dialog it opens returns the focus to the menu button.
        onClickCapture={({ target, currentTarget }) => {
          if (target instanceof Element && target.closest("a, button:not([aria-disabled])") !== null) currentTarget.hidePopover();
        }}
      >
        {children}
      </div>
    </div>
  );
}

function findItems(list: HTMLElement): HTMLElement[] {
  return [...list.querySelectorAll<HTMLElement>("a, button")];
}

/** Right-aligns the list below the button, or above it if it only fits there. */
function positionList(list: HTMLElement, trigger: HTMLElement): void {
  const { top, right, bottom } = trigger.getBoundingClientRect();
  const height = list.offsetHeight + GAP_PX;
  const opensUp = bottom + height > innerHeight && top > height;
  list.style.top = `${scrollY + (opensUp ? top - height : bottom + GAP_PX)}px`;
  list.style.left = `${scrollX + Math.max(GAP_PX, right - list.offsetWidth)}px`;
}
