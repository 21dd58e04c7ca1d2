/** A rolling upgrade of three nodes from the level-4 program to this one, while VMs are running. The old program comes from git history. */
import { execFileSync, spawnSync } from "node:child_process";
import { mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { roostCommand } from "../../scripts/lab/agent.ts";
import { MIN_LEVEL } from "../../src/model/cluster/feature-level.ts";
import { PROGRAM_LEVEL } from "../../src/state/feature-levels.ts";
import { type Host, Hosts } from "../support/real/loopback-hosts.ts";

t.setTimeout(600_000);

const ROOT = join(import.meta.dirname, "..", "..");
const OLD_COMMIT = "93cc3fa2";
const hasCommit = spawnSync("git", ["cat-file", "-e", `${OLD_COMMIT}^{commit}`], { cwd: ROOT }).status === 0;
const skip = hasCommit ? false : `commit ${OLD_COMMIT} is not in this clone: run git fetch --unshallow`;

/** Returns the command that runs the old sources. */
function exportOldProgram(directory: string): string[] {
  mkdirSync(directory);
  const input = execFileSync("git", ["archive", OLD_COMMIT, "src", "proto", "package.json"], { cwd: ROOT, maxBuffer: Infinity });
  execFileSync("tar", ["-x", "-C", directory], { input });
  symlinkSync(join(ROOT, "node_modules"), join(directory, "node_modules"));
  return [process.execPath, join(directory, "src", "main.ts")];
}

async function createVm(via: Host, name: string, on: Host): Promise<void> {
  const file = `${via.data}-${name}.yaml`;
  writeFileSync(file, `name: ${name}\ncpus: 1\nmemory: 64\nnics: []\n`);
  await via.must("vm", "create", "-f", file, "--node", on.name, "--wait");
}

async function assertReplicasAgree(via: Host): Promise<void> {
  await via.until("in agreement", async () => (await via.must("cluster", "verify")).match(/^n\d +same/gm)?.length === 3);
}

t.test("nodes upgrade one by one, no VM restarts, and the old program is refused afterwards", { skip }, async (t) => {
  const hosts = await Hosts.create();
  t.teardown(() => hosts.close());
  const old = exportOldProgram(join(hosts.root, "old"));
  const [n1, n2, n3] = [await hosts.add("n1", old), await hosts.add("n2", old), await hosts.add("n3", old)];
  await n1.up();
  for (const host of [n2, n3]) await host.join(n1);
  for (const host of [n1, n2, n3]) await createVm(n1, `on-${host.name}`, host);
  await n1.must("vdc", "create", "before");
  const upgrade = async (host: Host): Promise<void> => {
    await host.must("down");
    await host.waitForExit();
    host.program = roostCommand();
    await host.up();
    await host.until("able to commit", async () => (await host.roost("token", "create", "--timeout", "3s")).code === 0);
  };

  await upgrade(n1);
  await createVm(n1, "new-to-old", n2);
  await createVm(n2, "old-to-new", n1);
  t.match((await n1.roost("cluster", "verify")).err, "comparing replicas", "the two versions hash their rows differently");

  await upgrade(n2);
  const refused = await n1.roost("token", "create", "--no-voter");
  t.match(refused.err, `requires feature level ${PROGRAM_LEVEL}, but the cluster is at level ${MIN_LEVEL} because of n3`);

  await upgrade(n3);
  await n3.until("at the new level", async () => new RegExp(`Feature level: +${PROGRAM_LEVEL}\n`).test(await n3.must("cluster", "show")));
  await assertReplicasAgree(n3);
  await n3.until("running all VMs", async () => (await n3.must("vm", "list")).match(/ running /g)?.length === 5);
  const tasks = await n3.must("task", "list");
  t.equal(tasks.match(/^t\d+ /gm)?.length, 5, "each VM was started once, and had no other task", { tasks });
  await n3.must("vm", "delete", "on-n1", "--yes", "--wait");

  await n3.kill();
  n3.program = old;
  n3.log = "";
  t.equal(await n3.runUntilExit(), 1);
  t.match(n3.log, /was written by a newer roost/);
  t.match(n3.log, /nothing is damaged/, "in the old version's wording");
});
