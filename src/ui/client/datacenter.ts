/** With `datacenter=NAME` in its URL, the whole web UI shows another datacenter, and the serving node forwards its requests (src/web/datacenter.ts). */

const DATACENTER_PARAM = "datacenter";

/** Empty for this cluster. Switching loads the page again, so that no state of one datacenter is used in another. */
export const datacenter = (new URLSearchParams(globalThis.location?.search).get(DATACENTER_PARAM) ?? "").replaceAll(/[^\w.-]/g, "_");

/**
 * Addresses a URL of this origin to a datacenter. It is parsed first, so no text from another datacenter, such as an ID with `../` or `#`, can
 * turn it into a request to this cluster.
 */
export function inDatacenter(href: string, name = datacenter): string {
  if (name === "") return href;
  const url = new URL(href, location.href);
  url.searchParams.set(DATACENTER_PARAM, name);
  return url.href;
}
