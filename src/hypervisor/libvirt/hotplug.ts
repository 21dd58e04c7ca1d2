/** Hot plug of disks, NICs, vCPUs and memory. libvirt adds them immediately, but removal needs the guest's cooperation. */
import { sleep } from "../../base/async/timeout.ts";
import { precondition, type RoostError } from "../../base/errors.ts";
import { formatDuration, formatMib } from "../../base/units.ts";
import type { HotAdd } from "../../model/vm/records.ts";
import type { Device, DeviceName, DomainDevices, NicAttachment } from "../driver.ts";
import type { LibvirtDriverContext } from "./context.ts";
import { buildDiskXml, buildNicXml, type DeviceOptions, emptyDriveXml, readDevices, type ParsedDevice } from "./xml/domain.ts";
import { childElements, type Element, findChild, getAttributes, parseDomain, tagName, textContent } from "./xml/elements.ts";
import { buildDimmXml, findSlotBus, MEMORY_SLOTS, NVME_ALIAS } from "./xml/hardware.ts";
import { chownForQemu, qemuOwner } from "./file-ownership.ts";
import { constants, type NonnullDomain } from "./rpc/protocol.gen.ts";
import { MEMORY_BLOCK_MIB } from "../../model/vm/hotplug.ts";
import { defineSecrets } from "./secrets.ts";
import { canUseIoUring } from "./io-uring.ts";

const LIVE = constants.VIR_DOMAIN_AFFECT_LIVE;
/** A guest that is still booting, or does not support hot plug, never responds. */
const UNPLUG_TIMEOUT_MS = 10_000;
const POLL_MS = 200;

type Calls = Pick<LibvirtDriverContext, "client">;

export async function getDevices({ client }: Calls, dom: NonnullDomain): Promise<DomainDevices> {
  const { devices } = await fetchDevices(client, dom);
  return {
    disks: devices.flatMap(({ kind, name, isFilled }) => (kind !== "nic" && isFilled ? name : [])),
    nics: devices.flatMap(({ kind, name, bridge, port }) => (kind === "nic" ? { mac: name, bridge, port } : [])),
  };
}

export async function plug({ client }: Calls, dom: NonnullDomain, device: Device): Promise<void> {
  if ("nic" in device) return await plugNic(client, dom, device.nic);
  const { target, bus, device: kind, source } = device.disk;
  if (bus === "nvme") throw notNowError("NVMe disks cannot be hot-plugged");
  const isHandedOver = await chownForQemu(await qemuOwner(client), { disks: [device.disk] });
  const hasIoUring = await canUseIoUring([device.disk]);
  const xml = buildDiskXml(device.disk, { isHandedOver, hasIoUring, ...readTuning(await fetchDomain(client, dom)) });
  await defineSecrets(client, [source]);
  const { devices, scsiModel } = await fetchDevices(client, dom);
  if (kind === "cdrom") {
    if (!devices.some(({ name }) => name === target)) throw notNowError(`the VM has no drive named ${target} yet`);
    return void (await client.call("DOMAIN_UPDATE_DEVICE_FLAGS", { dom, xml, flags: LIVE }));
  }
  // libvirt would add a controller for which many guests have no driver.
  if (bus === "scsi" && scsiModel === null) throw notNowError("the VM has no SCSI controller yet");
  if (bus === "pvscsi" && scsiModel !== "vmpvscsi") throw notNowError("the VM has no pvscsi controller yet");
  await client.call("DOMAIN_ATTACH_DEVICE_FLAGS", { dom, xml, flags: LIVE });
}

async function plugNic(client: Calls["client"], dom: NonnullDomain, nic: NicAttachment): Promise<void> {
  const domain = await fetchDomain(client, dom);
  const bus = nic.slot === undefined ? undefined : findSlotBus(domain, nic.slot);
  if (bus === null) throw notNowError(`the VM was started without slot ${nic.slot}`);
  await client.call("DOMAIN_ATTACH_DEVICE_FLAGS", { dom, xml: buildNicXml(nic, readTuning(domain), bus), flags: LIVE });
}

/** A new device is the same as it will be after a restart. */
function readTuning(domain: Element): DeviceOptions {
  const isAdopted = getAttributes(childElements(findChild(domain, "metadata"))[0])["@_adopted"] === "yes";
  const hasIoThread = findChild(domain, "iothreads") !== undefined;
  return isAdopted ? {} : { hasIoThread, maxCpus: Number(textContent(findChild(domain, "vcpu"))) };
}

export async function hotAdd({ client }: Calls, dom: NonnullDomain, { cpus, memoryMib }: HotAdd): Promise<void> {
  const domain = await fetchDomain(client, dom);
  const vcpu = findChild(domain, "vcpu");
  const maxCpus = Number(textContent(vcpu));
  if (cpus !== undefined && cpus > Number(getAttributes(vcpu)["@_current"] ?? maxCpus)) {
    if (getAttributes(domain)["@_type"] !== "kvm") await requireCacheRegions(client, dom, cpus, maxCpus);
    await client.call("DOMAIN_SET_VCPUS_FLAGS", { dom, nvcpus: cpus, flags: LIVE });
  }
  if (memoryMib === undefined) return;
  // In KiB, including the modules.
  const missingMib = memoryMib - Number(textContent(findChild(domain, "memory"))) / 1024;
  if (missingMib <= 0) return;
  if (missingMib % MEMORY_BLOCK_MIB !== 0)
    throw notNowError(`a running VM takes memory only in multiples of ${formatMib(MEMORY_BLOCK_MIB)}`);
  if (childElements(findChild(domain, "devices")).filter((device) => tagName(device) === "memory").length >= MEMORY_SLOTS)
    throw notNowError(`all ${MEMORY_SLOTS} memory slots are in use`);
  await client.call("DOMAIN_ATTACH_DEVICE_FLAGS", { dom, xml: buildDimmXml(missingMib), flags: LIVE });
}

/**
 * Without KVM, each vCPU needs a region of the translation cache, and QEMU aborts if none is free for a new one (tcg/region.c). Regions become
 * free only when the cache overflows.
 */
async function requireCacheRegions(client: Calls["client"], dom: NonnullDomain, cpus: number, maxCpus: number): Promise<void> {
  const { result } = await client.call("QEMU_DOMAIN_MONITOR_COMMAND", { dom, cmd: '{"execute":"x-query-jit"}', flags: 0 });
  const [, usedBytes = 1, totalBytes = 1] = /gen code size +(\d+)\/(\d+)/.exec(result)?.map(Number) ?? [];
  const regions = Math.min(8 * maxCpus, Math.round(totalBytes / 2 ** 21));
  if (Math.ceil((usedBytes / totalBytes) * regions) + cpus > regions)
    throw notNowError("without KVM, QEMU cannot add vCPUs while its translation cache is nearly full");
}

export async function unplug({ client }: Calls, dom: NonnullDomain, device: DeviceName): Promise<void> {
  const name = "nic" in device ? device.nic : device.disk;
  const find = async (): Promise<ParsedDevice | undefined> =>
    (await fetchDevices(client, dom)).devices.find((one) => one.name === name && (one.kind === "nic") === "nic" in device);
  const found = await find();
  if (found === undefined) return;
  if (found.kind === "drive") {
    await client.call("DOMAIN_UPDATE_DEVICE_FLAGS", { dom, xml: emptyDriveXml(name, found.bus), flags: LIVE });
    return;
  }
  if (found.alias.startsWith(NVME_ALIAS)) throw notNowError("NVMe disks cannot be hot-unplugged");
  await client.call("DOMAIN_DETACH_DEVICE_ALIAS", { dom, alias: found.alias, flags: LIVE });
  const deadlineMs = performance.now() + UNPLUG_TIMEOUT_MS;
  while ((await find()) !== undefined) {
    if (performance.now() > deadlineMs)
      throw notNowError(`the guest did not release the device within ${formatDuration(UNPLUG_TIMEOUT_MS)}`);
    await sleep(POLL_MS);
  }
}

export async function grow(
  { client }: Calls,
  dom: NonnullDomain,
  { target, sizeBytes }: { target: string; sizeBytes: number },
): Promise<void> {
  // QEMU reads the size of a namespace only once.
  if ((await fetchDevices(client, dom)).devices.some(({ alias }) => alias === NVME_ALIAS + target))
    throw notNowError("NVMe disks cannot be resized while the VM is running");
  const size = BigInt(sizeBytes);
  const { capacity } = await client.call("DOMAIN_GET_BLOCK_INFO", { dom, path: target, flags: 0 });
  if (capacity >= size) return;
  await client.call("DOMAIN_BLOCK_RESIZE", { dom, disk: target, size, flags: constants.VIR_DOMAIN_BLOCK_RESIZE_BYTES });
}

async function fetchDevices(client: LibvirtDriverContext["client"], dom: NonnullDomain): Promise<ReturnType<typeof readDevices>> {
  return readDevices((await client.call("DOMAIN_GET_XML_DESC", { dom, flags: 0 })).xml);
}

async function fetchDomain(client: Calls["client"], dom: NonnullDomain): Promise<Element> {
  return parseDomain((await client.call("DOMAIN_GET_XML_DESC", { dom, flags: 0 })).xml);
}

function notNowError(reason: string): RoostError {
  return precondition("hotplug-failed", reason);
}
