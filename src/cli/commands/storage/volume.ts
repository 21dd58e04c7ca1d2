/** roost volume. */
import { resolve } from "node:path";
import { formatBytes } from "../../../base/units.ts";
import type { Volume__Output } from "../../../gen/roost/v1/volume.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { followTask, WAIT } from "../../client/follow-task.ts";
import type { Io } from "../../io.ts";
import { formatTime } from "../../output/time.ts";
import type { Column } from "../../output/format.ts";
import { findAll, forEachRow, type Session, showEach } from "../../client/session.ts";
import { formatFields } from "../../output/table.ts";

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
  if (volume === null) throw new Error("the response contains no volume");
  return volume;
}

function formatVolume(volume: Volume__Output): string {
  return formatFields([
    ["Volume", volume.name],
    ["ID", volume.id],
    ["State", volume.state],
    ["Size", volume.sizeBytes === 0 ? "unknown" : formatBytes(volume.sizeBytes)],
    ["Format", volume.format],
    ["Node", volume.node],
    ["VM", volume.vm],
    ["Used by", volume.vm === "" ? volume.usedBy.join(", ") : ""],
    ["Deleted with VM", volume.vm === "" || volume.state === "trash" ? "" : volume.standalone ? "no" : "yes"],
    ["Copy of", volume.copyOf],
    ["VDC", volume.vdc],
    ["Source", volume.source],
    ["Created", formatTime(volume.createdAtMs)],
  ]);
}

export function addVolumeCommands(program: RoostCommand, io: Io): void {
  const volume = program.command("volume").description("Manage VM disks and other volumes in storage pools. See `roost docs volumes`.");

  volume
    .command("list")
    .alias("ls")
    .description("List volumes and the VMs that use them")
    .sessionAction(async (session) => session.printList("Volume", await listVolumes(session), COLUMNS));

  volume
    .command("show <volume...>")
    .description("Show the details of volumes")
    .sessionAction((session, names: string[]) =>
      showEach(session, names, { find: (name) => getVolume(session, name), json: session.json("Volume"), text: formatVolume }),
    );

  volume
    .command("import <pool/name> <source>")
    .alias("create")
    .summary("Import a disk image into a pool")
    .description(
      "Copy a disk image into a pool from an HTTPS URL or a file on a node. The extension of the volume name (.raw or .qcow2) determines the format.",
    )
    .option("--node <node>", "Node that downloads from the URL or stores the file (default: the node you are connected to)")
    .option("--checksum <hex>", "Expected SHA-256 or SHA-512 checksum of the download")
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
      io.out(`${name}: ${wait ? "imported" : `importing; follow it with \`roost task watch ${answer.taskId}\``}\n`);
    });

  volume
    .command("delete <volume...>")
    .alias("rm")
    .description("Delete unused volumes and their data")
    .option(...YES)
    .option(...WAIT)
    .sessionAction(async (session, names: string[], { yes = false, wait = false }: { yes?: boolean; wait?: boolean }) => {
      const volumes = await findAll(io, names, { what: "volume", find: (name) => getVolume(session, name), destroys: true });
      await confirm(
        io,
        volumes.map((one) => `Volume ${one.name} and its data will be deleted permanently.`),
        "Delete?",
        yes,
      );
      await forEachRow(io, volumes, async ({ id, name }) => {
        const { taskId } = await session.call("VolumeService", "DeleteVolume", { volume: id, requestId: io.newId() });
        if (wait) await followTask(session, { id: taskId, name }, { onward: false });
        io.out(`${name}: ${wait ? "deleted" : `deleting (${taskId})`}\n`);
      });
    });
}
