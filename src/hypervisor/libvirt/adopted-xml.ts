/**
 * Domains that roost did not make (CLU-6): what their definitions say in roost's words, and the definition with which roost starts them later. Such a
 * guest keeps its machine, device by device. Only what roost decides is replaced.
 */
import type { DomainSpec, ForeignDefinition } from "../driver.ts";
import { buildDomainXml } from "./domain-xml.ts";
import type { DomainXmlOptions } from "./domain-xml.ts";
import {
  attributesOf,
  childrenOf,
  domainOf,
  type Element,
  find,
  nameOf,
  parse,
  rootOf,
  setLog,
  targetOf,
  textOf,
  write,
} from "./elements.ts";

/** Elements of `<domain>` that come from the VM's row. */
const OURS = new Set(
  "name uuid title description metadata memory currentMemory vcpu vcpus cputune numatune on_poweroff on_reboot on_crash".split(" "),
);
/** Devices that a VM may have twice, or that libvirt adds where they are needed. */
const NOT_ADDED = new Set(["disk", "interface", "controller", "emulator", "console", "graphics", "channel"]);

const KIB: Readonly<Record<string, number>> = {
  b: 1 / 1024,
  bytes: 1 / 1024,
  KB: 1000 / 1024,
  k: 1,
  KiB: 1,
  M: 1024,
  MiB: 1024,
  G: 2 ** 20,
  GiB: 2 ** 20,
};
const BUSES = ["virtio", "sata", "scsi", "ide"] as const;
const NIC_MODELS: Readonly<Record<string, "virtio" | "e1000" | "e1000e">> = { virtio: "virtio", e1000: "e1000", e1000e: "e1000e" };

/** @param bridgeOf the bridge of one of libvirt's own networks; null: there is none */
export async function readForeign(xml: string, bridgeOf: (network: string) => Promise<string | null>): Promise<ForeignDefinition> {
  const document = parse(xml);
  const domain = rootOf(document);
  const text = (name: string): string => textOf(find(domain, name));
  const memory = find(domain, "memory");
  const os = find(domain, "os");
  const devices = childrenOf(find(domain, "devices"));
  const found: ForeignDefinition = {
    id: text("uuid"),
    name: text("name"),
    cpus: Number(text("vcpu") || 1),
    memoryMib: Math.ceil((Number(text("memory")) * (KIB[attributesOf(memory)["@_unit"] ?? "KiB"] ?? 1)) / 1024),
    arch: attributesOf(os === undefined ? undefined : find(os, "type"))["@_arch"] ?? "x86_64",
    isLocalTime: attributesOf(find(domain, "clock"))["@_offset"] === "localtime",
    disks: [],
    nics: [],
    bound: [],
    faults: [],
    leftOut: [],
    hardware: "",
  };
  if (os !== undefined && find(os, "kernel") !== undefined) found.faults.push("it boots a kernel of its host's file system");
  const isUefi = os !== undefined && (attributesOf(os)["@_firmware"] === "efi" || attributesOf(find(os, "loader"))["@_type"] === "pflash");
  if (isUefi && textOf(find(os, "nvram")) === "")
    found.faults.push("its firmware has no file for its settings yet: start it once with libvirt");
  if (isUefi) found.bound.push("the settings of its firmware");
  if (find(domain, "qemu:commandline") !== undefined) found.bound.push("options for its host's QEMU");
  for (const device of devices) {
    const name = nameOf(device);
    if (name === "disk") readDisk(device, found);
    if (name === "interface") await readNic(device, found, bridgeOf);
    if (name === "graphics") forgetPassword(device, found);
    if (name === "tpm") found.bound.push("its TPM");
    if (name === "hostdev") found.bound.push("a device of its host");
    if (name === "filesystem" || name === "shmem") found.bound.push("a folder or memory of its host");
  }
  return { ...found, hardware: write(document) };
}

/** The definition is kept on all nodes. roost reaches a VNC screen by a socket, where it needs no password. */
function forgetPassword(graphics: Element, found: ForeignDefinition): void {
  const { "@_passwd": password, "@_type": type = "", ...attributes } = attributesOf(graphics);
  if (password === undefined) return;
  if (type === "vnc") graphics[":@"] = { ...attributes, "@_type": type };
  else found.faults.push(`its ${type} screen has a password, which would be readable on all nodes: take the password away with virsh edit`);
}

function readDisk(device: Element, found: ForeignDefinition): void {
  const { "@_device": kind = "disk", "@_type": type = "" } = attributesOf(device);
  const target = targetOf(device);
  const { "@_bus": said = "" } = attributesOf(find(device, "target"));
  const bus = BUSES.find((one) => one === said);
  const path = attributesOf(find(device, "source"))["@_file"];
  const { "@_type": format = "raw" } = attributesOf(find(device, "driver"));
  if (kind === "floppy" || (path === undefined && kind === "cdrom")) return void found.leftOut.push(`the empty drive ${target}`);
  if (bus === undefined || (kind !== "disk" && kind !== "cdrom"))
    return void found.faults.push(`disk ${target} is a ${kind} on bus ${said}, which roost does not have`);
  if (type !== "file" || path === undefined)
    return void found.faults.push(`disk ${target} is no file, but ${type === "" ? "nothing" : `of type ${type}`}`);
  if (format !== "raw" && format !== "qcow2") return void found.faults.push(`disk ${target} has format ${format}; roost has raw and qcow2`);
  found.disks.push({ path, format, target, bus, device: kind, readonly: kind === "cdrom" || find(device, "readonly") !== undefined });
}

async function readNic(device: Element, found: ForeignDefinition, bridgeOf: (network: string) => Promise<string | null>): Promise<void> {
  const mac = attributesOf(find(device, "mac"))["@_address"] ?? "";
  const source = attributesOf(find(device, "source"));
  const network = source["@_network"];
  const bridge = source["@_bridge"] ?? (network === undefined ? null : await bridgeOf(network));
  const said = attributesOf(find(device, "model"))["@_type"] ?? "rtl8139";
  const model = NIC_MODELS[said];
  if (bridge === null)
    found.faults.push(`network card ${mac} is on no bridge${network === undefined ? "" : `: libvirt's network ${network} is off`}`);
  else if (model === undefined) found.faults.push(`network card ${mac} is a ${said}; roost has virtio, e1000 and e1000e`);
  else found.nics.push({ mac, bridge, model });
}

/** The definition of an adopted domain for its next start. Devices that the VM got since are added, and those that it lost are left out. */
export function adoptedXml(hardware: string, spec: DomainSpec, options: DomainXmlOptions): string {
  const own = childrenOf(domainOf(buildDomainXml(spec, options)));
  const document = parse(hardware);
  const domain = rootOf(document);
  const theirs = childrenOf(domain).filter((child) => !OURS.has(nameOf(child)));
  const before = textOf(find(domain, "vcpu"));
  const cpu = theirs.find((child) => nameOf(child) === "cpu");
  // Its sockets and cores must give the number of CPUs.
  if (cpu !== undefined && before !== String(spec.cpus))
    cpu["cpu"] = childrenOf(cpu).filter((child) => nameOf(child) !== "topology" && nameOf(child) !== "numa");
  const topology = childrenOf(own.find((child) => nameOf(child) === "cpu")).find((child) => nameOf(child) === "topology");
  if (topology !== undefined && cpu === undefined) theirs.push({ cpu: [topology] });
  if (topology !== undefined && cpu !== undefined)
    cpu["cpu"] = [...childrenOf(cpu).filter((child) => nameOf(child) !== "topology"), topology];
  const ownDevices = childrenOf(own.find((child) => nameOf(child) === "devices"));
  const devices = theirs.find((child) => nameOf(child) === "devices");
  const kept = childrenOf(devices).flatMap((device) => keptDevice(device, ownDevices, spec));
  const has = (device: Element): boolean =>
    kept.some((other) => {
      if (nameOf(other) !== nameOf(device)) return false;
      return !NOT_ADDED.has(nameOf(device)) || identityOf(other) === identityOf(device);
    });
  const added = ownDevices.filter((device) => nameOf(device) !== "controller" && nameOf(device) !== "emulator" && !has(device));
  if (devices !== undefined) devices["devices"] = [...kept, ...added];
  domain["domain"] = [...own.filter((child) => OURS.has(nameOf(child))), ...theirs];
  return write(document);
}

/** What tells two devices of a kind apart. */
function identityOf(device: Element): string {
  if (nameOf(device) === "disk") return targetOf(device);
  if (nameOf(device) === "graphics") return attributesOf(device)["@_type"] ?? "";
  if (nameOf(device) === "channel") return attributesOf(find(device, "target"))["@_name"] ?? "";
  return nameOf(device) === "interface" ? (attributesOf(find(device, "mac"))["@_address"] ?? "") : "";
}

/** The device as the guest knows it, with what is behind it from the VM's row. Empty: the VM does not have it any more. */
function keptDevice(device: Element, ownDevices: readonly Element[], spec: DomainSpec): Element[] {
  const name = nameOf(device);
  if (name === "serial" || name === "console") setLog(device, spec.serialLogPath);
  if (name === "tpm") keepState(device);
  const ours = ownDevices.find((other) => nameOf(other) === name && identityOf(other) === identityOf(device));
  // roost reaches a screen by a socket of its own.
  if (name === "graphics") return [ours ?? device];
  // The socket of the guest agent was in a folder that its host had.
  if (name === "channel" && ours !== undefined) device[name] = childrenOf(device).filter((child) => nameOf(child) !== "source");
  // Each node has its own QEMU.
  if (name === "emulator") return ours === undefined ? [] : [ours];
  if (name !== "disk" && name !== "interface") return [device];
  if (ours === undefined) return [];
  const behind = name === "disk" ? ["source", "auth", "backingStore", "driver"] : ["source", "target", "virtualport", "portgroup", "mtu"];
  device[":@"] = { ...attributesOf(device), "@_type": attributesOf(ours)["@_type"] ?? "" };
  device[name] = [
    ...childrenOf(device).filter((child) => !behind.includes(nameOf(child))),
    // The target of a disk is its name in the guest, and that of a network card its name on the host.
    ...childrenOf(ours).filter((child) => behind.includes(nameOf(child))),
  ];
  return [device];
}

/** libvirt deletes a TPM's state together with a transient domain, unless this is said. */
function keepState(tpm: Element): void {
  const backend = find(tpm, "backend");
  if (backend !== undefined && attributesOf(backend)["@_type"] === "emulator")
    backend[":@"] = { ...attributesOf(backend), "@_persistent_state": "yes" };
}
