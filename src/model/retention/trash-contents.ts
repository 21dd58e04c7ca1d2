/** The trash as the CLI and the web UI show and empty it. Pure. */
import { formatCount } from "../../base/text/words.ts";
import type { Backup__Output } from "../../gen/roost/v1/backup.ts";
import type { Snapshot__Output } from "../../gen/roost/v1/snapshot.ts";
import type { TrashedVm__Output } from "../../gen/roost/v1/vm.ts";
import type { Volume__Output } from "../../gen/roost/v1/volume.ts";

export interface TrashContents {
  vms: readonly TrashedVm__Output[];
  volumes: readonly Volume__Output[];
  snapshots: readonly Snapshot__Output[];
  backups: readonly Backup__Output[];
}

type TrashRow = TrashContents[keyof TrashContents][number];

const NOUNS: Readonly<Record<keyof TrashContents, string>> = { vms: "VM", volumes: "volume", snapshots: "snapshot", backups: "backup" };
const KINDS = Object.keys(NOUNS) as (keyof TrashContents)[];

export const EMPTY_TRASH: TrashContents = { vms: [], volumes: [], snapshots: [], backups: [] };

/** Picks the trash from the API's lists. A volume that is in the trash with its VM counts as a part of that VM. */
export function selectTrash({ vms, volumes, snapshots, backups }: TrashContents): TrashContents {
  return {
    vms,
    volumes: volumes.filter(({ state, attachment }) => state === "trash" && attachment === ""),
    snapshots: snapshots.filter(({ state }) => state === "trash"),
    backups: backups.filter(({ state }) => state !== "deleting"),
  };
}

export function filterTrash({ vms, volumes, snapshots, backups }: TrashContents, keep: (row: TrashRow) => boolean): TrashContents {
  return { vms: vms.filter(keep), volumes: volumes.filter(keep), snapshots: snapshots.filter(keep), backups: backups.filter(keep) };
}

/** What does not expire may be newer than a restored state, so emptying the trash keeps it. */
export function isExpiring({ expiresAtMs }: TrashRow): boolean {
  return expiresAtMs !== 0;
}

export function countTrash(contents: TrashContents): number {
  return KINDS.reduce((sum, kind) => sum + contents[kind].length, 0);
}

/** `2 VMs and 1 volume` */
export function formatTrash(contents: TrashContents): string {
  const counts = KINDS.flatMap((kind) => (contents[kind].length === 0 ? [] : formatCount(contents[kind].length, NOUNS[kind])));
  return counts.join(", ").replace(/, (?!.*,)/, " and ");
}

/** Names every item, so that nothing is deleted that has entered the trash since it was listed. Never send the request for an empty trash. */
export function toEmptyTrashRequest({ vms, volumes, snapshots, backups }: TrashContents): Record<keyof TrashContents, string[]> {
  const listIds = (rows: readonly TrashRow[]): string[] => rows.map(({ id }) => id);
  return { vms: listIds(vms), volumes: listIds(volumes), snapshots: listIds(snapshots), backups: listIds(backups) };
}
