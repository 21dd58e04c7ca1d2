/** A real guest is suspended on one node and continues on another, and gets, grows and loses a volume while it runs. */
import { readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { waitFor } from "../../scripts/lab/lab.ts";
import { clusterForTest, readSerial, SOON_MS } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";

t.setTimeout(600_000);
t.test("the guest's counter continues, and its image is used once", { skip: await labSkipReason() }, async (t) => {
  const cluster = await clusterForTest(t, "suspend", 2);
  const { sharedDir } = cluster.lab;
  const listFiles = async (): Promise<string[]> => (await readdir(sharedDir)).filter((name) => /^vol-.*\.(?:raw|qcow2)$/.test(name));
  const [created] = await cluster.createGuests(["web"]);
  const from = cluster.node(created!.node);
  const to = cluster.lab.nodes.find((node) => node !== from)!;

  await cluster.must(["volume", "create", "data", "--size", "1MiB", "--format", "raw"]);
  t.equal(await cluster.must(["volume", "attach", "data", "web"]), "data: attached to web as vdb\n");
  t.equal(await cluster.must(["volume", "resize", "data", "+1MiB"]), "data: resized to 2 MiB\n");
  const { file } = await cluster.json<{ file: string }>(["volume", "show", "data"]);
  t.equal((await stat(join(sharedDir, file))).size, 2 * 2 ** 20, "QEMU has grown the file");
  await cluster.must(["volume", "clone", "data", "copy", "--wait"]);
  await cluster.must(["volume", "resize", "copy", "3MiB"]);

  t.match(await cluster.must(["vm", "suspend", "--all", "--yes", "--wait"]), /^web: suspended/);
  const before = await readSerial(from, "web");
  t.same(from.qemuProcesses(), []);
  t.equal((await listFiles()).length, 4, "three volumes and the image");
  t.match((await cluster.roost(["volume", "detach", "data"])).stderr, /is suspended/);
  await cluster.must(["snapshot", "create", "web", "asleep", "--wait"]);
  t.match(await cluster.json(["snapshot", "list"]), [{ consistency: "crash" }]);
  await cluster.must(["snapshot", "delete", "web", "asleep", "--yes", "--wait"]);

  await cluster.must(["vm", "resume", "--all", "--node", to.name, "--wait"]);
  const marks = await waitFor(
    "a mark on the other node",
    async () => /mark n=([0-9a-f]{8})/.exec(await cluster.must(["vm", "logs", "web"])),
    SOON_MS,
  );
  t.ok(Number.parseInt(marks[1]!, 16) > before!.lastN, `the counter continues after ${before!.lastN}`);
  t.equal((await readSerial(to, "web"))?.boots, 0, "the guest did not boot");
  await waitFor("the deletion of the image", async () => (await listFiles()).length === 3, SOON_MS);
  t.notMatch((await cluster.roost(["doctor"])).stdout, /volume|domain/i);

  await cluster.must(["vm", "suspend", "web", "--wait"]);
  await cluster.must(["vm", "stop", "web", "--force", "--wait"]);
  t.equal(await cluster.must(["volume", "detach", "data"]), "data: detached\n");
  await cluster.must(["volume", "delete", "data", "copy", "--now", "--yes", "--wait"]);
  await cluster.must(["vm", "start", "web", "--node", to.name, "--wait"]);
  t.equal((await cluster.waitForMarks(to, "web")).boots, 1, "after a force stop it boots");
  await waitFor("the deletion of the second image", async () => (await listFiles()).length === 1, SOON_MS);
});
