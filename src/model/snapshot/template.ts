/**
 * Templates are snapshots whose volumes are also images (image.ts). So they are kept on two nodes, are copied to any node that needs them, and VMs
 * clone them when they first start. Pure.
 */
import type { View } from "../view.ts";
import { findOwnerId, type Volume } from "../volume/volume.ts";
import { listVolumeUsers } from "../volume/users.ts";

/** Users cannot give an image such a name. */
export function templateImageName(templateId: string, target: string): string {
  return `template:${templateId}:${target}`;
}

/** The volumes of a deleted template stay until every VM has copied its disks, and no node is still receiving them. */
export function isTemplateInUse(view: Pick<View, "vms" | "trash" | "volumes" | "cluster">, volumes: readonly Volume[]): boolean {
  return volumes.some((volume) => volume.state === "making" || listVolumeUsers(view, volume).length > 0);
}

/** The ids of deleted templates whose volumes can now be deleted too. */
export function listUnusedDeletedTemplates(view: View): string[] {
  const leftovers = [...view.volumes.values()].filter(
    ({ role, state }) => role.kind === "snapshot" && !view.snapshots.has(role.ownerId) && state !== "deleting",
  );
  const byTemplate = Map.groupBy(leftovers, (volume) => findOwnerId(volume, "snapshot")!);
  return [...byTemplate].filter(([, volumes]) => !isTemplateInUse(view, volumes)).map(([id]) => id);
}
