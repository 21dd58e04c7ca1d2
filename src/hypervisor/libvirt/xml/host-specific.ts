/**
 * Finds the host-specific parts of domain XML. An imported VM's XML comes from its original node, which may be compromised. So the importing
 * voter checks it too, and lets other nodes start the VM only if every element is known not to reference host resources.
 */
import { getAttributes, childElements, parseDomain, type Element, findChild, tagName, textContent } from "./elements.ts";

const wordSet = (text: string): ReadonlySet<string> => new Set(text.split(" "));

/** Children of `<domain>`. Those on the first line come from the VM's row anyway. */
const PORTABLE_ELEMENTS = wordSet(
  "name uuid title description metadata memory currentMemory vcpu vcpus cputune numatune on_poweroff on_reboot on_crash " +
    "os features cpu clock pm iothreads devices",
);
const BOOT_ELEMENTS = wordSet("type boot bootmenu bios smbios");
/** Devices that reference no host resources, as long as they contain no path. */
const PORTABLE_DEVICES = wordSet("controller graphics input video sound audio memballoon watchdog panic hub vsock");
/** Character devices, and the backend types that stay within QEMU or a libvirt-managed socket. */
const CHAR_DEVICES = wordSet("serial console parallel channel redirdev");
const CHAR_DEVICE_TYPES = wordSet("pty null spicevmc qemu-vdagent unix");
/** Of disks and NICs; `source`, `driver` and some others are replaced by what the VM's row says. */
const DISK_ELEMENTS = wordSet(
  "source auth backingStore driver target address alias boot serial readonly shareable wwn vendor product iotune geometry blockio",
);
const NIC_ELEMENTS = wordSet("source target virtualport portgroup mtu mac model address alias boot link bandwidth");

/** @returns names such as `hostdev` or `interface script`; none if any host can start this machine */
export function findHostDependencies(xml: string): string[] {
  const domain = parseDomain(xml);
  const devices = childElements(findChild(domain, "devices"));
  const os = findChild(domain, "os");
  const found = [
    ...findRepeatedElements(domain),
    ...childElements(domain).flatMap((part) => (PORTABLE_ELEMENTS.has(tagName(part)) ? [] : [tagName(part)])),
    ...(getAttributes(os)["@_firmware"] === undefined ? [] : ["os firmware"]),
    ...unknownChildren(os, BOOT_ELEMENTS),
    ...["os", "features", "cpu", "clock", "pm"].flatMap((name) => (hasPath(findChild(domain, name)) ? [name] : [])),
    ...devices.flatMap(deviceDependencies),
  ];
  return [...new Set(found)];
}

/** Whether another VM, on any host, may be started with this XML. False if it cannot be parsed. */
export function isPortable(xml: string): boolean {
  try {
    return findHostDependencies(xml).length === 0;
  } catch {
    return false;
  }
}

/** libvirt reads devices from every such list, but the checks here only see the first. */
export function findRepeatedElements(domain: Element): string[] {
  const names = childElements(domain).map(tagName);
  return ["devices", "os", "features", "cpu", "clock", "pm", "uuid"].flatMap((name) =>
    names.indexOf(name) === names.lastIndexOf(name) ? [] : [`a second ${name} element`],
  );
}

function deviceDependencies(device: Element): string[] {
  const name = tagName(device);
  // Each node sets its own at every start.
  if (name === "emulator") return [];
  if (name === "disk") return unknownChildren(device, DISK_ELEMENTS);
  if (name === "interface") return unknownChildren(device, NIC_ELEMENTS);
  if (name === "rng") return textContent(findChild(device, "backend")) === "/dev/urandom" ? [] : [name];
  const isPlain = PORTABLE_DEVICES.has(name) || (CHAR_DEVICES.has(name) && CHAR_DEVICE_TYPES.has(getAttributes(device)["@_type"] ?? ""));
  return isPlain && !hasPath(device) ? [] : [name];
}

function unknownChildren(element: Element | undefined, known: ReadonlySet<string>): string[] {
  if (element === undefined) return [];
  return childElements(element).flatMap((child) => (known.has(tagName(child)) ? [] : [`${tagName(element)} ${tagName(child)}`]));
}

function hasPath(element: Element | undefined): boolean {
  if (element === undefined) return false;
  const text = element["#text"];
  const own = [...Object.values(getAttributes(element)), ...(typeof text === "string" ? [text] : [])];
  // A path may be relative, and the parser does not decode character references.
  const namesFile = ["@_path", "@_file", "@_dir"].some((name) => name in getAttributes(element));
  return namesFile || own.some((value) => /\/|&#/.test(value)) || childElements(element).some(hasPath);
}
