/** Volumes: the data of disks, each a file of a pool (STO-3). Pure. */
import { like, nullable, oneOf, optional, text, whole } from "../../base/schema.ts";
import type { Node } from "../node.ts";
import type { View } from "../view.ts";
import { volumeNameOf } from "../doctor.ts";
import { DEFAULT_VDC, definitionsOf, type DiskDefinition, type Vm } from "../vm.ts";
import type { Pool } from "./pool.ts";
import { isOwnDisk, isWritten } from "./written.ts";

export interface Volume {
  id: string;
  pool: string;
  /** Its file in the pool. */
  file: string;
  /** For a local pool: the node that has the file. Null: all nodes see it. */
  nodeId: string | null;
  /** The size that a guest sees; null: not known yet. */
  sizeBytes: number | null;
  format: DiskDefinition["format"] | null;
  vdc: string;
  /** The VM for which it was made, and with which it is deleted; null: none. */
  vmId: string | null;
  /** The image that it is, or a copy of (image.ts). */
  image?: string;
  /** It is copied from another node that has the image, and not from `source`. */
  copy?: true;
  /** A file that VMs use as it is. It is never deleted, and its row is deleted with the last of these VMs. */
  inPlace?: true;
  /** It was taken away from this VM, by its name, and is deleted when `trash.keepMs` is over. Absent: no. */
  removed?: { vm: string; atMs: number };
  /**
   * It is the copy of a disk that moves to this pool, and no VM has it yet. The VM's mark of this generation says which files the move has made, and
   * only those are deleted. Absent: no.
   */
  moveGeneration?: number;
  /** `planned`: it is made when its VM starts. `making`: its data are being copied, and the row is deleted if this fails. */
  state: "planned" | "making" | "ready" | "deleting";
  /**
   * The source of its data: `POOL/FILE`, a path on the node that copied it, an address (`isAddress`), an upload (`uploadOf`) or another volume
   * (`capturedFrom`); empty: none.
   */
  source: string;
  /**
   * What data from an address or an upload must have, sha256 or sha512 in hex. Absent: nobody said. If nobody said one of an image, its node adds the
   * sha256 of what it has got, with which the copies on other nodes are compared.
   */
  checksum?: string;
  createdAtMs: number;
  revision: number;
}

/** Facts that only the node that made it knows. */
export type VolumeFacts = Pick<Volume, "format" | "sizeBytes" | "checksum">;

export const volumeFactsSchema = like<VolumeFacts>({
  format: nullable(oneOf("raw", "qcow2")),
  sizeBytes: nullable(whole),
  checksum: optional(text),
});

/** The name that definitions use: `POOL/FILE`. */
export function referenceTo({ pool, file }: Pick<Volume, "pool" | "file">): string {
  return `${pool}/${file}`;
}

/** True for a source that is downloaded. */
export function isAddress(source: string): boolean {
  return /^https?:\/\//i.test(source);
}

/** What a source `upload:NAME/BYTES` means; null if it is none. The size is there so that nothing half becomes a volume. */
export function uploadOf(source: string): { name: string; bytes: number } | null {
  const [, name, bytes] = /^upload:([\w-]{1,64})\/(\d{1,15})$/.exec(source) ?? [];
  return name === undefined ? null : { name, bytes: Number(bytes) };
}

/** The `POOL/FILE` of the volume that a source `volume:POOL/FILE what it was` means, and what that was, for people; null if it is none. */
export function capturedFrom(source: string): { reference: string; what: string } | null {
  const [, reference, what = ""] = /^volume:(\S+) (.+)$/.exec(source) ?? [];
  return reference === undefined ? null : { reference, what };
}

/** A source for people. */
export function sourceText(source: string): string {
  return capturedFrom(source)?.what ?? (uploadOf(source) === null ? source : "an upload");
}

/** The volume of each disk of a VM, as far as the VM's row says. They are `planned` until the disks were made. */
export function volumesOf(vm: Vm, atMs: number, revision: number): Volume[] {
  const { definition, homeNodeId, id: vmId } = vm;
  return definition.disks.map((disk): Volume => {
    const { target, source, sizeBytes, format } = disk;
    const own = isOwnDisk(disk);
    const [pool = "", ...file] = own ? [disk.pool, volumeNameOf(vmId, disk)] : (source ?? "").split("/");
    return {
      // Applying draws no ids.
      id: `${vmId}-${target}`,
      pool,
      file: file.join("/"),
      nodeId: null,
      sizeBytes,
      format,
      vdc: definition.vdc ?? DEFAULT_VDC,
      vmId: own ? vmId : null,
      ...(own ? {} : { inPlace: true }),
      state: !own || homeNodeId !== null ? "ready" : "planned",
      source: own ? (source ?? "") : "",
      createdAtMs: atMs,
      revision,
    };
  });
}

/** The node that has it on its own disk. Null: all nodes see it, or it is not made yet. */
export function nodeOf(view: Pick<View, "vms" | "trash" | "pools" | "poolIdByName">, { pool, nodeId, vmId }: Volume): string | null {
  if (view.pools.get(view.poolIdByName.get(pool) ?? "")?.shared !== false) return null;
  const vm = view.vms.get(vmId ?? "") ?? view.trash.get(vmId ?? "")?.vm;
  return vm === undefined ? nodeId : (vm.claim?.nodeId ?? vm.homeNodeId);
}

/** True unless the disk is a copy that certainly was made. A row is `ready` as soon as a node may have made it, so only a guest's use proves it. */
export function needsSource({ volumes }: Pick<View, "volumes">, vm: Vm, disk: DiskDefinition): boolean {
  return !isOwnDisk(disk) || !isWritten(vm, disk.target) || volumes?.get(`${vm.id}-${disk.target}`)?.state === "planned";
}

type Using = Pick<View, "vms" | "trash" | "volumes" | "cluster">;

/** VMs that need the volume, as a disk or boot file, or because they will copy a disk from it. In order of their numbers. */
export function usersOf(view: Using, volume: Volume): Vm[] {
  const owner = view.vms.get(volume.vmId ?? "");
  return owner === undefined ? naming(view, volume) : [owner];
}

/** Disks of the VM that other VMs need. VMs that were deleted do not count, so that two of them cannot keep each other. */
export function lentDisksOf(view: Using, vm: Vm): { volume: Volume; users: Vm[] }[] {
  return vm.definition.disks.flatMap(({ target }) => {
    const volume = view.volumes.get(`${vm.id}-${target}`);
    if (volume?.vmId !== vm.id || volume.state === "planned") return [];
    const users = naming(view, volume).filter(({ id, desired }) => id !== vm.id && view.vms.has(id) && !desired.deleted);
    return users.length === 0 ? [] : [{ volume, users }];
  });
}

function naming(view: Using, volume: Volume): Vm[] {
  const reference = referenceTo(volume);
  // Any node can get an image from the one that has it.
  const onlyOn = volume.image === undefined ? volume.nodeId : null;
  const needs = (vm: Vm): boolean =>
    (onlyOn === null || vm.homeNodeId === null || vm.homeNodeId === onlyOn) &&
    definitionsOf(vm).some(
      ({ boot, disks }) =>
        boot?.kernel === reference ||
        boot?.initrd === reference ||
        disks.some((disk) => disk.source === reference && needsSource(view, vm, disk)),
    );
  return withTrashed(view)
    .filter(needs)
    .toSorted((a, b) => a.number - b.number);
}

/** All VMs. One in the trash may come back. */
export function withTrashed({ vms, trash }: Pick<View, "vms" | "trash">): Vm[] {
  return [...vms.values(), ...[...(trash?.values() ?? [])].map(({ vm }) => vm)];
}

/** Nodes that reach the volume's pool now, in order of their peer ids. */
export function nodesWith(nodes: Iterable<Node>, pool: Pool): string[] {
  return [...nodes]
    .filter((node) => node.state === "ready" && node.info?.pools.some(({ poolId, available }) => poolId === pool.id && available) === true)
    .toSorted((a, b) => a.peerId - b.peerId)
    .map(({ id }) => id);
}
