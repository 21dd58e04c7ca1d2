/** What a recovered state has in the trash may have been undeleted since. Unless a record confirms that it was not, only an admin deletes it. */
import { listRecordPlaces } from "../../model/recovery/places.ts";
import { type RecordKind, toRecordName } from "../../model/recovery/records.ts";
import { toPlaceKey } from "../../model/recovery/review.ts";
import type { Transaction } from "../transaction.ts";

/** Call it before the review's row and its differences go. */
export function holdUnconfirmedTrash(tx: Transaction): void {
  const review = tx.get("review", "self");
  if (review === undefined) return;
  const isUnconfirmed = (kind: RecordKind, id: string): boolean => {
    const row = tx.get("differences", toRecordName({ kind, id }));
    const isUnsearched = listRecordPlaces(tx.state, { kind, id }).some((place) => !review.searched.includes(toPlaceKey(place)));
    return isUnsearched || (row?.is === "missing" && row.absence !== "gone");
  };
  for (const row of tx.rows("trash", ({ vm }) => isUnconfirmed("vm", vm.id))) tx.put("trash", row.vm.id, { ...row, isHeld: true });
  for (const row of tx.rows("volumes", ({ id, removed }) => removed !== undefined && isUnconfirmed("volume", id)))
    tx.put("volumes", row.id, { ...row, removed: { ...row.removed!, isHeld: true } });
  for (const row of tx.rows("snapshots", ({ id, inTrash }) => inTrash === true && isUnconfirmed("snapshot", id)))
    tx.put("snapshots", row.id, { ...row, isHeld: true });
}
