/** Whose data a volume holds. Pure. */
import { canUseImage } from "../image/tenancy.ts";
import { isForeignSource } from "../pool/pool.ts";
import type { View } from "../view.ts";
import { DEFAULT_VDC } from "../vm/vm.ts";
import { isGeneratedFileName, isLunFileName } from "./names.ts";
import { getSourceId, isSeenFrom } from "./sources.ts";
import { indexSourceUses, isKnownToExist, type VolumeView } from "./users.ts";
import { isWriting, type Use } from "./uses.ts";
import { findVolumes, isInternalVolume, type Volume } from "./volume.ts";

/** True if the volume's `vdc` does not say who may read it: it was imported for everyone, or roost does not manage it. */
export function isUnowned({ isPublic, role }: Volume): boolean {
  return isPublic === true || role.kind === "in-place";
}

/** The vdcs that have written to a volume that is not theirs, or are going to. @param uses the volume's */
export function listWriters({ writerVdc }: Volume, uses: readonly Use[]): string[] {
  const attached = uses.filter((use) => use.source !== undefined && isWriting(use)).map(({ vdc }) => vdc);
  return attached.length > 0 ? [...new Set(attached)] : writerVdc === undefined ? [] : [writerVdc];
}

/** The vdcs whose data it holds. Only who may operate all of them may pass it on. @param uses the volume's */
export function listOwners(volume: Volume, uses: readonly Use[]): string[] {
  return [...(isUnowned(volume) ? [] : [volume.vdc]), ...listWriters(volume, uses)];
}

/** Answers for many volumes with one pass over the VMs. It needs the whole state, not a tenant's view. */
export class Ownership {
  readonly #view: VolumeView;
  #uses: ReadonlyMap<string, readonly Use[]> | undefined;

  constructor(view: VolumeView) {
    this.#view = view;
  }

  listWriters(volume: Volume): string[] {
    return listWriters(volume, this.#listUses(volume));
  }

  listOwners(volume: Volume): string[] {
    return listOwners(volume, this.#listUses(volume));
  }

  /** True if a guest of the vdc can read it, and not just a copy of it. */
  isUsedIn(volume: Volume, vdc: string): boolean {
    return this.#listUses(volume).some((use) => use.vdc === vdc && (use.source?.kind === "in-place" || use.source?.kind === "boot"));
  }

  /** True if a VM of the vdc may get the volume as a CD, or copy it, although no request names it. */
  isAvailableTo(volume: Volume, vdc: string): boolean {
    if (volume.state !== "ready" || volume.vmId !== null || volume.role.kind === "snapshot") return false;
    if (this.listOwners(volume).some((owner) => owner !== vdc)) return false;
    if (volume.role.kind !== "in-place") return canUseImage(volume, vdc);
    // A tenant has a file that roost does not manage only until an admin takes it away.
    return vdc === DEFAULT_VDC ? isKnownToExist(this.#view, volume) : this.isUsedIn(volume, vdc);
  }

  #listUses(volume: Volume): readonly Use[] {
    return (this.#uses ??= indexSourceUses(this.#view)).get(getSourceId(volume))?.filter(({ nodeId }) => isSeenFrom(volume, nodeId)) ?? [];
  }
}

/** True if `POOL/FILE` holds the data of another vdc, a snapshot or a suspended VM. It needs the whole state, not a tenant's view. */
export function isPrivateFile(view: View, reference: string, vdc: string): boolean {
  const volumes = findVolumes(view, reference);
  const file = reference.slice(reference.indexOf("/") + 1);
  // Orphans and the files behind an iSCSI pool have no rows, and nobody knows whose data is on a SAN's LUN.
  const isOwnName = isGeneratedFileName(file) || isLunFileName(file) || /^(?:vm|vol)-[0-9a-f-]{36}/.test(file);
  if (isForeignSource(view, reference) || (isOwnName && volumes.every(({ role }) => role.kind === "in-place"))) return true;
  const ownership = new Ownership(view);
  return volumes.some((volume) => isInternalVolume(volume) || ownership.listOwners(volume).some((owner) => owner !== vdc));
}
