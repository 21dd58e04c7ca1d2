/**
 * The files that a definition names besides its own volumes. Users write `POOL/FILE`. That is resolved once, when a command brings it in
 * (state/volume/sources.ts), and from then on the ID beside it says which data is meant. Pure.
 */
import type { View } from "../view.ts";
import type { DiskDefinition, Vm, VmDefinition } from "../vm/vm.ts";
import { isHostDisk } from "./host-disk.ts";
import { isOwnDisk } from "./own-disk.ts";
import { type Volume } from "./volume.ts";

export type Files = Pick<VmDefinition, "boot" | "disks">;

export interface Source {
  /** `boot`: a kernel or initrd. `copy`: what an own disk is created from. `save`: where it goes when the VM is deleted. */
  kind: "boot" | "in-place" | "copy" | "save";
  /** `kernel`, `initrd`, or the disk's target. */
  slot: string;
  /** Its place in the definition, for errors. */
  field: string;
  /** `POOL/FILE`. While the VM needs the file, that is the file of the volume. */
  reference: string;
  /** See `getSourceId`. The volume of a finished copy, or of a snapshot's definition, may be gone. */
  id: string | undefined;
  disk?: DiskDefinition;
}

/** What definitions call the volume. All copies of an image have the same. */
export function getSourceId({ id, groupId }: Pick<Volume, "id" | "groupId">): string {
  return groupId ?? id;
}

/** Host block devices are left out, because they have no volume. */
export function listSources(definition: Files): Source[] {
  const sources: Source[] = [];
  mapSources(definition, (source) => (sources.push(source), source));
  return sources;
}

export function listSourceIds(definition: Files): string[] {
  return listSources(definition).flatMap(({ id }) => id ?? []);
}

/** Returns the definition with each source replaced. This is the only function that knows all fields which name a file. */
export function mapSources<Definition extends Files>(
  definition: Definition,
  replace: (source: Source) => Pick<Source, "reference" | "id">,
): Definition {
  const mapField = <Part extends object>(part: Part, key: keyof Part, idKey: keyof Part, place: Omit<Source, "reference" | "id">): Part => {
    const before = { reference: part[key] as string | null | undefined, id: part[idKey] as string | undefined };
    const { reference, id } = typeof before.reference === "string" ? replace({ ...place, ...before, reference: before.reference }) : {};
    if (id === before.id && (reference ?? before.reference) === before.reference) return part;
    const { [idKey]: _, ...rest } = part;
    return { ...rest, ...(reference !== undefined && { [key]: reference }), ...(id !== undefined && { [idKey]: id }) } as Part;
  };
  let { boot } = definition;
  for (const slot of ["kernel", "initrd"] as const)
    boot &&= mapField(boot, slot, `${slot}Id`, { kind: "boot", slot, field: `boot.${slot}` });
  const disks = definition.disks.map((disk, i) => {
    if (isHostDisk(disk)) return disk;
    const place = { slot: disk.target, disk };
    const kind = isOwnDisk(disk) ? "copy" : "in-place";
    const sourced = mapField(disk, "source", "sourceId", { ...place, kind, field: `disks[${i}].source` });
    return mapField(sourced, "save", "saveId", { ...place, kind: "save", field: `disks[${i}].save` });
  });
  return { ...definition, boot, disks };
}

/** The definition as users write it. */
export function withoutSourceIds<Definition extends Files>(definition: Definition): Definition {
  return mapSources(definition, ({ reference }) => ({ reference, id: undefined }));
}

/** True if the disk's `save` replaces the very file that it was copied from, and not another that has taken its name. */
export function savesOverSource({ save, saveId, source, sourceId }: DiskDefinition): boolean {
  return save === source && saveId === sourceId;
}

/** The rows that a source's ID stands for, in order of their IDs: one, or in a local pool one for each node. */
export function listSourceRows({ volumes }: Pick<View, "volumes">, id: string | undefined): Volume[] {
  if (id === undefined) return [];
  return [...volumes.values()].filter((volume) => getSourceId(volume) === id).toSorted((a, b) => (a.id < b.id ? -1 : 1));
}

/** Of these rows, the one that a VM on the node gets. */
export function chooseSourceRow(rows: readonly Volume[], nodeId: string | null): Volume | undefined {
  const present = rows.filter(({ state }) => state !== "deleting");
  return present.find((row) => row.nodeId === nodeId) ?? present.find((row) => row.nodeId === null);
}

/** True if a VM on the node may get this row's file. Any node can fetch an image from the one that has it. */
export function isSeenFrom({ nodeId, image }: Pick<Volume, "nodeId" | "image">, from: string | null): boolean {
  return image !== undefined || nodeId === null || from === null || nodeId === from;
}

/** The node whose local pools the VM uses. Null if that is still open. */
export function findVmNodeId({ claim, homeNodeId, desired }: Pick<Vm, "claim" | "homeNodeId" | "desired">): string | null {
  return claim?.nodeId ?? homeNodeId ?? desired.nodeId;
}
