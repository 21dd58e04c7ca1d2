/**
 * Live migration of 1 GiB of non-zero memory, beside a bare TLS relay and QEMU's own TLS. Needs root.
 * Arguments: the size in MiB (at most 3000), and the number of rounds.
 */
import { readFileSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { memoryGuestDisk } from "../../scripts/guest/memory.ts";
import { type LabNode, waitFor } from "../../scripts/lab/lab.ts";
import { createLocalClient } from "../../src/base/rpc/local-client.ts";
import { type Cluster, clusterForTest, guestDefinition } from "../support/real/e2e.ts";
import { migrateBare, readCpuSeconds } from "./migration/bare.ts";

const MIB = Number(process.argv[2] ?? 1_024);
const ROUNDS = Number(process.argv[3] ?? 3);
const MEMORY_MIB = MIB + 16;
const DISK = memoryGuestDisk(MIB, 0);
const PROBE_INTERVAL_MS = 50;

const results = new Map<string, number[]>();
const record = (what: string, value: number): void => void results.set(what, [...(results.get(what) ?? []), value]);
const getAgentPid = (node: LabNode): number => node.processes("agent")[0]!.pid;
const readRssMib = (pid: number): number => Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1]) / 1_024;

/** Calls the node's API, which its main thread serves, until `work` is done. */
async function probe(node: LabNode, work: Promise<unknown>): Promise<{ slowestMs: number; peakMib: number }> {
  const [client, pid] = [createLocalClient(node.socketPath), getAgentPid(node)];
  const done = work.then(() => true);
  let [slowestMs, peakMib] = [0, 0];
  do {
    const startMs = performance.now();
    await client.call("VmService", "ListVms", { consistency: "CONSISTENCY_STALE" }, { timeoutMs: 30_000 });
    slowestMs = Math.max(slowestMs, performance.now() - startMs);
    peakMib = Math.max(peakMib, readRssMib(pid));
  } while (!(await Promise.race([done, sleep(PROBE_INTERVAL_MS, false)])));
  client.close();
  return { slowestMs, peakMib };
}

async function runRound(cluster: Cluster, idleMib: readonly number[]): Promise<void> {
  const relay = await migrateBare("relay", DISK, MEMORY_MIB);
  const tls = await migrateBare("tls", DISK, MEMORY_MIB);
  const { nodes } = cluster.lab;
  const source = cluster.node((await cluster.vm("big")).node);
  const pids = nodes.map(getAgentPid);
  const [startMs, cpuBefore] = [performance.now(), readCpuSeconds(pids)];
  const migrate = (): Promise<string> => cluster.must(["vm", "migrate", "big", "--wait"], { timeoutMs: 600_000 });
  await migrate();
  const [commandSeconds, cpuSeconds] = [(performance.now() - startMs) / 1_000, readCpuSeconds(pids) - cpuBefore];
  // What the bare migrations measure: from the first byte until the target has everything.
  const seconds = Number([...readFileSync(source.agentLogPath, "utf8").matchAll(/"transferMs":(\d+)/g)].at(-1)?.[1]) / 1_000;
  // The probes cost CPU time, so they watch a migration of their own.
  const migration = migrate();
  const probes = await Promise.all(nodes.map((node) => probe(node, migration)));
  record("MiB/s: bare relay", MIB / relay.seconds);
  record("MiB/s: QEMU's own TLS", MIB / tls.seconds);
  record("MiB/s: roost", MIB / seconds);
  record("MiB/s: roost, the whole `vm migrate --wait`", MIB / commandSeconds);
  record("roost / bare relay (goal: at least 0.7)", relay.seconds / seconds);
  record("roost / QEMU's own TLS (goal: at least 2)", tls.seconds / seconds);
  record("CPU s per GiB: both relays", (relay.cpuSeconds * 1_024) / MIB);
  record("CPU s per GiB: both agents (goal: at most 3.5)", (cpuSeconds * 1_024) / MIB);
  record("ms: slowest API call during the migration", Math.max(...probes.map(({ slowestMs }) => slowestMs)));
  record("MiB: agent memory above idle (goal: at most 150)", Math.max(...probes.map(({ peakMib }, index) => peakMib - idleMib[index]!)));
}

const cleanups: (() => Promise<void>)[] = [];
try {
  const context = { teardown: (cleanup: () => Promise<void>) => void cleanups.push(cleanup), comment() {}, ok() {}, passing: () => true };
  const cluster = await clusterForTest(context, "bench", 2);
  // Its polling would count as the agents' work.
  await cluster.sampler.stop();
  await writeFile(join(cluster.lab.sharedDir, "big.img"), DISK);
  const definition = guestDefinition("big", "shared/big.img").replace("16MiB", `${MEMORY_MIB}MiB`);
  await cluster.must(["vm", "create", "-f", "-", "--wait"], { input: definition });
  const home = cluster.node((await cluster.vm("big")).node);
  await waitFor("the guest to fill its memory", async () => (await home.serialLog("big")).includes("filled"), 300_000);
  const idle = await Promise.all(cluster.lab.nodes.map((node) => probe(node, sleep(2_000))));
  record("ms: slowest API call while idle", Math.max(...idle.map(({ slowestMs }) => slowestMs)));
  const idleMib = idle.map(({ peakMib }) => peakMib);
  for (let round = 0; round < ROUNDS; round++) await runRound(cluster, idleMib);
} finally {
  for (const cleanup of cleanups.toReversed()) await cleanup();
}
process.stdout.write(`${MIB} MiB; medians of ${ROUNDS} rounds, with the least and the most\n`);
for (const [what, values] of results) {
  const sorted = values.toSorted((a, b) => a - b).map((value) => value.toFixed(2));
  process.stdout.write(`${what.padEnd(52)} ${sorted[sorted.length >> 1]}  (${sorted[0]} to ${sorted.at(-1)})\n`);
}
