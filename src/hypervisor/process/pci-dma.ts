/**
 * A PCI device that was passed through works on its guest's queues until the kernel takes it back, which happens only after the process has
 * returned its memory. Without bus mastering it can no longer reach those queues.
 */
import { open, readdir } from "node:fs/promises";
import { nullIfMissing } from "../../base/errors.ts";

const VFIO_DRIVER_PATH = "/sys/bus/pci/drivers/vfio-pci";
const ADDRESS = /[0-9a-f]{4,}:[0-9a-f]{2}:[0-9a-f]{2}\.[0-7]/g;
/** The low byte of the command register, and its bit "Bus Master Enable" (Linux, include/uapi/linux/pci_regs.h). */
const COMMAND_OFFSET = 4;
const BUS_MASTER = 0x4;

/** The addresses of the host's PCI devices on a QEMU command line. roost passes none through later. */
export function listPciDevices(argv: readonly string[]): string[] {
  const devices = argv.filter((argument, at) => argv[at - 1] === "-device" && /^(?:\{"driver":")?vfio-pci/.test(argument));
  return devices.flatMap((argument) => argument.match(ADDRESS) ?? []);
}

/** True if any process on this host may have a PCI device. */
export async function hasVfioDevices(driverPath = VFIO_DRIVER_PATH): Promise<boolean> {
  return ((await nullIfMissing(readdir(driverPath))) ?? []).some((name) => name.match(ADDRESS) !== null);
}

/**
 * Turns off bus mastering, as the kernel does when it takes a device back. Throws if the kernel refuses, as it does in lockdown.
 * @param isStillOwned false once the process has exited, and the device may belong to another VM
 * @returns true if the device is confirmed to do no DMA for that process
 */
export async function stopDma(address: string, isStillOwned: () => boolean, driverPath = VFIO_DRIVER_PATH): Promise<boolean> {
  await using config = await nullIfMissing(open(`${driverPath}/${address}/config`, "r+"));
  // It has another driver, so nothing is known about it.
  if (config === null) return false;
  const readCommand = async (): Promise<number> => (await config.read(Buffer.of(0xff), 0, 1, COMMAND_OFFSET)).buffer[0]!;
  const command = await readCommand();
  if ((command & BUS_MASTER) === 0 || !isStillOwned()) return true;
  // A device that does not respond reads as all ones.
  if (command === 0xff) return false;
  await config.write(Buffer.of(command & ~BUS_MASTER), 0, 1, COMMAND_OFFSET);
  return ((await readCommand()) & BUS_MASTER) === 0;
}
