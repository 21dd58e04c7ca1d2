/** Where a node listens, and where others reach it. Other nodes use the port after the API's. */
import { isIPv6 } from "node:net";
import { invalid } from "../../base/errors.ts";
import { isWildcard, joinHostPort, parseAddress, splitListen } from "../../base/host-port.ts";
import type { Identity } from "./identity.ts";

/** Each is host:port. */
export type Addresses = Pick<Identity, "apiListen" | "peerListen" | "apiAddress" | "peerAddress">;

export function resolveAddresses(listen: { host: string; port: number }, advertise: { host: string; port: number }): Addresses {
  return {
    apiListen: joinHostPort(listen.host, listen.port),
    peerListen: joinHostPort(listen.host, listen.port + 1),
    apiAddress: joinHostPort(advertise.host, advertise.port),
    peerAddress: joinHostPort(advertise.host, advertise.port + 1),
  };
}

/**
 * Returns a node's addresses after a readdress. It listens on the new address if it listened on the old one. A node that listens on a
 * wildcard address, or is behind NAT, keeps doing so.
 * @param text host, or host:port; without a port, the node keeps its current one.
 * @throws RoostError `invalid` on field `address`.
 */
export function withNewAddress(now: Addresses, text: string): Addresses {
  const was = splitListen(now.apiAddress);
  const listened = splitListen(now.apiListen);
  const to = isIPv6(text) ? { host: text, port: was.port } : (parseAddress(text) ?? parseAddress(`${text}:${was.port}`));
  // The next port must exist, too: other nodes use it.
  if (to === null || to.port === 65_535 || isWildcard(to.host))
    throw invalid("address", `expected an address that other nodes can reach, with an optional port, not ${JSON.stringify(text)}`);
  const host = listened.host === was.host ? to.host : listened.host;
  const port = listened.port === was.port ? to.port : listened.port;
  return resolveAddresses({ host, port }, to);
}
