/** Reads the machine type and PCI addresses that libvirt assigned to a domain, and writes them into the definition for its next start. */
import { isQ35 } from "../../../model/vm/machine-layout.ts";
import type { MachineLayout } from "../../../model/vm/records.ts";
import type { DomainSpec } from "../../driver.ts";
import {
  getAttributes,
  childElements,
  parseDomain,
  type Element,
  findChild,
  tagName,
  parseXml,
  rootElement,
  diskTarget,
  writeXml,
} from "./elements.ts";

/** libvirt adds these controllers by itself, at the first free address. They are declared so that they stay where they were. */
const IMPLICIT_CONTROLLER = /^controller (?:(virtio-serial|sata) (\d+)|(pci) (\d+) (pcie-root-port|pcie-to-pci-bridge|pci-bridge))$/;

export function readLayout(xml: string): MachineLayout {
  const domain = parseDomain(xml);
  const addresses = nameDevices(childElements(findChild(domain, "devices"))).flatMap(([device, element]) => {
    const address = readAddress(element);
    return address === null ? [] : [{ device, address }];
  });
  return { machineType: getAttributes(findOsType(domain))["@_machine"] ?? "", addresses };
}

/** Gives a definition the spec's machine type and addresses. libvirt puts devices without an address into the free slots. */
export function applyLayout(xml: string, { machineType, layout }: Pick<DomainSpec, "machineType" | "layout">): string {
  if (machineType === undefined && layout === undefined) return xml;
  const document = parseXml(xml);
  const domain = rootElement(document);
  const type = findOsType(domain);
  if (type !== undefined && machineType !== undefined) type[":@"] = { ...getAttributes(type), "@_machine": machineType };
  const parent = findChild(domain, "devices");
  // The two chipsets have different buses, so the addresses of one mean nothing on the other.
  if (parent === undefined || layout === undefined || isQ35(layout.machineType) !== isQ35(getAttributes(type)["@_machine"] ?? ""))
    return writeXml(document);
  const devices = withControllers(childElements(parent), layout);
  const stored = new Map(layout.addresses.map(({ device, address }) => [device, address]));
  const named = nameDevices(devices);
  const taken = new Set(named.flatMap(([name]) => stored.get(name) ?? []));
  for (const [name, device] of named) {
    const address = stored.get(name);
    const own = readAddress(device);
    // An adopted VM's definition has addresses already. Such a slot may have gone to another device while this one was removed.
    if (address === undefined ? own !== null && taken.has(own) : address !== own) setAddress(device, address);
  }
  parent["devices"] = devices;
  return writeXml(document);
}

/** Adds the stored controllers that the definition does not declare. Each stored root port replaces one of the unnumbered ones. */
function withControllers(devices: readonly Element[], layout: MachineLayout): Element[] {
  const declared = new Set(nameDevices(devices).map(([name]) => name));
  const stored = layout.addresses.flatMap(({ device }): Element[] => {
    const match = declared.has(device) ? null : IMPLICIT_CONTROLLER.exec(device);
    if (match === null) return [];
    const model = match[5] === undefined ? {} : { "@_model": match[5] };
    return [{ controller: [], ":@": { "@_type": match[1] ?? "pci", "@_index": match[2] ?? match[4] ?? "0", ...model } }];
  });
  const isRootPort = (device: Element): boolean => getAttributes(device)["@_model"] === "pcie-root-port";
  const unnumbered = devices.filter((device) => isRootPort(device) && getAttributes(device)["@_index"] === undefined);
  const others = devices.filter((device) => !unnumbered.includes(device));
  return [...others, ...stored, ...unnumbered.slice(stored.filter(isRootPort).length)];
}

/** Names each device in a way that does not depend on which other disks and NICs exist. */
function nameDevices(devices: readonly Element[]): [name: string, device: Element][] {
  const counts = new Map<string, number>();
  return devices.map((device) => {
    const name = describe(device);
    const count = (counts.get(name) ?? 0) + 1;
    counts.set(name, count);
    return [count === 1 ? name : `${name} ${count}`, device];
  });
}

function describe(device: Element): string {
  const kind = tagName(device);
  if (kind === "disk") return `disk ${diskTarget(device)} ${getAttributes(findChild(device, "target"))["@_bus"] ?? ""}`;
  if (kind === "interface") return `nic ${getAttributes(findChild(device, "mac"))["@_address"] ?? ""}`;
  if (kind === "hostdev") return `hostdev ${getAttributes(device)["@_type"] ?? ""}`;
  if (kind !== "controller") return kind;
  const { "@_type": type = "", "@_index": index = "0", "@_model": model = "" } = getAttributes(device);
  return type === "pci" || type === "usb" ? `controller ${type} ${index} ${model}`.trim() : `controller ${type} ${index}`;
}

function readAddress(device: Element): string | null {
  const { "@_type": type, "@_bus": bus, "@_slot": slot, "@_function": fn } = getAttributes(findChild(device, "address"));
  if (type !== "pci" || slot === undefined) return null;
  const hex = (text = "0"): string => Number(text).toString(16).padStart(2, "0");
  return `${hex(bus)}:${hex(slot)}.${Number(fn ?? 0)}`;
}

function setAddress(device: Element, address: string | undefined): void {
  const children = childElements(device).filter((child) => tagName(child) !== "address");
  if (address !== undefined) {
    const [bus, slot, fn] = address.split(/[:.]/);
    const attributes = { "@_type": "pci", "@_domain": "0x0000", "@_bus": `0x${bus}`, "@_slot": `0x${slot}`, "@_function": `0x${fn}` };
    children.push({ address: [], ":@": attributes });
  }
  device[tagName(device)] = children;
}

function findOsType(domain: Element): Element | undefined {
  const os = findChild(domain, "os");
  return os === undefined ? undefined : findChild(os, "type");
}
