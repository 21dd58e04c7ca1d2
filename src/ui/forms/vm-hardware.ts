/** Forms behind the rows of a VM's Hardware tab. */
import { parseIntOption, splitList } from "../../base/text/option-values.ts";
import { formatBytes, formatBytesExact } from "../../base/units.ts";
import type { ListImagesResponse__Output } from "../../gen/roost/v1/image.ts";
import type {
  ListHostDevicesResponse__Output,
  ListNetworksResponse__Output,
  ListPoolsResponse__Output,
} from "../../gen/roost/v1/resource.ts";
import { canUseNetwork } from "../../model/network/tenancy.ts";
import type { Disk__Output, Nic__Output } from "../../gen/roost/v1/vm.ts";
import type { ListVolumesResponse__Output, Volume__Output } from "../../gen/roost/v1/volume.ts";
import { IMAGE_PREFIX } from "../../model/image/catalog.ts";
import { canUseImage } from "../../model/image/tenancy.ts";
import { read } from "../client/api.ts";
import { getVdcName, hasRole, readAll, type Vm } from "../client/store.ts";
import {
  CPU_MODEL_FIELD,
  DISK_BUSES,
  FIRMWARES,
  formatSource,
  getNextDefinition,
  isCd,
  isSavable,
  isTrashedOnRemoval,
  NIC_MODELS,
  withGib,
} from "../view-models/vm-hardware.ts";
import { choices, describePools, type Form, type FormField } from "./form.ts";
import { buildVmFieldInputs, updateForm, type VmChange } from "./vm-update.ts";
import { joinCpus } from "../../model/vm/cpu-share.ts";
import { isHostDisk } from "../../model/volume/host-disk.ts";
import { parseDiskBytes } from "../../model/vm/definition-options.ts";
import { invalid, precondition } from "../../base/errors.ts";
import { isGranted } from "../../model/access/grant-list.ts";
import { toVlanRanges } from "../../model/network/vlans.ts";
import { BRIDGE_PREFIX, listBridgeOptions, readVlans, VLAN_FIELDS } from "../view-models/host-bridges.ts";
import type { ListNodesResponse__Output } from "../../gen/roost/v1/node.ts";

const AFTER_RESTART = "If the VM is running, the change takes effect after its next restart.";
const HOT_ADD =
  "A running VM grows immediately, up to the maximum that it was started with. Other changes take effect after its next restart.";
const SAVE = { verb: "Save changes", edits: true } as const;

export function changeCpus(vm: Vm): Form {
  const { cpus, cpuShare, cpu } = getNextDefinition(vm);
  const count = joinCpus({ cpus, cpuShare });
  const fields: Record<string, FormField> = {
    cpus: {
      label: "vCPUs",
      value: String(count),
      isNeeded: true,
      help: "Total across all sockets. A fraction such as 0.5 limits their CPU time.",
    },
    ...(count === cpus &&
      cpuShare > 0 && { cpuShare: { label: "CPU share", value: String(cpuShare), isNeeded: true, faults: /cpu-share/ } }),
    cpuModel: { ...CPU_MODEL_FIELD, value: cpu?.model ?? "", faults: /cpu\.model/ },
    cpuFeatures: { label: "CPU features", value: cpu?.features.join() ?? "", placeholder: "Such as vmx or svm", faults: /cpu\.features/ },
    ...buildVmFieldInputs(vm, "cpus"),
  };
  return updateForm(vm, { title: `Edit CPUs for ${vm.name}`, about: HOT_ADD, ...SAVE, fields }, (_values, changed) => changed);
}

export function changeMemory(vm: Vm): Form {
  const { memoryMib } = getNextDefinition(vm);
  const fields: Record<string, FormField> = {
    memory: {
      label: "Memory",
      value: formatSize(memoryMib * 2 ** 20),
      isNeeded: true,
      isSize: true,
      help: "For example, 512MiB or 4GiB",
      faults: /^memory/,
    },
    ...buildVmFieldInputs(vm, "memory"),
  };
  return updateForm(vm, { title: `Edit memory for ${vm.name}`, about: HOT_ADD, ...SAVE, fields }, (_values, changed) => changed);
}

function formatSize(bytes = 0): string {
  return bytes === 0 ? "" : formatBytesExact(bytes);
}

export function changeFirmware(vm: Vm): Form {
  const { firmware, tpm } = getNextDefinition(vm);
  const fields: Record<string, FormField> = {
    firmware: { label: "Firmware", value: firmware || "bios", options: FIRMWARES, isWide: true },
    tpm: { label: "TPM 2.0", value: String(tpm), isCheckbox: true },
    ...buildVmFieldInputs(vm, "machine"),
  };
  const about = `An installed guest may no longer boot after you switch between BIOS and UEFI. ${AFTER_RESTART}`;
  return updateForm(vm, { title: `Edit firmware for ${vm.name}`, about, ...SAVE, fields }, ({ firmware = "", tpm }, changed) => ({
    ...changed,
    replace: { firmware, tpm: tpm === "true" },
  }));
}

export function changeBootOrder(vm: Vm): Form {
  const { disks, bootOrder } = getNextDefinition(vm);
  const options = {
    "": "Default",
    ...Object.fromEntries(disks.map((disk) => [disk.target, `${isCd(disk) ? "CD" : "Disk"} ${disk.target}`])),
    cdrom: "Any CD",
  };
  const length = Math.max(bootOrder.length, Math.min(disks.length, 3), 1);
  const fields = Object.fromEntries(
    Array.from({ length }, (_, i) => [
      `boot${i + 1}`,
      { label: `Boot device ${i + 1}`, value: bootOrder[i] ?? "", options, faults: /boot/ },
    ]),
  );
  const about = `The firmware tries these devices first, then the remaining disks, then the remaining CDs. ${AFTER_RESTART}`;
  return updateForm(vm, { title: `Edit boot order for ${vm.name}`, about, ...SAVE, fields }, (values) => ({
    bootOrder: Object.values(values).filter(Boolean).join(",") || "default",
  }));
}

export async function addDisk(vm: Vm): Promise<Form> {
  const { pools } = await read<ListPoolsResponse__Output>("/pools");
  const options = describePools(pools);
  const value = getNextDefinition(vm).disks.find((disk) => !isCd(disk))?.pool ?? pools[0]?.name ?? "";
  const fields: Record<string, FormField> = {
    size: { label: "Size (GiB)", placeholder: "20", isNeeded: true, faults: /add-disk|size/ },
    pool: { label: "Storage pool", value, options, isNeeded: true },
  };
  const about = "Creates an empty disk. Partition and format it inside the guest.";
  return updateForm(vm, { title: `Add a disk to ${vm.name}`, about, verb: "Add disk", fields }, ({ size = "", pool }) => ({
    addDisk: [`${pool}/${toDiskSize("size", size)}`],
  }));
}

/** The flags also accept `POOL/SIZE`, which would override the form's pool. @throws RoostError `invalid` */
function toDiskSize(field: string, text: string): string {
  parseDiskBytes(field, withGib(text));
  return withGib(text);
}

export function addSpecialDisk(vm: Vm): Form {
  const onlyFor = (wanted: string, field: FormField): FormField => ({
    ...field,
    isNeeded: true,
    faults: /add-|disks/,
    isShown: ({ type }) => type === wanted,
  });
  const fields: Record<string, FormField> = {
    type: { label: "Type", options: { swap: "Swap", floppy: "Floppy", host: "Host block device" }, isNeeded: true },
    swap: onlyFor("swap", { label: "Size (GiB)", placeholder: "2" }),
    floppy: onlyFor("floppy", { label: "Image", value: "blank" }),
    host: onlyFor("host", { label: "Device", placeholder: "/dev/disk/by-id/…", help: "Only admins can add one" }),
  };
  const about = "Adds a disk that is not an ordinary volume.";
  return updateForm(
    vm,
    { title: `Add a disk to ${vm.name}`, about, verb: "Add disk", fields },
    ({ type, swap = "", floppy = "", host = "" }) => {
      if (type === "floppy") return { addFloppy: floppy };
      if (type === "swap") return { addSwap: withGib(swap) };
      // The flag would take anything else as the size of an ordinary disk.
      if (!isHostDisk({ source: host })) throw invalid("host", `expected a path in /dev, not ${JSON.stringify(host)}`);
      return { addDisk: [host] };
    },
  );
}

export function changeSavedDisks(vm: Vm): Form {
  const disks = getNextDefinition(vm).disks.filter(isSavable);
  const fields = Object.fromEntries(
    disks.map(({ target, save }) => [target, { label: `Save ${target} to`, value: save, placeholder: "Not saved" }]),
  );
  const about =
    "When the VM is deleted, each disk is first copied to the new POOL/FILE that you enter. `yes` overwrites the disk's source.";
  return updateForm(vm, { title: `Save the disks of ${vm.name} on deletion`, about, ...SAVE, fields }, (_values, changed) => ({
    save: Object.entries(changed).map(([target, save]) => `${target}=${save || "no"}`),
  }));
}

export async function attachVolume(vm: Vm): Promise<Form> {
  const { rows } = await readAll("/volumes", (page: ListVolumesResponse__Output) => page.volumes);
  const available = rows.filter(
    ({ vdc, state, vm: owner, usedBy, inPlace, file }) =>
      vdc === getVdcName(vm) && state === "ready" && owner === "" && usedBy.length === 0 && !inPlace && !file.startsWith(IMAGE_PREFIX),
  );
  const describe = ({ name, sizeBytes, node }: Volume__Output): string => `${name} (${formatBytes(sizeBytes)}${node && `, on ${node}`})`;
  const options =
    available.length === 0 ? { "": "No unused volumes" } : Object.fromEntries(available.map((one) => [one.id, describe(one)]));
  const fields = { volume: { label: "Volume", options, isNeeded: true, isWide: true, faults: /disks/ } } as const;
  const about = "Attaches an unused volume as a disk. The volume is not deleted with the VM.";
  return updateForm(vm, { title: `Attach a volume to ${vm.name}`, about, verb: "Attach volume", fields }, ({ volume = "" }) => ({
    attachVolume: [volume],
  }));
}

/** @param sizeBytes 0 if unknown */
export function resizeDisk(vm: Vm, { target }: Disk__Output, sizeBytes: number): Form {
  const size: FormField = {
    label: "New size (GiB)",
    value: sizeBytes === 0 ? "" : sizeBytes % 2 ** 30 === 0 ? String(sizeBytes / 2 ** 30) : formatBytesExact(sizeBytes),
    isNeeded: true,
    faults: /disk/,
  };
  const about = "Disks can only grow. Afterward, extend the partition and file system inside the guest.";
  const parts = { title: `Resize disk ${target} of ${vm.name}`, about, verb: "Resize disk", edits: true, fields: { size } } as const;
  return updateForm(vm, parts, (values) => ({ diskSize: [`${target}=${withGib(values["size"] ?? "")}`] }));
}

export function changeDisk(vm: Vm, { target, bus, serial, limits, backup }: Disk__Output): Form {
  const limit = (label: string, value: string | number = ""): FormField => ({
    label,
    value: String(value || ""),
    placeholder: "Unlimited",
  });
  const bandwidth = (label: string, bytes?: number): FormField => ({ ...limit(label, formatSize(bytes)), isSize: true });
  const fields: Record<string, FormField> = {
    bus: { label: "Bus", value: bus, options: DISK_BUSES, faults: /\.bus/ },
    serial: { label: "Serial number", value: serial, placeholder: "Automatic", faults: /serial/ },
    backup: {
      label: "Backups",
      value: String(backup ?? ""),
      options: { "": "Default", true: "Include", false: "Leave out" },
      help: "By default, backups leave out only swap, shareable disks and host block devices.",
      faults: /\.backup/,
    },
    iops: { ...limit("Total IOPS", limits?.iops), faults: /\.iops/ },
    bandwidth: { ...bandwidth("Total bandwidth per second", limits?.bandwidthBytes), help: "For example, 100MiB" },
    "read-iops": limit("Read IOPS", limits?.readIops),
    "read-bandwidth": bandwidth("Read bandwidth per second", limits?.readBandwidthBytes),
    "write-iops": limit("Write IOPS", limits?.writeIops),
    "write-bandwidth": bandwidth("Write bandwidth per second", limits?.writeBandwidthBytes),
  };
  const about =
    "Limits and the backup setting apply immediately, and other changes after the next restart. The guest needs a driver for a new bus.";
  return updateForm(vm, { title: `Edit disk ${target} of ${vm.name}`, about, ...SAVE, fields }, (_values, changed) => {
    const values = Object.entries(changed).map(([key, value]) => {
      // These separate the settings of the flag.
      if (/[,=]/.test(value)) throw invalid(key, `expected no comma or equals sign, not ${JSON.stringify(value)}`);
      return `${key}=${value || "none"}`;
    });
    return { setDisk: values.length === 0 ? [] : [[target, ...values].join()] };
  });
}

export function removeDisk(vm: Vm, disk: Disk__Output, volume: Volume__Output | undefined): Form {
  const [action, about] = isTrashedOnRemoval(disk, volume)
    ? ["Remove", "The disk moves to the trash, and its data is deleted when the retention period expires."]
    : ["Detach", "The data is not deleted, and you can reattach the disk later."];
  const title = `${action} disk ${disk.target} from ${vm.name}`;
  const parts = {
    title,
    about: `${about} Unmount the disk in the guest first.`,
    verb: `${action} disk`,
    isFinal: true,
    fields: {},
  } as const;
  return updateForm(vm, parts, () => ({ removeDisk: [disk.target] }));
}

/** @param drive undefined adds a drive */
export async function insertCd(vm: Vm, drive?: Disk__Output): Promise<Form> {
  const images = (await read<ListImagesResponse__Output>("/images")).images.filter((image) => canUseImage(image, getVdcName(vm)));
  const options = { "": images.length === 0 ? "No images available" : "Select an image", ...choices(images.map(({ name }) => name)) };
  const fields = { image: { label: "Image", options, isNeeded: true, isWide: true, faults: /disks/ } } as const;
  const [title, verb] =
    drive === undefined ? [`Add a CD drive to ${vm.name}`, "Add CD drive"] : [`Change the CD in ${vm.name}`, "Change CD"];
  const about = "To use a new ISO file, upload it on the Images page first.";
  return updateForm(vm, { title, about, verb, fields }, ({ image = "" }) => changeCd(vm, drive, image));
}

export function ejectCd(vm: Vm, drive: Disk__Output): Form {
  const parts = {
    title: `Eject ${formatSource(drive.source)} from ${vm.name}`,
    about: "The image is not deleted.",
    verb: "Eject CD",
    fields: {},
  };
  return updateForm(vm, parts, () => changeCd(vm, drive, null));
}

function changeCd(vm: Vm, drive: Disk__Output | undefined, image: string | null): VmChange {
  const { disks } = getNextDefinition(vm);
  // `--cdrom` only addresses the first drive.
  if (disks.find(isCd)?.target === drive?.target) return { cdrom: image ?? "none" };
  const inserted = image === null ? [] : [{ device: "cdrom", image, target: drive?.target ?? "", bus: drive?.bus ?? "" }];
  return { replace: { disks: [...disks.filter(({ target }) => target !== drive?.target), ...inserted] } };
}

async function loadNicFields(vm: Vm, nic?: Nic__Output): Promise<Record<string, FormField>> {
  const model = { label: "Model", value: nic?.model || "virtio", options: NIC_MODELS };
  const vlans = {
    vlan: { ...VLAN_FIELDS.vlan, value: String(nic?.vlan || "") },
    trunks: { ...VLAN_FIELDS.trunks, value: toVlanRanges(nic?.trunks ?? []).join(", ") },
  };
  if (nic?.network === "") return { ...vlans, model };
  const networks = (await read<ListNetworksResponse__Output>("/networks")).networks.filter((one) => canUseNetwork(one, getVdcName(vm)));
  const hasBridges = nic === undefined && hasRole("operator", null);
  const bridges = listBridgeOptions(hasBridges ? (await read<ListNodesResponse__Output>("/nodes")).nodes : []);
  const options = { ...Object.fromEntries(networks.map(({ name, subnet }) => [name, `${name} (${subnet || "DHCP"})`])), ...bridges };
  const isBridge = (values: Record<string, string>): boolean => values["network"]?.startsWith(BRIDGE_PREFIX) === true;
  const isNetwork = (values: Record<string, string>): boolean => !isBridge(values);
  return {
    network: { label: "Network", value: nic?.network ?? Object.keys(options)[0] ?? "", options, isNeeded: true, isWide: true },
    ip: { label: "IP address", value: nic?.ip ?? "", placeholder: "Automatic", faults: /\b(ip|mac)\b/, isShown: isNetwork },
    ...(Object.keys(bridges).length > 0 && { vlan: { ...vlans.vlan, isShown: isBridge }, trunks: { ...vlans.trunks, isShown: isBridge } }),
    model,
    allowed: {
      isShown: isNetwork,
      label: "Allowed address ranges",
      value: nic?.allowedAddresses.join(", ") ?? "",
      placeholder: "For a router or Kubernetes node, such as 10.244.0.0/16",
      faults: /allowed.addresses/,
      isWide: true,
    },
  };
}

export async function addNic(vm: Vm): Promise<Form> {
  const about = "Leave the IP address blank to have one assigned automatically.";
  const parts = { title: `Add a NIC to ${vm.name}`, about, verb: "Add NIC", fields: await loadNicFields(vm) };
  return updateForm(vm, parts, (values) => {
    const { network = "", ip = "", model = "", allowed = "" } = values;
    if (network.startsWith(BRIDGE_PREFIX)) {
      const { vlan, trunks } = readVlans(values);
      const keys = [
        network,
        vlan && `vlan=${vlan}`,
        trunks.length > 0 && `trunks=${toVlanRanges(trunks).join()}`,
        model !== "virtio" && `model=${model}`,
      ];
      return { addNic: [keys.filter(Boolean).join()] };
    }
    return ip + allowed === "" && model === "virtio"
      ? { addNic: [network] }
      : {
          replace: { nics: [...getNextDefinition(vm).nics, { network, ip, model, allowedAddresses: splitList(allowed) }], noNics: false },
        };
  });
}

export async function changeNic(vm: Vm, nic: Nic__Output): Promise<Form> {
  const about =
    nic.network === ""
      ? `VLANs require ${nic.bridge} to be a VLAN-aware bridge.`
      : "Changing the network or IP address also changes the MAC address, and deletes the port forwards to the old address.";
  const { network, ip, ...common } = await loadNicFields(vm, nic);
  // The old address does not move to another network, so the form must not show it there.
  const isMoved = (values: Record<string, string>): boolean => values["network"] !== nic.network;
  const fields: Record<string, FormField> = {
    ...(network && ip && { network, ip: { ...ip, isShown: (values) => !isMoved(values) }, newIp: { ...ip, value: "", isShown: isMoved } }),
    ...common,
    inbound: { label: "Inbound limit (Mbit/s)", value: String(nic.limits?.inboundMbps || ""), placeholder: "Unlimited", faults: /inbound/ },
    outbound: {
      label: "Outbound limit (Mbit/s)",
      value: String(nic.limits?.outboundMbps || ""),
      placeholder: "Unlimited",
      faults: /outbound/,
    },
    slot: { label: "PCI slot", value: String(nic.slot || ""), help: "In slot 192, Linux names the NIC ens192", faults: /slot/ },
  };
  return updateForm(vm, { title: `Edit NIC on ${vm.name}`, about, ...SAVE, fields }, (values, edits) => {
    const { allowed, newIp = "", inbound: _inbound, outbound: _outbound, slot: _slot, vlan: _vlan, trunks: _trunks, ...changed } = edits;
    const read = (field: string): number => parseIntOption(field, values[field] || "0", 0, 2 ** 31 - 1);
    const limits = { inboundMbps: read("inbound"), outboundMbps: read("outbound") };
    const hardware = { ...readVlans(values), slot: read("slot"), limits: limits.inboundMbps + limits.outboundMbps === 0 ? null : limits };
    const ranges = allowed === undefined ? {} : { allowedAddresses: splitList(allowed) };
    // The bridge and both addresses derive from the network, and the MAC address from the IP address.
    const derived = "network" in changed ? { bridge: "", ip: newIp, mac: "" } : "ip" in changed ? { mac: "" } : {};
    return {
      replace: {
        nics: getNextDefinition(vm).nics.map((one) =>
          one.mac === nic.mac ? { ...one, ...derived, ...changed, ...ranges, ...hardware } : one,
        ),
      },
    };
  });
}

export function removeNic(vm: Vm, { ip, mac }: Nic__Output): Form {
  const about =
    ip === "" ? "The VM loses this network connection." : `The VM releases ${ip}, and port forwards to that address are deleted.`;
  const parts = { title: `Remove NIC ${ip || mac} from ${vm.name}`, about, verb: "Remove NIC", isFinal: true, fields: {} } as const;
  return updateForm(vm, parts, () => ({ removeNic: [ip || mac] }));
}

export async function addHostDevice(vm: Vm): Promise<Form> {
  const { hostDevices } = await read<ListHostDevicesResponse__Output>("/host-devices");
  const names = hostDevices.flatMap(({ name, vdcs }) => (isGranted(vdcs, getVdcName(vm)) ? name : []));
  if (names.length === 0)
    throw precondition("no-host-devices", `vdc ${getVdcName(vm)} has no host devices`, "see `roost docs host-devices`");
  const about = "The VM gets the device at its next start. It can then no longer be live-migrated or suspended.";
  const fields = { device: { label: "Host device", options: choices(names), faults: /host-devices/ } };
  return updateForm(vm, { title: `Add a host device to ${vm.name}`, about, verb: "Add host device", fields }, ({ device = "" }) => ({
    hostDevice: [...getNextDefinition(vm).hostDevices, device],
  }));
}

export function removeHostDevice(vm: Vm, name: string): Form {
  const { hostDevices } = getNextDefinition(vm);
  const left = hostDevices.toSpliced(hostDevices.indexOf(name), 1);
  const about = "A running VM keeps the device until its next restart.";
  return updateForm(vm, { title: `Remove ${name} from ${vm.name}`, about, verb: "Remove host device", fields: {} }, () => ({
    hostDevice: left.length === 0 ? ["none"] : left,
  }));
}
