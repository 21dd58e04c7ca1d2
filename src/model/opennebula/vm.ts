/** Converts an OpenNebula VM template to a VM definition in manifest form (docs/how-to/other-clients.md#opennebula). Pure. */
import { parseBytes } from "../../base/units.ts";
import { toNicModel } from "../import/values.ts";
import { isQ35, Q35_MACHINE_TYPE } from "../vm/machine-layout.ts";
import { VM_NAME_PLACEHOLDER } from "../vm/placeholders.ts";
import { DEFAULT_VDC } from "../vm/vm.ts";
import { isHostDisk } from "../volume/host-disk.ts";
import { convertContext } from "./context.ts";
import { convertExpression, requiresXen } from "./expression.ts";
import { type Catalog, findByNumericId, type Named, resolvePath, toRoostName } from "./names.ts";
import type { Section } from "./section.ts";
import { Variables } from "./variables.ts";

export interface VmOptions {
  catalog: Catalog;
  /** XML-RPC clients give every disk's SIZE in MB. In files, that is true only of swap and fs disks, and the others are in GB. */
  sizesInMib?: boolean;
  /** The VMs that are created from the result get other names than NAME. */
  isTemplate?: boolean;
  /** The attributes are added to a stored template. */
  isOverride?: boolean;
  /** What `$UNAME` stands for. */
  user?: string;
  /** For a template without VDC. */
  vdc?: string;
  /** What `$USER[SSH_PUBLIC_KEY]` stands for. */
  userKeys?: readonly string[];
}

type Manifest = Record<string, unknown>;

export function convertVm(template: Section, options: VmOptions): Manifest {
  const name = toRoostName(template.text("NAME") ?? "");
  const share = template.parse(
    "CPU",
    "a number such as 2 or 0.5",
    (text) => (/^\d{0,6}\.?\d{1,6}$/.test(text) && Number(text)) || undefined,
    "cpu-share",
  );
  const topology = template.section("TOPOLOGY", "topology");
  const [sockets, cores, threads] = ["SOCKETS", "CORES", "THREADS"].map((key) => topology?.integer(key));
  const cpus = template.integer("VCPU", "cpus") ?? (cores ? (sockets ?? 1) * cores * (threads ?? 1) : share && Math.ceil(share));
  const os = template.section("OS", "boot");
  const context = template.section("CONTEXT", "context");
  const vdc = template.text("VDC") ?? options.vdc;
  const variables = new Variables(template, context, {
    name: name === "" || options.isTemplate === true ? VM_NAME_PLACEHOLDER : name,
    user: options.user,
    vdc: vdc || DEFAULT_VDC,
    userKeys: options.userKeys ?? [],
    isOverride: options.isOverride === true,
  });
  const requirements = convertExpression(template, "requirements", variables, options.catalog);
  const isXen = choosesXen(template, requirements);
  const disks = template.list("DISK", "disks").map((disk) => convertDisk(disk, isXen, options));
  const model = template.section("NIC_DEFAULT", "nic-default")?.text("MODEL");
  return {
    name,
    cpus,
    "cpu-share": share !== undefined && share < (cpus ?? 0) ? share : undefined,
    memory: template.integer("MEMORY"),
    description: template.text("DESCRIPTION"),
    vdc,
    hypervisor: isXen ? "xen" : undefined,
    ...(os && convertOs(os, disks, isXen, options.catalog)),
    sockets,
    threads,
    ...convertHardware(template, topology),
    disks,
    nics: template.list("NIC", "nics").map((nic) => convertNic(nic, options.catalog, model)),
    context: context && convertContext(context, variables),
    requirements,
    rank: convertExpression(template, "rank", variables, options.catalog),
  };
}

/** Older templates have no HYPERVISOR, and show it only by their disks or requirements. */
function choosesXen(template: Section, requirements: string | undefined): boolean {
  const declared = template.text("HYPERVISOR")?.toLowerCase();
  const isXenName = (name = ""): boolean => /^(?:xen$|xvd)/i.test(name);
  const isImplied =
    template.peekSections("DISK").some((disk) => ["BUS", "TARGET", "DEV_PREFIX"].some((key) => isXenName(disk.get(key)))) ||
    isXenName(template.peekSections("OS")[0]?.get("ROOT")) ||
    requiresXen(requirements ?? "");
  if (declared === undefined || declared === "xen") return isImplied || declared === "xen";
  if (declared !== "kvm" && declared !== "qemu") template.refuse("HYPERVISOR", "the template is for another hypervisor than KVM or Xen");
  else if (isImplied) template.refuse("HYPERVISOR", "expected xen, because the template's disks or requirements are for Xen");
  return false;
}

/** Xen gives the guest roost's disk `vdb` as `/dev/xvdb`. */
function toXenTarget(device: string): string {
  return device.replace(/^(?:xvd|sd|hd)(?=[a-z]\d*$)/, "vd");
}

function convertHardware(template: Section, topology: Section | undefined): Manifest {
  const features = template.section("FEATURES", "features");
  const pinning = topology?.choice("PIN_POLICY", ["none", "core", "thread", "shared"]);
  const model = template.section("CPU_MODEL", "cpu")?.text("MODEL");
  const memoryMax = template.integer("MEMORY_MAX", "max-memory");
  const hugePageMib = topology?.integer("HUGEPAGE_SIZE");
  if (hugePageMib && hugePageMib !== 2) topology?.warn("HUGEPAGE_SIZE", "the VM gets huge pages of 2 MiB");
  const tpm = template.section("TPM", "tpm");
  const tpmModel = tpm?.choice("MODEL", ["tpm-crb", "tpm-tis"]);
  if (tpmModel === "tpm-tis") tpm?.warn("MODEL", "the VM gets a tpm-crb");
  return {
    "max-cpus": template.integer("VCPU_MAX", "max-cpus"),
    "max-memory": memoryMax && `${memoryMax}MiB`,
    "huge-pages": hugePageMib ? true : undefined,
    "cpu-pinning": pinning === "core" || pinning === "thread" ? { numa: "any" } : undefined,
    cpu: model && { model: model === "host-passthrough" ? "host" : model },
    clock: features?.flag("LOCALTIME") ? "local" : undefined,
    os: features?.flag("HYPERV") ? "windows" : undefined,
    tpm: tpmModel ? true : undefined,
  };
}

function convertOs(os: Section, disks: readonly Manifest[], isXen: boolean, { pools }: Catalog): Manifest {
  const root = os.text("ROOT");
  if (isXen && os.text("BOOTLOADER") !== undefined) os.warn("BOOTLOADER", "the guest boots from the /boot/grub/grub.cfg on its disk");
  const [kernel, initrd] = [os.text("KERNEL"), os.text("INITRD")].map((path) => path && resolvePath(path, pools));
  const findTarget = (device: string): unknown => {
    if (device === "cdrom") return device;
    if (device === "fd") return "fda";
    const disk = device === "hd" ? disks.find(({ type = "disk" }) => type === "disk") : disks.find((_, i) => device === `disk${i}`);
    // Disks without a target are in the default boot order.
    return disk?.["target"] ?? (device === "hd" || (device === "disk0" && disk?.["type"] !== "cdrom") ? [] : undefined);
  };
  const parseOrder = (text: string): unknown[] | undefined => {
    const targets = text.split(",").flatMap((device) => findTarget(device.trim()));
    return targets.includes(undefined) ? undefined : targets;
  };
  const firmware = os.parse("FIRMWARE", "BIOS, UEFI or the path of OVMF", (text) =>
    /^uefi$|OVMF/i.test(text) ? "uefi" : /^bios$/i.test(text) ? "bios" : undefined,
  );
  return {
    boot: unlessEmpty({ kernel, initrd, root: root && isXen ? toXenTarget(root) : root, cmdline: os.text("KERNEL_CMD", "cmdline") }),
    "boot-order": os.parse("BOOT", "hd, cdrom, fd, or diskN of a disk that has a TARGET", parseOrder),
    arch: os.text("ARCH")?.replace(/^i[36]86$/, "x86_64"),
    firmware: os.flag("FIRMWARE_SECURE") && firmware === "uefi" ? "uefi-secure" : firmware,
    "machine-type":
      os.parse("MACHINE", "a pc or q35 machine", (text) => (isQ35(text) ? Q35_MACHINE_TYPE : text.startsWith("pc") ? "" : undefined)) ||
      undefined,
    "smbios-uuid": os.text("UUID", "smbios-uuid"),
  };
}

/** By DEV_PREFIX. */
const BUSES: Readonly<Record<string, string>> = { hd: "ide", sd: "scsi", vd: "virtio", xvd: "xen" };

function convertDisk(disk: Section, isXen: boolean, { catalog, sizesInMib = false }: VmOptions): Manifest {
  const type = disk.choice("TYPE", ["disk", "cdrom", "floppy", "swap", "fs", "block"]);
  const source = disk.text("SOURCE");
  // The API decides by the path who may use a device, whatever the type says.
  const isDevice = isHostDisk({ source: source ?? null });
  const isBlockType = disk.choice("DISK_TYPE", ["file", "block"]) === "block" || type === "block";
  if (isBlockType && !isDevice) disk.refuse("SOURCE", "expected a path in /dev for a host block device");
  const clone = disk.flag("CLONE");
  const save = disk.text("SAVE");
  // What the guest writes to a source in place needs no saving.
  const isSavedAnyway = (clone === false || isDevice) && /^yes$/i.test(save ?? "");
  // A file that is used in place is never probed, because its guest could forge a header. OpenNebula assumes raw too.
  const defaultFormat = clone === false && source?.endsWith(".qcow2") === false ? "raw" : undefined;
  return {
    type: type === "fs" || type === "block" ? "disk" : type,
    pool: disk.text("POOL"),
    source: source && (isDevice ? source : resolvePath(source, catalog.pools)),
    image: readReference(
      disk,
      "IMAGE",
      catalog.images.map(({ name }) => ({ name })),
    ),
    size: readSize(disk, sizesInMib || type === "swap" || type === "fs"),
    ...readAddress(disk, isXen),
    format: readFormat(disk) ?? defaultFormat,
    readonly: disk.flag("READONLY"),
    clone,
    save: save === undefined || isSavedAnyway ? undefined : resolvePath(save, catalog.pools),
    cache: disk.text("CACHE")?.toLowerCase(),
    limits: unlessEmpty({
      iops: disk.integer("TOTAL_IOPS_SEC"),
      readIops: disk.integer("READ_IOPS_SEC"),
      writeIops: disk.integer("WRITE_IOPS_SEC"),
      bandwidthBytes: disk.integer("TOTAL_BYTES_SEC"),
      readBandwidthBytes: disk.integer("READ_BYTES_SEC"),
      writeBandwidthBytes: disk.integer("WRITE_BYTES_SEC"),
    }),
  };
}

function readAddress(disk: Section, isXen: boolean): { target: string | undefined; bus: string | undefined } {
  const target = disk.text("TARGET");
  const prefix = disk.choice("DEV_PREFIX", Object.keys(BUSES), "bus");
  const bus = disk.text("BUS")?.toLowerCase() ?? BUSES[target?.startsWith("hd") ? "hd" : (prefix ?? "")];
  if (!isXen) return { target, bus };
  if (target !== undefined && /^[sh]d/.test(target))
    disk.warn("TARGET", `on Xen, the guest sees this disk as /dev/x${toXenTarget(target)}`);
  else if (bus !== undefined && bus !== "xen") disk.warn("BUS|DEV_PREFIX", "on Xen, the guest sees every disk as /dev/xvd…");
  return { target: target && toXenTarget(target), bus: undefined };
}

/** Xen's drivers are written like `tap:aio:`, `file:` or `tap2:tapdisk:qcow2:`. */
function readFormat(disk: Section): string | undefined {
  const driver = disk
    .text("DRIVER", "format")
    ?.toLowerCase()
    .replace(/^(?:tap2?:)?(?:tapdisk:)?(\w+):$/, "$1")
    .replace(/^(?:aio|file|phy)$/, "raw");
  const format = disk.text("FORMAT", "format")?.toLowerCase();
  if (driver !== undefined && format !== undefined && driver !== format) disk.refuse("DRIVER", "conflicts with FORMAT; remove one of them");
  return driver ?? format;
}

function readSize(disk: Section, isMib: boolean): string | undefined {
  const size = disk.parse("SIZE", "a number, or a size such as 20GiB", (text) => (parseBytes(text).ok ? text : undefined));
  if (size === undefined || !/^[\d.]+$/.test(size)) return size;
  if (isMib) return `${size}MiB`;
  // Later releases of OpenNebula count in MB, so 20480 is more likely 20 GiB than 20 TiB.
  const [unit, otherUnit] = Number(size) < 1_024 ? ["GiB", "MiB"] : ["MiB", "GiB"];
  disk.warn("SIZE", `taken as ${size}${unit}; write ${size}${otherUnit} if you mean that`);
  return size + unit;
}

function convertNic(nic: Section, { networks }: Catalog, defaultModel: string | undefined): Manifest {
  const both = nic.integer("BANDWIDTH");
  const readMbps = (key: string): number | undefined => {
    const kibPerSecond = nic.integer(key);
    return kibPerSecond === undefined ? both : Math.ceil((kibPerSecond * 1_024 * 8) / 1e6);
  };
  const model = nic.text("MODEL") ?? defaultModel;
  return {
    ...readAttachment(nic, networks),
    ip: nic.text("IP"),
    mac: nic.text("MAC"),
    script: readScript(nic),
    model: model && toNicModel(model),
    limits: unlessEmpty({ inboundMbps: readMbps("INBOUND_AVG_BW"), outboundMbps: readMbps("OUTBOUND_AVG_BW") }),
  };
}

/** As in OpenNebula, a network overrides the NIC's own bridge. */
function readAttachment(nic: Section, networks: Catalog["networks"]): Manifest {
  const network = readReference(nic, "NETWORK", networks);
  const bridge = nic.text("BRIDGE");
  const target = nic.text("TARGET");
  if (network === undefined) return { bridge, target };
  if (bridge !== undefined && bridge !== networks.find(({ name }) => name === network)?.hostBridge)
    nic.warn("BRIDGE", `has no effect, because the NIC is on network ${network}`);
  if (target !== undefined) nic.warn("TARGET", "has no effect, because roost names the interfaces on a network itself");
  return { network };
}

/** A template can only choose among the scripts that the host's owner has installed. */
function readScript(nic: Section): string | undefined {
  const path = nic.text("SCRIPT");
  if (path?.includes("/") !== true) return path;
  const name = path.slice(path.lastIndexOf("/") + 1);
  if (name === "") return nic.refuse("SCRIPT", "expected a file, not a directory");
  nic.warn(
    "SCRIPT",
    `only the name ${name} counts; install the script in the nic-scripts directory of each node (\`roost docs networks\`)`,
  );
  return name;
}

/** Reads `KEY` or `KEY_ID`, and returns the name in roost. */
function readReference(section: Section, key: string, rows: readonly Named[]): string | undefined {
  const name = section.text(key);
  const id = section.integer(`${key}_ID`);
  if (id === undefined) return name && (rows.some((row) => row.name === name) ? name : toRoostName(name));
  if (name !== undefined) return section.refuse(key, `cannot be combined with ${key}_ID`);
  return findByNumericId(rows, id)?.name ?? section.refuse(`${key}_ID`, `${key.toLowerCase()} ${id} not found`);
}

function unlessEmpty(fields: Manifest): Manifest | undefined {
  return Object.values(fields).some((value) => value !== undefined) ? fields : undefined;
}
