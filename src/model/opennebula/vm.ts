/** Converts an OpenNebula VM template to a VM definition in manifest form (docs/how-to/opennebula.md). Pure. */
import { ignoring } from "../../base/failures.ts";
import { parseBytes } from "../../base/units.ts";
import { LOAD_VALUES, NODE_VALUES } from "../expression/check.ts";
import { isQ35, Q35_MACHINE_TYPE } from "../vm/machine-layout.ts";
import { type Catalog, findByNumericId, type Named, resolvePath, toRoostName } from "./names.ts";
import type { Section } from "./section.ts";

export interface VmOptions {
  catalog: Catalog;
  /** XML-RPC clients give every disk's SIZE in MB. In files, that is true only of swap and fs disks, and the others are in GB. */
  sizesInMib?: boolean;
  /** What `$USER[SSH_PUBLIC_KEY]` stands for. */
  userKeys?: readonly string[];
}

const USER_KEYS = "$USER[SSH_PUBLIC_KEY]";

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
  const disks = template.list("DISK", "disks").map((disk) => convertDisk(disk, options));
  const context = template.section("CONTEXT", "context");
  const model = template.section("NIC_DEFAULT", "nic-default")?.text("MODEL");
  return {
    name,
    cpus,
    "cpu-share": share !== undefined && share < (cpus ?? 0) ? share : undefined,
    memory: template.integer("MEMORY"),
    description: template.text("DESCRIPTION"),
    vdc: template.text("VDC"),
    ...(os && convertOs(os, disks, options.catalog)),
    sockets,
    threads,
    ...convertHardware(template, topology),
    disks,
    nics: template.list("NIC", "nics").map((nic) => convertNic(nic, options.catalog, model)),
    context: context && convertContext(context, name, options.userKeys ?? []),
    requirements: convertExpression(template, "REQUIREMENTS|SCHED_REQUIREMENTS", "requirements"),
    rank: convertExpression(template, "RANK|SCHED_RANK", "rank"),
  };
}

function convertHardware(template: Section, topology: Section | undefined): Manifest {
  const features = template.section("FEATURES", "features");
  const pinning = topology?.choice("PIN_POLICY", ["none", "core", "thread", "shared"]);
  const model = template.section("CPU_MODEL", "cpu")?.text("MODEL");
  const memoryMax = template.integer("MEMORY_MAX", "max-memory");
  return {
    "max-cpus": template.integer("VCPU_MAX", "max-cpus"),
    "max-memory": memoryMax && `${memoryMax}MiB`,
    "huge-pages": topology?.integer("HUGEPAGE_SIZE") ? true : undefined,
    "cpu-pinning": pinning === "core" || pinning === "thread" ? { numa: "any" } : undefined,
    cpu: model && { model: model === "host-passthrough" ? "host" : model },
    clock: features?.flag("LOCALTIME") ? "local" : undefined,
    os: features?.flag("HYPERV") ? "windows" : undefined,
    tpm: template.section("TPM", "tpm")?.text("MODEL") ? true : undefined,
  };
}

function convertOs(os: Section, disks: readonly Manifest[], { pools }: Catalog): Manifest {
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
    boot: unlessEmpty({ kernel, initrd, root: os.text("ROOT"), cmdline: os.text("KERNEL_CMD", "cmdline") }),
    "boot-order": os.parse("BOOT", "hd, cdrom, fd, or diskN of a disk that has a TARGET", parseOrder),
    arch: os.text("ARCH")?.replace("i686", "x86_64"),
    firmware: os.flag("FIRMWARE_SECURE") && firmware === "uefi" ? "uefi-secure" : firmware,
    "machine-type":
      os.parse("MACHINE", "a pc or q35 machine", (text) => (isQ35(text) ? Q35_MACHINE_TYPE : text.startsWith("pc") ? "" : undefined)) ||
      undefined,
    "smbios-uuid": os.text("UUID", "smbios-uuid"),
  };
}

/** By DEV_PREFIX. */
const BUSES: Readonly<Record<string, string>> = { hd: "ide", sd: "scsi", vd: "virtio" };

function convertDisk(disk: Section, { catalog, sizesInMib = false }: VmOptions): Manifest {
  const type = disk.choice("TYPE", ["disk", "cdrom", "floppy", "swap", "fs", "block"]);
  const source = disk.text("SOURCE");
  if ((type === "block") !== (source?.startsWith("/dev/") === true))
    disk.refuse("SOURCE", "a host block device needs both `TYPE = block` and a path in /dev");
  const target = disk.text("TARGET");
  const prefix = disk.choice("DEV_PREFIX", Object.keys(BUSES), "bus");
  const [save, clone] = [disk.text("SAVE"), disk.flag("CLONE")];
  // A file that is used in place is never probed, because its guest could forge a header. OpenNebula assumes raw too.
  const defaultFormat = clone === false && source?.endsWith(".qcow2") === false ? "raw" : undefined;
  return {
    type: type === "fs" || type === "block" ? "disk" : type,
    pool: disk.text("POOL"),
    source: source && (type === "block" ? source : resolvePath(source, catalog.pools)),
    image: readReference(disk, "IMAGE", catalog.images),
    size: readSize(disk, sizesInMib || type === "swap" || type === "fs"),
    target,
    bus: disk.text("BUS")?.toLowerCase() ?? BUSES[target?.startsWith("hd") ? "hd" : (prefix ?? "")],
    format: disk.text("DRIVER|FORMAT", "format")?.toLowerCase() ?? defaultFormat,
    readonly: disk.flag("READONLY"),
    clone,
    save: save && resolvePath(save, catalog.pools),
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

function readSize(disk: Section, isMib: boolean): string | undefined {
  const size = disk.parse("SIZE", "a number, or a size such as 20GiB", (text) => (parseBytes(text).ok ? text : undefined));
  if (size === undefined || !/^[\d.]+$/.test(size)) return size;
  if (isMib) return `${size}MiB`;
  // Later releases of OpenNebula count in MB, so this is more likely 20 GiB than 20 TiB.
  if (Number(size) < 1_024) return `${size}GiB`;
  disk.warn("SIZE", `taken as ${size}MiB; write ${size}GiB if you mean that`);
  return `${size}MiB`;
}

function convertNic(nic: Section, { networks }: Catalog, defaultModel: string | undefined): Manifest {
  const both = nic.integer("BANDWIDTH");
  const readMbps = (key: string): number | undefined => {
    const kibPerSecond = nic.integer(key);
    return kibPerSecond === undefined ? both : Math.ceil((kibPerSecond * 1_024 * 8) / 1e6);
  };
  return {
    network: readReference(nic, "NETWORK", networks),
    ...Object.fromEntries(["IP", "MAC", "BRIDGE", "TARGET", "SCRIPT"].map((key) => [key.toLowerCase(), nic.text(key)])),
    model: nic.text("MODEL") ?? defaultModel,
    limits: unlessEmpty({ inboundMbps: readMbps("INBOUND_AVG_BW"), outboundMbps: readMbps("OUTBOUND_AVG_BW") }),
  };
}

/** Reads `KEY` or `KEY_ID`, and returns the name in roost. */
function readReference(section: Section, key: string, rows: readonly Named[]): string | undefined {
  const [name, id] = [section.text(key), section.integer(`${key}_ID`)];
  if (id === undefined) return name && (rows.some((row) => row.name === name) ? name : toRoostName(name));
  if (name !== undefined) return section.refuse(key, `cannot be combined with ${key}_ID`);
  return findByNumericId(rows, id)?.name ?? section.refuse(`${key}_ID`, `${key.toLowerCase()} ${id} not found`);
}

function convertContext(context: Section, name: string, userKeys: readonly string[]): Manifest {
  const userData = context.text("USER_DATA", "user-data");
  const script = context.parse("START_SCRIPT_BASE64", "base64 of UTF-8 text", decodeBase64) ?? context.text("START_SCRIPT");
  const keys = context.text("SSH_PUBLIC_KEY", "ssh-keys");
  if (keys?.includes(USER_KEYS) === true && userKeys.length === 0)
    context.warn("SSH_PUBLIC_KEY", `${USER_KEYS} adds no key, because you have none in ~/.ssh`);
  if (userData !== undefined && script !== undefined) context.refuse("START_SCRIPT", "cannot be combined with USER_DATA");
  return {
    hostname: context
      .text("HOSTNAME|SET_HOSTNAME", "hostname")
      ?.replace(/^\$NAME$/, "")
      .replaceAll("$NAME", name),
    user: context.text("USERNAME", "user"),
    "ssh-keys": keys?.replaceAll(USER_KEYS, () => `\n${userKeys.join("\n")}\n`).match(/\S.*/g) ?? undefined,
    password: context.text("CRYPTED_PASSWORD", "password"),
    "user-data": userData ?? (script && (script.startsWith("#!") ? script : `#!/bin/sh\n${script}\n`)),
  };
}

function decodeBase64(text: string): string | undefined {
  const toEscapes = (bytes: string): string => bytes.replaceAll(/[^]/g, (byte) => `%${byte.charCodeAt(0).toString(16).padStart(2, "0")}`);
  return ignoring(["InvalidCharacterError", "URIError"], () => decodeURIComponent(toEscapes(atob(text))));
}

/** OpenNebula counts CPU in percent of one CPU, and memory in KiB. */
const HOST_VALUES: readonly (readonly [RegExp, string])[] = [
  [/^(?:HOST)?NAME$/i, "name"],
  [/^ARCH$/i, "arch"],
  [/^MODELNAME$/i, "cpuModel"],
  [/^(?:TOTAL|MAX)_?CPU$/i, "(cpus * 100)"],
  [/^USED_?CPU$/i, "(cpus * cpuUsedPercent)"],
  [/^FREE_?CPU$/i, "(cpus * (100 - cpuUsedPercent))"],
  [/^(?:TOTAL|MAX)_?MEM(?:ORY)?$/i, "(memoryMib * 1024)"],
  [/^USED_?MEM(?:ORY)?$/i, "((memoryMib - measuredFreeMemoryMib) * 1024)"],
  [/^FREE_?MEM(?:ORY)?$/i, "(measuredFreeMemoryMib * 1024)"],
];

/** The grammar is the same, so only the variables change. Those that roost does not know are probe values, as in OpenNebula. */
function convertExpression(template: Section, keys: string, field: string): string | undefined {
  const tokens = /HYPERVISOR ?(!?=) ?"(?:kvm|qemu)"|"[^"]*"|'[^']*'|(?:label|probe)\.[\w.-]+|\w+/gi;
  return template.text(keys, field)?.replaceAll(tokens, (token, comparison?: string) => {
    if (comparison !== undefined) return `driver ${comparison} "libvirt"`;
    if (/^["'].*[*?[]/.test(token)) template.refuse(keys, `wildcards are not supported in ${token.slice(0, 80)}; use a node label`);
    if (/^(?:["'\d]|true$|false$)|\./.test(token) || Object.hasOwn(NODE_VALUES, token) || Object.hasOwn(LOAD_VALUES, token)) return token;
    return HOST_VALUES.find(([pattern]) => pattern.test(token))?.[1] ?? `probe.${token}`;
  });
}

function unlessEmpty(fields: Manifest): Manifest | undefined {
  return Object.values(fields).some((value) => value !== undefined) ? fields : undefined;
}
