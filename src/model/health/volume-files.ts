/** Files that exist, but that roost refuses to open (storage/open-volume.ts). Pure. */
import { describeSnapshot } from "../snapshot/snapshot.ts";
import { findPoolByName, formatVolumeLocation } from "../pool/pool.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { describeAcceptance, describeDamage, describeOverlayRemedy, expectStored, findMeasured } from "../volume/expected-file.ts";
import { findOwnerId, type Volume, volumeName, volumeNodeId } from "../volume/volume.ts";
import { type Finding, findingSubject } from "./finding.ts";
import { listVolumeUsers } from "../volume/users.ts";

export interface ListedFile {
  poolId: string;
  name: string;
  allocatedBytes: number;
  sizeBytes?: number;
  format?: string;
  isTruncated?: boolean;
}

interface Listing {
  nodeId: string;
  volumes: ListedFile[];
  detachedDisks?: { vmId: string }[];
}

export function volumeFileFindings(view: View, inspections: readonly Listing[]): Finding[] {
  const toKey = (poolId: string, nodeId: string | null, name: string): string =>
    `${poolId} ${view.pools.get(poolId)?.shared === true ? "" : nodeId} ${name}`;
  const files = new Map(inspections.flatMap(({ nodeId, volumes }) => volumes.map((file) => [toKey(file.poolId, nodeId, file.name), file])));
  const detached = new Set(inspections.flatMap(({ detachedDisks = [] }) => detachedDisks.map(({ vmId }) => vmId)));
  return [...view.volumes.values()].flatMap((volume): Finding[] => {
    const pool = findPoolByName(view, volume.pool);
    // The file of a detached disk is not the one that its guest has.
    if (pool === undefined || volume.state !== "ready" || detached.has(volume.vmId ?? "")) return [];
    const path = formatVolumeLocation(pool, volume.file);
    const file = files.get(toKey(pool.id, volumeNodeId(view, volume), volume.file));
    return [...listDamage(view, volume, path, file), ...listOverlay(view, volume, path)];
  });
}

function listDamage(view: View, volume: Volume, path: string, file: ListedFile | undefined): Finding[] {
  if (!file?.format) return [];
  const found = { format: file.format, sizeBytes: file.sizeBytes ?? 0, isTruncated: file.isTruncated };
  const expected = expectStored(view, volume);
  const problem = describeDamage(expected, found);
  // `lost-volume` and `lost-detached-volume` report these.
  const isReported = found.sizeBytes === 0 && found.format === "raw" && (volume.role.kind === "disk" || volume.role.kind === "standalone");
  if (problem === null || isReported) return [];
  const [vm] = volume.role.kind === "imported" ? [] : listVolumeUsers(view, volume);
  const remedy = `put the complete file back, or ${describeOtherCopy(view, volume, vm)}${describeAcceptance(expected, found)}`;
  return [{ code: "damaged-volume", severity: "error", ...locate(view, volume, vm), what: `${path} ${problem}`, do: remedy }];
}

function describeOtherCopy(view: View, volume: Volume, vm: Vm | undefined): string {
  const snapshot = view.snapshots.get(findOwnerId(volume, "snapshot") ?? "");
  if (snapshot !== undefined) return `delete ${describeSnapshot(snapshot)}, which cannot be used without it`;
  if (volume.role.kind === "replica") return "wait for the next sync, which replaces the replica";
  if (volume.role.kind === "memory") return "force stop its VM, which discards the saved memory";
  return vm === undefined ? "delete the volume, and create it again from a backup or its source" : "restore a backup or snapshot of the VM";
}

function listOverlay(view: View, volume: Volume, path: string): Finding[] {
  const { overlay } = findMeasured(volume) ?? {};
  if (overlay === undefined || volume.removed !== undefined) return [];
  const [vm] = listVolumeUsers(view, volume);
  const isOpen = vm !== undefined && vm.claim !== null;
  const merge = `when the tool that created it has finished, merge it with \`virsh blockcommit DOMAIN DISK --active --pivot --wait\`; until then, the VM can neither migrate nor restart`;
  return [
    {
      code: "external-snapshot",
      severity: isOpen ? "warning" : "error",
      ...locate(view, volume, vm),
      what: `the latest data of ${path} is in ${overlay.paths[0]} on node ${overlay.nodeName}, a snapshot created outside of roost`,
      do: isOpen ? merge : describeOverlayRemedy(volume.id, overlay),
    },
  ];
}

function locate(view: View, volume: Volume, vm: Vm | undefined): Pick<Finding, "where" | "storedIn" | "subject" | "about" | "item"> {
  const { pool } = volume;
  const node = view.nodes.get(volumeNodeId(view, volume) ?? "")?.name;
  const place =
    node === undefined ? { where: `pool ${pool}`, storedIn: { pool } } : { where: `pool ${pool} on ${node}`, storedIn: { pool, node } };
  if (vm !== undefined && view.vms.has(vm.id))
    return { ...place, ...findingSubject("vm", vm.definition.name), subject: `VM ${vm.definition.name}`, item: volume.file };
  const snapshot = view.snapshots.get(findOwnerId(volume, "snapshot") ?? "");
  const subject = snapshot === undefined ? `volume ${volumeName(volume)}` : describeSnapshot(snapshot);
  return { ...place, subject, about: { kind: "pool", name: pool }, item: volume.file };
}
