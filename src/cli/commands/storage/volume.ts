/** roost volume …: the disks of VMs, and images for them. */
import { resolve } from "node:path";
import { formatBytes } from "../../../base/units.ts";
import type { Volume__Output } from "../../../gen/roost/v1/volume.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { followTask } from "../../client/follow-task.ts";
import type { Io } from "../../io.ts";
import { formatTime } from "../../output/time.ts";
import type { Column } from "../../output/format.ts";
import { findAll, forEachRow, type Session, showEach } from "../../client/session.ts";
import { formatFields } from "../../output/table.ts";

const WAIT = ["-w, --wait", "follow to the end, up to --timeout (default 5m)"] as const;

const COLUMNS: Column<Volume__Output>[] = [
  { header: "NAME", cell: (row) => row.name },
  { header: "SIZE", cell: (row) => (row.sizeBytes === 0 ? "" : formatBytes(row.sizeBytes)), right: true },
  { header: "FORMAT", cell: (row) => row.format },
  { header: "STATE", cell: (row) => row.state },
  { header: "NODE", cell: (row) => row.node },
  { header: "USED BY", cell: (row) => row.usedBy.join(",") },
  { header: "VDC", cell: (row) => row.vdc, wide: true },
  { header: "ID", cell: (row) => row.id },
];

export async function listVolumes({ call, consistency }: Session): Promise<Volume__Output[]> {
  const volumes: Volume__Output[] = [];
  let pageToken = "";
  do {
    const answer = await call("VolumeService", "ListVolumes", { consistency, pageToken });
    volumes.push(...answer.volumes);
    pageToken = answer.nextPageToken;
  } while (pageToken !== "");
  return volumes;
}

async function getVolume({ call, consistency }: Session, text: string): Promise<Volume__Output> {
  const { volume } = await call("VolumeService", "GetVolume", { volume: text, consistency });
  if (volume === null) throw new Error("the answer has no volume");
  return volume;
}

function formatVolume(volume: Volume__Output): string {
  return formatFields([
    ["Volume", volume.name],
    ["ID", volume.id],
    ["State", volume.state],
    ["Size", volume.sizeBytes === 0 ? "not known yet" : formatBytes(volume.sizeBytes)],
    ["Format", volume.format],
    ["On node", volume.node],
    ["Disk of", volume.vm],
    ["Used by", volume.vm === "" ? volume.usedBy.join(", ") : ""],
    ["Deleted with VM", volume.vm === "" || volume.state === "trash" ? "" : volume.standalone ? "no" : "yes"],
    ["Second copy of", volume.copyOf],
    ["VDC", volume.vdc],
    ["Copied from", volume.source],
    ["Created", formatTime(volume.createdAtMs)],
  ]);
}

export function addVolumeCommands(program: RoostCommand, io: Io): void {
  const volume = program.command("volume").description("the disks of VMs, and images for them (roost docs pools)");

  volume
    .command("list")
    .alias("ls")
    .description("volumes, and the VMs that need them")
    .sessionAction(async (session) => session.printList("Volume", await listVolumes(session), COLUMNS));

  volume
    .command("show <volume...>")
    .description("all about volumes")
    .sessionAction((session, names: string[]) =>
      showEach(session, names, { find: (name) => getVolume(session, name), json: session.json("Volume"), text: formatVolume }),
    );

  volume
    .command("import <pool/name> <source>")
    .description(
      "copy an image into a pool, from a file of a node or from https://...; the end of the name, .raw or .qcow2, says which format it gets",
    )
    .option("--node <node>", "node that has the file, or downloads it (default: the node that answers)")
    .option("--checksum <hex>", "sha256 or sha512 that a download must have")
    .option(...WAIT)
    .sessionAction(async (session, name: string, source: string, options: { node?: string; checksum?: string; wait?: boolean }) => {
      const { node = "", checksum = "", wait = false } = options;
      const path = source.includes("://") ? source : resolve(source);
      const answer = await session.call("VolumeService", "ImportVolume", { name, path, node, checksum, requestId: io.newId() });
      if (wait) await followTask(session, { id: answer.taskId, name }, { onward: false });
      if (session.isStructured) {
        const row = await getVolume(session, answer.volume?.id ?? name);
        return session.print(session.json("ImportVolumeResponse")({ ...answer, volume: row }));
      }
      io.out(`${name}: ${wait ? "imported" : `import asked (${answer.taskId}); roost task watch ${answer.taskId} follows it`}\n`);
    });

  volume
    .command("delete <volume...>")
    .alias("rm")
    .description("delete the data of volumes that no VM needs; asks before")
    .option(...YES)
    .option(...WAIT)
    .sessionAction(async (session, names: string[], { yes = false, wait = false }: { yes?: boolean; wait?: boolean }) => {
      const volumes = await findAll(io, names, { what: "volume", find: (name) => getVolume(session, name), destroys: true });
      await confirm(
        io,
        volumes.map((one) => `${one.name}: its data are deleted for good`),
        "Delete?",
        yes,
      );
      await forEachRow(io, volumes, async ({ id, name }) => {
        const { taskId } = await session.call("VolumeService", "DeleteVolume", { volume: id, requestId: io.newId() });
        if (wait) await followTask(session, { id: taskId, name }, { onward: false });
        io.out(`${name}: ${wait ? "deleted" : `deletion asked (${taskId})`}\n`);
      });
    });
}
