/**
 * Rebuilds the directory tree that a guest sees from the file systems in its backup or snapshot. A backup lacks some of the VM's disks, such as
 * swap, so a disk's position in it says nothing. An fstab entry is mounted only if it names exactly one file system. Pure.
 */
import { findBootDisk } from "../vm/disk-order.ts";
import { type Infer, list, number, object, text } from "../../base/schema.ts";
import type { VmConfig } from "../snapshot/snapshot.ts";
import type { DiskDefinition } from "../vm/vm.ts";
import { diskSerial, SEED_TARGET } from "../volume/disk.ts";

const filesystemSchema = object({
  /** As the helper VM calls it: `/dev/sdb1`, `/dev/vg/root` or `btrfsvol:/dev/sda2/home`. */
  device: text,
  type: text,
  label: text,
  sizeBytes: number,
  uuid: text,
  partitionUuid: text,
  partitionLabel: text,
  /** Of a logical volume. */
  lvUuid: text,
});
type Filesystem = Infer<typeof filesystemSchema>;

/** What the helper VM has found. It is untrusted. */
export type DiskContents = Infer<typeof diskContentsSchema>;
export const diskContentsSchema = object({
  /** The helper VM's device for each disk that it was given, in that order. */
  disks: list(text),
  /** Largest first. */
  filesystems: list(filesystemSchema),
  /** The root file systems of operating systems. */
  systems: list(object({ device: text, fstab: text })),
});

export interface GuestDisks {
  /** Null for a volume's snapshot. */
  config: VmConfig | null;
  /** The disks that the helper VM is given, in order. */
  targets: readonly string[];
}

/** With a `problem`, the mount point is hidden, because what is stored below it is not what the guest saw there. */
export type Mount = { path: string } & ({ device: string } | { problem: string });

export interface GuestTree {
  /** Parents come first. */
  mounts: Mount[];
  warnings: string[];
}

type Guest = GuestDisks & { contents: DiskContents };
type GuestDevice = { path: string; target: string; mayHaveShifted?: boolean };
type FstabEntry = Record<"source" | "path" | "type" | "options", string>;

/** These hold no files that a backup could have. */
const VOLATILE_TYPES =
  /^(?:swap|proc|sysfs|tmpfs|ramfs|devpts|devtmpfs|cgroup2?|debugfs|securityfs|hugetlbfs|mqueue|efivarfs|binfmt_misc)$/;
const REMOVABLE_DEVICE = /^\/dev\/(?:sr\d|fd\d|cdrom|dvd)/;
const IDENTIFIERS = { uuid: "uuid", label: "label", partuuid: "partitionUuid", partlabel: "partitionLabel" } as const;
const SCSI_LIKE_BUSES: readonly DiskDefinition["bus"][] = ["sata", "scsi", "ide", "pvscsi"];
const CHOOSE_HINT = "choose one of the file systems";

/** Names a file system after the VM's disk that holds it, as in `vdc1`. Logical volumes and arrays keep their own names. */
export function formatFilesystem({ targets }: GuestDisks, { disks }: DiskContents, device: string): string {
  return device.replace(/\/dev\/sd[a-z]+(?=\d*(?:$|\/))/, (disk) => (disks.includes(disk) ? targets[disks.indexOf(disk)] || "disk" : disk));
}

export function planGuestTree(disks: GuestDisks, contents: DiskContents): GuestTree {
  const guest = { ...disks, contents };
  const { systems } = contents;
  const names = systems.map(({ device }) => formatFilesystem(disks, contents, device));
  if (systems.length === 0) return planWithoutSystem(guest);
  const bootTarget = findBootTarget(disks.config);
  const candidates =
    systems.length === 1 ? systems : systems.filter((_, i) => /^(?:btrfsvol:)?([a-z]+)/.exec(names[i]!)?.[1] === bootTarget);
  const [system] = candidates;
  if (system === undefined || candidates.length > 1)
    return { mounts: [], warnings: [`there are operating systems on ${names.join(", ")}; ${CHOOSE_HINT}`] };
  // As in the guest, a later entry covers an earlier one.
  const entries = new Map(parseFstab(system.fstab).map((entry) => [entry.path, entry]));
  entries.delete("/");
  const others = [...entries.values()]
    .toSorted((a, b) => (a.path < b.path ? -1 : 1))
    .map((entry) => planMount(guest, entry, system.device));
  return { mounts: [{ path: "/", device: system.device }, ...others], warnings: [] };
}

function findBootTarget(config: VmConfig | null): string | undefined {
  return config === null ? undefined : findBootDisk(config.definition);
}

function planWithoutSystem(guest: Guest): GuestTree {
  const [largest, ...others] = guest.contents.filesystems;
  if (largest === undefined)
    return { mounts: [], warnings: ["the disks have no file system that can be read; they may be empty or encrypted"] };
  const missing = "no operating system was found";
  if (listHardDisks(guest.config).filter(({ type }) => type !== "swap").length > 1)
    return { mounts: [], warnings: [`${missing}, so it is unknown where each disk belongs; ${CHOOSE_HINT}`] };
  const warnings = others.length === 0 ? [] : [`${missing}, so this is ${formatFilesystem(guest, guest.contents, largest.device)}`];
  return { mounts: [{ path: "/", device: largest.device }], warnings };
}

function parseFstab(fstab: string): FstabEntry[] {
  const unescape = (field: string): string =>
    field.replaceAll(/\\([0-7]{3})/g, (_, octal: string) => String.fromCodePoint(parseInt(octal, 8)));
  return fstab.split("\n").flatMap((line) => {
    const [source = "", path = "", type = "", options = ""] = line.trim().split(/\s+/).map(unescape);
    if (source.startsWith("#") || !path.startsWith("/") || VOLATILE_TYPES.test(type) || REMOVABLE_DEVICE.test(source)) return [];
    return { source, path: `/${path.split("/").filter(Boolean).join("/")}`, type, options };
  });
}

function planMount(guest: Guest, { source, path, options }: FstabEntry, root: string): Mount {
  if (/(?:^|,)r?bind(?:,|$)/.test(options)) return { path, problem: `the guest mounts ${source} there, so look in that directory` };
  const found = findFilesystems(guest, source);
  if (typeof found === "string") return { path, problem: found };
  // Every device of a btrfs has its UUID, and so does a copy of the system disk.
  const own = found.find(({ device }) => root.startsWith(`btrfsvol:${device}/`) || (root === device && /(?:^|,)subvol=/.test(options)));
  const [filesystem, ...twins] = own === undefined ? found : [own];
  if (filesystem === undefined) return { path, problem: `${source} was not found on the disks` };
  if (twins.length > 0) {
    const names = found.map(({ device }) => formatFilesystem(guest, guest.contents, device));
    return { path, problem: `${source} could be ${names.join(" or ")}` };
  }
  const subvolume = /(?:^|,)subvol=\/?([^,]+)/.exec(options)?.[1];
  if (subvolume !== undefined) return { path, device: `btrfsvol:${filesystem.device}/${subvolume}` };
  if (/(?:^|,)subvolid=/.test(options)) return { path, problem: "the guest mounts a subvolume by its ID" };
  return { path, device: filesystem.device };
}

/** Returns the file systems that an fstab entry may mean, or why it means none of them. */
function findFilesystems(guest: Guest, source: string): Filesystem[] | string {
  const all = guest.contents.filesystems.filter(({ device }) => !device.startsWith("btrfsvol:"));
  const [, kind, value = ""] = /^(\w+)="?(.*?)"?$/.exec(source) ?? /^\/dev\/disk\/by-(\w+)\/(.+)$/.exec(source) ?? [];
  const field = Object.entries(IDENTIFIERS).find(([name]) => name === kind?.toLowerCase())?.[1];
  if (field !== undefined) return all.filter((filesystem) => value !== "" && filesystem[field] === value);
  // The UUID of the volume group comes first.
  const lvUuid = /^\/dev\/disk\/by-id\/dm-uuid-LVM-\w{32}(\w{32})$/.exec(source)?.[1];
  if (lvUuid !== undefined) return all.filter((filesystem) => filesystem.lvUuid.replaceAll("-", "") === lvUuid);
  const volumes = all.filter((filesystem) => filesystem.lvUuid !== "" && listVolumePaths(filesystem.device).includes(source));
  if (volumes.length > 0) return volumes;
  const named = findNamedDisk(guest.config, source);
  if (named === null) return [];
  if (named.mayHaveShifted === true)
    return `${source} may be disk ${named.target} or another one, because a guest keeps its device names when disks are added or removed while it is running`;
  const disk = guest.contents.disks[guest.targets.indexOf(named.target)];
  if (disk === undefined) return `${source} is on disk ${named.target}, which is not included`;
  return all.filter(({ device }) => device === disk + named.partition);
}

/** @param device `/dev/GROUP/VOLUME` */
function listVolumePaths(device: string): string[] {
  const mapped = device.slice("/dev/".length).replaceAll("-", "--").replace("/", "-");
  return [device, `/dev/mapper/${mapped}`, `/dev/disk/by-id/dm-name-${mapped}`];
}

function findNamedDisk(config: VmConfig | null, source: string): (GuestDevice & { partition: string }) | null {
  for (const device of listGuestDevices(config)) {
    const { path } = device;
    const separator = path.includes("/by-id/") ? "-part" : /\d$/.test(path) ? "p" : "";
    const partition = source.slice(path.length + separator.length);
    if (source === path) return { ...device, partition: "" };
    if (source.startsWith(path + separator) && /^\d+$/.test(partition)) return { ...device, partition };
  }
  return null;
}

/** The paths by which a Linux guest knows each disk, with its target. Names that depend on the timing of the guest's drivers are left out. */
function listGuestDevices(config: VmConfig | null): GuestDevice[] {
  const disks = listHardDisks(config);
  const scsiLike = disks.filter(({ bus }) => SCSI_LIKE_BUSES.includes(bus));
  const nvme = disks.filter(({ bus }) => bus === "nvme");
  const isPluggable = scsiLike.some(({ bus }) => bus !== "sata" && bus !== "ide");
  return [
    ...nameByPosition("vd", listVirtioTargets(config), true),
    ...(new Set(scsiLike.map(({ bus }) => bus)).size === 1 ? nameByPosition("sd", sortTargets(scsiLike), isPluggable) : []),
    ...(nvme.length === 1 ? nvme.map(({ target }) => ({ path: "/dev/nvme0n1", target })) : []),
    ...disks.flatMap((disk) => listStablePaths(disk).map((path) => ({ path, target: disk.target }))),
  ];
}

/**
 * These are the names after a boot. Nothing records whether the guest has booted since a hot plug, so a name is certain only if the disk's target
 * matches its position. The cloud-init disk is never plugged, so it shifts the names in either case.
 */
function nameByPosition(prefix: string, targets: readonly string[], isPluggable: boolean): GuestDevice[] {
  const toLetter = (position: number): string => String.fromCodePoint(97 + position);
  const own = targets.filter((target) => target !== SEED_TARGET);
  return targets.slice(0, 26).map((target, i) => ({
    path: `/dev/${prefix}${toLetter(i)}`,
    target,
    mayHaveShifted: isPluggable && target !== SEED_TARGET && target.slice(2) !== toLetter(own.indexOf(target)),
  }));
}

function listStablePaths(disk: DiskDefinition): string[] {
  // Xen tells the guest what to call each disk.
  if (disk.bus === "virtio") return [`/dev/disk/by-id/virtio-${diskSerial(disk)}`, `/dev/x${disk.target}`];
  const models = ["scsi-0QEMU_QEMU_HARDDISK", "ata-QEMU_HARDDISK", "nvme-QEMU_NVMe_Ctrl"];
  return disk.serial === undefined ? [] : models.map((model) => `/dev/disk/by-id/${model}_${disk.serial}`);
}

/** Linux names virtio disks in the order of their PCI addresses. The layout of the last run also has the cloud-init disk. */
function listVirtioTargets(config: VmConfig | null): string[] {
  const addresses = (config?.layout?.addresses ?? []).toSorted((a, b) => (a.address < b.address ? -1 : 1));
  const placed = addresses.flatMap(({ device }) => /^disk (\w+) virtio$/.exec(device)?.[1] ?? []);
  return [...new Set([...placed, ...sortTargets(listHardDisks(config).filter(({ bus }) => bus === "virtio"))])];
}

function listHardDisks(config: VmConfig | null): DiskDefinition[] {
  return config?.definition.disks.filter(({ device }) => device === "disk") ?? [];
}

function sortTargets(disks: readonly DiskDefinition[]): string[] {
  return disks.map(({ target }) => target).toSorted((a, b) => a.length - b.length || (a < b ? -1 : 1));
}
