/** Tenants whose guests can fill a pool that others need. A full pool pauses every guest that writes to it. */
import { formatBytes } from "../../base/units.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";
import { DEFAULT_VDC } from "../vm/vm.ts";
import { type Finding, findingSubject } from "./finding.ts";

/** An operator may trust a tenant and overcommit on purpose, so these are no findings. */
export function quotaHints(view: Pick<View, "nodes" | "pools" | "vdcs" | "volumes">): Finding[] {
  const unlimited = sortedRows(view.vdcs).filter(({ name, quota }) => name !== DEFAULT_VDC && quota.diskBytes === undefined);
  if (unlimited.length === 0) return [];
  const attached = [...view.volumes.values()].filter(({ vmId }) => vmId !== null);
  // A local pool has its own space on each node.
  const places = [...Map.groupBy(attached, ({ pool, nodeId }) => `${pool} ${nodeId}`).values()].map((volumes) => {
    const { pool, nodeId } = volumes[0]!;
    const poolId = [...view.pools.values()].find(({ name }) => name === pool)?.id;
    const statuses = [...view.nodes.values()].flatMap(({ id, info }) => (nodeId === null || nodeId === id ? (info?.pools ?? []) : []));
    return { pool, volumes, totalBytes: statuses.find((status) => status.poolId === poolId && status.available)?.totalBytes ?? 0 };
  });
  return unlimited.flatMap(({ name }): Finding[] => {
    for (const { pool, volumes, totalBytes } of places) {
      const own = volumes.filter(({ vdc }) => vdc === name);
      const sizeBytes = own.reduce((sum, volume) => sum + (volume.sizeBytes ?? 0), 0);
      if (own.length === volumes.length || totalBytes === 0 || sizeBytes <= totalBytes / 2) continue;
      const what = `its disks can grow to ${formatBytes(sizeBytes)} in pool ${pool}, which has ${formatBytes(totalBytes)} and also holds the disks of other vdcs`;
      const todo = `set a limit with \`roost vdc set ${name} --max-disk SIZE\`, or give it a pool of its own`;
      return [{ code: "no-disk-quota", severity: "warning", where: "cluster", ...findingSubject("vdc", name), what, do: todo }];
    }
    return [];
  });
}
