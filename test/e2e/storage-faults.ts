/**
 * Faults of a cluster whose VMs are on the cluster storage. After each, no acknowledged write is missing, no VM ran twice, and Ceph is clean.
 * ROOST_SEED chooses other victims.
 */
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import t, { type Test } from "tap";
import { roostOn } from "../../scripts/lab/cluster.ts";
import { type LabNode, waitFor } from "../../scripts/lab/lab.ts";
import { type Random, seededRandom } from "../../src/base/random.ts";
import { DrillCluster } from "../support/drill/cluster.ts";
import { runDrill } from "../support/drill/drill.ts";
import { heal, type Kind } from "../support/drill/faults.ts";
import { type DrillResult, Judge } from "../support/drill/judge.ts";
import { cephMissing } from "../support/real/ceph.ts";
import { labSkipReason } from "../support/real/lab.ts";

const SEED = Number(process.env["ROOST_SEED"] ?? 1);
const OUTAGE_MS = 20_000;
const FILLER_MIB = 256;
const TIMEOUT_MS = 1_200_000;

type Scenario = (t: Test, cluster: DrillCluster, random: Random) => Promise<DrillResult>;

const drill =
  (kind: Kind, trials: number): Scenario =>
  (t, cluster, random) =>
    runDrill(cluster, { kind, trials, seed: random.below(1_000_000), log: (line) => t.comment(line) });

/** @param fault returns the nodes whose VMs may restart */
const once =
  (fault: (t: Test, cluster: DrillCluster, random: Random) => Promise<readonly LabNode[]>): Scenario =>
  async (t, cluster, random) => {
    const before = await cluster.waitForHealthy();
    const judge = await Judge.create(cluster);
    const hit = (await fault(t, cluster, random)).map(({ name }) => name);
    const endedMs = performance.now();
    const after = await cluster.waitForHealthy();
    t.comment(`all guests were writing and Ceph was clean ${Math.round(performance.now() - endedMs)} ms after the fault ended`);
    judge.recordMoves(before, after, new Set([...before].filter(([, { node }]) => hit.includes(node)).map(([name]) => name)));
    await judge.end();
    return judge.result;
  };

const outage = once(async (t, { lab, storage }) => {
  const boots = await storage!.listBoots();
  await Promise.all(lab.nodes.map((node) => node.cut()));
  await sleep(OUTAGE_MS);
  t.same(new Set(lab.nodes.flatMap((node) => node.qemuProcesses().map(({ state }) => state))), new Set("T"), "all VMs are frozen");
  await Promise.all(lab.nodes.map((node) => node.heal()));
  t.comment(`the OSDs were up since epochs ${boots.join(" ")}, and now since ${(await storage!.listBoots()).join(" ")}`);
  return [];
});

/** With a storage network, the nodes keep their quorum and their claims. */
const clusterNetworkOutage = once(async (t, { lab }) => {
  await Promise.all(lab.nodes.map((node) => node.cut()));
  await sleep(OUTAGE_MS);
  t.notOk(
    lab.nodes.some((node) => node.qemuProcesses().some(({ state }) => state === "T")),
    "no VM is frozen",
  );
  await Promise.all(lab.nodes.map((node) => node.heal()));
  return [];
});

/** With a storage network, a node that loses the other one hands its VMs over. */
const cutOff = once(async (t, { lab }, random) => {
  const node = lab.nodes[random.below(lab.nodes.length)]!;
  const other = lab.nodes.find((one) => one !== node)!;
  await node.cut();
  await waitFor(`the VMs to leave ${node.name}`, () => node.qemuProcesses().length === 0, 90_000);
  await node.heal();
  const events = await roostOn(other, ["events", "-o", "json"]);
  t.match(events, "vm.migration");
  t.notMatch(events, "failover.", "they have not restarted");
  return [node];
});

const SCENARIOS = {
  "cluster-network-outage": clusterNetworkOutage,
  "cut-off": cutOff,
  partition: drill("partition", 2),
  "leader-cut": drill("leader-cut", 1),
  pause: once(async (_, cluster, random) => {
    const vms = await cluster.vms();
    const { node: name } = vms[random.below(vms.length)]!;
    const node = cluster.lab.node(name);
    const sinceMs = Date.now();
    await node.pause("host");
    await cluster.waitForRecovery(new Map(vms.filter((vm) => vm.node === name).map((vm) => [vm.name, name])), sinceMs);
    await heal(node, "host");
    return [node];
  }),
  "stopped-agent": once(async (t, { lab, storage }, random) => {
    const node = lab.nodes[random.below(lab.nodes.length)]!;
    const boots = await storage!.listBoots();
    await node.kill("agent");
    await sleep(10_000);
    await node.startAgent();
    t.same(await storage!.listBoots(), boots, "no OSD was marked down");
    return [node];
  }),
  outage,
  "power-cut": once(async (_, cluster, random) => {
    const { nodes } = cluster.lab;
    // Starts that failed for lack of storage would soon use these up.
    await roostOn(nodes[0]!, ["settings", "set", "ha.maxFailures", "2"]);
    await Promise.all(nodes.map((node) => node.kill("all")));
    await Promise.all(nodes.map((node) => sleep(random.below(5_000)).then(() => node.powerOn())));
    return nodes;
  }),
  full: once(async (t, cluster) => {
    const { lab, storage } = cluster;
    const roost = (line: string): Promise<string> => roostOn(lab.node(1), line.split(" "), 120_000);
    // Ceph raises each of these to the one before it.
    const setLimits = async (nearfull: number, backfillfull = nearfull, full = nearfull): Promise<void> => {
      for (const [name, ratio] of Object.entries({ nearfull, backfillfull, full }))
        await storage!.run("ceph", ["osd", `set-${name}-ratio`, ratio.toFixed(4)]);
    };
    const readUsage = async () => (await storage!.query<{ nodes: { kb: number; kb_used: number }[] }>("osd", "df")).nodes[0]!;
    const { kb, kb_used } = await readUsage();
    await roost(`volume create filler --pool cluster --size ${FILLER_MIB}MiB --thick`);
    // Lowering the limit has the same effect as filling the disks, and saves writing gigabytes.
    await setLimits((kb_used + (FILLER_MIB * 1024) / 2) / kb);
    const readLogs = async (): Promise<string> =>
      (await Promise.all((await cluster.vms()).map(({ name, node }) => lab.node(node).serialLog(name)))).join("");
    await waitFor("the guests to stall", async () => (await readLogs()) === (await sleep(3_000).then(readLogs)), 60_000);
    await roost("volume delete filler --now --yes --wait");
    t.pass("a volume can be deleted from the full storage");
    await cluster.waitForHealthy();
    await setLimits(0.85, 0.9, 0.95);
    return [];
  }),
} satisfies Record<string, Scenario>;

/** Runs the scenarios one after another on one cluster. With `storageNetwork`, storage traffic has a network of its own. */
export async function testStorageFaults(names: readonly (keyof typeof SCENARIOS)[], { storageNetwork = false } = {}): Promise<void> {
  const skip = cephMissing || (await labSkipReason());
  t.setTimeout(TIMEOUT_MS);
  await t.test(`faults of the cluster storage, ROOST_SEED=${SEED}`, { skip, timeout: TIMEOUT_MS }, async (t) => {
    const base = `/tmp/roost-e2e-storage-faults-${process.pid}`;
    const options = { base, nodes: 3, vmsPerNode: 1, smallDisks: false, settings: [], pool: "cluster", storageNetwork } as const;
    const cluster = await DrillCluster.up({ ...options, log: (line) => t.comment(line) });
    t.teardown(async () => {
      if (!t.passing())
        for (const node of cluster.lab.nodes)
          t.comment(`${node.name}:\n${readFileSync(node.agentLogPath, "utf8").split("\n").slice(-60).join("\n")}`);
      await cluster.down();
    });
    for (const name of names)
      await t.test(name, { timeout: 600_000 }, async (t) => {
        const { overlaps, falseFailovers, unclear } = await SCENARIOS[name](t, cluster, seededRandom(SEED));
        t.same({ overlaps, falseFailovers, unclear }, { overlaps: [], falseFailovers: [], unclear: [] });
      });
  });
}
