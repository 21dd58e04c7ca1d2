/** Roving tabindex: a group of links is one tab stop, and the arrow keys move within it. */
import type { RefObject } from "preact";
import { useLayoutEffect } from "preact/hooks";

/** Left and right go to the next link, up and down to the nearest one above or below, Home and End to the first and the last. */
export function useArrowKeys(area: RefObject<HTMLElement | null>): void {
  // Runs after every render, because the links may have changed.
  useLayoutEffect(() => {
    const links = findLinks(area);
    const stop = links.find((link) => link === document.activeElement) ?? links.find((link) => link.tabIndex === 0) ?? links[0];
    for (const link of links) link.tabIndex = link === stop ? 0 : -1;
  });
  useLayoutEffect(() => {
    const onKey = (event: KeyboardEvent): void => {
      const from = event.target;
      if (!(from instanceof HTMLAnchorElement) || event.ctrlKey || event.metaKey || event.altKey || event.shiftKey) return;
      const to = nextLink(event.key, from, findLinks(area));
      if (to === undefined) return;
      event.preventDefault();
      from.tabIndex = -1;
      to.tabIndex = 0;
      to.focus();
    };
    const { current } = area;
    current?.addEventListener("keydown", onKey);
    return () => current?.removeEventListener("keydown", onKey);
  }, []);
}

function findLinks({ current }: RefObject<HTMLElement | null>): HTMLAnchorElement[] {
  return [...(current?.querySelectorAll("a") ?? [])];
}

function nextLink(key: string, from: HTMLAnchorElement, links: readonly HTMLAnchorElement[]): HTMLAnchorElement | undefined {
  switch (key) {
    case "Home":
      return links[0];
    case "End":
      return links.at(-1);
    case "ArrowLeft":
      return links[links.indexOf(from) - 1];
    case "ArrowRight":
      return links[links.indexOf(from) + 1];
    case "ArrowUp":
      return nearest(from, links, -1);
    case "ArrowDown":
      return nearest(from, links, 1);
    default:
      return undefined;
  }
}

/** Links whose vertical centers are this close count as one row. */
const ROW_TOLERANCE_PX = 4;

function nearest(from: Element, links: readonly HTMLAnchorElement[], direction: 1 | -1): HTMLAnchorElement | undefined {
  const at = from.getBoundingClientRect();
  const others = links
    .map((link) => ({ link, box: link.getBoundingClientRect() }))
    .map(({ link, box }) => ({ link, down: direction * (centerY(box) - centerY(at)), aside: Math.abs(box.left - at.left) }))
    .filter(({ down }) => down > ROW_TOLERANCE_PX);
  const next = Math.min(...others.map(({ down }) => down));
  return others.filter(({ down }) => down < next + ROW_TOLERANCE_PX).toSorted((a, b) => a.aside - b.aside)[0]?.link;
}

function centerY({ top, bottom }: DOMRect): number {
  return (top + bottom) / 2;
}
