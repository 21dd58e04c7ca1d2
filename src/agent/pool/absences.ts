/** Finds the records that a recovered state expects in a pool, and that the pool lacks. */
import { deriveRecordAt, listSubjects } from "../../model/recovery/derive.ts";
import { findVmOrTrashed } from "../../model/recovery/places.ts";
import { type PoolRecord, toRecordName } from "../../model/recovery/records.ts";
import { type Absence, findReview, type Place } from "../../model/recovery/review.ts";
import type { View } from "../../model/view.ts";
import { isSuccessorFile } from "../../model/volume/names.ts";
import { findVolumes } from "../../model/volume/volume.ts";
import type { StoragePool } from "../../storage/pool.ts";
import type { FoundRecords } from "./records.ts";

interface MissingRecord {
  name: string;
  absence: Absence;
  file?: string;
}

/** @param hadRecords whether the pool kept records before the recovery */
export async function listAbsences(
  view: View,
  storage: StoragePool,
  place: Place,
  found: FoundRecords,
  hadRecords: boolean,
): Promise<MissingRecord[]> {
  const subjects = listSubjects(view).filter((subject) => !found.get(toRecordName(subject)) && isFromBeforeReview(view, subject));
  const missing: MissingRecord[] = [];
  for (const record of subjects.flatMap((subject) => deriveRecordAt(view, subject, place) ?? [])) {
    const name = toRecordName(record);
    // A damaged record says nothing.
    if (!hadRecords || found.has(name)) missing.push({ name, absence: "unrecorded" });
    else missing.push({ name, absence: record.kind === "volume" && (await storage.stat(record.file)) === null ? "gone" : "left" });
  }
  return hadRecords ? missing : [...missing, ...(await listReplacedVolumes(view, storage))];
}

/** For a pool whose records cannot be read. */
export function listUnconfirmed(view: View, place: Place): MissingRecord[] {
  const subjects = listSubjects(view).filter((one) => isFromBeforeReview(view, one) && deriveRecordAt(view, one, place) !== null);
  return subjects.map((subject) => ({ name: toRecordName(subject), absence: "unrecorded" }));
}

function isFromBeforeReview(view: View, { kind, id }: Pick<PoolRecord, "kind" | "id">): boolean {
  const { firstVmNumber = 0, revision = 0 } = findReview(view) ?? {};
  if (kind === "vm") return findVmOrTrashed(view, id)!.number < firstVmNumber;
  return (kind === "volume" ? view.volumes : view.snapshots).get(id)!.revision <= revision;
}

/** In a pool without records, only a file's name shows that it has replaced a volume's. */
async function listReplacedVolumes(view: View, storage: StoragePool): Promise<MissingRecord[]> {
  const unknown = (await storage.list()).filter(({ name }) => findVolumes(view, `${storage.pool.name}/${name}`).length === 0);
  return [...view.volumes.values()].flatMap(({ id, vmId }) => {
    const file = vmId === null ? undefined : unknown.find(({ name }) => isSuccessorFile(name, id))?.name;
    return file === undefined ? [] : { name: toRecordName({ kind: "volume", id }), absence: "replaced", file };
  });
}
