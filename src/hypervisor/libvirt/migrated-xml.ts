/**
 * The definition of a domain that arrives from another node. It is the source's own definition, device by device, because QEMU must find the same
 * machine. Only what belongs to this node is replaced: mark, file paths, and the CPUs on which it may run. Whatever else it names of this host is
 * refused (arrived-parts.ts).
 */
import { basename } from "node:path";
import { type RoostError, precondition, invalid } from "../../base/errors.ts";
import type { DomainSpec } from "../driver.ts";
import { someOf } from "../../base/some-of.ts";
import { adoptedXml } from "./adopted-xml.ts";
import { unaskedParts } from "./arrived-parts.ts";
import { buildDomainXml } from "./domain-xml.ts";
import type { DomainXmlOptions } from "./domain-xml.ts";
import { attributesOf, childrenOf, domainOf, type Element, find, setLog, nameOf, targetOf, textOf, write } from "./elements.ts";

/** The elements of `<domain>` that belong to this node. */
const OURS = ["metadata", "vcpu", "cputune", "numatune", "seclabel", "resource"];
/** The same of a disk, and of a network card. */
const OF_DISKS = ["source", "auth", "backingStore", "readonly", "shareable"];
const OF_CARDS = ["source", "target", "virtualport"];

/** Throws `invalid` if source and spec describe different VMs: other disks, or other memory. */
export function migratedXml(source: string, spec: DomainSpec, options: DomainXmlOptions): string {
  const ownDomain = domainOf(spec.hardware === undefined ? buildDomainXml(spec, options) : adoptedXml(spec.hardware, spec, options));
  const own = childrenOf(ownDomain);
  const domain = domainOf(source);
  domain[":@"] = { ...attributesOf(ownDomain), "@_type": attributesOf(domain)["@_type"] === "kvm" ? "kvm" : "qemu" };
  const theirs = childrenOf(domain).filter((child) => !OURS.includes(nameOf(child)));
  const named = (name: string): Element[] => own.filter((child) => nameOf(child) === name);
  const at = theirs.findIndex((child) => nameOf(child) === "os");
  theirs.splice(at < 0 ? theirs.length : at, 0, ...OURS.flatMap(named));
  domain["domain"] = theirs;
  const uuid = textOf(theirs.find((child) => nameOf(child) === "uuid"));
  if (uuid !== spec.vmId) throw mismatch("uuid", `comes as ${uuid}, is ${spec.vmId}`);
  const boot = theirs.find((child) => nameOf(child) === "os");
  if (boot !== undefined && spec.boot !== null) {
    for (const child of childrenOf(boot)) {
      if (nameOf(child) === "kernel") child["kernel"] = [{ "#text": spec.boot.kernelPath }];
      if (nameOf(child) === "initrd" && spec.boot.initrdPath !== null) child["initrd"] = [{ "#text": spec.boot.initrdPath }];
    }
  }
  const nvram = boot === undefined ? undefined : find(boot, "nvram");
  if (nvram !== undefined && spec.firmware !== undefined) Object.assign(nvram, { ":@": {} }, find(named("os")[0]!, "nvram"));
  const devices = theirs.find((child) => nameOf(child) === "devices");
  const isDisk = (device: Element): boolean => nameOf(device) === "disk";
  const ownDisks = new Map(
    childrenOf(named("devices")[0])
      .filter(isDisk)
      .map((device) => [targetOf(device), device]),
  );
  const disks = new Map(spec.disks.map((disk) => [disk.target, disk]));
  for (const device of childrenOf(devices)) {
    if (isDisk(device)) {
      const target = targetOf(device);
      // The VM's definition does not have a drive any more from which the medium was taken.
      if (!disks.has(target) && attributesOf(device)["@_device"] === "cdrom" && find(device, "source") === undefined) continue;
      if (!disks.has(target)) throw mismatch("disks", `the source has a disk ${target} that is not defined here`);
      disks.delete(target);
      const ours = ownDisks.get(target)!;
      refuseOtherFile(target, attributesOf(find(device, "source"))["@_file"], attributesOf(find(ours, "source"))["@_file"]);
      device[":@"] = { ...attributesOf(device), "@_type": attributesOf(ours)["@_type"] ?? "file" };
      takeOurs(device, ours, OF_DISKS);
      // As qcow2, a raw disk could name any file of this host.
      const format = attributesOf(find(ours, "driver"))["@_type"] ?? "raw";
      for (const driver of childrenOf(device).filter((child) => nameOf(child) === "driver"))
        driver[":@"] = { ...attributesOf(driver), "@_type": format };
    }
    if (nameOf(device) === "interface") {
      const ours = childrenOf(named("devices")[0]).find((one) => nameOf(one) === "interface" && macOf(one) === macOf(device));
      if (ours === undefined) throw mismatch("nics", `the source has a network card ${macOf(device)} that is not defined here`);
      device[":@"] = attributesOf(ours);
      takeOurs(device, ours, OF_CARDS);
    }
    if (nameOf(device) === "emulator") device["emulator"] = [{ "#text": options.emulatorPath }];
    // libvirt chooses terminals and the sockets of channels anew.
    const { "@_type": type } = attributesOf(device);
    if (type === "pty" || (type === "unix" && nameOf(device) === "channel")) {
      device[":@"] = { "@_type": type };
      takeOurs(device, undefined, ["source"]);
    }
    if (nameOf(device) === "tpm" && options.tpmSocket !== undefined) {
      const source = find(find(device, "backend") ?? device, "source");
      if (source !== undefined) source[":@"] = { ...attributesOf(source), "@_path": options.tpmSocket };
    }
    // libvirt chooses the name of the socket anew: the folder that it is in has another name here.
    if (nameOf(device) === "graphics") {
      device[":@"] = { "@_type": attributesOf(device)["@_type"] ?? "vnc" };
      device["graphics"] = [{ listen: [], ":@": { "@_type": "socket" } }];
    }
  }
  for (const device of [devices, ...named("devices")].flatMap(childrenOf))
    if (nameOf(device) === "serial" || nameOf(device) === "console") setLog(device, spec.serialLogPath);
  const missing = [...disks.keys()];
  if (missing.length > 0) throw mismatch("disks", `the source has no disk ${missing.join(", ")}`);
  const unasked = unaskedParts(domain, ownDomain);
  if (unasked.length > 0) throw mismatch("definition", `the source names what this node does not give the VM: ${someOf(unasked)}`);
  return write([domain]);
}

/** Replaces these parts of a device by those that this node gives it. */
function takeOurs(device: Element, ours: Element | undefined, names: readonly string[]): void {
  const isOurs = (child: Element): boolean => names.includes(nameOf(child));
  device[nameOf(device)] = [...childrenOf(ours).filter(isOurs), ...childrenOf(device).filter((child) => !isOurs(child))];
}

function macOf(card: Element): string {
  return attributesOf(find(card, "mac"))["@_address"] ?? "";
}

/** If the guest writes to a snapshot on top of its volume, it would suddenly find an older disk here. */
function refuseOtherFile(target: string, there: string | undefined, here: string | undefined): void {
  if (there === undefined || here === undefined || basename(there) === basename(here)) return;
  throw precondition(
    `disk ${target} is ${there} now, a snapshot that another tool than roost made of ${basename(here)}`,
    `merge it on the VM's node: virsh blockcommit DOMAIN ${target} --active --pivot --wait; then migrate`,
  );
}

function mismatch(field: string, message: string): RoostError {
  return invalid(field, message, "the VM was changed after its start: restart it, then migrate");
}
