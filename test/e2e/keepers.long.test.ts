/** Keepers are killed and replaced while real guests keep running, and no guardian resets its host. */
// @area ha
import { mkdtempSync, readFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { waitForAgent } from "../../scripts/lab/cluster.ts";
import { type LabNode, waitFor } from "../../scripts/lab/lab.ts";
import { NODE } from "../../scripts/lab/paths.ts";
import { KeeperClient } from "../../src/agent/keeper/client.ts";
import { keeperPaths } from "../../src/agent/keeper/process.ts";
import type { KeeperStatus } from "../../src/agent/keeper/protocol.ts";
import type { ClusterAddress__Output } from "../../src/gen/roost/v1/cluster_address.ts";
import { clusterForTest, guestDefinition, SOON_MS } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";
import { releasedSourceSkipReason, unpackReleasedSource } from "../support/releases/source.ts";

/** Longer than a claim and its margin. */
const PAST_DEADLINE_MS = 5_000;

async function readKeeper({ dataDir }: LabNode): Promise<KeeperStatus | null> {
  const client = new KeeperClient({ dataDir });
  return await client
    .list()
    .catch(() => null)
    .finally(() => client.close());
}

t.setTimeout(900_000);
t.test("keepers", { skip: await labSkipReason() }, async (t) => {
  const cluster = await clusterForTest(t, "keepers");
  const { lab } = cluster;
  const roost = (words: string): Promise<string> => cluster.must(words.split(" "));
  const guests = await cluster.createGuests(["a", "b", "c"]);
  await roost(`cluster address create main --ip ${lab.subnet}.100`);
  const readEdge = async () => (await cluster.poll<ClusterAddress__Output[]>(["cluster", "address", "list"]))[0]?.edge;
  await waitFor("the cluster address", async () => (await readEdge())?.state === "active", SOON_MS);
  const describe = async () => ({
    boots: await Promise.all(lab.nodes.map(async (node) => (node.isOn() ? await node.bootId() : node.powerNote()))),
    pids: lab.nodes.map((node) => node.qemuProcesses().flatMap(({ uuid, pid }) => (guests.some(({ id }) => id === uuid) ? pid : []))),
    edge: await readEdge().catch(() => null),
  });
  const before = await describe();
  const checkUndisturbed = async (t: { strictSame(a: unknown, b: unknown): unknown }): Promise<void> => {
    const untilMs = performance.now() + PAST_DEADLINE_MS;
    await waitFor("the old deadlines to pass", () => performance.now() > untilMs, SOON_MS);
    t.strictSame(await describe(), before);
    // A keeper records each freeze and each kill.
    const records = lab.nodes.map(({ dataDir }) => readFileSync(keeperPaths(dataDir).runs, { encoding: "utf8", flag: "a+" })).join("");
    t.strictSame(
      guests.filter(({ id }) => records.includes(id)),
      [],
    );
  };

  await t.test("a migration survives the loss of the keepers at both of its ends", async (t) => {
    await cluster.writeButtonImage();
    // Even its empty pages take several claims to copy at this rate.
    const input = guestDefinition("large", "shared/button.img").replace("16MiB", "4GiB");
    await cluster.must(["vm", "create", "-f", "-", "--wait"], { input });
    await roost("settings set vm.migrateMibps 1");
    const { id, node: from } = await cluster.vm("large");
    const ends = [lab.node(from), lab.nodes.find(({ name }) => name !== from)!];
    await roost(`vm migrate large --node ${ends[1]!.name}`);
    await waitFor("the transfer to begin", () => ends[1]!.qemuProcesses().some(({ uuid }) => uuid === id), SOON_MS);
    for (const node of ends) await node.kill("keeper");
    await checkUndisturbed(t);
    t.equal((await cluster.vm("large")).state, "migrating", "the migration has outlasted the old deadlines");
    await cluster.until("migrated", ["large"], ({ state, node }) => state === "running" && node === ends[1]!.name, 3 * SOON_MS);
    await roost("vm delete large --now --yes --wait");
  });

  await t.test("the keepers of 0.1.0 are replaced", { skip: releasedSourceSkipReason() }, async (t) => {
    const main = unpackReleasedSource(mkdtempSync(join(lab.base, "release-")));
    for (const node of lab.nodes) {
      // The park gives the old keeper the time to start, and leaves the node as an upgrade does.
      await cluster.roostOn(node, ["down"]);
      await waitFor("the agent to exit", () => node.processes("agent").length === 0, SOON_MS);
      await node.kill("keeper");
      await node.must(`setsid -f ${NODE} ${main} keeper --data ${node.dataDir} --guardian file >> ${keeperPaths(node.dataDir).log} 2>&1`);
      const old = await waitFor("the old keeper", () => readKeeper(node), SOON_MS);
      t.equal(old.build, undefined);
      await node.startAgent();
      await waitForAgent(node);
      const readNew = async (): Promise<KeeperStatus | null> => readKeeper(node).then((now) => (now?.build === undefined ? null : now));
      t.match(await waitFor("the new keeper", readNew, SOON_MS, { everyMs: 10 }), { settled: true, guardian: "file" });
      await waitFor("the log to say so", () => readFileSync(node.agentLogPath, "utf8").includes("replaced the keeper"), SOON_MS);
      t.equal(node.processes("keeper").length, 1);
    }
    await checkUndisturbed(t);
    t.notMatch(await cluster.roost(["doctor", "-o", "json"]), { stdout: "old-keeper" });
  });
});
