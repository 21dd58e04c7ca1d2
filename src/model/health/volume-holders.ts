/** Every volume has its file. This says which ones are exempt, and what to do about each kind if the file is gone. Pure. */
import { describeSnapshot } from "../snapshot/snapshot.ts";
import type { View } from "../view.ts";
import { isGeneratedFileName } from "../volume/names.ts";
import { findOwnerId, type Volume, volumeName, type VolumeRole } from "../volume/volume.ts";

/** Null: it must have its file. Otherwise why not. */
const EXEMPT: Record<VolumeRole["kind"], string | null> = {
  disk: null,
  standalone: null,
  imported: null,
  snapshot: null,
  memory: null,
  copy: null,
  replica: "The replicator checks its files, and syncs again.",
  "in-place": "roost does not manage it. A VM that needs it has a finding.",
  leftover: "It is about to be deleted.",
};

/** The disks of a VM that is not in the trash are checked with that VM. */
export function mustHaveFile(view: View, volume: Volume): boolean {
  const { role, state, vmId, removed, isGivenUp, writtenSince, file } = volume;
  if (EXEMPT[role.kind] !== null || state !== "ready" || isGivenUp === true) return false;
  if (vmId !== null && (!view.trash.has(vmId) || writtenSince === undefined)) return false;
  // Until it is in the trash, a move or migration is working on it.
  if (role.kind === "copy" && removed === undefined) return false;
  return isGeneratedFileName(file) || (role.kind === "imported" && !file.includes("/"));
}

export function describeHolder(view: View, volume: Volume): { subject: string; giveUp: string } {
  const { id, image, removed } = volume;
  const trashed = view.trash.get(volume.vmId ?? "")?.vm;
  if (trashed !== undefined)
    return { subject: `a disk of deleted VM ${trashed.definition.name}`, giveUp: `run \`roost trash delete ${trashed.id}\`` };
  const snapshot = view.snapshots.get(findOwnerId(volume, "snapshot") ?? "");
  if (snapshot !== undefined) {
    const command = `${snapshot.kind === "template" ? "template" : "snapshot"} delete ${snapshot.id}`;
    return { subject: `a disk of ${describeSnapshot(snapshot)}`, giveUp: `run \`roost ${command}\`` };
  }
  const sleeper = view.vms.get(findOwnerId(volume, "memory") ?? "")?.definition.name;
  if (sleeper !== undefined) return { subject: `the saved memory of VM ${sleeper}`, giveUp: `run \`roost vm stop ${sleeper} --force\`` };
  if (image !== undefined) return { subject: `image ${image}`, giveUp: `run \`roost image delete ${image}\`, and import it again` };
  return {
    subject: `volume ${volumeName(volume)}`,
    giveUp: `run \`roost volume delete ${id}${removed === undefined ? "" : " --now"}\``,
  };
}
