/** The errors for a use that a volume does not allow (uses.ts). */
import { precondition, type RoostError } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { isWriting, type Use } from "../../model/volume/uses.ts";
import { type Volume, volumeName } from "../../model/volume/volume.ts";

export interface Conflict {
  wanted: Use;
  /** The uses that are in its way. At least one. */
  held: readonly Use[];
  rows: readonly Volume[];
  /** Whether the error may name what is in this vdc. */
  isVisible: (vdc: string) => boolean;
}

/** An error names no more VMs than this. */
const MAX_NAMED = 5;

export function conflictError({ wanted, held: all, rows, isVisible }: Conflict): RoostError {
  const held = all[0]!;
  const file = describeFile(wanted, rows);
  const hint = isVisible(held.vdc) ? suggestRemedy(wanted, held) : "use a copy of it; `roost volume list` shows an admin who uses it";
  const names = [...new Set(all.map(({ holder, vdc }) => (isVisible(vdc) ? holder.name : "a VM of another vdc")))];
  const users = formatList(names.length > MAX_NAMED ? [...names.slice(0, MAX_NAMED), `${names.length - MAX_NAMED} more`] : names);
  const why = explainUse(held, wanted, isVisible(held.vdc));
  if (wanted.access === "capture") return precondition("volume-writable", `${users} could write to ${file} during the copy`, hint);
  if (wanted.access === "replace") {
    if (held.holder.kind === "service") return precondition("used-by-service", `cannot delete or replace ${file}: ${why}`, hint);
    if (wanted.holder.kind !== "volume")
      return precondition("volume-in-use", `${file} of VM ${wanted.holder.name} is in use by ${users}`, hint);
    if (wanted.taskId === undefined) return precondition("volume-in-use", `${file} is in use by ${users}`, hint);
    return precondition("volume-is-source", `${file} is used as a disk source by ${users}`, hint);
  }
  const reason = `${describeWish(wanted, file)}: ${why}`;
  if (held.access === "capture" || held.access === "replace" || wanted.source === undefined)
    return precondition("volume-not-attachable", reason, hint);
  if (wanted.source.kind === "save" || held.source?.kind === "save") return precondition("save-refused", reason, hint);
  if (held.vdc !== wanted.vdc && isWriting(wanted) && !isWriting(held)) return precondition("used-by-other-vdc", reason, hint);
  return wanted.taskId === undefined ? precondition("device-in-use", reason, hint) : precondition("volume-in-use", reason, hint);
}

export function otherVdcError(use: Use, rows: readonly Volume[]): RoostError {
  const file = describeFile(use, rows);
  if (use.holder.kind === "volume")
    return precondition(
      "file-of-other-vdc",
      `${file} holds the data of another vdc, whose VM has used it in place`,
      "to copy it, give a VM of that vdc a disk with it as the `source`",
    );
  const hint = `to share it on purpose, first have an admin attach it to a VM of vdc ${use.vdc}`;
  return precondition("file-of-other-vdc", `${describeWish(use, file)}, which belongs to another vdc`, hint);
}

function describeFile({ source }: Use, [row]: readonly Volume[]): string {
  if (source !== undefined || row === undefined) return source?.reference ?? "a volume";
  return row.image === undefined ? `volume ${volumeName(row)}` : `image ${row.image}`;
}

function describeWish({ holder, access, source }: Use, file: string): string {
  const verbs = { boot: "boot", copy: "copy", save: "save a disk to", "in-place": access === "read" ? "read" : "write to" };
  const verb = source === undefined ? "get" : access === "keep" ? "use" : verbs[source.kind];
  return `${holder.kind === "service" ? "service" : "VM"} ${holder.name} cannot ${verb} ${file}`;
}

const SOURCE_DETAILS = {
  boot: ", which boots it",
  copy: ", which has yet to copy it",
  save: ", which will save a disk to it",
  "in-place": "",
};

function explainUse({ holder, source, taskId }: Use, wanted: Use, isVisible: boolean): string {
  if (!isVisible) return "it is already used by a VM of another vdc";
  if (holder.id === wanted.holder.id)
    return `it is also its ${source?.kind === "boot" ? source.slot : `disk ${source?.slot ?? ""}`.trim()}`;
  if (holder.kind === "volume") return `task ${taskId ?? ""} is using it`;
  if (holder.kind === "service") return `service ${holder.name} creates its members from it`;
  const user = `it is already used by VM ${holder.name}`;
  if (holder.kind === "trash") return `${user}, which is in the trash`;
  if (taskId !== undefined) return `${user}, for which task ${taskId} holds it`;
  return source === undefined ? `${user}, as its own disk` : user + SOURCE_DETAILS[source.kind];
}

function suggestRemedy(wanted: Use, { holder, access, source, taskId }: Use): string {
  const { name } = holder;
  if (holder.id === wanted.holder.id) return "remove one of the two";
  if (taskId !== undefined) return `wait with \`roost task watch ${taskId}\``;
  if (holder.kind === "service") return "change the service with `roost service apply`, or delete it";
  if (holder.kind === "trash") return `delete that VM permanently with \`roost trash delete ${name}\`, or restore it and remove the disk`;
  if (access === "replace") return `wait for the tasks in \`roost vm tasks ${name}\``;
  if (wanted.access === "capture") return `first run \`roost vm stop ${name} --wait\``;
  if (wanted.source?.kind === "copy")
    return `to copy it, stop ${name} and create an image with \`roost image import NAME --from-vm ${name}\`, or clone it with \`roost vm clone ${name}\``;
  if (source === undefined) return "use a copy from `roost volume clone`, or first detach it with `roost volume detach`";
  if (source.kind === "copy") return `first let ${name} make its copy with \`roost vm start ${name}\`, or delete it`;
  if (source.kind === "save") return `first run \`roost vm set ${name} --save ${source.slot}=no\``;
  if (source.kind === "boot") return `first give that VM another ${source.slot}`;
  const removal = `first run \`roost vm set ${name} ${source.disk?.device === "cdrom" ? "--cdrom none" : `--remove-disk ${source.slot}`}\``;
  const isSharing = isWriting(wanted) && access !== "read" && wanted.source?.kind === "in-place";
  return isSharing ? `${removal}, or make both disks \`shareable\` if the guests use a cluster file system` : removal;
}
