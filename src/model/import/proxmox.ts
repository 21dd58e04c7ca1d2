/** Reads the configuration of a Proxmox VE VM, as in `/etc/pve/qemu-server/100.conf` or in a backup (see qm.conf(5)). */
import { invalid } from "../../base/errors.ts";
import type { ForeignController, ForeignDisk, ForeignNic, ForeignVm, ImportNote } from "./foreign-vm.ts";
import { decodePercent, parseCount, parseMac, parseUuid } from "./values.ts";

type Settings = ReadonlyMap<string, string>;

const MAX_PROPERTIES = 100;
const SCSI_CONTROLLERS = new Map<string, ForeignController>([
  ["virtio-scsi-pci", "virtio-scsi"],
  ["virtio-scsi-single", "virtio-scsi"],
  ["pvscsi", "pvscsi"],
  ["megasas", "lsisas"],
]);
const OTHER_SETTINGS = [
  [/^hostpci\d+$/, "PCI device"],
  [/^usb\d+$/, "USB device"],
  [/^parallel\d+$/, "Parallel port"],
  [/^virtiofs\d+$/, "Shared directory"],
  [/^unused\d+$/, "Unused disk"],
  [/^audio\d+$/, "Sound card"],
  [/^args$/, "QEMU arguments"],
  [/^hookscript$/, "Hook script"],
  [/^parent$/, "Snapshots"],
  [/^vmstate$/, "Memory state"],
] as const;

export function readProxmoxConfig(text: string): ForeignVm {
  const { settings, comments } = parseSettings(text);
  if (settings.has("rootfs")) throw invalid("", "the file describes an LXC container, not a VM");
  const keys = [...settings.keys()].toSorted(new Intl.Collator("en", { numeric: true }).compare);
  if (!keys.some((key) => /^(?:memory|cores|smbios1|ostype|bios|machine|vga|agent|bootdisk|(?:ide|sata|scsi|virtio|net)\d+)$/.test(key)))
    throw invalid("", "not an OVF, VMX or Proxmox VE configuration file");
  const get = (key: string, firstKey = ""): Settings => parseProperties(settings.get(key) ?? "", firstKey);
  const unsupported = keys.flatMap((key): ImportNote[] => {
    const kind = OTHER_SETTINGS.find(([pattern]) => pattern.test(key))?.[1];
    return kind === undefined ? [] : [{ subject: `${kind} (${key})`, detail: `Not imported: ${settings.get(key)}` }];
  });
  const scsi = SCSI_CONTROLLERS.get(settings.get("scsihw") ?? "") ?? "lsilogic";
  const disks = keys.flatMap((key) => readDisk(key, get(key, "file"), scsi, unsupported));
  const bootOrder = get("boot").get("order")?.split(";") ?? [settings.get("bootdisk")];
  const indexes = new Map(disks.map(({ address }, i) => [address, i]));
  const sockets = parseCount(settings.get("sockets")) ?? 1;
  const maxCpus = sockets * (parseCount(settings.get("cores")) ?? 1);
  const osType = settings.get("ostype") ?? "";
  const isQ35 = settings.get("machine")?.includes("q35") ?? false;
  const uefi = isTrue(get("efidisk0", "file").get("pre-enrolled-keys")) ? "uefi-secure" : "uefi";
  return {
    origin: "proxmox",
    name: settings.get("name") ?? "",
    description: decodePercent(settings.get("description") ?? comments.join("\n")),
    cpus: parseCount(settings.get("vcpus")) || maxCpus,
    sockets,
    memoryMib: parseCount(get("memory", "current").get("current")) ?? 512,
    firmware: settings.get("bios") === "ovmf" ? uefi : "bios",
    tpm: settings.has("tpmstate0"),
    os: osType.startsWith("w") ? "windows" : /^l2\d$/.test(osType) ? "linux" : "other",
    ...(settings.get("arch") === "aarch64" && { isArm: true }),
    smbiosUuid: parseUuid(get("smbios1").get("uuid")),
    disks,
    bootDisk: bootOrder.map((address) => indexes.get(address ?? "")).find((index) => index !== undefined) ?? null,
    nics: keys.filter((key) => /^net\d+$/.test(key)).map((key) => readNic(Number(key.slice(3)), get(key, "model"), isQ35)),
    unsupported,
  };
}

/** Sections in brackets hold snapshots and pending changes, so the current configuration ends at the first. */
function parseSettings(text: string): { settings: Settings; comments: string[] } {
  const settings = new Map<string, string>();
  const comments: string[] = [];
  for (const line of text.split("\n").map((one) => one.trim())) {
    if (line.startsWith("[")) break;
    if (line.startsWith("#") && !/^#(?:qmdump|vzdump)#/.test(line)) comments.push(line.slice(1));
    const [, key, value = ""] = /^([a-z][\w-]*):(.*)/s.exec(line) ?? [];
    if (key !== undefined) settings.set(key, value.trim());
  }
  return { settings, comments };
}

/** Parses `VALUE,key=value,…`, where the value without a key belongs to `firstKey`. */
function parseProperties(text: string, firstKey: string): Settings {
  return new Map(
    text.split(",", MAX_PROPERTIES).map((part) => {
      const [, key = firstKey, value = part] = /^([\w-]+)=(.*)/s.exec(part) ?? [];
      return [key, value];
    }),
  );
}

function isTrue(value: string | undefined): boolean {
  return /^(?:1|on|yes|true)$/i.test(value ?? "");
}

function readDisk(address: string, properties: Settings, scsi: ForeignController, unsupported: ImportNote[]): ForeignDisk[] {
  const bus = (["ide", "sata", "scsi", "virtio"] as const).find((one) => one === /^([a-z]+)\d+$/.exec(address)?.[1]);
  const file = properties.get("file") ?? properties.get("volume") ?? "none";
  if (bus === undefined || ["none", "cdrom", ""].includes(file)) return [];
  const isSeed = /[:/](?:vm-\d+-)?cloudinit(?:\.\w+)?$/.test(file);
  if (isSeed) unsupported.push({ subject: `Cloud-init drive ${address}`, detail: "Its settings are not imported." });
  else if (properties.get("media") === "cdrom")
    unsupported.push({ subject: `CD drive ${address}`, detail: `The image ${file} is not imported.` });
  if (isSeed || properties.get("media") === "cdrom") return [];
  const [, amount, unit = ""] = /^(\d{1,16}(?:\.\d{1,16})?)([KMGT])?$/.exec(properties.get("size") ?? "") ?? [];
  return [
    {
      file,
      sizeBytes: amount === undefined ? null : Math.ceil(Number(amount) * 1_024 ** ["", "K", "M", "G", "T"].indexOf(unit)),
      controller: bus === "scsi" ? scsi : bus,
      address,
      ...(file.startsWith("/") && { isHostPath: true }),
    },
  ];
}

/** The model is usually written as the key of the MAC address: `virtio=BC:24:11:00:00:01`. */
function readNic(index: number, properties: Settings, isQ35: boolean): ForeignNic {
  const [model = "", mac] = [...properties].find(([key, value]) => key !== "macaddr" && parseMac(value) !== null) ?? [
    properties.get("model"),
    properties.get("macaddr"),
  ];
  const bridge = properties.get("bridge") ?? "user";
  const vlan = properties.get("tag");
  return {
    model: model.replace(/^e1000-.*/, "e1000"),
    // Each VLAN is a network of its own, which must not be mistaken for the untagged bridge.
    network: vlan === undefined ? bridge : `${bridge}.${vlan}`,
    mac: parseMac(mac),
    slot: null,
    // The first six NICs have the PCI slots from 18.
    ...(index < 6 && { linuxName: `${isQ35 ? "enp6s" : "ens"}${18 + index}` }),
  };
}
