/** roost image …: what VMs are made from. */
import { basename, resolve } from "node:path";
import { invalid } from "../../../base/errors.ts";
import { deriveImageName, KNOWN_IMAGES } from "../../../model/storage/image-catalog.ts";
import { formatBytes } from "../../../base/units.ts";
import type { Image__Output } from "../../../gen/roost/v1/image.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { downloadImage } from "../../client/download.ts";
import { followTask } from "../../client/follow-task.ts";
import type { Handlers } from "../../handlers.ts";
import type { Io } from "../../io.ts";
import { formatTime } from "../../output/time.ts";
import type { Column } from "../../output/format.ts";
import { findAll, forEachRow, type Session, showEach } from "../../client/session.ts";
import { formatFields } from "../../output/table.ts";
import { type UploadResult, uploadFile, uploadInput } from "../../client/upload.ts";

const WAIT = ["-w, --wait", "follow to the end, up to --timeout (default 5m)"] as const;

const COLUMNS: Column<Image__Output>[] = [
  { header: "NAME", cell: (row) => row.name },
  { header: "SIZE", cell: (row) => (row.sizeBytes === 0 ? "" : formatBytes(row.sizeBytes)), right: true },
  { header: "STATE", cell: (row) => row.state },
  { header: "POOL", cell: (row) => row.pool },
  { header: "NODES", cell: (row) => formatLocation(row) },
  { header: "USED BY", cell: (row) => row.usedBy.join(",") },
  { header: "FROM", cell: (row) => row.source, wide: true },
];

function formatLocation({ nodes, state }: Image__Output): string {
  if (state !== "ready") return "";
  return nodes.length === 0 ? "all" : nodes.join(",");
}

export async function listImages({ call, consistency }: Session): Promise<Image__Output[]> {
  return (await call("ImageService", "ListImages", { consistency })).images;
}

export async function getImage({ call, consistency }: Session, name: string): Promise<Image__Output> {
  const { image } = await call("ImageService", "GetImage", { image: name, consistency });
  if (image === null) throw new Error("the answer has no image");
  return image;
}

function formatImage(image: Image__Output): string {
  return formatFields([
    ["Image", image.name],
    ["State", image.state],
    ["Size", image.sizeBytes === 0 ? "not known yet" : formatBytes(image.sizeBytes)],
    ["Format", image.format],
    ["In pool", image.pool],
    ["On nodes", formatLocation(image)],
    ["Used by", image.usedBy.join(", ")],
    ["From", image.source],
    ["VDC", image.vdc === "default" ? "" : `${image.vdc}: no other may use it`],
    ["Checksum", image.checksum],
    ["Created", formatTime(image.createdAtMs)],
  ]);
}

/** Where the image comes from, for ImportImage. A file of this machine is there when this resolves. */
async function resolveSource(
  session: Session,
  { openToSend }: Handlers,
  { name, source }: { name: string; source: string },
  { checksum = "", pool = "", node = "" }: ImportOptions,
): Promise<{ source: string; checksum: string; pool: string; node: string }> {
  if (source.includes("://") || KNOWN_IMAGES.has(source)) return { source, checksum, pool, node };
  if (node !== "") return { source: resolve(source), checksum, pool, node };
  if (source === "-") return withChecksum(await uploadInput(session, { image: name, pool }), checksum);
  const file = await openToSend(resolve(source));
  try {
    return withChecksum(await uploadFile(session, file, { image: name, pool }), checksum);
  } finally {
    await file.close();
  }
}

/** The one that the user knows says more than the one of what was sent. */
function withChecksum(uploaded: UploadResult, checksum: string): UploadResult {
  return checksum === "" ? uploaded : { ...uploaded, checksum };
}

interface ImportOptions {
  checksum?: string;
  pool?: string;
  node?: string;
  fromVm?: string;
  fromVolume?: string;
  forAll?: boolean;
  wait?: boolean;
}

async function captureImage(session: Session, name: string, source: string | undefined, options: ImportOptions): Promise<void> {
  const { io, call } = session;
  const { fromVm: vm = "", fromVolume: volume = "", forAll = false, pool = "", wait = false } = options;
  if (source !== undefined || options.checksum !== undefined || options.node !== undefined)
    throw invalid("source", "expected either --from-vm, --from-volume or another source", "the disk is copied where it is");
  const { taskId } = await call("ImageService", "CaptureImage", { name, vm, volume, allVdcs: forAll, pool, requestId: io.newId() });
  await reportImport(session, name, taskId, wait);
  if (vm !== "")
    io.err(
      `VMs that are made from it have the same machine id, unless you ran \`cloud-init clean --machine-id\` in ${vm} before you turned it off\n`,
    );
}

/** Says what became of an import. */
async function reportImport(session: Session, name: string, taskId: string, wait: boolean): Promise<void> {
  const { io } = session;
  if (wait) await followTask(session, { id: taskId, name }, { onward: false });
  if (session.isStructured)
    return await session.print(session.json("ImportImageResponse")({ image: await getImage(session, name), taskId }));
  io.out(`${name}: ${wait ? "imported" : `import asked (${taskId}); roost task watch ${taskId} follows it`}\n`);
}

export function addImageCommands(program: RoostCommand, io: Io, handlers: Handlers): void {
  const image = program.command("image").description("what VMs are made from (roost docs images)");

  image
    .command("list")
    .alias("ls")
    .description("images, and the VMs that need them")
    .sessionAction(async (session) => session.printList("Image", await listImages(session), COLUMNS));

  image
    .command("show <image...>")
    .alias("info")
    .description("all about images")
    .sessionAction((session, names: string[]) =>
      showEach(session, names, { find: (name) => getImage(session, name), json: session.json("Image"), text: formatImage }),
    );

  image
    .command("import <name> [source]")
    .description(
      `get an image from https://..., from a file, from - (standard input), or by its name: ${[...KNOWN_IMAGES.keys()].join(", ")}`,
    )
    .option("--from-vm <vm>", "make it of the first disk of a VM that is off")
    .option("--from-volume <volume>", "make it of another volume (roost volume list)")
    .option("--for-all", "with these two: every vdc may use it, and not only that of the VM")
    .option("--checksum <hex>", "sha256 or sha512 that it must have")
    .option("--pool <pool>", "where to keep it (default: the pool default, or the only one)")
    .option("--node <node>", "node that downloads it; the file is then one of that node (default: a file of this machine)")
    .option(...WAIT)
    .sessionAction(async (session, first: string, second: string | undefined, options: ImportOptions) => {
      // A file or an address alone gives the image its name, too.
      const isSource = second === undefined && !KNOWN_IMAGES.has(first) && /\/|\.[a-z]/.test(first);
      const [name, source] = isSource ? [deriveImageName(basename(first)), first] : [first, second];
      const { wait = false } = options;
      if (options.fromVm !== undefined || options.fromVolume !== undefined) return await captureImage(session, name, source, options);
      if (source === undefined && !KNOWN_IMAGES.has(name))
        throw invalid("source", `expected an address, a file or -; images with a known address are ${[...KNOWN_IMAGES.keys()].join(", ")}`);
      const from = await resolveSource(session, handlers, { name, source: source ?? name }, options);
      const { taskId, verification } = await session.call("ImageService", "ImportImage", { name, ...from, requestId: io.newId() });
      if (verification !== "") io.err(`${name}: ${verification}\n`);
      await reportImport(session, name, taskId, wait);
    });

  image
    .command("download <name> [file]")
    .description("write an image to a new file of this machine; - is standard output (default: NAME.qcow2 or NAME.raw)")
    .sessionAction(async (session, name: string, path: string | undefined) => {
      const found = await getImage(session, name);
      if (path === "-") return await downloadImage(session, found, (bytes) => io.raw.write(bytes));
      const target = path ?? `${name}.${found.format || "raw"}`;
      const file = await io.createFile(target);
      try {
        await downloadImage(session, found, (bytes) => file.write(bytes));
      } catch (thrown) {
        await file.discard();
        throw thrown;
      }
      await file.commit();
      io.out(`${name}: written to ${target}\n`);
    });

  image
    .command("delete <image...>")
    .alias("rm")
    .description("delete images that no VM needs; asks before")
    .option(...YES)
    .option(...WAIT)
    .sessionAction(async (session, names: string[], { yes = false, wait = false }: { yes?: boolean; wait?: boolean }) => {
      const find = async (name: string) => ({ ...(await getImage(session, name)), id: name });
      const images = await findAll(io, names, { what: "image", find, destroys: true });
      await confirm(
        io,
        images.map((one) => `${one.name}: deleted for good; VMs that were made from it keep their disks`),
        "Delete?",
        yes,
      );
      await forEachRow(io, images, async ({ name }) => {
        const { taskIds } = await session.call("ImageService", "DeleteImage", { image: name, requestId: io.newId() });
        if (wait) for (const id of taskIds) await followTask(session, { id, name }, { onward: false });
        io.out(`${name}: ${wait ? "deleted" : `deletion asked (${taskIds.join(", ")})`}\n`);
      });
    });
}
