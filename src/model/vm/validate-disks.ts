/** Validates the disks of a VM definition and fills in their defaults. */
import { precondition } from "../../base/errors.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import { KNOWN_IMAGES } from "../image/catalog.ts";
import { chooseFormat, DEFAULT_POOL } from "../pool/pool.ts";
import { toStoragePolicy } from "../pool/storage-policy.ts";
import type { ReceivedDefinition } from "./definition-format.ts";
import { validateDiskLimits, validateDiskSerial } from "./validate-hardware.ts";
import { type DefinitionContext, isValidName, quote, splitReference, type Validator } from "./validator.ts";
import { type DiskDefinition, VM_CHOICES, VM_LIMITS } from "./vm.ts";
import { applyDiskType, validateDiskType } from "./disk-types.ts";
import { isHostDisk } from "../volume/host-disk.ts";

export const MAX_DISK_BYTES = 2 ** 50;
const TARGET_PREFIX: Record<DiskDefinition["bus"], string> = {
  virtio: "vd",
  sata: "sd",
  scsi: "sd",
  ide: "hd",
  nvme: "vd",
  pvscsi: "sd",
  fdc: "fd",
};

type DiskInput = ReceivedDefinition["disks"][number];

export function validateDisks(
  input: ReceivedDefinition["disks"],
  key: string,
  errors: Validator,
  context: DefinitionContext,
): DiskDefinition[] {
  const disks = errors.list(key, input, VM_LIMITS.disks, "disks").map((disk, i) => applyDiskType(disk, `${key}[${i}]`, errors));
  const taken = validateDiskTargets(disks, key, errors);
  for (const target of context.existingTargets ?? []) if (!taken.has(target)) taken.set(target, -1);
  return disks.map((disk, i) => {
    const from = resolveDiskSource(resolveDiskVolume(disk, `${key}[${i}]`, errors, context), `${key}[${i}]`, errors, context);
    // A clone stays in its image's pool, unless a shared pool is available for HA.
    const takesUsual = from.source === "" || (isImageCopy(disk) && context.pool !== DEFAULT_POOL);
    const pool = from.pool === "" && takesUsual ? (context.pool ?? "") : from.pool;
    const storedIn = pool === "" || !(from.clone ?? from.device !== "cdrom") ? (splitReference(from.source)?.pool ?? "") : pool;
    const storage = context.findPool?.(storedIn);
    const wanted = from.format === "" && context.isForPlugin === true && storage?.shared === true ? "raw" : from.format;
    const format = ["", "qcow2"].includes(wanted) ? chooseFormat(storage, wanted) : wanted;
    return validateDiskType(validateDisk({ ...from, pool, format }, `${key}[${i}]`, taken, errors), disk, `${key}[${i}]`, errors);
  });
}

/** No two disks may have the same target, or the same position on a bus. Returns the index of the disk that has each name. */
export function validateDiskTargets(
  disks: readonly { target: string; bus: string; device?: string }[],
  key: string,
  errors: Validator,
): Map<string, number> {
  const taken = new Map<string, number>();
  disks.forEach((disk, i) => {
    if (disk.target === "") return;
    const bus = VM_CHOICES.diskBus.find((one) => one === disk.bus) ?? (disk.device === "cdrom" ? "sata" : "virtio");
    for (const name of new Set([disk.target, targetOnBus(bus, disk.target)])) {
      const other = taken.get(name);
      if (other === undefined) taken.set(name, i);
      else if (disks[other]?.target === disk.target)
        errors.add(`${key}[${i}].target`, `${quote(disk.target)} is already used by ${key}[${other}]`);
      else errors.add(`${key}[${i}].target`, `${key}[${other}] already uses this position on the ${bus} bus; choose another letter`);
    }
  });
  return taken;
}

export function isImageCopy({ image, device, type, clone }: DiskInput): boolean {
  return image !== "" && (type || device) !== "cdrom" && clone !== false;
}

/** A disk that attaches an existing volume takes what it leaves out from the volume's row. */
function resolveDiskVolume(disk: DiskInput, field: string, errors: Validator, { vmId, findVolume }: DefinitionContext): DiskInput {
  if (disk.volumeId === "" || findVolume === undefined) return disk;
  const volume = findVolume(disk.volumeId);
  if (volume === undefined) {
    errors.add(`${field}.volume-id`, `volume ${quote(disk.volumeId)} not found; list volumes with \`roost volume list\``);
    return disk;
  }
  const { id, pool, format, sizeBytes, role } = volume;
  if (volume.vmId === vmId && role.kind !== "standalone") return { ...disk, volumeId: id };
  const known = { pool: disk.pool || pool, format: disk.format || (format ?? ""), sizeBytes: disk.sizeBytes || (sizeBytes ?? 0) };
  return { ...disk, ...known, volumeId: id };
}

/** An image is another name for the source. */
function resolveDiskSource(disk: DiskInput, field: string, errors: Validator, { images = new Map() }: DefinitionContext): DiskInput {
  if (disk.image === "") return disk;
  if (disk.source !== "") errors.add(`${field}.image`, "expected either an image or a source, not both");
  const source = images.get(disk.image);
  if (source !== undefined) return { ...disk, source };
  const known =
    images.size === 0 ? "import one with `roost image import`" : `available: ${[...images.keys()].toSorted().slice(0, 20).join(", ")}`;
  const way = KNOWN_IMAGES.has(disk.image)
    ? `; import it first with \`roost image import ${disk.image}\``
    : `${didYouMean(disk.image, [...images.keys()])}; ${known}`;
  errors.add(`${field}.image`, `image ${quote(disk.image)} not found${way}`);
  // A valid placeholder, to avoid follow-up errors about a missing source.
  return { ...disk, source: [...images.values()][0] ?? "default/unknown" };
}

function validateDisk(disk: DiskInput, field: string, taken: Map<string, number>, errors: Validator): DiskDefinition {
  const device = errors.choice(`${field}.device`, disk.device, VM_CHOICES.diskDevice, "disk");
  const cdrom = device === "cdrom";
  const { source, sizeBytes: size } = disk;
  if (source !== "" && !isHostDisk(disk)) errors.reference(`${field}.source`, source);
  const pool = disk.pool !== "" ? disk.pool : (splitReference(source)?.pool ?? "");
  if (!isValidName(pool) && !isHostDisk(disk)) errors.add(`${field}.pool`, `expected a pool name${pool && `, not ${quote(pool)}`}`);
  // A read-only medium needs no copy of its own.
  const clone = disk.clone ?? !cdrom;
  // A VM's own copy of a CD outlives its source, as in a clone or a backup.
  const isOwnCopy = clone && size !== 0;
  if (source === "" && cdrom && !isOwnCopy) errors.add(`${field}.source`, "expected an image as POOL/FILE; a CD-ROM drive cannot be empty");
  if (source === "" && !cdrom && disk.clone === false) errors.add(`${field}.source`, "expected POOL/FILE, because clone is false");
  if (source === "" && !cdrom && size === 0 && disk.volumeId === "")
    errors.add(`${field}.size`, "expected a size, because the disk has no source");
  if (source !== "" && !clone && size !== 0)
    errors.add(`${field}.size`, "cannot be set for a source that is used in place (`clone: false`)");
  if (size < 0 || size > MAX_DISK_BYTES || !Number.isSafeInteger(size)) errors.add(`${field}.size`, "expected a size of at most 1024 TiB");
  else if (size % 512 !== 0)
    errors.add(
      `${field}.size`,
      `expected a multiple of 512 bytes, not ${size}B; use a binary unit, such as ${Math.ceil(size / 2 ** 20)}MiB`,
    );
  const bus = errors.choice(`${field}.bus`, disk.bus, VM_CHOICES.diskBus, cdrom ? "sata" : "virtio");
  if (cdrom && bus === "virtio") errors.add(`${field}.bus`, "expected sata, scsi or ide for a CD-ROM drive");
  const format = errors.choice(`${field}.format`, disk.format, VM_CHOICES.diskFormat, cdrom ? "raw" : "qcow2");
  if (!clone && disk.policy !== null) errors.add(`${field}.policy`, "cannot be set for a source that is used in place");
  for (const zone of disk.policy?.zones ?? []) errors.name(`${field}.policy.zones`, zone);
  if (disk.shareable) {
    if (clone || source === "")
      errors.add(`${field}.shareable`, "requires a source with `clone: false`, because a disk owned by one VM cannot be shared");
    if (format !== "raw") errors.add(`${field}.shareable`, "requires `format: raw`, because two writers would corrupt a qcow2 file");
    if (cdrom || disk.readonly) errors.add(`${field}.shareable`, "only applies to writable disks; read-only disks can always be shared");
  }
  return {
    ...(disk.volumeId === "" ? {} : { volumeId: disk.volumeId }),
    pool,
    source: source === "" ? null : source,
    sizeBytes: size === 0 ? null : size,
    clone,
    format,
    target: validateTarget(disk.target, bus, `${field}.target`, taken, errors),
    bus,
    device,
    readonly: cdrom || disk.readonly,
    ...(disk.shareable ? { shareable: true as const } : {}),
    ...(disk.backup !== undefined && { backup: disk.backup }),
    cache: errors.choice(`${field}.cache`, disk.cache, VM_CHOICES.diskCache, "default"),
    ...toStoragePolicy(disk.policy),
    ...validateDiskSerial(disk, field, errors),
    ...validateDiskLimits(disk, field, errors),
  };
}

/**
 * The disk's position on the bus, expressed as the target that it would have had there. A disk keeps its target when its bus changes, because the
 * target identifies its data.
 */
function targetOnBus(bus: DiskDefinition["bus"], target: string): string {
  return TARGET_PREFIX[bus] + target.slice(2);
}

/** A target for another disk, whose position is free on every bus. The last one is left for the cloud-init seed. */
export function findFreeTarget(disks: readonly DiskDefinition[], bus: DiskDefinition["bus"]): string {
  const letter = "abcdefghijklmnopqrstuvwxy".split("").find((one) => !disks.some(({ target }) => target.endsWith(one)));
  if (letter === undefined)
    throw precondition("too-many-disks", "the VM has no free position for another disk", "first detach one of its disks");
  return TARGET_PREFIX[bus] + letter;
}

function validateTarget(target: string, bus: DiskDefinition["bus"], field: string, taken: Map<string, number>, errors: Validator): string {
  const prefix = TARGET_PREFIX[bus];
  if (target !== "") {
    if (!/^(?:vd|sd|hd|fd)[a-z]$/.test(target)) errors.add(field, `expected a name such as ${prefix}a, not ${quote(target)}`);
    return target;
  }
  for (let letter = 0; letter < 26; letter++) {
    const free = prefix + String.fromCharCode(97 + letter);
    if (taken.has(free)) continue;
    taken.set(free, -1);
    return free;
  }
  errors.add(field, `expected at most 26 disks on the ${bus} bus`);
  return `${prefix}a`;
}
