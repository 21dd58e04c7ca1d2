/** Hot plug of disks and NICs. libvirt adds them immediately, but removal needs the guest's cooperation. */
import { RoostError } from "../../base/errors.ts";
import { formatDuration } from "../../base/units.ts";
import type { Device, DeviceName, DomainDevices } from "../driver.ts";
import type { LibvirtDriverContext } from "./context.ts";
import { buildDeviceXml, emptyDriveXml, readDevices, type ParsedDevice } from "./xml/domain.ts";
import { chownForQemu, qemuOwner } from "./file-ownership.ts";
import { constants, type NonnullDomain } from "./rpc/protocol.gen.ts";
import { defineSecrets } from "./secrets.ts";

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
  const xml = buildDeviceXml(device, "disk" in device && (await chownForQemu(await qemuOwner(client), { disks: [device.disk] })));
  if ("nic" in device) return void (await client.call("DOMAIN_ATTACH_DEVICE_FLAGS", { dom, xml, flags: LIVE }));
  const { target, bus, device: kind, source } = device.disk;
  await defineSecrets(client, [source]);
  const { devices, hasScsi } = await fetchDevices(client, dom);
  if (kind === "cdrom") {
    if (!devices.some(({ name }) => name === target)) throw notNowError(`the VM has no drive named ${target} yet`);
    return void (await client.call("DOMAIN_UPDATE_DEVICE_FLAGS", { dom, xml, flags: LIVE }));
  }
  // libvirt would add a controller for which many guests have no driver.
  if (bus === "scsi" && !hasScsi) throw notNowError("the VM has no SCSI controller yet");
  await client.call("DOMAIN_ATTACH_DEVICE_FLAGS", { dom, xml, flags: LIVE });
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
  await client.call("DOMAIN_DETACH_DEVICE_ALIAS", { dom, alias: found.alias, flags: LIVE });
  const deadlineMs = performance.now() + UNPLUG_TIMEOUT_MS;
  while ((await find()) !== undefined) {
    if (performance.now() > deadlineMs)
      throw notNowError(`the guest did not release the device within ${formatDuration(UNPLUG_TIMEOUT_MS)}`);
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

export async function grow(
  { client }: Calls,
  dom: NonnullDomain,
  { target, sizeBytes }: { target: string; sizeBytes: number },
): Promise<void> {
  const size = BigInt(sizeBytes);
  const { capacity } = await client.call("DOMAIN_GET_BLOCK_INFO", { dom, path: target, flags: 0 });
  if (capacity >= size) return;
  await client.call("DOMAIN_BLOCK_RESIZE", { dom, disk: target, size, flags: constants.VIR_DOMAIN_BLOCK_RESIZE_BYTES });
}

async function fetchDevices(client: LibvirtDriverContext["client"], dom: NonnullDomain): Promise<ReturnType<typeof readDevices>> {
  return readDevices((await client.call("DOMAIN_GET_XML_DESC", { dom, flags: 0 })).xml);
}

function notNowError(reason: string): RoostError {
  return new RoostError({ kind: "precondition", reason });
}
