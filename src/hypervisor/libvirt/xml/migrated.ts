/**
 * Builds the XML of an incoming domain. It keeps the source's definition device by device, because QEMU requires an identical machine. Only
 * node-specific parts are replaced: the mark, file paths and CPU placement. Any other reference to this host is rejected
 * (guest-hardware.ts).
 */
import { basename } from "node:path";
import { type RoostError, precondition, invalid } from "../../../base/errors.ts";
import type { DomainSpec } from "../../driver.ts";
import { formatList } from "../../../base/text/words.ts";
import { buildAdoptedXml } from "./adopted.ts";
import { findUnexpectedParts } from "./guest-hardware.ts";
import { addQemuOptions } from "./hardware.ts";
import { buildDomainXml, type DomainXmlOptions } from "./domain.ts";
import {
  getAttributes,
  childElements,
  parseDomain,
  parseForeignXml,
  type Element,
  findChild,
  listenOnSocket,
  setLog,
  tagName,
  diskTarget,
  textContent,
  writeXml,
} from "./elements.ts";
import { skipCpuCheck } from "./guest-cpu.ts";
import { pick } from "../../../base/pick.ts";

/** The elements of `<domain>` that belong to this node. */
const LOCAL_ELEMENTS =
  "metadata vcpu iothreads iothreadids cputune numatune seclabel resource sysinfo qemu:commandline qemu:override".split(" ");
/** The same for disks and NICs. */
const DISK_ELEMENTS = ["source", "auth", "backingStore", "readonly", "shareable"];
const NIC_ELEMENTS = ["source", "target", "virtualport"];

/**
 * Throws `invalid` if source and spec describe different VMs, such as with other disks. The size of the memory is not compared.
 * @param copied the targets of the disks that get a new file here
 */
export function buildMigratedXml(source: string, spec: DomainSpec, options: DomainXmlOptions, copied: readonly string[] = []): string {
  const ownDomain = parseDomain(
    spec.hardware === undefined ? buildDomainXml(spec, options) : buildAdoptedXml(spec.hardware, spec, options),
  );
  const own = childElements(ownDomain);
  const domain = parseDomain(source, parseForeignXml);
  domain[":@"] = { ...getAttributes(ownDomain), "@_type": getAttributes(domain)["@_type"] === "kvm" ? "kvm" : "qemu" };
  const theirs = childElements(domain).filter((child) => !LOCAL_ELEMENTS.includes(tagName(child)));
  const named = (name: string): Element[] => own.filter((child) => tagName(child) === name);
  const at = theirs.findIndex((child) => tagName(child) === "os");
  theirs.splice(at < 0 ? theirs.length : at, 0, ...LOCAL_ELEMENTS.flatMap(named));
  domain["domain"] = theirs;
  const uuid = textContent(theirs.find((child) => tagName(child) === "uuid"));
  if (uuid !== spec.vmId) throw mismatchError("uuid", `expected ${spec.vmId}, but the source node sent ${uuid}`);
  const boot = theirs.find((child) => tagName(child) === "os");
  if (boot !== undefined && spec.boot !== null) {
    for (const child of childElements(boot)) {
      if (tagName(child) === "kernel") child["kernel"] = [{ "#text": spec.boot.kernelPath }];
      if (tagName(child) === "initrd" && spec.boot.initrdPath !== null) child["initrd"] = [{ "#text": spec.boot.initrdPath }];
    }
  }
  if (boot !== undefined && spec.firmware !== undefined) {
    // With other attributes, the guest could write to this host's firmware.
    replaceLocalParts(boot, named("os")[0], ["loader", "nvram"]);
    boot[":@"] = {};
    boot["os"] = childElements(boot).filter((child) => tagName(child) !== "firmware");
  }
  const devices = theirs.find((child) => tagName(child) === "devices");
  const isDisk = (device: Element): boolean => tagName(device) === "disk";
  const ownDisks = new Map(
    childElements(named("devices")[0])
      .filter(isDisk)
      .map((device) => [diskTarget(device), device]),
  );
  const disks = new Map(spec.disks.map((disk) => [disk.target, disk]));
  for (const device of childElements(devices)) {
    if (isDisk(device)) {
      const target = diskTarget(device);
      // A drive whose medium was ejected is no longer in the VM's definition.
      if (!disks.has(target) && getAttributes(device)["@_device"] === "cdrom" && findChild(device, "source") === undefined) continue;
      if (!disks.has(target)) throw mismatchError("disks", `disk ${target} exists on the source node but is not in the VM's definition`);
      disks.delete(target);
      const ours = ownDisks.get(target)!;
      if (!copied.includes(target)) requireSameFile(target, readVolumeName(device), readVolumeName(ours));
      device[":@"] = { ...getAttributes(device), "@_type": getAttributes(ours)["@_type"] ?? "file" };
      replaceLocalParts(device, ours, DISK_ELEMENTS);
      // As qcow2, a raw disk could name any file of this host.
      replaceDriverAttributes(device, ours, ["@_type", "@_cache", "@_io", "@_iothread", "@_discard", "@_detect_zeroes"]);
    }
    const isScsi = (one: Element): boolean => tagName(one) === "controller" && getAttributes(one)["@_type"] === "scsi";
    if (isScsi(device)) replaceDriverAttributes(device, childElements(named("devices")[0]).find(isScsi), ["@_iothread"]);
    if (tagName(device) === "interface") {
      const ours = childElements(named("devices")[0]).find((one) => tagName(one) === "interface" && nicMac(one) === nicMac(device));
      if (ours === undefined)
        throw mismatchError("nics", `NIC ${nicMac(device)} exists on the source node but is not in the VM's definition`);
      device[":@"] = getAttributes(ours);
      replaceLocalParts(device, ours, NIC_ELEMENTS);
    }
    if (tagName(device) === "emulator") device["emulator"] = [{ "#text": options.emulatorPath }];
    // libvirt assigns new terminals and channel sockets.
    const { "@_type": type } = getAttributes(device);
    if (type === "pty" || (type === "unix" && tagName(device) === "channel")) {
      device[":@"] = { "@_type": type };
      replaceLocalParts(device, undefined, ["source"]);
    }
    if (tagName(device) === "tpm" && options.tpmSocket !== undefined) {
      const source = findChild(findChild(device, "backend") ?? device, "source");
      if (source !== undefined) source[":@"] = { ...getAttributes(source), "@_path": options.tpmSocket };
    }
    // libvirt assigns a new socket, because its directory has a different name here.
    if (tagName(device) === "graphics") listenOnSocket(device);
  }
  for (const device of [devices, ...named("devices")].flatMap(childElements))
    if (tagName(device) === "serial" || tagName(device) === "console") setLog(device, spec.serialLogPath);
  const missing = [...disks.keys()];
  if (missing.length > 0) throw mismatchError("disks", `missing on the source node: ${missing.join(", ")}`);
  const unexpected = findUnexpectedParts(domain, ownDomain);
  if (unexpected.length > 0)
    throw mismatchError(
      "definition",
      `the source node requested host resources that this node has not assigned to the VM: ${formatList(unexpected)}`,
    );
  addQemuOptions(domain, spec);
  return skipCpuCheck(writeXml([domain]));
}

/** Replaces these parts of a device by those that this node gives it. */
function replaceLocalParts(device: Element, ours: Element | undefined, names: readonly string[]): void {
  const isOurs = (child: Element): boolean => names.includes(tagName(child));
  device[tagName(device)] = [...childElements(ours).filter(isOurs), ...childElements(device).filter((child) => !isOurs(child))];
}

/** Each host decides how QEMU reaches a disk, because it may lack io_uring or I/O threads. */
function replaceDriverAttributes(device: Element, ours: Element | undefined, names: readonly string[]): void {
  const local = pick(getAttributes(ours && findChild(ours, "driver")), names);
  for (const driver of childElements(device).filter((child) => tagName(child) === "driver"))
    driver[":@"] = { ...Object.fromEntries(Object.entries(getAttributes(driver)).filter(([name]) => !names.includes(name))), ...local };
}

function nicMac(nic: Element): string {
  return getAttributes(findChild(nic, "mac"))["@_address"] ?? "";
}

/** Undefined for other disks, whose names may differ between nodes. */
function readVolumeName(disk: Element): string | undefined {
  const source = getAttributes(findChild(disk, "source"));
  return source["@_protocol"] === "rbd" ? source["@_name"] : (source["@_file"] ?? source["@_dev"]);
}

/** A guest that writes to a snapshot on top of its volume would suddenly see older data here. */
function requireSameFile(target: string, there: string | undefined, here: string | undefined): void {
  if (there === undefined || here === undefined || basename(there) === basename(here)) return;
  throw precondition(
    "external-snapshot",
    `disk ${target} now uses ${there}, a snapshot of ${basename(here)} that was created outside of roost`,
    `merge it on the VM's node with \`virsh blockcommit DOMAIN ${target} --active --pivot --wait\`, then migrate again`,
  );
}

function mismatchError(field: string, message: string): RoostError {
  return invalid(field, message, "the VM has changed since it was started; restart it, then migrate it again");
}
