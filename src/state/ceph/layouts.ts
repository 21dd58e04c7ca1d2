/** Records where the cluster storage places replicas, whichever command changes its disks, zones or policies. */
import { computeUsableBytes, sumFailureDomains } from "../../model/ceph/capacity.ts";
import { listStorageHosts } from "../../model/ceph/layout.ts";
import { getFullRatios, isDiskStaying } from "../../model/ceph/safety.ts";
import type { Ceph, CrushPlacement } from "../../model/ceph/ceph.ts";
import { chooseLayout, describeWeakening } from "../../model/ceph/redundancy.ts";
import { DEFAULT_REPLICAS, getDataPool, hasPolicies } from "../../model/pool/storage-policy.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { Loss } from "../../model/volume/data-loss.ts";
import type { Volume } from "../../model/volume/volume.ts";
import { isRefusable } from "../authorization.ts";
import type { Command } from "../commands.ts";
import type { Transaction } from "../transaction.ts";

/** A layout becomes weaker only through a command that is refused unless its losses were accepted. */
export function recordLayouts(tx: Transaction, { type }: Command): void {
  const ceph = tx.get("ceph", "self");
  if (ceph === undefined) return;
  const hasPolicy = ({ pool, policy }: Volume): boolean => policy !== undefined && hasPolicies(tx.state, pool);
  const hasChanged =
    tx.writtenRows("cephDisks").length > 0 ||
    tx.writtenRows("nodes").some(({ id, zone }) => zone !== (tx.state.nodes.get(id)?.zone ?? zone)) ||
    tx.writtenRows("volumes").some((volume) => hasPolicy(volume) && ceph.layouts?.[getDataPool(volume.policy).name] === undefined);
  if (!hasChanged) return;
  // Nobody can consent to what a report of the storage coordinator causes.
  const mayWeaken = isRefusable(type) && type !== "ceph.report";
  const view = { nodes: new Map(tx.rows("nodes").map((node) => [node.id, node])) };
  const disks = tx.rows("cephDisks");
  const pools = [{}, ...tx.rows("volumes", hasPolicy).map(({ policy }) => policy)].map(getDataPool);
  const layouts: Ceph["layouts"] = {};
  const sizes = sumFailureDomains(listStorageHosts(view, disks.filter(isDiskStaying)), true);
  // A small zone would have to hold a whole replica of everything.
  const fitsZones = computeUsableBytes(sizes, getFullRatios(disks).nearfull) * DEFAULT_REPLICAS >= (ceph.status?.usedBytes ?? 0);
  for (const pool of pools) {
    const current = ceph.layouts?.[pool.name];
    const next = layouts[pool.name] ?? chooseLayout(view, disks, pool, mayWeaken, current);
    layouts[pool.name] = current?.[0]?.across === "host" && next[0]?.across === "zone" && !fitsZones ? current : next;
  }
  if (!isDeepEqual(layouts, ceph.layouts)) tx.put("ceph", "self", { ...ceph, layouts, revision: tx.index });
}

/** Ceph's map is newer than a restored state, which must not undo the zones and the stronger layouts that were set since. */
export function adoptPlacement(tx: Transaction, { zones, layouts: found }: CrushPlacement): void {
  const { restored: backup, ...ceph } = tx.get("ceph", "self")!;
  if (backup === undefined) return;
  for (const node of tx.rows("nodes")) {
    const zone = zones[node.id] ?? node.zone;
    const isSetSinceRestore = node.zone !== (backup.zones[node.id] ?? "");
    if (zone !== node.zone && !isSetSinceRestore && node.state !== "removed") tx.putNode({ ...node, zone });
  }
  const layouts = Object.entries(ceph.layouts ?? {}).map(([pool, restored]) => {
    const inEffect = found[pool] ?? restored;
    return [pool, describeWeakening(inEffect, restored) === null ? restored : inEffect] as const;
  });
  tx.put("ceph", "self", { ...ceph, layouts: Object.fromEntries(layouts), revision: tx.index });
}

export function listLayoutLosses(_tx: Transaction, before: Ceph, after: Ceph | null): Loss[] {
  return Object.entries(after?.layouts ?? {}).flatMap(([pool, layout]): Loss | [] => {
    const weakening = describeWeakening(before.layouts?.[pool] ?? layout, layout);
    if (weakening === null) return [];
    const rescue =
      "first give every node that has storage disks a zone with `roost node set NODE --zone ZONE`, or add a node to the zone that would lack one";
    return { id: `${pool}/${weakening}`, kind: "redundancy", action: `${weakening} (Ceph pool ${pool})`, rescue };
  });
}
