/**
 * Imported domains: parses their XML into roost's terms, and builds the XML with which roost starts them later. Such a guest keeps its
 * virtual hardware, device by device. Only what roost manages is replaced.
 */
import { precondition } from "../../../base/errors.ts";
import { formatList } from "../../../base/text/words.ts";
import { VM_CHOICES } from "../../../model/vm/vm.ts";
import type { DomainSpec, UnmanagedDefinition } from "../../driver.ts";
import { buildDomainXml, type DomainXmlOptions } from "./domain.ts";
import {
  getAttributes,
  childElements,
  parseDomain,
  type Element,
  findChild,
  tagName,
  listenOnSocket,
  setLog,
  diskTarget,
  textContent,
  writeXml,
} from "./elements.ts";
import { findUnexpectedParts } from "./guest-hardware.ts";
import { isUefi } from "./host-state.ts";

/** Elements of `<domain>` that come from the VM's row. */
const MANAGED_ELEMENTS = new Set(
  "name uuid title description metadata memory currentMemory vcpu vcpus cputune numatune on_poweroff on_reboot on_crash".split(" "),
);
/** Devices that a VM may have twice, or that libvirt adds where they are needed. */
const MATCHED_BY_KEY = new Set(["disk", "interface", "controller", "emulator", "console", "graphics", "channel"]);

const KIB_PER_UNIT: Readonly<Record<string, number>> = {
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

/** @param bridgeOf the bridge of one of libvirt's own networks; null: there is none */
export async function parseUnmanagedXml(xml: string, bridgeOf: (network: string) => Promise<string | null>): Promise<UnmanagedDefinition> {
  const domain = parseDomain(xml);
  const text = (name: string): string => textContent(findChild(domain, name));
  const memory = findChild(domain, "memory");
  const os = findChild(domain, "os");
  const devices = childElements(findChild(domain, "devices"));
  const found: UnmanagedDefinition = {
    id: text("uuid"),
    name: text("name"),
    cpus: Number(text("vcpu") || 1),
    memoryMib: Math.ceil((Number(text("memory")) * (KIB_PER_UNIT[getAttributes(memory)["@_unit"] ?? "KiB"] ?? 1)) / 1024),
    arch: getAttributes(os === undefined ? undefined : findChild(os, "type"))["@_arch"] ?? "x86_64",
    isLocalTime: getAttributes(findChild(domain, "clock"))["@_offset"] === "localtime",
    disks: [],
    nics: [],
    bound: [],
    faults: [],
    leftOut: [],
    hardware: "",
  };
  if (os !== undefined && findChild(os, "kernel") !== undefined) found.faults.push("it boots a kernel from the host's file system");
  const hasUefi = os !== undefined && isUefi(os);
  if (hasUefi && textContent(findChild(os, "nvram")) === "")
    found.faults.push("its UEFI firmware has no NVRAM file yet; start the VM once with libvirt");
  if (hasUefi) found.bound.push("its UEFI NVRAM");
  if (findChild(domain, "qemu:commandline") !== undefined) found.bound.push("its custom QEMU arguments");
  for (const device of devices) {
    const name = tagName(device);
    if (name === "disk") readDisk(device, found);
    if (name === "interface") await readNic(device, found, bridgeOf);
    if (name === "graphics") stripPassword(device, found);
    if (name === "tpm") found.bound.push("its TPM");
    if (name === "hostdev") found.bound.push("its passthrough device");
    if (name === "filesystem" || name === "shmem") found.bound.push("its shared directory or shared memory");
  }
  return { ...found, hardware: writeXml([domain]) };
}

/** The definition is stored on all nodes. roost reaches VNC through a unix socket, which needs no password. */
function stripPassword(graphics: Element, found: UnmanagedDefinition): void {
  const { "@_passwd": password, "@_type": type = "", ...attributes } = getAttributes(graphics);
  if (password === undefined) return;
  if (type === "vnc") graphics[":@"] = { ...attributes, "@_type": type };
  else
    found.faults.push(
      `its ${type} display has a password, which every node would be able to read; remove the password with \`virsh edit\``,
    );
}

function readDisk(device: Element, found: UnmanagedDefinition): void {
  const { "@_device": kind = "disk", "@_type": type = "" } = getAttributes(device);
  const target = diskTarget(device);
  const { "@_bus": declared = "" } = getAttributes(findChild(device, "target"));
  const bus = BUSES.find((one) => one === declared);
  const path = getAttributes(findChild(device, "source"))["@_file"];
  const { "@_type": format = "raw" } = getAttributes(findChild(device, "driver"));
  if (kind === "floppy" || (path === undefined && kind === "cdrom")) return void found.leftOut.push(`the empty drive ${target}`);
  if (bus === undefined || (kind !== "disk" && kind !== "cdrom"))
    return void found.faults.push(`disk ${target} is a ${kind} on bus ${declared}, which roost does not support`);
  if (type !== "file" || path === undefined)
    return void found.faults.push(`disk ${target} is not backed by a file${type === "" ? "" : ` (type ${type})`}`);
  if (format !== "raw" && format !== "qcow2")
    return void found.faults.push(`disk ${target} has format ${format}; roost supports only raw and qcow2`);
  found.disks.push({ path, format, target, bus, device: kind, readonly: kind === "cdrom" || findChild(device, "readonly") !== undefined });
}

async function readNic(device: Element, found: UnmanagedDefinition, bridgeOf: (network: string) => Promise<string | null>): Promise<void> {
  const mac = getAttributes(findChild(device, "mac"))["@_address"] ?? "";
  const source = getAttributes(findChild(device, "source"));
  const network = source["@_network"];
  const bridge = source["@_bridge"] ?? (network === undefined ? null : await bridgeOf(network));
  const declared = getAttributes(findChild(device, "model"))["@_type"] ?? "rtl8139";
  const model = VM_CHOICES.nicModel.find((one) => one === declared);
  if (bridge === null)
    found.faults.push(`NIC ${mac} is not attached to a bridge${network === undefined ? "" : `: libvirt network ${network} is inactive`}`);
  else if (model === undefined)
    found.faults.push(`NIC ${mac} has model ${declared}; roost supports only virtio, e1000, e1000e and vmxnet3`);
  else found.nics.push({ mac, bridge, model });
}

/**
 * The definition of an adopted domain for its next start. Devices that the VM got since are added, and those that it lost are left out.
 * @throws RoostError `precondition` if it uses resources of its original host, and this is another one
 */
export function buildAdoptedXml(hardware: string, spec: DomainSpec, options: DomainXmlOptions): string {
  const ownDomain = parseDomain(buildDomainXml(spec, options));
  const own = childElements(ownDomain);
  const domain = parseDomain(hardware);
  const isManaged = (child: Element): boolean =>
    MANAGED_ELEMENTS.has(tagName(child)) || (spec.hugePages === true && tagName(child) === "memoryBacking");
  const theirs = childElements(domain)
    .filter((child) => !isManaged(child))
    .map((child) => (spec.cpu && tagName(child) === "cpu" ? withCpuModel(child, findChild(ownDomain, "cpu")!) : child));
  // A restore has given it a volume for its UEFI variables. It keeps its own firmware.
  const os = spec.firmware && theirs.find((child) => tagName(child) === "os");
  if (os) replaceChild(os, findChild(findChild(ownDomain, "os")!, "nvram")!);
  const before = textContent(findChild(domain, "vcpu"));
  const cpu = theirs.find((child) => tagName(child) === "cpu");
  // Sockets times cores must equal the CPU count.
  if (cpu !== undefined && before !== String(spec.maxCpus ?? spec.cpus))
    cpu["cpu"] = childElements(cpu).filter((child) => tagName(child) !== "topology" && tagName(child) !== "numa");
  const topology = childElements(own.find((child) => tagName(child) === "cpu")).find((child) => tagName(child) === "topology");
  if (cpu === undefined && spec.cpu) theirs.push(findChild(ownDomain, "cpu")!);
  else if (cpu === undefined && topology !== undefined) theirs.push({ cpu: [topology] });
  if (topology !== undefined && cpu !== undefined)
    cpu["cpu"] = [...childElements(cpu).filter((child) => tagName(child) !== "topology"), topology];
  const ownDevices = childElements(own.find((child) => tagName(child) === "devices"));
  const devices = theirs.find((child) => tagName(child) === "devices");
  const kept = childElements(devices).flatMap((device) => mergeDevice(device, ownDevices, spec));
  const has = (device: Element): boolean =>
    kept.some((other) => {
      if (tagName(other) !== tagName(device)) return false;
      return !MATCHED_BY_KEY.has(tagName(device)) || deviceKey(other) === deviceKey(device);
    });
  const added = ownDevices.filter((device) => tagName(device) !== "controller" && tagName(device) !== "emulator" && !has(device));
  if (devices !== undefined) devices["devices"] = [...kept, ...added];
  domain["domain"] = [...own.filter(isManaged), ...theirs];
  if (spec.isOriginalHost === true) return writeXml([domain]);
  const unexpected = findUnexpectedParts(domain, ownDomain);
  if (unexpected.length > 0)
    throw precondition(
      "uses-host-resources",
      `the VM's imported hardware uses resources of its original host: ${formatList(unexpected)}`,
      "start it on the node from which it was adopted; if that was removed or reinstalled, restore the VM from a backup, or create a new VM from its disks",
    );
  domain[":@"] = { "@_type": getAttributes(domain)["@_type"] ?? "qemu" };
  return writeXml([domain]);
}

/** The chosen model and features, with the original's topology and NUMA cells. */
function withCpuModel(original: Element, chosen: Element): Element {
  const isLayout = (child: Element): boolean => ["topology", "numa"].includes(tagName(child));
  return { ...chosen, cpu: [...childElements(chosen).filter((child) => !isLayout(child)), ...childElements(original).filter(isLayout)] };
}

function replaceChild(parent: Element, child: Element): void {
  parent[tagName(parent)] = [...childElements(parent).filter((other) => tagName(other) !== tagName(child)), child];
}

/** What tells two devices of a kind apart. */
function deviceKey(device: Element): string {
  if (tagName(device) === "disk") return diskTarget(device);
  if (tagName(device) === "graphics") return getAttributes(device)["@_type"] ?? "";
  if (tagName(device) === "channel") return getAttributes(findChild(device, "target"))["@_name"] ?? "";
  return tagName(device) === "interface" ? (getAttributes(findChild(device, "mac"))["@_address"] ?? "") : "";
}

/** Keeps the guest-visible device and takes its backend from the VM's row. Empty if the VM no longer has the device. */
function mergeDevice(device: Element, ownDevices: readonly Element[], spec: DomainSpec): Element[] {
  const name = tagName(device);
  if (name === "serial" || name === "console") setLog(device, spec.serialLogPath);
  if (name === "tpm") persistTpmState(device);
  const ours = ownDevices.find((other) => tagName(other) === name && deviceKey(other) === deviceKey(device));
  if (name === "tpm" && ours !== undefined) replaceChild(device, findChild(ours, "backend")!);
  // roost reaches the display through its own socket.
  if (name === "graphics" && ours !== undefined) return [ours];
  // VNC has lost its password.
  if (name === "graphics" && (spec.isOriginalHost !== true || getAttributes(device)["@_type"] === "vnc")) listenOnSocket(device);
  // The guest agent's socket was in a directory of the original host.
  if (name === "channel" && ours !== undefined) device[name] = childElements(device).filter((child) => tagName(child) !== "source");
  // Each node has its own QEMU.
  if (name === "emulator") return ours === undefined ? [] : [ours];
  if (name !== "disk" && name !== "interface") return [device];
  if (ours === undefined) return [];
  const behind =
    name === "disk" ? ["source", "auth", "backingStore", "driver", "readonly"] : ["source", "target", "virtualport", "portgroup", "mtu"];
  // It turns QEMU's image lock off.
  if (spec.isOriginalHost !== true) behind.push("shareable");
  if (spec.disks.some(({ target, serial }) => serial !== undefined && target === diskTarget(device))) behind.push("serial");
  device[":@"] = { ...getAttributes(device), "@_type": getAttributes(ours)["@_type"] ?? "" };
  device[name] = [
    ...childElements(device).filter((child) => !behind.includes(tagName(child))),
    // The target of a disk is its name in the guest, and that of a NIC its name on the host.
    ...childElements(ours).filter((child) => behind.includes(tagName(child))),
  ];
  return [device];
}

/** By default, libvirt deletes TPM state along with a transient domain. */
function persistTpmState(tpm: Element): void {
  const backend = findChild(tpm, "backend");
  if (backend !== undefined && getAttributes(backend)["@_type"] === "emulator")
    backend[":@"] = { ...getAttributes(backend), "@_persistent_state": "yes" };
}
