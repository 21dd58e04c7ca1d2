/** What is still open to every vdc because it predates grants. Pure. */
import { listGrantUses, listNetworkUsers } from "../access/grants.ts";
import { getNetworkVdc } from "../network/tenancy.ts";
import { LEVEL_5 } from "../cluster/feature-level.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";
import { DEFAULT_VDC } from "../vm/vm.ts";
import type { Finding } from "./doctor.ts";

/** Each suggested command keeps exactly what is in use. */
export function listOpenGrants(view: View): Finding[] {
  const tenants = sortedRows(view.vdcs).filter(({ name }) => name !== DEFAULT_VDC);
  if (tenants.length === 0 || (view.cluster?.level ?? 0) < LEVEL_5) return [];
  const common = { code: "open-access", severity: "warning", where: "cluster" } as const;
  const networks = sortedRows(view.networks).filter(({ sharedWith }) => sharedWith === undefined);
  const hasChoice = view.pools.size > 1 || [...view.nodes.values()].some(({ partition }) => partition);
  const vdcs = tenants.filter(({ pools, partitions }) => hasChoice && (pools === undefined || partitions === undefined));
  return [
    ...networks.map((network) => {
      const users = listNetworkUsers(view, network).flatMap(({ vdc }) => (vdc === getNetworkVdc(network) ? [] : vdc));
      return {
        ...common,
        subject: `network ${network.name}`,
        what: "every vdc can attach VMs to it, reach its VMs and resolve their names",
        do: `limit it to the vdcs that use it with \`roost network set ${network.name} --shared-with ${formatNames(users)}\`; add \`--dry-run\` first to see which routing that ends`,
      };
    }),
    ...vdcs.map(({ name, ...granted }) => {
      const uses = listGrantUses(view, name);
      const flags = (["pools", "partitions"] as const).flatMap((field) =>
        granted[field] === undefined ? `--${field} ${formatNames(uses[field].map(([used]) => used))}` : [],
      );
      return {
        ...common,
        subject: `vdc ${name}`,
        what: "it can use pools and partitions that it was never granted",
        do: `limit it to those that it uses with \`roost vdc set ${name} ${flags.join(" ")}\``,
      };
    }),
  ];
}

function formatNames(names: readonly string[]): string {
  return [...new Set(names)].toSorted().join(",") || "none";
}
