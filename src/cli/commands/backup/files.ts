/** `roost backup files` and `get`. */
import { basename } from "node:path";
import type { OptionValues } from "../../../base/text/option-values.ts";
import { formatBytes } from "../../../base/units.ts";
import type { GuestFile__Output } from "../../../gen/roost/v1/backup.ts";
import { saveDownload } from "../../client/download.ts";
import type { Session } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import { printWarnings } from "../../io.ts";
import type { Column } from "../../output/format.ts";
import { formatTime } from "../../output/time.ts";
import { TransferProgress } from "../../output/transfer-progress.ts";

const SOURCE_HELP = "A VM's name stands for its newest backup.";
const OPTIONS = [
  ["--snapshot <name>", "Read this snapshot of the VM instead of a backup"],
  ["--filesystem <device>", "Read this file system, such as vdb1, instead of the tree that the guest sees"],
] as const;

type Options = OptionValues<typeof OPTIONS>;

const COLUMNS: Column<GuestFile__Output>[] = [
  { header: "NAME", cell: ({ name }) => name },
  { header: "TYPE", cell: ({ type }) => type },
  { header: "SIZE", cell: ({ type, sizeBytes }) => (type === "file" ? formatBytes(sizeBytes) : ""), right: true },
  { header: "MODIFIED", cell: ({ modifiedAtMs }) => formatTime(modifiedAtMs) },
];

export function addFileCommands(backup: RoostCommand): void {
  backup
    .command("files <backup> [path]")
    .summary("List the files in a backup or snapshot")
    .description(`List a directory in a backup or snapshot. ${SOURCE_HELP}`)
    .addOptions(OPTIONS)
    .sessionAction(async (session, source: string, path: string | undefined, options: Options) => {
      const { listing } = await list(session, source, path ?? "/", options);
      if (session.isStructured) return await session.print(session.json("ListFilesResponse")(listing));
      await session.printList("GuestFile", listing.files, COLUMNS);
      const filesystems = listing.filesystems.map(({ device, type, sizeBytes }) => `${device} (${type}, ${formatBytes(sizeBytes)})`);
      if (path === undefined) session.io.err(`File systems: ${filesystems.join(", ")}\n`);
    });

  backup
    .command("get <backup> <path> [file]")
    .summary("Download a file or directory from a backup or snapshot")
    .description(`Download a file, or a directory as a tar archive, to a new local file. Use - for standard output. ${SOURCE_HELP}`)
    .addOptions(OPTIONS)
    .addHelpText("after", "\nExamples:\n  roost backup get web1 /etc/hosts\n  roost backup get web1 /var/www --snapshot before-upgrade")
    .sessionAction(get);
}

async function list({ client, io, waitMs }: Session, source: string, path: string, { snapshot, filesystem = "" }: Options) {
  const [kind, name] = snapshot === undefined ? ["backup", source] : ["snapshot", `${source}/${snapshot}`];
  const request = { [kind]: name, filesystem, path };
  const listing = await client.call("BackupService", "ListFiles", request, { timeoutMs: waitMs, signal: io.signal });
  io.err(`Reading ${kind} ${snapshot ?? listing.sourceId} from ${formatTime(listing.sourceAtMs)}\n`);
  printWarnings(io, listing.warnings, source);
  return { request: { ...request, [kind]: listing.sourceId }, listing };
}

async function get(session: Session, source: string, path: string, file: string | undefined, options: Options): Promise<void> {
  const { client, io } = session;
  const { request, listing } = await list(session, source, path, options);
  // From what was typed, so that a guest's link cannot choose the name of a local file.
  const name = (basename(path.replaceAll("\\", "/")) || source) + (listing.type === "directory" ? ".tar" : "");
  await saveDownload(io, path, file ?? name, async (write) => {
    const progress = new TransferProgress(io, path, "received");
    let receivedBytes = 0;
    for await (const { data } of client.watch("BackupService", "DownloadFile", request, { signal: io.signal })) {
      await write(data);
      progress.report((receivedBytes += data.length), null);
    }
    if (io.signal.aborted) throw new Exit(EXIT.interrupted);
  });
}
