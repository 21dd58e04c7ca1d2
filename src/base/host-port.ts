/** Parses `host:port` and `[IPv6]:port`. It is pure, because appliers use it. */

const VALID_HOST = /^(?:\[[\da-f:.]{2,45}(?:%[\w.-]{1,15})?\]|\w[\w.-]{0,252}):/i;

/** Splits an address without validating it. The port is null if the text has none. */
export function splitHostPort(text: string): { host: string; port: number | null } {
  const [, host = text, port] = /^(\[[^\]]+\]|[^:]+)(?::(\d+))?$/.exec(text) ?? [];
  return { host: host.replace(/^\[|\]$/g, ""), port: port === undefined ? null : Number(port) };
}

/** Returns null unless the text has a valid host and port. Use it for addresses from other nodes: Node throws when it dials an invalid port. */
export function parseAddress(text: string): { host: string; port: number } | null {
  const { host, port } = splitHostPort(text);
  return VALID_HOST.test(text) && port !== null && port >= 1 && port <= 65_535 ? { host, port } : null;
}
