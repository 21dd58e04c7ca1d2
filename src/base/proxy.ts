/** The host's outbound proxy, from `https_proxy`, `http_proxy` and `no_proxy` (docs/how-to/install.md#proxy). */
import type { ProxyEnv } from "node:http";
import { isIP, isIPv4 } from "node:net";

/**
 * `outbound`: the server may be outside the site, so the host's proxy settings apply.
 * `direct`: it is one of the site's own devices. A proxy must neither see its credentials, nor be needed to reach it.
 */
export type Route = "outbound" | "direct";

/** The `proxyEnv` of an agent. Node reads these variables more narrowly than curl and lego do, so they are rewritten to mean the same. */
export function getProxyEnv(route: Route, env: NodeJS.ProcessEnv = process.env): ProxyEnv {
  if (route === "direct") return {};
  const read = (name: string): string => env[name] || env[name.toUpperCase()] || "";
  const withScheme = (proxy: string): string => (proxy === "" || proxy.includes("://") ? proxy : `http://${proxy}`);
  const exceptions = read("no_proxy").match(/[^\s,]+/g) ?? [];
  return {
    http_proxy: withScheme(read("http_proxy")),
    https_proxy: withScheme(read("https_proxy")),
    no_proxy: exceptions.map(toNodeException).join(),
  };
}

/** Node knows ranges instead of CIDR blocks, and includes subdomains only after a leading dot. */
function toNodeException(entry: string): string {
  const [address = "", prefix = ""] = entry.split("/");
  if (isIPv4(address) && /^(?:[12]?\d|3[0-2])$/.test(prefix)) {
    const octets = address.split(".").map(Number);
    const hostBits = octets.map((_, i) => 0xff >> Math.min(8, Math.max(0, Number(prefix) - 8 * i)));
    const first = octets.map((octet, i) => octet & ~hostBits[i]!);
    return `${first.join(".")}-${first.map((octet, i) => octet | hostBits[i]!).join(".")}`;
  }
  return isIP(entry) === 0 && /^\w[\w.-]*$/.test(entry) ? `.${entry}` : entry;
}
