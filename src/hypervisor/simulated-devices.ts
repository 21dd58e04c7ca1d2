/** The devices of a simulated domain that come and go while it runs. Its guest lets go of everything at once. */
import { RoostError } from "../base/errors.ts";
import type { Device, DeviceName, DiskAttachment, DomainDevices, NicAttachment } from "./driver.ts";

export interface SimulatedDisk {
  target: string;
  device: DiskAttachment["device"];
  /** A drive with nothing in it. Absent: no. */
  isEmpty?: true;
}

interface DeviceSet {
  disks?: SimulatedDisk[];
  nics?: DomainDevices["nics"];
}

export function simulatedDisk({ target, device }: DiskAttachment): SimulatedDisk {
  return { target, device };
}

export function simulatedNic({ mac, bridge, port }: NicAttachment): DomainDevices["nics"][number] {
  return { mac, bridge, ...(port === undefined ? {} : { port }) };
}

export function toDomainDevices({ disks = [], nics = [] }: DeviceSet): DomainDevices {
  return { disks: disks.filter(({ isEmpty }) => isEmpty !== true).map(({ target }) => target), nics };
}

export function withDevice<T extends DeviceSet>(domain: T, device: Device): T {
  const { disks = [], nics = [] } = domain;
  if ("nic" in device) return { ...domain, nics: [...nics, simulatedNic(device.nic)] };
  const disk = simulatedDisk(device.disk);
  const at = disks.findIndex(({ target }) => target === disk.target);
  if (disk.device !== "cdrom") return { ...domain, disks: [...disks, disk] };
  if (at < 0) throw new RoostError({ kind: "precondition", reason: `the VM has no drive ${disk.target} yet` });
  return { ...domain, disks: disks.with(at, disk) };
}

export function withoutDevice<T extends DeviceSet>(domain: T, device: DeviceName): T {
  const { disks = [], nics = [] } = domain;
  if ("nic" in device) return { ...domain, nics: nics.filter(({ mac }) => mac !== device.nic) };
  const isOther = ({ target }: SimulatedDisk): boolean => target !== device.disk;
  return {
    ...domain,
    disks: disks.flatMap((disk) => (isOther(disk) ? disk : disk.device === "cdrom" ? { ...disk, isEmpty: true as const } : [])),
  };
}
