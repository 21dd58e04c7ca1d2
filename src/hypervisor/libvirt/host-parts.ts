/**
 * What in a domain's definition belongs to one host. The definition of an adopted VM comes from the node that had it, and that node may be stolen. So
 * the voter that adopts looks for itself, and lets other nodes start only a machine in which everything is known to name nothing of a host.
 */
import { attributesOf, childrenOf, domainOf, type Element, find, nameOf, textOf } from "./elements.ts";

const words = (text: string): ReadonlySet<string> => new Set(text.split(" "));

/** Of `<domain>`. The first line comes from the VM's row anyway. */
const PARTS = words(
  "name uuid title description metadata memory currentMemory vcpu vcpus cputune numatune on_poweroff on_reboot on_crash " +
    "os features cpu clock pm iothreads devices",
);
const BOOT = words("type boot bootmenu bios smbios");
/** Devices that name nothing of a host, as long as nothing in them is a path. */
const PLAIN = words("controller graphics input video sound audio memballoon watchdog panic hub vsock");
/** Devices for characters, with the kinds that end in QEMU or in a socket of libvirt's own. */
const CHARACTERS = words("serial console parallel channel redirdev");
const CHARACTER_TYPES = words("pty null spicevmc qemu-vdagent unix");
/** Of disks and network cards; `source`, `driver` and some others are replaced by what the VM's row says. */
const OF_DISKS = words(
  "source auth backingStore driver target address alias boot serial readonly shareable wwn vendor product iotune geometry blockio",
);
const OF_CARDS = words("source target virtualport portgroup mtu mac model address alias boot link bandwidth");

/** @returns names such as `hostdev` or `interface script`; none if any host can start this machine */
export function hostParts(xml: string): string[] {
  const domain = domainOf(xml);
  const devices = childrenOf(find(domain, "devices"));
  const os = find(domain, "os");
  const found = [
    ...repeatedIn(domain),
    ...childrenOf(domain).flatMap((part) => (PARTS.has(nameOf(part)) ? [] : [nameOf(part)])),
    ...(attributesOf(os)["@_firmware"] === undefined ? [] : ["os firmware"]),
    ...others(os, BOOT),
    ...["os", "features", "cpu", "clock", "pm"].flatMap((name) => (hasPath(find(domain, name)) ? [name] : [])),
    ...devices.flatMap(ofDevice),
  ];
  return [...new Set(found)];
}

/** libvirt reads the devices of all such lists, and the checks here only those of the first. */
export function repeatedIn(domain: Element): string[] {
  const names = childrenOf(domain).map(nameOf);
  return ["devices", "os", "features", "cpu", "clock", "pm", "uuid"].flatMap((name) =>
    names.indexOf(name) === names.lastIndexOf(name) ? [] : [`a second ${name}`],
  );
}

function ofDevice(device: Element): string[] {
  const name = nameOf(device);
  // Each node has its own at each start.
  if (name === "emulator") return [];
  if (name === "disk") return others(device, OF_DISKS);
  if (name === "interface") return others(device, OF_CARDS);
  if (name === "rng") return textOf(find(device, "backend")) === "/dev/urandom" ? [] : [name];
  const isPlain = PLAIN.has(name) || (CHARACTERS.has(name) && CHARACTER_TYPES.has(attributesOf(device)["@_type"] ?? ""));
  return isPlain && !hasPath(device) ? [] : [name];
}

function others(element: Element | undefined, known: ReadonlySet<string>): string[] {
  if (element === undefined) return [];
  return childrenOf(element).flatMap((child) => (known.has(nameOf(child)) ? [] : [`${nameOf(element)} ${nameOf(child)}`]));
}

function hasPath(element: Element | undefined): boolean {
  if (element === undefined) return false;
  const text = element["#text"];
  const own = [...Object.values(attributesOf(element)), ...(typeof text === "string" ? [text] : [])];
  return own.some((value) => value.includes("/")) || childrenOf(element).some(hasPath);
}
