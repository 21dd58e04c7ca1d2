/** Client-side routing. Path, filter, sort order and tab are all in the URL, so that any view can be shared as a link. */
import { computed, signal } from "@preact/signals";
import { inDatacenter } from "./client/datacenter.ts";

const url = signal(new URL(location.href));

export const path = computed(() => url.value.pathname);
export const query = computed(() => url.value.searchParams);

/** The page of a VM, node, task, service or resource. */
export function objectPath({ kind, name }: { kind: string; name: string }): string {
  return `${["vm", "node", "task", "service"].includes(kind) ? `/${kind}s` : `/resources/${kind}`}/${encodeURIComponent(name)}`;
}

/** Opens `href` (`/vms/web1?tab=where`) without reloading the page. */
export function navigate(href: string, replace = false): void {
  const next = new URL(inDatacenter(href), url.value);
  if (replace) history.replaceState(null, "", next);
  else history.pushState(null, "", next);
  const moved = next.pathname !== url.value.pathname;
  url.value = next;
  if (moved) scrollTo(0, 0);
}

/** Updates query parameters without adding a history entry. Null or an empty string removes one. */
export function updateQuery(changes: Record<string, string | null>): void {
  const next = new URL(url.value);
  for (const [key, value] of Object.entries(changes)) {
    if (value === null || value === "") next.searchParams.delete(key);
    else next.searchParams.set(key, value);
  }
  navigate(next.href, true);
}

/** Routes clicks on internal links. External links, and those opened in another tab, are left to the browser. */
export function interceptLinks(): void {
  addEventListener("popstate", () => (url.value = new URL(location.href)));
  // Downloads and new tabs stay in the same datacenter too. A link that leaves it has `data-switch`.
  for (const type of ["pointerdown", "focusin", "click"]) {
    addEventListener(type, ({ target }) => {
      const link = target instanceof Element ? target.closest<HTMLAnchorElement>('a[href]:not([data-switch], [href^="#"])') : null;
      if (link?.origin === location.origin) link.setAttribute("href", inDatacenter(link.getAttribute("href")!));
    });
  }
  addEventListener("click", (event) => {
    const link = event.target instanceof Element ? event.target.closest("a") : null;
    if (link === null || event.defaultPrevented || event.button !== 0 || event.ctrlKey || event.metaKey || event.shiftKey) return;
    if (
      link.origin !== location.origin ||
      link.target !== "" ||
      link.pathname.startsWith("/v1/") ||
      link.getAttribute("href")?.startsWith("#")
    )
      return;
    event.preventDefault();
    navigate(link.href);
  });
}
