/** Plans a copy (copy.ts) into a new volume, or into the place of an existing volume's content. */
import { precondition } from "../../base/errors.ts";
import type { CopyAction } from "../../model/volume/copy.ts";
import { type Volume, volumeName } from "../../model/volume/volume.ts";
import { formatText } from "../../model/messages/format.ts";
import { msg } from "../../model/messages/message.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { copyIntoVm } from "./copy-into-vm.ts";
import { type CopySource, findAttachment, requireUsableVolume, selectDisks } from "./copy-sources.ts";
import { type Placement, planVolume, startCopy } from "./copy.ts";

interface VolumeCopyRequest extends Placement {
  action: CopyAction;
  source: CopySource;
  /** The source's disk. Default: its first. */
  target?: string | undefined;
  /** Replaces the content of an existing volume, or creates a standalone volume with these fields. */
  into: { volumeId: string } | { create: Partial<Volume> };
  /** Starts the VM of an existing volume afterward. */
  start?: boolean;
  force?: boolean | undefined;
}

/** @returns the id of the volume */
export function copyIntoVolume(
  tx: Transaction,
  { action, source, target, into, pool, nodeId, start = false, force }: VolumeCopyRequest,
): CommandResult {
  const [disk] = selectDisks(source.disks, target === undefined ? undefined : [target], formatText(source.label));
  if (disk === undefined) throw precondition("no-disks", `${formatText(source.label)} has no disks`);
  const cause = msg("from-source", { source: source.label });
  if ("create" in into) {
    const volume = planVolume(tx, source, { ...disk, pool: pool ?? disk.pool }, "copy", { role: { kind: "standalone" }, ...into.create });
    const subject = source.origin.kind === "vm" ? null : { volume };
    const copies = [{ volumeId: volume.id, from: disk.from }];
    return { ids: [volume.id], taskIds: [startCopy(tx, action, source, { kind: "volume" }, copies, { subject, cause, nodeId })] };
  }
  const old = requireUsableVolume(tx, into.volumeId);
  if (old.removed !== undefined)
    throw precondition("volume-not-ready", `volume ${volumeName(old)} is in the trash`, `first run \`roost volume undelete ${old.id}\``);
  if (old.vdc !== source.vdc)
    throw precondition("wrong-vdc", `${formatText(source.label)} is in vdc ${source.vdc}, but the volume is in vdc ${old.vdc}`);
  const attached = findAttachment(tx, old);
  if (attached !== null) {
    const only = { ...source, config: null, disks: [{ ...disk, target: attached.target, volumeId: old.id }] };
    const { taskIds = [] } = copyIntoVm(tx, { action, source: only, vmId: attached.vmId, targets: [attached.target], start, force });
    return { ids: [old.id], taskIds };
  }
  const { id } = planVolume(tx, source, { ...disk, pool: old.pool, policy: old.policy }, `${old.id}/copy`);
  const copies = [{ volumeId: id, from: disk.from, replaces: old.id }];
  const how = { subject: { volume: old }, cause, nodeId: old.nodeId ?? nodeId };
  return { ids: [old.id], taskIds: [startCopy(tx, action, source, { kind: "volume" }, copies, how)] };
}
