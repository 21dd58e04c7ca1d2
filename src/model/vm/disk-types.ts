/** Validates what is special about swap disks, floppies, host block devices and `save`. Pure. */
import { isDevicePath, isHostDisk } from "../volume/host-disk.ts";
import type { ReceivedDefinition } from "./definition-format.ts";
import { quote, type Validator } from "./validator.ts";
import { type DiskDefinition, VM_CHOICES } from "./vm.ts";

type DiskInput = ReceivedDefinition["disks"][number];

const FLOPPY_BYTES = 1_440 * 1024;
const MIN_SWAP_BYTES = 2 ** 20;

/** Fills in the defaults that follow from the disk's type. Except for swap, `type` is another name for `device`. */
export function applyDiskType(disk: DiskInput, field: string, errors: Validator): DiskInput {
  const type = errors.choice(`${field}.type`, disk.type, VM_CHOICES.diskType, "");
  const device = type === "swap" ? "disk" : type || disk.device;
  if (disk.device !== "" && disk.device !== device)
    errors.add(`${field}.type`, `conflicts with \`device: ${disk.device}\`; omit \`device\``);
  const typed = { ...disk, device, ...(isHostDisk(disk) && { clone: disk.clone ?? false, format: disk.format || "raw" }) };
  if (device !== "floppy") return typed;
  const isBlank = disk.source + disk.image + disk.volumeId === "";
  return { ...typed, bus: disk.bus || "fdc", format: disk.format || "raw", sizeBytes: disk.sizeBytes || (isBlank ? FLOPPY_BYTES : 0) };
}

/** Checked with the whole definition, because `roost volume` changes sizes too. */
export function validateDiskSize({ device, type, sizeBytes }: DiskDefinition, field: string, errors: Validator): void {
  if (sizeBytes === null) return;
  if (device === "floppy" && sizeBytes > 2 * FLOPPY_BYTES) errors.add(`${field}.size`, "expected at most 2880 KiB for a floppy");
  if (type === "swap" && sizeBytes < MIN_SWAP_BYTES) errors.add(`${field}.size`, "expected at least 1 MiB for swap");
}

/** Returns the disk with the keys that only some types have. */
export function validateDiskType(disk: DiskDefinition, { type, save }: DiskInput, field: string, errors: Validator): DiskDefinition {
  const expect = (isValid: boolean, key: string, message: string): void => void (isValid || errors.add(`${field}.${key}`, message));
  const { source, clone, device, bus, target, readonly } = disk;
  if (device === "floppy") {
    expect(bus === "fdc", "bus", "expected fdc for a floppy");
    expect(target === "fda" || target === "fdb", "target", "expected fda or fdb; a VM has at most two floppy drives");
  } else expect(bus !== "fdc" && !target.startsWith("fd"), "type", "expected floppy, because of the disk's bus or target");
  if (type === "swap") {
    expect(source === null, "source", "cannot be set for swap, which is created empty");
    expect(!readonly, "readonly", "cannot be set for swap");
    expect(disk.backup !== true, "backup", "cannot be true for swap, which a restore creates again");
  }
  expect(disk.backup !== true || clone || !readonly, "backup", "cannot be true for a file that the VM only reads in place");
  if (source !== null && isHostDisk(disk)) {
    expect(isDevicePath(source), "source", `expected a block device such as /dev/disk/by-id/wwn-0x5000c500a1b2c3d4, not ${quote(source)}`);
    expect(!clone, "clone", "cannot be true for a host block device, which is used in place");
    expect(disk.pool === "", "pool", "cannot be set for a host block device");
    expect(disk.format === "raw", "format", "expected raw for a host block device");
    expect(device === "disk", "type", "expected disk for a host block device");
    expect(disk.shareable !== true, "shareable", "cannot be set for a host block device");
  }
  const typed = type === "swap" ? { ...disk, type: "swap" as const } : disk;
  if (/^(?:|no|false)$/i.test(save)) return typed;
  const isToSource = /^(?:yes|true)$/i.test(save);
  if (isToSource) expect(source !== null, "save", "expected POOL/FILE, because the disk has no source");
  else errors.reference(`${field}.save`, save);
  expect(clone, "save", "cannot be set for a source that is used in place, because the guest already writes to it");
  expect(type !== "swap" && !readonly, "save", "cannot be set for swap or a read-only disk");
  return { ...typed, save: isToSource ? (source ?? "") : save };
}
