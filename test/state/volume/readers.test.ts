/** A task that only reads a volume holds up neither a failover nor, once its node is fenced, anything else. */
import t from "tap";
import { findBlockingTask } from "../../../src/model/task/conflicts.ts";
import type { Command } from "../../../src/state/commands.ts";
import { type CommandLog, diskIn, fencing } from "../log.ts";
import { cluster, dispatch, request, task } from "./copy-steps.ts";

const FILE = { id: "f", pool: "shared", file: "f.raw", source: "/srv/f", vdc: "default" };
const IMAGE = { ...FILE, image: "f" };
const CLOUD = { id: "aws", name: "aws", driver: "ec2", images: {} };

const READERS: Record<string, { source: typeof FILE; command: Command }> = {
  "import-volume": {
    source: FILE,
    command: { type: "volume.import", volume: { ...IMAGE, id: "i", file: "image-i", source: "volume:shared/f.raw f" }, nodeId: "n1" },
  },
  snapshot: { source: FILE, command: { type: "snapshot.create", id: "s", name: "s", kind: "volume", description: "", sourceId: "f" } },
  clone: { source: FILE, command: { type: "volume.clone", volumeId: "f", name: "copy" } },
  "export-image": { source: IMAGE, command: { type: "image.export", name: "f", cloudId: "aws" } },
};

function withFile(volume: typeof FILE): CommandLog {
  const log = cluster("local");
  log.state.write({ table: "clouds", key: "aws", row: CLOUD as never });
  log.ok({ type: "volume.import", volume, nodeId: "n1" });
  log.done("f", "copy-image");
  return log;
}

function fence(log: CommandLog, nodeId: string): void {
  log.suspect(nodeId);
  log.ok(fencing(nodeId));
}

for (const [action, { source, command }] of Object.entries(READERS))
  t.test(`a failover does not wait for ${action} of a volume that its VM reads in place`, async (t) => {
    const log = withFile(source);
    log.running("reader", "n3", {
      disks: [{ ...diskIn("shared"), source: "shared/f.raw", sizeBytes: null, clone: false, readonly: true }],
    });
    const id = request(log, command);
    dispatch(log, id);
    fence(log, "n3");
    t.match(task(log, id), { action, state: "running" });
    t.equal(findBlockingTask(log.state, log.head("reader"))?.action, undefined);
    log.place("reader", "n2");
    t.doesNotThrow(() => dispatch(log, log.head("reader").id));
  });

t.test("the copy of an image to a fenced node lets go of its source", async (t) => {
  const log = withFile({ ...IMAGE, pool: "local" });
  const id = request(log, { type: "image.copy", volumeId: "f3", name: "f", nodeId: "n3" });
  dispatch(log, id);
  fence(log, "n3");
  t.equal(task(log, id).state, "rolling-back");
  t.same(task(log, id).uses ?? [], []);
});

t.test("an export on a fenced node is cancelled, and still does not hold up a start", async (t) => {
  const log = withFile(IMAGE);
  const id = request(log, READERS["export-image"]!.command);
  dispatch(log, id);
  fence(log, task(log, id).targetNodeId!);
  t.equal(task(log, id).state, "rolling-back");
  log.create("reader", { disks: [{ ...diskIn("shared"), source: "shared/f.raw", sizeBytes: null }] });
  t.equal(findBlockingTask(log.state, log.head("reader"))?.action, undefined);
});
