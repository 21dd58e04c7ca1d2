/** Which page is open. The address says all of it: path, filter, order and tab, so that a link shows another person the same. */
import { computed, signal } from "@preact/signals";

const url = signal(new URL(location.href));

export const path = computed(() => url.value.pathname);
export const query = computed(() => url.value.searchParams);

/** Opens `href` (`/vms/web1?tab=where`) without loading the page anew. */
export function navigate(href: string, replace = false): void {
  const next = new URL(href, url.value);
  if (replace) history.replaceState(null, "", next);
  else history.pushState(null, "", next);
  const moved = next.pathname !== url.value.pathname;
  url.value = next;
  if (moved) scrollTo(0, 0);
}

/** Changes single parameters of the address in place; null or an empty text removes one. */
export function updateQuery(changes: Record<string, string | null>): void {
  const next = new URL(url.value);
  for (const [key, value] of Object.entries(changes)) {
    if (value === null || value === "") next.searchParams.delete(key);
    else next.searchParams.set(key, value);
  }
  navigate(next.href, true);
}

/** Links of this page change the address only; all others, and those opened in another tab, are left to the browser. */
export function interceptLinks(): void {
  addEventListener("popstate", () => (url.value = new URL(location.href)));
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
