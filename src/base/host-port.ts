/** Validation of network addresses that come from other nodes. It is pure, because appliers use it. */

const HOST_PORT = /^(?:\[[\da-f:.]{2,45}(?:%[\w.-]{1,15})?\]|\w[\w.-]{0,252}):(\d{1,5})$/i;

/** Returns whether this is `host:port` or `[IPv6]:port` with a valid port. Node throws synchronously when it dials a port out of range. */
export function isDialable(address: string): boolean {
  const port = Number(HOST_PORT.exec(address)?.[1]);
  return port >= 1 && port <= 65_535;
}
