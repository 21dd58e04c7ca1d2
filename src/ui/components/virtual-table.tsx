/** A table that renders only the visible rows. All rows must have the same height. */
import { useSignal } from "@preact/signals";
import type { ComponentChildren, JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

/** Extra rows rendered above and below the viewport. */
const OVERSCAN = 8;
const INITIAL_ROWS = 32;

interface VirtualRowsProps<Item> {
  items: readonly Item[];
  /** Renders an item's `tr`, which needs a key and a 1-based `aria-rowindex`. */
  row: (item: Item, index: number) => JSX.Element;
  /** The header's `tr`. */
  head: ComponentChildren;
  label: string;
  /** The CSS class that sets the column widths, which must not depend on the rendered rows. */
  kind: string;
}

export function VirtualRows<Item>({ items, row, head, label, kind }: VirtualRowsProps<Item>): JSX.Element {
  const body = useRef<HTMLTableSectionElement>(null);
  const seen = useSignal({ from: 0, to: INITIAL_ROWS, height: 0 });
  const measure = (): void => {
    const [first] = body.current?.getElementsByClassName("line") ?? [];
    const height = first?.getBoundingClientRect().height ?? 0;
    if (body.current === null || height === 0) return;
    const above = -body.current.getBoundingClientRect().top;
    const from = Math.max(0, Math.floor(above / height) - OVERSCAN);
    const to = Math.ceil((above + innerHeight) / height) + OVERSCAN;
    if (from !== seen.value.from || to !== seen.value.to || height !== seen.value.height) seen.value = { from, to, height };
  };
  useLayoutEffect(() => {
    addEventListener("scroll", measure, { passive: true });
    addEventListener("resize", measure);
    return () => {
      removeEventListener("scroll", measure);
      removeEventListener("resize", measure);
    };
  }, []);
  useLayoutEffect(measure, [items.length]);
  const { height } = seen.value;
  const from = Math.min(seen.value.from, Math.max(0, items.length - 1));
  const to = Math.min(seen.value.to, items.length);
  return (
    <table class={`rows long ${kind}`} aria-label={label} aria-rowcount={items.length}>
      <thead>{head}</thead>
      <tbody ref={body}>
        {from > 0 && <Spacer height={from * height} />}
        {items.slice(from, to).map((item, i) => row(item, from + i))}
        {to < items.length && <Spacer height={(items.length - to) * height} />}
      </tbody>
    </table>
  );
}

function Spacer({ height }: { height: number }): JSX.Element {
  return (
    <tr class="space" aria-hidden="true">
      <td style={{ height: `${height}px` }} />
    </tr>
  );
}
