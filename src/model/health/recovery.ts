/** Findings about data that may be newer than a restored or recovered state (../volume/newer-data.ts). Pure. */
import { formatList } from "../../base/text/words.ts";
import type { Finding } from "./finding.ts";
import { describeSwitch, findContinuedDisk, recoveredVolumeName } from "../volume/newer-data.ts";
import type { View } from "../view.ts";
import { describeTrashItem, listHeldTrash } from "../retention/trash.ts";

/** True if a record that has not been taken over yet describes the file. */
export function hasNewerRecord({ differences }: Pick<View, "differences">, file: string): boolean {
  return differences.values().some((one) => one.is === "newer" && one.stored.record.kind === "volume" && one.stored.record.file === file);
}

/** What replaces the finding about an orphaned file, in a cluster that has been recovered. */
export function describeNewerFile(view: View, file: string, where: string): Pick<Finding, "code" | "severity" | "what" | "do" | "scope"> {
  if (hasNewerRecord(view, file)) {
    const what = `the file in ${where} belongs to a volume whose record is newer than the state`;
    return { code: "newer-data", severity: "warning", what, do: "take it over with `roost recovery finish`", scope: { vmIds: [] } };
  }
  for (const vm of view.vms.values()) {
    const disk = findContinuedDisk(view, vm, file);
    if (disk === undefined) continue;
    const what = `the file in ${where} belongs to disk ${disk.target} of VM ${vm.definition.name}; if that disk was rolled back, moved or failed over after the time of the restored state, this file has its newer data`;
    return { code: "newer-data", severity: "error", what, do: describeSwitch(vm, disk, file), scope: { vmIds: [vm.id] } };
  }
  const what = `the file is in ${where}, but the restored state does not know it; it may belong to a volume, snapshot or VM that was created later`;
  return {
    code: "newer-data",
    severity: "warning",
    what,
    do: `register it as volume ${recoveredVolumeName(file)} with \`roost doctor --fix\``,
    scope: { vmIds: [] },
  };
}

export function heldTrashFindings(view: View): Finding[] {
  const names = listHeldTrash(view)
    .map((item) => describeTrashItem(view, item))
    .toSorted();
  if (names.length === 0) return [];
  const what = `these do not expire from the trash, because they may have been used in the time that a recovery has lost: ${formatList(names, 10)}`;
  const todo =
    "bring back what you need with `roost vm undelete NAME`, `roost volume undelete NAME` or `roost backup undelete ID`; delete the rest with `roost trash empty --include-held`";
  return [{ code: "held-trash", severity: "warning", where: "cluster", subject: "trash", what, do: todo }];
}
