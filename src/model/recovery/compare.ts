/** Decides whether a record is newer than the state, and in what it differs. Pure. */
import type { View } from "../view.ts";
import { diffDefinitions, isDeepEqual } from "../vm/validate.ts";
import { isCopySinceRecovery } from "../volume/newer-data.ts";
import type { Volume } from "../volume/volume.ts";
import { deriveRecord } from "./derive.ts";
import { isSamePlace, listRecordPlaces, listVolumePlaces } from "./places.ts";
import {
  isPlausibleGeneration,
  type PoolRecord,
  type Stamp,
  type StoredRecord,
  toRecordName,
  type VmRecord,
  type VolumeRecord,
} from "./records.ts";
import type { Difference, Place } from "./review.ts";

export type NewerRecord = Difference & { is: "newer" };

/** True if the stamp is from a history that this state has not seen: another cluster's, or what a recovery has lost. */
export function isFromOtherHistory({ cluster }: Pick<View, "cluster">, { clusterId, generation, revision }: Stamp): boolean {
  if (clusterId !== cluster?.id || generation > cluster.generation) return true;
  return (cluster.lostRevisions ?? []).some(({ after, before }) => revision > after && revision < before);
}

/** True if the state has yet to deal with the record, so that nothing may overwrite it. */
export function isUnsettled(view: View, place: Place, { stamp, record }: StoredRecord): boolean {
  const { cluster, pools } = view;
  if (!isFromOtherHistory(view, stamp) || !isPlausibleGeneration(stamp.generation, cluster!.generation)) return false;
  // The original has the same records.
  if (stamp.clusterId === cluster!.id && isCopySinceRecovery(cluster, pools.get(place.poolId))) return false;
  const known = view.differences.get(toRecordName(record));
  if (known !== undefined) return known.is !== "settled" || !isCovered(stamp, known.stamp);
  // Without a recovery, the state knows where its own VMs are. So no node can hold one back from a pool that the VM does not use.
  const isStray = cluster!.lostRevisions === undefined && deriveRecord(view, record) !== null;
  return !isStray || listRecordPlaces(view, record).some((one) => isSamePlace(one, place));
}

/** True if the other record is the same or a later one. */
export function isCovered(stamp: Stamp, by: Stamp | null): boolean {
  return by?.clusterId === stamp.clusterId && by.revision >= stamp.revision;
}

/** What can differ. `existence`: the state lacks the subject. `location`: a volume has another file. `use`: a guest has had it for the first time. */
export type Aspect = "existence" | "power" | "definition" | "memory" | "firewalls" | "location" | "owner" | "trash" | "details" | "use";

/** What the record says that the state does not. It ignores what nodes fill in by themselves, such as a VM's PCI addresses. */
export function listAspects(view: View, place: Place, record: PoolRecord): Aspect[] {
  const own = deriveRecord(view, record);
  const differs = ((): Partial<Record<Aspect, boolean>> => {
    if (own?.kind === "vm" && record.kind === "vm") return compareVms(own, record);
    if (own?.kind === "volume" && record.kind === "volume") {
      const isThere = listRecordPlaces(view, record).some((one) => isSamePlace(one, place));
      return compareVolumes(own, record, isThere);
    }
    if (own?.kind === "snapshot" && record.kind === "snapshot")
      return {
        owner: hasOtherVdc(own, record),
        trash: own.inTrash !== record.inTrash,
        details: own.name !== record.name || !isDeepEqual(own.disks, record.disks),
      };
    return { existence: true };
  })();
  return (Object.keys(differs) as Aspect[]).filter((aspect) => differs[aspect] === true);
}

/** The keys of the definition that differ, now or after the next restart. */
export function listChangedFields(own: VmRecord, record: VmRecord): string[] {
  const now = diffDefinitions(own.config.definition, record.config.definition);
  const next = diffDefinitions(own.nextDefinition ?? own.config.definition, record.nextDefinition ?? record.config.definition);
  return [...new Set([...now, ...next])];
}

function hasOtherVdc(own: PoolRecord, record: PoolRecord): boolean {
  return own.vdc !== record.vdc || own.vdcId !== record.vdcId;
}

function compareVms(own: VmRecord, record: VmRecord): Partial<Record<Aspect, boolean>> {
  const isTrashed = ({ power }: VmRecord): boolean => power === "trash";
  return {
    trash: isTrashed(own) !== isTrashed(record),
    power: own.power !== record.power && isTrashed(own) === isTrashed(record),
    owner: hasOtherVdc(own, record),
    definition: listChangedFields(own, record).length > 0,
    memory: own.memoryId !== record.memoryId,
    firewalls: record.firewalls.some((name) => !own.firewalls.includes(name)),
  };
}

function compareVolumes(own: VolumeRecord, record: VolumeRecord, isThere: boolean): Partial<Record<Aspect, boolean>> {
  const hasOther = (...keys: (keyof VolumeRecord)[]): boolean => keys.some((key) => !isDeepEqual(own[key], record[key]));
  return {
    location: !isThere || hasOther("file"),
    owner: hasOther("vmId", "vdc", "vdcId", "role", "isPublic", "writerVdc"),
    trash: (own.removedFrom === undefined) !== (record.removedFrom === undefined),
    use: (own.isPlanned && !record.isPlanned) || (record.hasData && !own.hasData),
    details: hasOther("name", "backing", "policy") || (own.sizeBytes !== null && record.sizeBytes !== null && hasOther("sizeBytes")),
  };
}

/** True if the difference holds its subject back. An admin may have brought the state in line with the record by hand. */
export function isOpen(view: View, difference: Difference | undefined): difference is Difference & { is: "newer" | "missing" } {
  if (difference?.is === "newer") return listAspects(view, difference, difference.stored.record).length > 0;
  return difference?.is === "missing";
}

export function listOpenDifferences(view: View): (Difference & { is: "newer" | "missing" })[] {
  return [...view.differences.values()].filter((one) => isOpen(view, one)).toSorted((a, b) => (a.name < b.name ? -1 : 1));
}

/** The IDs of the VMs, volumes and snapshots that have passed to another vdc according to their records. */
export function listDisputedIds(view: View): Set<string> {
  const records = view.differences.values().flatMap((one) => (one.is === "newer" ? [one.stored.record] : []));
  return new Set(
    records.flatMap((record) => {
      const own = deriveRecord(view, record);
      return own !== null && hasOtherVdc(own, record) ? [record.id] : [];
    }),
  );
}

/** True if its record names another file, or it is gone from where the state expects it. */
export function hasNewerFile(view: View, volumeId: string): boolean {
  const row = view.differences.get(toRecordName({ kind: "volume", id: volumeId }));
  if (row?.is === "newer") return listAspects(view, row, row.stored.record).includes("location");
  return row?.is === "missing" && row.absence !== "unrecorded";
}

/** True if the record, which was found in that place, says that the volume's file now belongs to another volume. */
export function takesFile(view: View, place: Place, record: PoolRecord, volume: Volume): boolean {
  if (record.kind !== "volume" || record.file !== volume.file || record.id === volume.id) return false;
  return listVolumePlaces(view, volume).some((one) => isSamePlace(one, place));
}

export function isFileTaken(view: View, volume: Volume): boolean {
  return view.differences.values().some((one) => one.is === "newer" && takesFile(view, one, one.stored.record, volume));
}
