/** roost image. */
import { basename, extname, resolve } from "node:path";
import { Readable } from "node:stream";
import { invalid, precondition } from "../../../base/errors.ts";
import { deriveImageName, EXPORT_FORMATS, KNOWN_IMAGES } from "../../../model/image/catalog.ts";
import { formatBytes } from "../../../base/units.ts";
import type { Image__Output } from "../../../gen/roost/v1/image.ts";
import { addActionCommands } from "../../actions.ts";
import { addReadCommands, getObject } from "../../client/objects.ts";
import type { RoostCommand } from "../../command.ts";
import { COPY_OPTIONS, withCopyEnds } from "../../client/datacenter.ts";
import { downloadImage, saveDownload, streamDownload } from "../../client/download.ts";
import { followTask, WAIT } from "../../client/follow-task.ts";
import type { Handlers } from "../../handlers.ts";
import { type Io, isDryRun } from "../../io.ts";
import { formatTime } from "../../output/time.ts";
import { type Column, formatFields } from "../../output/format.ts";
import { type Session, withDefaultWait } from "../../client/session.ts";
import { type UploadResult, uploadFile, uploadStream } from "../../client/upload.ts";
import type { OptionValues } from "../../../base/text/option-values.ts";

const COLUMNS: Column<Image__Output>[] = [
  { header: "NAME", cell: (row) => row.name },
  { header: "SIZE", cell: (row) => (row.sizeBytes === 0 ? "" : formatBytes(row.sizeBytes)), right: true },
  { header: "STATE", cell: (row) => row.state },
  { header: "POOL", cell: (row) => row.pool },
  { header: "NODES", cell: (row) => formatLocation(row) },
  { header: "USED BY", cell: (row) => row.usedBy.join(",") },
  { header: "SOURCE", cell: (row) => row.source, wide: true },
];

function formatLocation({ nodes, state }: Image__Output): string {
  if (state !== "ready") return "";
  return nodes.length === 0 ? "all" : nodes.join(",");
}

function formatImage(image: Image__Output): string {
  return formatFields([
    ["Image", image.name],
    ["State", image.state],
    ["Size", image.sizeBytes === 0 ? "unknown" : formatBytes(image.sizeBytes)],
    ["Format", image.format],
    ["Pool", image.pool],
    ["Nodes", formatLocation(image)],
    ["Used by", image.usedBy.join(", ")],
    ["Source", image.source],
    ["VDC", image.vdc === "default" ? "" : `${image.vdc} (private)`],
    ["Checksum", image.checksum],
    ["Created", formatTime(image.createdAtMs)],
  ]);
}

/** Resolves the source for ImportImage, uploading it first if it is a local file. */
async function resolveSource(
  session: Session,
  { openToSend, packVmdk }: Handlers,
  { name, source }: { name: string; source: string },
  { checksum = "", pool = "", node = "" }: ImportOptions,
): Promise<{ source: string; checksum: string; pool: string; node: string }> {
  if (source.includes("://") || KNOWN_IMAGES.has(source)) return { source, checksum, pool, node };
  if (node !== "") return { source: resolve(source), checksum, pool, node };
  if (source === "-") return withChecksum(await uploadStream(session, session.io.raw.input(), { image: name, pool }), checksum);
  const bundle = await packVmdk(resolve(source));
  if (bundle !== null) return withChecksum(await uploadStream(session, bundle, { image: name, pool }), checksum);
  const file = await openToSend(resolve(source));
  try {
    return withChecksum(await uploadFile(session, file, `image ${name}`, { image: name, pool }), checksum);
  } finally {
    await file.close();
  }
}

/** Prefers the user's checksum, which also detects a file that was corrupt before the upload. */
function withChecksum(uploaded: UploadResult, checksum: string): UploadResult {
  return checksum === "" ? uploaded : { ...uploaded, checksum };
}

const IMPORT_OPTIONS = [
  ["--from-vm <vm>", "Create the image from the first disk of a stopped VM"],
  ["--from-volume <volume>", "Create the image from a volume"],
  ["--for-all", "With --from-vm or --from-volume, share the image with all vdcs"],
  ["--checksum <hex>", "Expected SHA-256 or SHA-512 checksum"],
  ["--pool <pool>", "Pool to store the image in (default: the shared pool if there is one, otherwise `default`)"],
  ["--node <node>", "Node that downloads the image or has the file (default: upload the file from this machine)"],
  WAIT,
] as const;

type ImportOptions = OptionValues<typeof IMPORT_OPTIONS>;

async function captureImage(session: Session, name: string, source: string | undefined, options: ImportOptions): Promise<void> {
  const { io, call } = session;
  const { fromVm: vm = "", fromVolume: volume = "", forAll = false, pool = "", wait = false } = options;
  if (source !== undefined || options.checksum !== undefined || options.node !== undefined)
    throw invalid(
      "source",
      "cannot be combined with `--from-vm` or `--from-volume`",
      "omit the source, `--checksum` and `--node` to copy the disk within the cluster",
    );
  const { taskId } = await call("ImageService", "CaptureImage", { name, vm, volume, allVdcs: forAll, pool });
  await reportImport(session, name, taskId, wait);
  if (vm !== "")
    io.err(
      `VMs created from this image will share a machine ID, unless you ran \`cloud-init clean --machine-id\` in ${vm} before stopping it.\n`,
    );
}

/** A download can take hours, and has a time limit of its own. */
const IMPORT_WAIT_MS = 86_400_000;

/** Prints the result of an import, optionally waiting for it first. */
async function reportImport(session: Session, name: string, taskId: string, wait: boolean): Promise<void> {
  const { io } = session;
  if (wait) await followTask(withDefaultWait(session, IMPORT_WAIT_MS), { id: taskId, name });
  if (session.isStructured)
    return await session.print(session.json("ImportImageResponse")({ image: await getObject(session, "image", name), taskId }));
  io.out(`${name}: ${wait ? "imported" : `importing; follow it with \`roost task watch ${taskId}\``}\n`);
}

/** The bytes are checked against the source's checksum here, and against this machine's in the target. */
async function copyImage(source: Session, target: Session, original: string, options: CopyOptions): Promise<void> {
  const { checksum, vdc } = await getObject(source, "image", original);
  const { name = original, pool = "", forAll = false } = options;
  if (vdc !== "default" && !forAll)
    throw precondition(
      "image-private",
      `image ${original} is private to vdc ${vdc}, but all vdcs could use its copy`,
      "to allow that, add `--for-all`",
    );
  const bytes = isDryRun(source.io)
    ? Readable.from([Buffer.alloc(1)])
    : streamDownload((write) => downloadImage(source, { name: original, checksum }, write));
  const uploaded = await uploadStream(target, bytes, { image: name, pool });
  const { taskId } = await target.call("ImageService", "ImportImage", { name, ...uploaded });
  await reportImport(target, name, taskId, true);
}

type CopyOptions = OptionValues<typeof COPY_OPTIONS> & { forAll?: boolean };

async function exportToFile(session: Session, name: string, path: string | undefined, wanted: string): Promise<void> {
  const format = EXPORT_FORMATS.find((one) => one === wanted);
  if (format === undefined) throw invalid("--format", `expected one of ${EXPORT_FORMATS.join(", ")}`, "pass `--format` or `--cloud`");
  await saveDownload(session.io, name, path ?? `${name}.${format}`, (write) =>
    downloadImage(session, { name, checksum: "", format }, write),
  );
}

export function addImageCommands(program: RoostCommand, io: Io, handlers: Handlers): void {
  const image = program.command("image").description("Import and manage the images that VMs are created from. See `roost docs images`.");

  addReadCommands(image, "image", COLUMNS, formatImage);

  image
    .command("import <name> [source]")
    .summary("Import an image from a URL, a file or the catalog")
    .description(
      `Import an image from an HTTPS URL, a file, standard input (-) or the built-in catalog: ${[...KNOWN_IMAGES.keys()].join(", ")}. Images in vmdk, vhdx, vhd or vdi format are converted, and xz, gz and zst files are unpacked. Plugins can add other URL schemes.`,
    )
    .addOptions(IMPORT_OPTIONS)
    .addHelpText(
      "after",
      `
Examples:
  roost image import debian --wait
  roost image import ./appliance.qcow2 --wait
  roost image import web ./web.vmdk --wait
  roost image import base https://example.org/base.qcow2 --checksum HEX
  roost image import golden --from-vm web1
`,
    )
    .sessionAction(async (session, first: string, second: string | undefined, options: ImportOptions) => {
      // A lone path or URL also provides the image name.
      const isSource = second === undefined && !KNOWN_IMAGES.has(first) && /\/|\.[a-z]/.test(first);
      const [name, source] = isSource ? [deriveImageName(basename(first)), first] : [first, second];
      const { wait = false } = options;
      if (options.fromVm !== undefined || options.fromVolume !== undefined) return await captureImage(session, name, source, options);
      if (source === undefined && !KNOWN_IMAGES.has(name))
        throw invalid("source", `expected a URL, a file, - or a catalog image (${[...KNOWN_IMAGES.keys()].join(", ")})`);
      const from = await resolveSource(session, handlers, { name, source: source ?? name }, options);
      const { taskId, verification } = await session.call("ImageService", "ImportImage", { name, ...from });
      if (verification !== "") io.err(`${name}: ${verification}\n`);
      await reportImport(session, name, taskId, wait);
    });

  image
    .command("download <name> [file]")
    .summary("Download an image to a local file")
    .description("Download an image to a new local file (default: NAME.qcow2 or NAME.raw). Use - to write to standard output.")
    .sessionAction(async (session, name: string, path: string | undefined) => {
      const found = await getObject(session, "image", name);
      await saveDownload(io, name, path ?? `${name}.${found.format === "qcow2" ? "qcow2" : "raw"}`, (write) =>
        downloadImage(session, { name, checksum: found.checksum }, write),
      );
    });

  image
    .command("copy <name>")
    .summary("Copy an image to or from another datacenter")
    .description(
      "Copy an image to or from another datacenter, through this machine, and verify its checksum. See `roost docs datacenters`.",
    )
    .addOptions(COPY_OPTIONS)
    .option("--for-all", "Copy a vdc's private image, although all vdcs can use the copy")
    .sessionAction((session, name: string, options: CopyOptions) =>
      withCopyEnds(session, options, (source, target) => copyImage(source, target, name, options)),
    );

  image
    .command("export <name> [file]")
    .summary("Export an image to another format or a cloud")
    .description(
      "Convert an image and save it to a new local file (default: NAME.FORMAT, or - for standard output), or upload it to an ec2 or vsphere cloud as a machine image. See `roost docs convert-images` and `roost docs ec2`.",
    )
    .option("--format <format>", `Format of the file: ${EXPORT_FORMATS.join(", ")} (default: the file's extension)`)
    .option("--cloud <cloud>", "Cloud to upload it to")
    .option(...WAIT)
    .sessionAction(
      async (session, name: string, path: string | undefined, options: { format?: string; cloud?: string; wait?: boolean }) => {
        const { cloud, wait = false } = options;
        if (cloud === undefined) return await exportToFile(session, name, path, options.format ?? extname(path ?? "").slice(1));
        if (path !== undefined || options.format !== undefined) throw invalid("--cloud", "cannot be combined with a file or `--format`");
        const { taskId } = await session.call("ImageService", "PublishImage", { image: name, cloud });
        if (wait) await followTask(session, { id: taskId, name });
        if (session.isStructured) return await session.print(session.json("PublishImageResponse")({ taskId }));
        io.out(`${name}: ${wait ? `exported to cloud ${cloud}` : `exporting; follow it with \`roost task watch ${taskId}\``}\n`);
      },
    );

  addActionCommands(image, "image");
}
