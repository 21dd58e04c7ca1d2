/** Reads libvirt's domain XML for `virsh define` and `roost vm import`. libvirt-rules.ts says what may be in it. */
import { invalid } from "../../base/errors.ts";
import { Q35_MACHINE_TYPE } from "../vm/machine-layout.ts";
import { VM_CHOICES } from "../vm/vm.ts";
import type { ForeignDisk, ForeignNic, ForeignVm } from "./foreign-vm.ts";
import { LIBVIRT_RULES } from "./libvirt-rules.ts";
import { classifyOs, parseCount, parseMac, parseUuid } from "./values.ts";
import { type Judgment, judge, type Verdict } from "./verdicts.ts";
import { getText, parseXmlTree, type XmlNode } from "./xml-tree.ts";

export interface DomainDisk {
  /** An absolute path, or else POOL/FILE. */
  path: string;
  isBlock: boolean;
  settings: Record<"format" | "target" | "bus" | "device", string> & ForeignDisk["settings"] & { shareable?: true };
}

export interface Domain extends Pick<ForeignVm, "name" | "description" | "cpus" | "sockets" | "memoryMib" | "firmware" | "tpm" | "os"> {
  uuid: string | null;
  arch: string | undefined;
  settings: NonNullable<ForeignVm["settings"]>;
  boot: { kernel: string; initrd: string; cmdline: string };
  /** Targets of disks, or `cdrom`. Undefined if the XML does not say. */
  bootOrder: string[] | undefined;
  disks: DomainDisk[];
  nics: (ForeignNic & { isBridge: boolean })[];
  /** Of everything that is ignored or refused. */
  judgments: Judgment[];
}

/** libvirt's defaults, by the prefix of the target. */
const DEFAULT_BUSES: Readonly<Record<string, string>> = { vd: "virtio", sd: "scsi", hd: "ide", fd: "fdc" };

const list = (node: XmlNode | undefined, name: string): XmlNode[] => node?.children.filter((child) => child.name === name) ?? [];
const find = (node: XmlNode | undefined, path: string): XmlNode | undefined =>
  path.split("/").reduce((at, name) => list(at, name)[0], node);
const read = (node: XmlNode | undefined, path: string, attribute: string): string | undefined =>
  find(node, path)?.attributes.get(attribute);

export function readDomain(text: string): Domain {
  const [root, second] = parseXmlTree(text).filter(({ name }) => !name.startsWith("?"));
  if (root?.name !== "domain" || second !== undefined) throw invalid("", "expected one <domain> element");
  const judgments = judgeElement(root, "");
  const note = (verdict: Verdict, subject: string, why: string): void => void judgments.push({ verdict, subject, why });
  const [os, devices] = [find(root, "os"), find(root, "devices")];
  const memoryMib = readMib(find(root, "memory"));
  if (readMib(find(root, "currentMemory") ?? find(root, "memory")) !== memoryMib)
    note("ignored", "currentMemory", "the VM gets all of its memory");
  const drives = list(devices, "disk").filter((disk) => {
    const isEmpty = (disk.attributes.get("device") ?? "disk") !== "disk" && !find(disk, "source")?.attributes.size;
    if (isEmpty) note("ignored", `drive ${read(disk, "target", "dev") ?? ""}`, "an empty drive is left out");
    return !isEmpty;
  });
  const disks = drives.map((disk) => readDisk(disk, (subject, why) => note("refused", subject, why)));
  const maxCpus = Number(getText(root, "vcpu") ?? 1);
  const cpus = Number(read(root, "vcpu", "current") ?? maxCpus);
  const [threads, mode] = [parseCount(read(root, "cpu/topology", "threads")) ?? 1, read(root, "cpu", "mode") ?? "custom"];
  const model = mode === "host-passthrough" ? "host" : mode === "custom" ? getText(find(root, "cpu"), "model") : undefined;
  const isWindows = find(root, "features/hyperv") !== undefined;
  const [kernel = "", initrd = "", cmdline = ""] = ["kernel", "initrd", "cmdline"].map((name) => getText(os, name));
  return {
    name: getText(root, "name") ?? "",
    uuid: parseUuid(getText(root, "uuid")),
    description: getText(root, "description") ?? getText(root, "title") ?? "",
    cpus,
    sockets: parseCount(read(root, "cpu/topology", "sockets")),
    memoryMib,
    // QEMU runs 32-bit guests on its 64-bit machine.
    arch: read(os, "type", "arch")?.replace("i686", "x86_64"),
    firmware: readFirmware(os),
    tpm: find(devices, "tpm") !== undefined,
    os: isWindows ? "windows" : classifyOs(read(root, "metadata/libosinfo/os", "id") ?? "").os,
    settings: {
      clock: read(root, "clock", "offset") === "localtime" ? "local" : "utc",
      // The nodes may lack the version, but the chipset decides the names of the guest's devices.
      ...(read(os, "type", "machine")?.includes("q35") === true && { machineType: Q35_MACHINE_TYPE }),
      ...(maxCpus > cpus && { maxCpus }),
      ...(threads > 1 && { threads }),
      ...(model !== undefined && { cpu: { model } }),
      ...(find(root, "memoryBacking/hugepages") !== undefined && { hugePages: true }),
      ...(read(devices, "watchdog", "model") === "i6300esb" && { watchdog: true }),
    },
    boot: { kernel, initrd, cmdline },
    bootOrder: kernel === "" ? readBootOrder(os, drives) : [],
    disks,
    nics: list(devices, "interface").map(readNic),
    judgments,
  };
}

function judgeElement({ attributes, children, text }: XmlNode, prefix: string): Judgment[] {
  const values = [...attributes].map(([name, value]) => [`${prefix}@${name}`, value] as const);
  if (text !== "" || attributes.size + children.length === 0) values.push([prefix.slice(0, -1) as never, text]);
  return [
    ...values.map(([path, value]) => judge(LIBVIRT_RULES, path, value)).filter(({ verdict }) => verdict !== "accepted"),
    ...children.flatMap((child) => judgeElement(child, `${prefix}${child.name}/`)),
  ];
}

/** `KB` is 1000 bytes, and both `k` and `KiB` are 1024. */
function readMib(memory: XmlNode | undefined): number {
  const unit = (memory?.attributes.get("unit") ?? "k").toUpperCase();
  const bytes = Number(memory?.text ?? 0) * (/^.B$/.test(unit) ? 1_000 : 1_024) ** "BKMGT".indexOf(unit.charAt(0));
  return Math.ceil(bytes / 2 ** 20) || 0;
}

function readFirmware(os: XmlNode | undefined): Domain["firmware"] {
  if (os?.attributes.get("firmware") !== "efi" && !/OVMF|edk2/i.test(getText(os, "loader") ?? "")) return "bios";
  // Without keys, a firmware that is capable of secure boot does not enforce it.
  const hasKeys = list(find(os, "firmware"), "feature").some(
    ({ attributes }) => attributes.get("name") === "enrolled-keys" && attributes.get("enabled") === "yes",
  );
  const files = `${getText(os, "loader") ?? ""} ${read(os, "nvram", "template") ?? ""}`;
  return hasKeys || /\.ms\.|VARS.*\.secboot\./.test(files) ? "uefi-secure" : "uefi";
}

function readBootOrder(os: XmlNode | undefined, drives: readonly XmlNode[]): string[] | undefined {
  const getOrder = (disk: XmlNode): number => Number(read(disk, "boot", "order") ?? 0);
  const ordered = drives.filter((disk) => getOrder(disk) > 0).toSorted((a, b) => getOrder(a) - getOrder(b));
  if (ordered.length > 0) return ordered.map((disk) => read(disk, "target", "dev") ?? "");
  const device = read(os, "boot", "dev");
  return device === undefined ? undefined : device === "cdrom" ? ["cdrom"] : [];
}

function readDisk(disk: XmlNode, refuse: (subject: string, why: string) => void): DomainDisk {
  const [type, device] = [disk.attributes.get("type") ?? "file", disk.attributes.get("device") ?? "disk"];
  const target = read(disk, "target", "dev") ?? "";
  const keys = type === "volume" ? ["pool", "volume"] : [type === "block" ? "dev" : "file"];
  const hasOwnKeys = ["file", "dev", "pool", "volume"].every((key) => keys.includes(key) === Boolean(read(disk, "source", key)));
  if (!hasOwnKeys && type !== "network")
    refuse(`disk ${target}`, `expected a <source> with ${keys.join(" and ")}, because its type is ${type}`);
  const [cache, serial] = [VM_CHOICES.diskCache.find((one) => one === read(disk, "driver", "cache")), getText(disk, "serial")];
  const limit = (name: string): number => parseCount(getText(find(disk, "iotune"), `${name}_sec`)) ?? 0;
  const limits = Object.entries({
    iops: limit("total_iops"),
    readIops: limit("read_iops"),
    writeIops: limit("write_iops"),
    bandwidthBytes: limit("total_bytes"),
    readBandwidthBytes: limit("read_bytes"),
    writeBandwidthBytes: limit("write_bytes"),
  }).filter(([, value]) => value > 0);
  const settings: DomainDisk["settings"] = {
    format: read(disk, "driver", "type") ?? "raw",
    target,
    bus: read(disk, "target", "bus") ?? DEFAULT_BUSES[target.slice(0, 2)] ?? "",
    device,
    readonly: device === "cdrom" || find(disk, "readonly") !== undefined,
    ...(cache !== undefined && { cache }),
    ...(serial !== undefined && { serial }),
    ...(limits.length > 0 && { limits: Object.fromEntries(limits) }),
    ...(find(disk, "shareable") !== undefined && { shareable: true }),
  };
  return { path: keys.map((key) => read(disk, "source", key) ?? "").join("/"), isBlock: type === "block", settings };
}

function readNic(nic: XmlNode): Domain["nics"][number] {
  const isBridge = nic.attributes.get("type") === "bridge";
  const readMbps = (way: string): number => Math.ceil(((parseCount(read(nic, `bandwidth/${way}`, "average")) ?? 0) * 1_024 * 8) / 1e6);
  const limits = { inboundMbps: readMbps("inbound"), outboundMbps: readMbps("outbound") };
  return {
    isBridge,
    // User-mode networking is NAT, like the default network.
    network: read(nic, "source", isBridge ? "bridge" : "network") ?? (isBridge ? "" : "default"),
    mac: parseMac(read(nic, "mac", "address")),
    model: VM_CHOICES.nicModel.find((one) => one === read(nic, "model", "type")) ?? "e1000",
    slot: null,
    ...(limits.inboundMbps + limits.outboundMbps > 0 && { limits }),
  };
}

/** An import copies the disks, and nothing else. */
export function toForeignVm({ uuid, arch = "x86_64", boot, bootOrder, disks: drives, judgments, ...domain }: Domain): ForeignVm {
  const all = [...judgments];
  if (arch !== "x86_64") all.push({ verdict: "refused", subject: "os/type/@arch", why: "only x86 VMs can be imported" });
  if (boot.kernel !== "") all.push({ verdict: "refused", subject: "os/kernel", why: "only disks are copied; use `virsh define` instead" });
  const disks = drives.flatMap(({ path, isBlock, settings: { format, target, bus, device, shareable, ...settings } }): ForeignDisk | [] => {
    if (shareable) all.push({ verdict: "refused", subject: `disk ${target}`, why: "other VMs could not share its copy" });
    if (device !== "disk") {
      all.push({ verdict: "ignored", subject: `drive ${target}`, why: "CDs and floppies are not imported" });
      return [];
    }
    const controller = (["virtio", "sata", "ide"] as const).find((one) => one === bus) ?? "virtio-scsi";
    return {
      file: path,
      isRaw: format === "raw",
      sizeBytes: null,
      controller,
      address: target,
      settings,
      ...(isBlock && { isHostPath: true }),
    };
  });
  const toNotes = (wanted: Verdict): ForeignVm["unsupported"] =>
    [...Map.groupBy(all, ({ verdict, why }) => (verdict === wanted ? why : ""))]
      .filter(([why]) => why !== "")
      .map(([why, same]) => ({ subject: "Settings", detail: `${[...new Set(same.map(({ subject }) => subject))].join(", ")}: ${why}.` }));
  return {
    ...domain,
    origin: "other",
    smbiosUuid: uuid,
    disks,
    bootDisk: Math.max(
      0,
      disks.findIndex(({ address }) => address === bootOrder?.find((one) => disks.some((disk) => disk.address === one))),
    ),
    unsupported: toNotes("ignored"),
    refused: toNotes("refused"),
  };
}
