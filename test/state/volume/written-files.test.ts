/** A file that another vdc's VM has written holds that vdc's data, whatever its row says. */
import t from "tap";
import type { Cloud } from "../../../src/model/cloud/cloud.ts";
import type { Command } from "../../../src/state/commands.ts";
import { type CommandLog, diskIn } from "../log.ts";
import { change, cluster, run, stop } from "./copy-steps.ts";

function importFile(file: string, image?: string): CommandLog {
  const log = cluster("shared");
  const volume = { id: "f", pool: "shared", file, source: "/srv/f", vdc: "default", ...(image !== undefined && { image }) };
  log.ok({ type: "volume.import", volume, nodeId: "n1" });
  log.done("f", "copy-image");
  return log;
}

/** The tenant's VM gets the file in place, runs, and gives it up. */
function writeToFile(log: CommandLog): void {
  const { disks } = log.vm("v").definition;
  const source = `shared/${log.state.volumes.get("f")!.file}`;
  change(log, { disks: [...disks, { ...diskIn("shared"), target: "vdb", source, sizeBytes: null, clone: false }] });
  stop(log);
  change(log, { disks });
}

const snapshot = (id: string): Command => ({ type: "snapshot.create", id, name: id, kind: "volume", description: "", sourceId: "f" });

t.test("no snapshot or undo of it is created in the vdc of its row", async (t) => {
  const log = importFile("f.raw");
  run(log, snapshot("before"));
  writeToFile(log);
  for (const command of [snapshot("after"), { type: "snapshot.rollback", snapshotId: "before", start: false } as const])
    t.match(log.refused(command), { code: "file-of-other-vdc" }, command.type);
});

t.test("as an image, it is not published in a cloud", async (t) => {
  const log = importFile("image-gold", "gold");
  writeToFile(log);
  log.state.write({ table: "clouds", key: "c", row: { id: "c", name: "aws", driver: "ec2" } as Cloud });
  t.match(log.refused({ type: "image.export", name: "gold", cloudId: "c" }), { code: "image-private" });
});
