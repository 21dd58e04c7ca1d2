/** Writes the files in which other hypervisors export their VMs. */
import { createHash, randomBytes } from "node:crypto";
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { runUnconfined } from "./programs.ts";

export const MIB = 2 ** 20;

export async function run(cwd: string, program: string, ...args: string[]): Promise<string> {
  return (await runUnconfined(program, args, { cwd, timeoutMs: 600_000 })).stdout;
}

/** Random data at both ends, and a hole between them. */
export function createDisk(bytes = 2 * MIB): Buffer {
  return Buffer.concat([randomBytes(70_000), Buffer.alloc(bytes - 75_000), randomBytes(5_000)]);
}

export async function writeVmdk(dir: string, name: string, data: Buffer, subformat = "streamOptimized"): Promise<void> {
  await writeFile(join(dir, `${name}.source`), data);
  await run(dir, "qemu-img", "convert", "-f", "raw", "-O", "vmdk", "-o", `subformat=${subformat}`, `${name}.source`, name);
}

export interface OvfVm {
  name: string;
  /** `attributes` are those of the disk's `File` element. Without a file the disk is blank. */
  disks: { file?: string; bytes: number; attributes?: string }[];
  memoryMib?: number;
  mac?: string;
}

export function formatOvf(vms: readonly OvfVm[]): string {
  const disks = vms.flatMap((vm) => vm.disks);
  const item = (fields: Record<string, string | number>): string =>
    `<Item>${Object.entries(fields)
      .map(([key, value]) => `<rasd:${key}>${value}</rasd:${key}>`)
      .join("")}</Item>`;
  const systems = vms.map(({ name, memoryMib = 256, mac, disks: own }) => {
    const items = [
      item({ InstanceID: 1, ResourceType: 3, VirtualQuantity: 1 }),
      item({ InstanceID: 2, ResourceType: 4, AllocationUnits: "byte * 2^20", VirtualQuantity: memoryMib }),
      item({ InstanceID: 3, ResourceType: 20, ResourceSubType: "vmware.sata.ahci", Address: 0 }),
      ...own.map((disk, i) =>
        item({ InstanceID: 10 + i, ResourceType: 17, Parent: 3, AddressOnParent: i, HostResource: `ovf:/disk/d${disks.indexOf(disk)}` }),
      ),
      mac === undefined ? "" : item({ InstanceID: 4, ResourceType: 10, ResourceSubType: "E1000", Connection: "VM Network", Address: mac }),
    ];
    return `<VirtualSystem ovf:id="${name}"><Name>${name}</Name><VirtualHardwareSection>${items.join("\n")}</VirtualHardwareSection></VirtualSystem>`;
  });
  const files = disks.map(({ file, attributes = "" }, i) => (file ? `<File ovf:id="f${i}" ovf:href="${file}" ${attributes}/>` : ""));
  const section = disks.map(
    ({ file, bytes }, i) => `<Disk ovf:diskId="d${i}" ovf:capacity="${bytes}" ${file ? `ovf:fileRef="f${i}"` : ""}/>`,
  );
  return `<?xml version="1.0"?>
<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1"
  xmlns:rasd="http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData">
<References>${files.join("")}</References>
<DiskSection>${section.join("")}</DiskSection>
${vms.length === 1 ? systems[0] : `<VirtualSystemCollection ovf:id="all">${systems.join("\n")}</VirtualSystemCollection>`}
</Envelope>`;
}

/** Packs the files, which must be in the directory, with a descriptor and a manifest. Returns the path. */
export async function writeOva(dir: string, name: string, vms: readonly OvfVm[], files: readonly string[]): Promise<string> {
  await writeFile(join(dir, `${name}.ovf`), formatOvf(vms));
  const sums = await run(dir, "sha256sum", `${name}.ovf`, ...files);
  await writeFile(join(dir, `${name}.mf`), sums.replaceAll(/^(\w+) {2}(.*)$/gm, "SHA256($2)= $1"));
  await run(dir, "tar", "--format=pax", "-cf", `${name}.ova`, `${name}.ovf`, `${name}.mf`, ...files);
  return join(dir, `${name}.ova`);
}

/** A Proxmox VE backup with one cluster in each extent, last to first, as a running guest can cause. */
export function formatVma(config: string, disks: Readonly<Record<string, Buffer>>): Buffer[] {
  const sign = (part: Buffer, at: number): Buffer => (createHash("md5").update(part).digest().copy(part, at), part);
  const header = Buffer.alloc(12_288 + 4_096);
  let next = 1;
  const addBlob = (pointer: number, text: string): void => {
    header.writeUInt32BE(next, pointer);
    header.writeUInt16LE(text.length, 12_288 + next);
    next += 2 + header.write(text, 12_288 + next + 2);
  };
  header.write("VMA\0\0\0\0\x01");
  for (const [at, value] of [12_288, 4_096, header.length].entries()) header.writeUInt32BE(value, 48 + 4 * at);
  addBlob(2_044, "qemu-server.conf\0");
  addBlob(3_068, config);
  const extents = Object.entries(disks).flatMap(([address, data], i) => {
    addBlob(4_096 + 32 * (i + 1), `drive-${address}\0`);
    header.writeBigUInt64BE(BigInt(data.length), 4_104 + 32 * (i + 1));
    return Array.from({ length: Math.ceil(data.length / 65_536) }, (_, cluster) => {
      const padded = Buffer.concat([data.subarray(cluster * 65_536)], 65_536);
      const blocks = Array.from({ length: 16 }, (__, k) => padded.subarray(k * 4_096, (k + 1) * 4_096));
      const stored = blocks.filter((block) => block.some((byte) => byte !== 0));
      const extent = Buffer.alloc(512);
      extent.write("VMAE");
      extent.writeUInt16BE(stored.length, 6);
      extent.writeUInt16BE(
        stored.reduce((mask, block) => mask | (1 << blocks.indexOf(block)), 0),
        40,
      );
      extent.writeUInt8(i + 1, 43);
      extent.writeUInt32BE(cluster, 44);
      return Buffer.concat([sign(extent, 24), ...stored]);
    });
  });
  return [sign(header, 32), ...extents.toReversed()];
}

export async function readAsRaw(dir: string, image: string, format: string): Promise<Buffer> {
  await run(dir, "qemu-img", "convert", "-f", format, "-O", "raw", image, "read-back.raw");
  return await readFile(join(dir, "read-back.raw"));
}
