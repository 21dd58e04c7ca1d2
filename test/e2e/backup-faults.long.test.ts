/** After each fault, the next backup restores byte for byte, whether or not change tracking survived. The guest writes numbered blocks throughout. */
import { execFileSync, spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { waitForAgent } from "../../scripts/lab/cluster.ts";
import { waitFor } from "../../scripts/lab/lab.ts";
import type { LabNode } from "../../scripts/lab/node.ts";
import type { Task__Output } from "../../src/gen/roost/v1/task.ts";
import type { Volume__Output } from "../../src/gen/roost/v1/volume.ts";
import { blockWriterDisk, countBlocks } from "../support/real/block-writer.ts";
import { clusterForTest, SOON_MS } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";

t.setTimeout(1_200_000);
t.test("backups and faults", { skip: await labSkipReason() }, async (t) => {
  const cluster = await clusterForTest(t, "backup-faults");
  await cluster.sampler.stop();
  const { base, sharedDir } = cluster.lab;
  const roost = (line: string, input = ""): Promise<string> => cluster.must(line.split(" "), { input });
  const findHome = async (): Promise<LabNode> => cluster.node((await cluster.vm("web")).node);
  const findOther = (node: LabNode): LabNode => cluster.lab.nodes.find((other) => other !== node)!;
  const listDisks = async (name: string): Promise<string[]> => {
    const volumes = await cluster.json<Volume__Output[]>(["volume", "list"]);
    const { definition } = await cluster.vm(name);
    return definition!.disks.map(({ volumeId }) => join(sharedDir, volumes.find(({ id }) => id === volumeId)!.file));
  };
  let copies = 0;
  const restoreCopy = async (): Promise<string[]> => {
    await roost(`restore web --as copy${++copies} --wait`);
    return await listDisks(`copy${copies}`);
  };
  const waitUntilSettled = async (): Promise<void> => {
    const isIdle = async (): Promise<boolean> => (await cluster.json<Task__Output[]>(["task", "list", "--open"])).length === 0;
    await waitFor("all tasks to finish", isIdle, SOON_MS, { everyMs: 300 });
    await cluster.until("running", ["web"], ({ state }) => state === "running");
  };

  writeFileSync(join(sharedDir, "writer.img"), blockWriterDisk());
  const disks = "[{pool: shared, source: shared/writer.img, size: 256MiB}, {pool: shared, size: 256MiB}]";
  await roost("vm create -f - --wait", `name: web\ncpus: 1\nmemory: 16MiB\nrestart: always\ndisks: ${disks}`);
  await roost(`backup store create vault --path ${join(base, "vault")}`);

  await t.test("while the guest is writing, both disks are from one instant", async (t) => {
    for (let round = 0; round < 3; round++) await roost("backup create web --wait");
    const [first = 0, second = 0] = (await restoreCopy()).map((path) => {
      execFileSync("qemu-img", ["convert", "-f", "qcow2", "-O", "raw", path, join(base, "disk.raw")]);
      return countBlocks(readFileSync(join(base, "disk.raw")));
    });
    t.ok(second > 0 && [0, 1].includes(first - second), `${first} and ${second} blocks`);
  });

  /** Each is applied right after a backup has been requested. */
  const faults: Record<string, (home: LabNode, generation: number) => Promise<unknown>> = {
    "a live migration": (home) => roost(`vm migrate web --node ${findOther(home).name} --wait`),
    "a change of the definition": () => roost("vm set web --disk-size vdb=320MiB --label tier=db --wait"),
    async "a QEMU crash"(home, generation) {
      await home.kill("qemu");
      await cluster.until("restarted", ["web"], (vm) => vm.state === "running" && vm.generation > generation);
    },
    async "a killed libvirtd"(home) {
      await home.kill("libvirtd");
      await home.startLibvirtd();
      await cluster.untilNodes("ready", [home.name], ({ state }) => state === "ready");
    },
    async "a killed agent"(home) {
      await home.kill("agent");
      await home.startAgent();
      await waitForAgent(home);
    },
    async "a failover"(home) {
      await home.kill("all");
      await cluster.until("running elsewhere", ["web"], (vm) => vm.state === "running" && vm.node !== home.name);
    },
  };
  for (const [name, inject] of Object.entries(faults)) {
    await t.test(`after ${name}`, async (t) => {
      const [home, { generation }] = [await findHome(), await cluster.vm("web")];
      await roost("backup create web");
      await inject(home, generation);
      await waitUntilSettled();
      // A paused guest's files show what the backup must contain.
      await roost("vm pause web --wait");
      await roost("backup create web --wait");
      const [restored, original] = [await restoreCopy(), await listDisks("web")];
      for (const [i, path] of original.entries()) {
        const { stdout, stderr } = spawnSync("qemu-img", ["compare", "-U", path, restored[i]!], { encoding: "utf8" });
        t.equal(stdout + stderr, "Images are identical.\n", `disk ${i}`);
      }
      await roost("vm unpause web --wait");
    });
  }
  await roost("backup verify --all --wait");
});
