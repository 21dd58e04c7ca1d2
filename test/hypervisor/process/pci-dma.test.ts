import { readFileSync } from "node:fs";
import t from "tap";
import { hasVfioDevices, listPciDevices, stopDma } from "../../../src/hypervisor/process/pci-dma.ts";

const GPU = "0000:3b:00.0";

t.test("the host's devices are found in both forms of QEMU's command line", async (t) => {
  const argv = ["-device", `{"driver":"vfio-pci","host":"${GPU}","id":"hostdev0","bus":"pci.5","addr":"0x0"}`];
  argv.push("-device", "vfio-pci,host=0000:3b:00.1,id=hostdev1", "-device", '{"driver":"virtio-blk-pci","serial":"0000:00:01.0"}');
  argv.push("-append", "vfio-pci,host=0000:00:02.0");
  t.strictSame(listPciDevices(argv), [GPU, "0000:3b:00.1"]);
});

t.test("only bus mastering is turned off, and only for a device that the process still has", async (t) => {
  // Vendor, device, and then the command register: I/O, memory and bus master.
  const config = (command: number): Buffer => Buffer.of(0xde, 0x10, 0x30, 0x22, command, 0x04);
  const dir = t.testdir({ [GPU]: { config: config(0x07) }, "0000:3c:00.0": { config: Buffer.alloc(6, 0xff) } });
  t.ok(await stopDma(GPU, () => false, dir));
  t.strictSame(readFileSync(`${dir}/${GPU}/config`), config(0x07));
  t.ok(await stopDma(GPU, () => true, dir));
  t.strictSame(readFileSync(`${dir}/${GPU}/config`), config(0x03));
  t.notOk(await stopDma("0000:3c:00.0", () => true, dir), "it does not respond");
  t.notOk(await stopDma("0000:3d:00.0", () => true, dir), "it has another driver");
  t.strictSame(await Promise.all([dir, `${dir}/${GPU}`, `${dir}/missing`].map((path) => hasVfioDevices(path))), [true, false, false]);
});
