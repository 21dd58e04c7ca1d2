/** What `-o json` and `-o yaml` print for each kind of object (docs/cli-json.md). Fields are only added. */
import type { Receiver__Output } from "../gen/roost/v1/alert.ts";
import type { Network__Output } from "../gen/roost/v1/network.ts";
import type { Policy__Output } from "../gen/roost/v1/policy.ts";
import type { Pool__Output } from "../gen/roost/v1/pool.ts";
import type { Vdc__Output, VdcAmounts__Output } from "../gen/roost/v1/vdc.ts";

/** Empty texts become null: "no node" is not a node called "". */
const orNull = (text: string): string | null => (text === "" ? null : text);

export function policyRow(policy: Policy__Output): object {
  return { ...policy, enabled: policy.enabled ?? true, weight: policy.weight ?? 1, place: orNull(policy.place) };
}

export function networkRow({ nodes, ...rest }: Network__Output): object {
  return {
    ...rest,
    gateway: orNull(rest.gateway),
    hostBridge: orNull(rest.hostBridge),
    domain: orNull(rest.domain),
    vlan: rest.vlan === 0 ? null : rest.vlan,
    fixed: rest.fixed.map(({ ip, mac }) => ({ ip, mac: orNull(mac) })),
    nodes: nodes.map(({ node, mode, problem, address }) => ({
      node,
      mode: orNull(mode),
      problem: orNull(problem),
      address: orNull(address),
    })),
  };
}

export function poolRow(pool: Pool__Output): object {
  return { ...pool, nodes: pool.nodes.map((node) => ({ ...node, problem: orNull(node.problem), fileSystem: orNull(node.fileSystem) })) };
}

/** What a vdc's limits are for. */
export const AMOUNTS = ["vms", "cpus", "memoryMib", "diskBytes", "ips", "definitionBytes"] as const;
export type Amount = (typeof AMOUNTS)[number];

/** Limits that are not there are null. */
export function vdcRow({ description, quota, used, ...rest }: Vdc__Output): object {
  const amounts = (given: VdcAmounts__Output | null): object => Object.fromEntries(AMOUNTS.map((key) => [key, given?.[key] ?? null]));
  return { ...rest, description: orNull(description), quota: amounts(quota), used: amounts(used) };
}

export function receiverRow({ host, server, from, pausedUntilMs, problem, ...rest }: Receiver__Output): object {
  return {
    ...rest,
    host: orNull(host),
    server: orNull(server),
    from: orNull(from),
    pausedUntilMs: pausedUntilMs === 0 ? null : pausedUntilMs,
    problem: orNull(problem),
  };
}
