/** Records what nodes have found out about the files of volumes (model/volume/expected-file.ts). */
import { invalid, notFound, precondition } from "../../base/errors.ts";
import { msg } from "../../model/messages/message.ts";
import { findPoolByName, isPoolAllowedOn } from "../../model/pool/pool.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { expectVolume, findDiskVolume, findLastRun, findMeasured } from "../../model/volume/expected-file.ts";
import { isInternalVolume, type MeasuredFile, type Volume, volumeName, volumeNodeId, volumeReference } from "../../model/volume/volume.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Change } from "../settle.ts";
import type { Transaction } from "../transaction.ts";
import { listVolumeUsers } from "../../model/volume/users.ts";

const MAX_OVERLAYS = 64;
const MAX_PATH_LENGTH = 4_096;

/** A report may be late, so it never lowers the length of a file that is in use. */
export function recordMeasurements(tx: Transaction, { files }: Command<"volume.measure">): CommandResult {
  for (const { volumeId, reference, ifRevision, found } of files) {
    const volume = tx.get("volumes", volumeId);
    if (volume === undefined || volumeReference(volume) !== reference || (ifRevision ?? volume.revision) !== volume.revision) continue;
    if (!isReachableFromOrigin(tx, volume)) continue;
    const known = volume.state === "making" || volume.role.kind === "memory" ? undefined : findMeasured(volume);
    if (found === null) putMeasured(tx, volume, undefined);
    else if (found.format === (known ?? found).format)
      putMeasured(tx, volume, {
        ...known,
        reference,
        format: found.format,
        lengthBytes: Math.max(known?.lengthBytes ?? 0, found.lengthBytes),
      });
  }
  return { ids: [] };
}

function isReachableFromOrigin(tx: Transaction, volume: Volume): boolean {
  const { origin } = tx.envelope;
  const pool = findPoolByName(tx.state, volume.pool);
  return pool !== undefined && isPoolAllowedOn(pool, origin) && (volumeNodeId(tx.state, volume) ?? origin) === origin;
}

/** The claim may have ended while the agent was down. What it has found counts until the VM has run again. */
export function recordOverlay(tx: Transaction, command: Command<"volume.overlay">): CommandResult {
  const { vmId, generation, target, reference, paths, staleOverlays } = command;
  const vm = tx.requireVm(vmId);
  const { name: nodeName, id: nodeId } = tx.requireNode(tx.envelope.origin);
  const run = findLastRun(vm);
  if (run?.nodeId !== nodeId || run.generation !== generation) return { ids: [] };
  const texts = [...paths, ...(staleOverlays ?? [])];
  if (texts.length > 2 * MAX_OVERLAYS || texts.some(({ length }) => length > MAX_PATH_LENGTH))
    throw invalid("paths", "the report has too many overlays, or too long a path");
  const disk = vm.definition.disks.find((one) => one.target === target);
  const volume = disk && findDiskVolume(tx.state, vm, disk);
  if (disk === undefined || volume === undefined || volumeReference(volume) !== reference) return { ids: [] };
  const {
    overlay: before,
    staleOverlays: staleBefore,
    ...facts
  } = findMeasured(volume) ?? { reference, format: disk.format, lengthBytes: 0 };
  const stale = staleOverlays ?? staleBefore ?? [];
  putMeasured(tx, volume, {
    ...facts,
    ...(paths.length > 0 && { overlay: { nodeName, paths } }),
    ...(stale.length > 0 && { staleOverlays: stale }),
  });
  if (before?.paths[0] === paths[0]) return { ids: [] };
  const message = paths[0] === undefined ? msg("overlay-merged", { target }) : msg("overlay-found", { target, path: paths[0] });
  tx.emit("vm.disk", vm.id, vm.definition.name, message);
  return { ids: [] };
}

/** Forgets the overlay, or else everything, so that the file is measured again. */
export function acceptFile(tx: Transaction, { volumeId }: Command<"volume.accept-file">): CommandResult {
  const volume = tx.get("volumes", volumeId);
  if (volume === undefined || (isInternalVolume(volume) && findMeasured(volume)?.overlay === undefined)) throw notFound("volume", volumeId);
  const name = listVolumeUsers(tx.state, volume).find(({ claim }) => claim !== null)?.definition.name;
  if (name !== undefined)
    throw precondition("volume-in-use", `VM ${name} has volume ${volumeName(volume)} open`, `stop it first with \`roost vm stop ${name}\``);
  const measured = findMeasured(volume);
  // Whoever has merged an overlay has not agreed to a shorter file.
  const kept = measured?.overlay === undefined ? undefined : withoutOverlay(measured);
  // The revision ends the measurements that are under way.
  putMeasured(tx, { ...volume, revision: tx.index }, kept);
  tx.emit("volume.changed", volume.id, volumeName(volume), msg("file-accepted"));
  return { ids: [volume.id] };
}

function withoutOverlay({ overlay: _, ...measured }: MeasuredFile): MeasuredFile {
  return measured;
}

/** A record belongs to its file. So it leaves a row that gets another file, and reaches the row that takes this one over. */
export function followFile(tx: Transaction, { before, after }: Change<Volume>): void {
  if (after === undefined || findMeasured(after) !== undefined) return;
  const reference = volumeReference(after);
  const hasLeft = ({ id }: Volume): boolean => {
    const row = tx.get("volumes", id);
    return row === undefined || volumeReference(row) !== reference;
  };
  const isNewFile = before === undefined || volumeReference(before) !== reference;
  const former = isNewFile ? tx.state.volumes.find("byFile", reference).find(hasLeft) : undefined;
  // TPM state may have shrunk since it was measured.
  putMeasured(tx, after, former === undefined || expectVolume(former).content === "tpm" ? undefined : findMeasured(former));
}

/** Users have changed nothing, so the row keeps its revision. */
function putMeasured(tx: Transaction, volume: Volume, measured: MeasuredFile | undefined): void {
  const { measured: _, ...rest } = volume;
  const row = measured === undefined ? rest : { ...rest, measured, ...(volume.role.kind === "in-place" && { format: measured.format }) };
  if (!isDeepEqual(row, tx.get("volumes", volume.id))) tx.put("volumes", volume.id, row);
}
