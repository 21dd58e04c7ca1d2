/** More live migrations from one node than it sends at a time, each for longer than libvirtd's keepalive allows a connection to be silent. */
// @area migration vm
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { waitFor } from "../../scripts/lab/lab.ts";
import type { Task__Output } from "../../src/gen/roost/v1/task.ts";
import { clusterForTest, SOON_MS } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";

/**
 * At 1 MiB/s, its disk takes a VM longer to copy than the 8 s after which the lab's libvirtd gives up on a client. QEMU sends the first 16 MiB at
 * once, and makes up for that before the next.
 */
const DISK_MIB = 18;

t.setTimeout(600_000);
t.test("many migrations from one node", { skip: await labSkipReason() }, async (t) => {
  const cluster = await clusterForTest(t, "migrate-many", 2);
  const names = ["m1", "m2", "m3", "m4", "m5", "m6", "m7"];
  const image = join(cluster.lab.sharedDir, "data.raw");
  await writeFile(image, Buffer.alloc(DISK_MIB * 2 ** 20, "A"));
  await cluster.must(["pool", "create", "local", "--path", "/var/lib/libvirt/local"]);
  const disks = "[{pool: local, source: shared/data.raw, format: raw}]";
  const file = [...names, "other"].map((name) => `{name: ${name}, cpus: 1, memory: 16MiB, nics: [], disks: ${disks}}\n`).join("---\n");
  await cluster.must(["vm", "create", "-f", "-", "--node", "n1", "--wait"], { input: file });
  await cluster.must(["settings", "set", "vm.migrateMibps", "1"]);
  for (const name of names) await cluster.poll(["vm", "migrate", name, "--node", "n2"]);

  const findTask = async (name: string): Promise<Task__Output> => {
    const tasks = await cluster.poll<Task__Output[]>(["task", "list", "--limit", "100"]);
    const { id } = tasks.find(({ action, objectName }) => action === "migrate" && objectName === name)!;
    return await cluster.poll<Task__Output>(["task", "show", id]);
  };
  const isSending = async (name: string): Promise<boolean> => (await findTask(name)).jobs[0]!.progress !== null;
  await waitFor("the fourth migration's progress", () => isSending("m4"), SOON_MS);
  t.match(await cluster.must(["task", "show", (await findTask("m6")).id]), /position 2 in the queue for migrations from n1/);
  t.match(await cluster.must(["vm", "show", "m5"]), /Waiting for:? +its turn \(position 1 /);

  await cluster.must(["vm", "migrate", "m6", "--abort"]);
  await cluster.must(["vm", "stop", "m7", "other", "--force", "--yes", "--wait"]);
  await cluster.must(["vm", "migrate", "m1", "--abort"]);
  await cluster.until("running", ["m1", "m6"], ({ state, node }) => state === "running" && node === "n1");
  t.equal((await findTask("m4")).state, "running", "the aborts and stops did not wait for the other migrations");

  await cluster.until("migrated", ["m2", "m3", "m4", "m5"], ({ state, node }) => state === "running" && node === "n2");
  const tasks = await Promise.all(names.map(findTask));
  t.same(tasks.map(({ state }) => state).slice(0, 6), ["cancelled", "done", "done", "done", "done", "cancelled"]);
  t.equal((await cluster.vm("m7")).state, "stopped");
});
