/** Reads the description of an import, and finds the data of each disk. The CLI, the API and the job all use it, so they agree. */
import { basename, dirname } from "node:path";
import { lstat, resolveLinks } from "../../../base/files/no-follow.ts";
import { invalid, notFound, nullIfMissing } from "../../../base/errors.ts";
import { sanitize } from "../../../base/text/sanitize.ts";
import { MAX_DESCRIPTION_BYTES, type DescriptionOptions } from "../../../model/import/description.ts";
import type { ForeignDisk, ForeignVm, ImportNote } from "../../../model/import/foreign-vm.ts";
import { MAX_DISKS } from "../../../model/import/plan.ts";
import { readProxmoxConfig } from "../../../model/import/proxmox.ts";
import { type DescribedVm, toBlocker } from "../../../model/import/request.ts";
import { HEAD_BYTES } from "../../../model/import/source.ts";
import { detectCompressor, detectForeignFormat } from "../../images/validate-content.ts";
import { type FileRange, type FileSource, findFile, listDirectory, listFiles, readBytes, type Siblings } from "../source.ts";
import { isTar, listMembers, openArchive, toPlainName } from "../tar.ts";
import { type DiskData, findDisk, findOvfDisk, parentDiskError, requireSibling } from "./disk-files.ts";
import { type Digest, parseManifest, verifyDigest } from "./manifest.ts";
import { parseDescription } from "./parse-description.ts";
import { decompressHead, isVma, readVmaHeader } from "./vma.ts";
import { rejectHyperVExport } from "../hyper-v.ts";
import { decodeText } from "../../../base/text/decode.ts";

/** `disk` is the address of the disk whose data it is. Without `siblings`, these are the other given files with the same `directory`. */
export type GivenFile = FileSource & { disk?: string | undefined; directory?: string | undefined };

export interface Bundle {
  /** `disks` is by address. It lacks blank disks, those in a backup, and those that a blocker is about. */
  vms: (DescribedVm & { disks: ReadonlyMap<string, DiskData> })[];
  /** By file name. */
  digests: ReadonlyMap<string, Digest>;
  /** All files that the import reads, starting with the given ones. */
  files: GivenFile[];
  vma?: { compression: string | undefined };
}

/** Equal only for the same file of the original VM. */
type Locate = (source: FileSource) => string;

/** By extension, or as in Proxmox VE or oVirt. */
const DISK_NAME = /\.(?:vmdk|qcow2|raw|img|a?vhdx?|vdi)(?:\.gz)?$|^(?:vm|base)-\d+-|^[\da-f-]{36}$/i;

/**
 * A user has chosen this path, so it may be a link. The files that it refers to may not.
 * @param resolve returns the real path, or refuses it
 */
export async function openHostFile(path: string, disk?: string, resolve = resolveLinks): Promise<GivenFile> {
  const real = await resolve(path);
  if ((await nullIfMissing(lstat(real))) === null) throw notFound("file", path);
  await rejectHyperVExport(real);
  const file = await findFile(real);
  if (file === null)
    throw invalid("file", `${path} is not a regular file`, "name the VM's description or archive; copy a block device into a file first");
  return { name: basename(real), file, siblings: listDirectory(dirname(real)), disk };
}

/** Describes the VMs of a file from its first bytes alone. */
export async function describeHead(name: string, head: Buffer, configuration: string): Promise<{ format: string; vms: DescribedVm[] }> {
  const compression = detectCompressor(head);
  const plain = compression === undefined ? head : await decompressHead(head, compression);
  if (isVma(plain)) return { format: "vma", vms: [readBackup(plain, name)] };
  if (compression !== undefined)
    throw invalid("file", `${name} is compressed, but is not a Proxmox VE backup`, `decompress it with \`${compression} -d\` first`);
  if (detectForeignFormat(Buffer.concat([head], 512), head) !== null || head.toString("latin1", 0, 3) === "QFI")
    throw invalid("file", `${name} is a disk, not a VM`, "import the VM's .vmx or .ovf file, or the disk with `roost image import`");
  const read = (offset: number, length: number): Promise<Buffer> => Promise.resolve(head.subarray(offset, offset + length));
  if (!isTar(head)) return await toDescribed(head, { name, configuration });
  for await (const { name: member, offset, length } of listMembers(name, read))
    if (/\.ovf$/i.test(member) && offset + length <= head.length)
      return { ...(await toDescribed(await read(offset, length), { name: member, configuration })), format: "ova" };
  throw invalid("file", `${name} does not begin with an OVF descriptor`, "unpack it with `tar -xf`, and import the .ovf file");
}

async function toDescribed(bytes: Buffer, options: DescriptionOptions): Promise<{ format: string; vms: DescribedVm[] }> {
  const { format, vms } = await parseDescription(bytes, options);
  return { format, vms: vms.map((vm) => ({ vm, blockers: [] })) };
}

function readStart(file: FileRange, bytes: number): Promise<Buffer> {
  return readBytes(file, 0, Math.min(file.length, bytes));
}

function listUploads(given: readonly GivenFile[], directory: string | undefined): Siblings {
  const files = new Map<string, FileRange>();
  for (const { name, file } of given.filter((one) => one.directory === directory)) {
    if (files.has(name))
      throw invalid(
        "files",
        `two files are named ${name}`,
        "import them with `roost vm import`, and pass `--disk ADDRESS=FILE` for each disk that is in another directory",
      );
    files.set(name, file);
  }
  return listFiles(files);
}

/** @param given the description or archive first */
export async function readBundle(given: readonly GivenFile[], configuration: string): Promise<Bundle> {
  const files = given.map((one): GivenFile => ({ ...one, siblings: one.siblings ?? listUploads(given, one.directory) }));
  const [main] = files as [GivenFile];
  const head = await readStart(main.file, HEAD_BYTES);
  const description = isTar(head) ? await openArchive(main, ".ovf") : main;
  const text = await readStart(description.file, MAX_DESCRIPTION_BYTES + 1);
  const { format, vms } = await describeHead(description.name, text, configuration);
  const named = new Map(files.flatMap((file) => (file.disk ? [[file.disk, file] as const] : [])));
  const addresses = vms.flatMap(({ vm }) => vm.disks.map(({ address }) => address));
  if (named.size > 0 && (vms.length > 1 || format === "vma")) throw invalid("disk", "cannot be used with a backup or with several VMs");
  for (const address of named.keys())
    if (!addresses.includes(address)) throw invalid("disk", `expected one of ${addresses.join(", ")}, not ${JSON.stringify(address)}`);
  if (format === "vma")
    return {
      vms: vms.map((one) => ({ ...one, disks: new Map() })),
      digests: new Map(),
      files,
      vma: { compression: detectCompressor(head) },
    };

  const manifest = format === "ovf" ? await findManifest(description, description !== main) : null;
  const digests = parseManifest(
    manifest?.name ?? "",
    manifest ? decodeText(await readStart(manifest.file, HEAD_BYTES), manifest.name) : "",
  );
  const digest = digests.get(description.name);
  if (digest !== undefined) await verifyDigest(description.name, [description.file], digest);

  const references = new Set(vms.flatMap(({ vm }) => vm.disks.flatMap(({ file }) => file ?? [])));
  const find = async (disk: ForeignDisk): Promise<DiskData | null> => {
    const file = named.get(disk.address);
    if (file !== undefined) return await findDisk(file, disk);
    if (disk.file === null && disk.isDelta === true) throw parentDiskError(disk);
    if (disk.file === null) return null;
    const name = toPlainName(disk.file);
    // Disks on two datastores often have the same name. Only one that is named without a directory is known to be the file next to the description.
    const namesake = [...references].find((other) => other !== disk.file && toPlainName(other) === name);
    if (namesake !== undefined && disk.file !== name)
      throw invalid(
        "file",
        `${disk.file} and ${namesake} have the same file name`,
        `say which file it is with \`--disk ${disk.address}=FILE\``,
      );
    // Any file can be read as a raw disk, and a directory may hold unrelated ones.
    if (description === main && !DISK_NAME.test(name))
      throw invalid("file", `${name} is not named like a disk`, `if it is one, pass \`--disk ${disk.address}=FILE\``);
    if (format === "ovf") return await findOvfDisk(description, disk);
    const sibling = await requireSibling(description, disk.file, disk);
    // VMware names the VM's own files without a directory. The other formats have a path for every disk.
    if (format === "vmx" && disk.file !== name)
      throw invalid(
        "file",
        `${description.name} names ${disk.file}, so the ${name} next to it may be an old copy`,
        `say which file it is with \`--disk ${disk.address}=FILE\``,
      );
    return await findDisk(sibling, disk);
  };
  // Uploads with equal contents share a path, although they were different files.
  const uploads = new Map(given.filter(({ siblings }) => siblings === undefined).map((one) => [one.file, `${one.directory}/${one.name}`]));
  const locate: Locate = ({ file }) => uploads.get(file) ?? `${file.offset}:${file.path}`;
  const found: Bundle["vms"] = [];
  for (const { vm } of vms) {
    const one = await findDisks(vm, find, locate);
    const guessed = format === "ovf" ? [] : vm.disks.filter(({ address }) => one.disks.has(address) && !named.has(address));
    found.push({ ...one, changed: guessed.flatMap((disk) => noteOtherLocation(description, disk)) });
  }
  const used = [...files, manifest ?? main, ...found.flatMap(({ disks }) => [...disks.values()].flatMap((data) => data.files))];
  return { vms: found, digests, files: [...Map.groupBy(used, ({ file }) => file.path).values()].map((same) => same[0]!) };
}

/** The file next to the description may be an old copy of the one that it means. */
function noteOtherLocation(description: FileSource, { address, file }: ForeignDisk): ImportNote[] {
  if (file === null || toPlainName(file) === file) return [];
  const source = `The data comes from ${toPlainName(file)} next to ${description.name}, which names ${file.slice(0, 250)}.`;
  return [
    { subject: sanitize(`Disk ${address}`), detail: sanitize(`${source} If that is another file, pass \`--disk ${address}=FILE\`.`) },
  ];
}

async function findManifest({ name, siblings }: FileSource, isArchive: boolean): Promise<FileSource | null> {
  const own = name.replace(/(?:\.ovf)?$/i, ".mf");
  const manifest = isArchive ? ((await siblings?.list())?.find((one) => /\.mf$/i.test(one)) ?? own) : own;
  const file = await siblings?.find(manifest);
  return file ? { name: manifest, file } : null;
}

async function findDisks(
  vm: ForeignVm,
  find: (disk: ForeignDisk) => Promise<DiskData | null>,
  locate: Locate,
): Promise<Bundle["vms"][number]> {
  const disks = new Map<string, DiskData>();
  const blockers: ImportNote[] = [];
  // The plan reports any others.
  for (const disk of vm.disks.slice(0, MAX_DISKS)) {
    try {
      const data = await find(disk);
      if (data === null) continue;
      rejectSharedFile(vm, disk, data, disks, locate);
      disks.set(disk.address, data);
    } catch (thrown) {
      blockers.push(toBlocker(thrown, `Disk ${disk.address}`));
    }
  }
  const sized = vm.disks.map((disk) => {
    const data = disks.get(disk.address);
    const { isHostPath: _, ...rest } = disk;
    return data === undefined ? disk : { ...rest, file: data.name, sizeBytes: data.sizeBytes };
  });
  return { vm: { ...vm, disks: sized }, disks, blockers };
}

/** Two descriptors that were copied into one directory may both name `db-flat.vmdk`, of which only one is left. */
function rejectSharedFile(vm: ForeignVm, disk: ForeignDisk, data: DiskData, earlier: ReadonlyMap<string, DiskData>, locate: Locate): void {
  const own = new Set(data.files.map(locate));
  for (const other of vm.disks.filter(({ file }) => file !== disk.file)) {
    const shared = earlier.get(other.address)?.files.find((file) => own.has(locate(file)));
    if (shared === undefined) continue;
    const hint = `keep the files of each disk in their own directory, and pass \`--disk ${disk.address}=FILE\``;
    throw invalid("file", `${shared.name} already holds the data of disk ${other.address}`, hint);
  }
}

function readBackup(head: Buffer, name: string): DescribedVm {
  const { config, otherFiles, devices } = readVmaHeader(head, name);
  const vm = readProxmoxConfig(config);
  const sizes = new Map(devices.map(({ address, sizeBytes }) => [address, sizeBytes]));
  const disks = vm.disks.flatMap((disk) => (sizes.has(disk.address) ? { ...disk, file: name, sizeBytes: sizes.get(disk.address)! } : []));
  const notes = vm.disks.flatMap(({ address }) =>
    sizes.has(address) ? [] : { subject: `Disk ${address}`, detail: "It is not in the backup." },
  );
  const files = otherFiles.map((file) => ({
    subject: file.endsWith(".fw") ? "Firewall rules" : "File",
    detail: `${file} is not imported.`,
  }));
  const bootDisk = disks.findIndex(({ address }) => address === vm.disks[vm.bootDisk ?? 0]?.address);
  return {
    vm: { ...vm, disks, bootDisk: Math.max(0, bootDisk), unsupported: [...vm.unsupported, ...notes, ...files] },
    blockers: bootDisk < 0 ? notes : [],
  };
}
