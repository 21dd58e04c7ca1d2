/** Reads the `.vmx` files of ESXi, Workstation and Fusion: lines of `key = "value"`, with keys in any case. */
import { invalid } from "../../base/errors.ts";
import type { ForeignController, ForeignDisk, ForeignNic, ForeignVm, ImportNote } from "./foreign-vm.ts";
import { classifyOs, decodePercent, parseCount, parseMac } from "./values.ts";
import { convertVmwareUuid, isDeltaFile, normalizeNicModel } from "./vmware.ts";

type Settings = ReadonlyMap<string, string>;

const BUSES = ["scsi", "sata", "nvme", "ide"] as const;
const SCSI_CONTROLLERS = new Map<string, ForeignController>([
  ["pvscsi", "pvscsi"],
  ["lsisas1068", "lsisas"],
  ["lsilogic", "lsilogic"],
]);
const OTHER_DEVICES = [
  [/^pcipassthru\d+$/, "PCI device"],
  [/^serial\d+$/, "Serial port"],
  [/^parallel\d+$/, "Parallel port"],
  [/^nvdimm\d+:\d+$/, "Persistent memory"],
  [/^sharedfolder\d+$/, "Shared folder"],
  [/^sound$/, "Sound card"],
] as const;

export function readVmx(text: string): ForeignVm {
  const settings = parseSettings(text);
  if (settings.has("encryption.data") && !settings.has("memsize"))
    throw invalid("", "the VMX file is encrypted", "remove the encryption in VMware, then import the VM again");
  if (!settings.has("config.version") && !settings.has("virtualhw.version"))
    throw invalid("", "not a VMX file: it has neither config.version nor virtualHW.version");
  const devices = [...settings.keys()]
    .filter((key) => key.endsWith(".present") && isTrue(settings.get(key)))
    .map((key) => key.slice(0, -".present".length))
    .toSorted(new Intl.Collator("en", { numeric: true }).compare);
  const unsupported = listUnsupported(settings, devices);
  const disks = BUSES.flatMap((bus) =>
    devices
      .filter((device) => /^([a-z]+)\d+:\d+$/.exec(device)?.[1] === bus)
      .flatMap((address) => readDisk(settings, bus, address, unsupported)),
  );
  const cpus = parseCount(settings.get("numvcpus")) ?? 1;
  const cores = parseCount(settings.get("cpuid.corespersocket"));
  const guestType = settings.get("guestos") ?? "";
  const bootAddress = settings.get("bios.hddorder")?.split(",")[0]?.trim().toLowerCase();
  const bootDisk = disks.findIndex(({ address }) => address === bootAddress);
  const uefi = isTrue(settings.get("uefi.secureboot.enabled")) ? "uefi-secure" : "uefi";
  return {
    origin: "vmware",
    name: decodePercent(settings.get("displayname") ?? ""),
    description: settings.get("annotation") ?? "",
    cpus,
    sockets: cores ? cpus / cores : null,
    memoryMib: parseCount(settings.get("memsize")) ?? 32,
    firmware: settings.get("firmware")?.toLowerCase().startsWith("efi") ? uefi : "bios",
    tpm: devices.includes("vtpm") || settings.has("managedvm.autoaddvtpm"),
    os: classifyOs(guestType),
    ...(guestType.startsWith("arm-") && { isArm: true }),
    smbiosUuid: convertVmwareUuid(settings.get("uuid.bios"), parseCount(settings.get("virtualhw.version")) ?? 0),
    disks,
    bootDisk: bootDisk < 0 ? null : bootDisk,
    nics: devices.filter((device) => /^ethernet\d+$/.test(device)).map((device) => readNic(settings, device)),
    unsupported,
  };
}

function parseSettings(text: string): Settings {
  const settings = new Map<string, string>();
  for (const line of text.split(/[\r\n]+/)) {
    const [, key, quoted, bare] = /^([\w.:-]+)\s*=\s*(?:"([^"]*)"|([^\s#]*))/.exec(line.trim()) ?? [];
    if (key === undefined) continue;
    // VMware writes a quote as `|22` and a line break as `|0A`.
    const value = (quoted ?? bare ?? "").replaceAll(/(?:\|[0-9a-f]{2})+/gi, (escapes) => decodePercent(escapes.replaceAll("|", "%")));
    settings.set(key.toLowerCase(), value);
  }
  return settings;
}

function isTrue(value: string | undefined): boolean {
  return /^(?:true|yes|1)$/i.test(value ?? "");
}

function readDisk(settings: Settings, bus: (typeof BUSES)[number], address: string, unsupported: ImportNote[]): ForeignDisk[] {
  const [controllerName] = address.split(":");
  if (!isTrue(settings.get(`${controllerName}.present`) ?? "true")) return [];
  const type = settings.get(`${address}.devicetype`)?.toLowerCase() ?? "";
  const file = settings.get(`${address}.filename`) ?? "";
  if (/\.iso$/i.test(file)) unsupported.push({ subject: `CD drive ${address}`, detail: `The image ${file} is not imported.` });
  if (type.includes("passthru"))
    unsupported.push({ subject: `SCSI device ${address}`, detail: "Devices of the old host are not imported." });
  if (/cdrom|passthru/.test(type) || /^(?:auto detect)?$|\.iso$/i.test(file)) return [];
  if (!/\.(?:vmdk|dsk|pln)$/i.test(file)) {
    unsupported.push({ subject: `Drive ${address}`, detail: `${file} is not a VMware disk.` });
    return [];
  }
  const model = settings.get(`${controllerName}.virtualdev`)?.toLowerCase() ?? "";
  const controller = bus === "scsi" ? (SCSI_CONTROLLERS.get(model) ?? "buslogic") : bus;
  return [{ file, sizeBytes: null, controller, address, ...(isDeltaFile(file) && { isDelta: true }) }];
}

function readNic(settings: Settings, device: string): ForeignNic {
  const get = (key: string): string | undefined => settings.get(`${device}.${key}`) || undefined;
  const connection = get("connectiontype")?.toLowerCase() ?? "bridged";
  const [fixed, generated] = [parseMac(get("address")), parseMac(get("generatedaddress"))];
  return {
    model: normalizeNicModel(get("virtualdev") ?? "vlance"),
    network: decodePercent(
      get("networkname") ??
        get("dvs.portgroupid") ??
        get("opaquenetwork.id") ??
        (connection === "custom" ? get("vnet") : undefined) ??
        connection,
    ),
    mac: get("addresstype")?.toLowerCase() === "static" ? fixed : (generated ?? fixed),
    slot: parseCount(get("pcislotnumber")),
  };
}

function listUnsupported(settings: Settings, devices: readonly string[]): ImportNote[] {
  const notes = devices.flatMap((device) => {
    const kind = OTHER_DEVICES.find(([pattern]) => pattern.test(device))?.[1];
    if (kind === undefined) return [];
    return [{ subject: `${settings.has(`${device}.vgpu`) ? "vGPU" : kind} (${device})`, detail: "The device is not imported." }];
  });
  if (settings.get("checkpoint.vmstate"))
    notes.push({ subject: "Memory state", detail: "The VM is suspended. The guest will boot as after a power failure." });
  return notes;
}
