/** The machines that guests must not reach by default. NAT gives a guest its node's address, which these machines trust. Pure. */
import type { SettingKey } from "../settings.ts";
import type { PoolMount } from "../storage/mount.ts";
import type { View } from "../view.ts";

/** The setting that holds the exceptions for each group. */
export const ALLOW_SETTINGS = {
  nodes: "network.allowToNodes",
  poolServers: "network.allowToPoolServers",
  powerDevices: "network.allowToPowerDevices",
} as const satisfies Record<string, SettingKey>;

export type InfrastructureGroup = keyof typeof ALLOW_SETTINGS;

/** A node reports at most this many of its host's addresses. */
export const MAX_NODE_ADDRESSES = 64;

/** Options of pool drivers, mounts and fence agents that name a server. */
const SERVER_OPTION = /^(?:ip|ipaddr|addr|mountaddr|mon_addr|address|url|hosts?|hostname|servers?|portals?|monitors?)$/;

/** Returns each group's IPv4 addresses and host names, sorted. Nodes report some of them, so anything that is not a host is left out. */
export function listInfrastructureHosts(view: View): Record<InfrastructureGroup, string[]> {
  const nodes = [...view.nodes.values()].filter(({ state }) => state !== "removed");
  const mounts = nodes.flatMap(({ info }) => info?.pools.flatMap(({ mount }) => mount ?? []) ?? []);
  const devices = [...(view.fencing?.values() ?? [])].flatMap((fencing) => fencing.devices);
  return {
    nodes: extractHosts(
      nodes.flatMap(({ apiAddress, peerAddress, info }) => [
        apiAddress,
        peerAddress,
        ...(info?.addresses ?? []).slice(0, MAX_NODE_ADDRESSES),
      ]),
    ),
    poolServers: extractHosts([
      ...mounts.flatMap(listMountServers),
      ...[...view.pools.values()].flatMap(({ settings = {} }) => listServerOptions(Object.entries(settings))),
    ]),
    powerDevices: extractHosts(devices.flatMap(({ options }) => listServerOptions(Object.entries(options)))),
  };
}

/** Understands `nas:/vms`, `//nas/vms` and Ceph's `mon1:6789,mon2:/`. The kernel's `addr=` option has the address that is really in use. */
function listMountServers({ source, options }: PoolMount): string[] {
  const [, share, servers] = /^\/\/([^/]+)|^([^/]+):/.exec(source) ?? [];
  const pairs = options.split(",").map((option) => option.split("="));
  return [...(share ?? servers ?? "").split(","), ...listServerOptions(pairs)];
}

function listServerOptions(options: readonly (readonly string[])[]): string[] {
  return options.flatMap(([key = "", value = ""]) => (SERVER_OPTION.test(key) ? value.split(key === "mon_addr" ? "/" : /[\s,]+/) : []));
}

/** Accepts `host`, `host:port` and URLs. Guests cannot send IPv6, so IPv6 addresses are dropped. */
function extractHosts(endpoints: readonly string[]): string[] {
  const hosts = endpoints.flatMap(
    (endpoint) => /^(?:\w+:\/\/(?:[^/@]*@)?)?(\w[\w.-]{0,252})(?::\d+)?(?:\/.*)?$/.exec(endpoint)?.[1]?.toLowerCase() ?? [],
  );
  return [...new Set(hosts)].toSorted();
}
