/** Names of the bridges that nodes make for virtual networks. */

/** @param number the network's own */
export function networkBridgeName({ number }: { number: number }): string {
  return `roost${number}`;
}

/** Whoever got onto such a bridge without its network could send by others' addresses. */
export function isNetworkBridge(bridge: string): boolean {
  return /^roost\d+$/.test(bridge);
}

/** Linux: IFNAMSIZ is 16, with the closing zero. */
export function isBridgeName(name: string): boolean {
  return /^[A-Za-z0-9_.-]{1,15}$/.test(name) && !/^\.+$/.test(name);
}
