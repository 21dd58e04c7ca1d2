/**
 * A service beside the same VMs as one batch, on three real agents with simulated VMs. The goal is a ratio of at most 1.2.
 *
 * `npm run bench -- service [VMS] [ROUNDS]`. Both are timed from the request until no task is open, and they take turns.
 */
// @smoke 3 1
import { join } from "node:path";
import { performance } from "node:perf_hooks";
import { setTimeout } from "node:timers/promises";
import { createClient } from "../../src/base/rpc/client.ts";
import { BenchAgents } from "../support/real/bench-agents.ts";

const [count = 100, rounds = 5] = process.argv.slice(2).map(Number);
const LIMITS = { timeoutMs: 120_000 };
const GOAL = 1.2;
const vm = { cpus: 1, memoryMib: 64 };

const agents = await BenchAgents.create(() => ({ ROOST_SIMULATED_CPUS: "64", ROOST_MEMORY: "262144" }));
const client = createClient({ endpoints: [join(agents.dataOf("n1"), "roost.sock")] });
try {
  const times = { batch: [] as number[], service: [] as number[] };
  // The first round warms up the agents, and does not count.
  for (let round = 0; round <= rounds; round++) {
    const batch = await deployBatch();
    const service = await deployService();
    if (round === 0) continue;
    times.batch.push(batch);
    times.service.push(service);
  }
  for (const [name, all] of Object.entries(times))
    console.log(`${name} of ${count} VMs: ${median(all).toFixed(0)} ms (${all.map((ms) => ms.toFixed(0)).join(", ")})`);
  const ratio = median(times.service) / median(times.batch);
  console.log(`ratio: ${ratio.toFixed(2)} (goal: at most ${GOAL})`);
} finally {
  client.close();
  await agents.close();
}

async function deployBatch(): Promise<number> {
  const definitions = Array.from({ length: count }, (_, i) => ({ ...vm, name: `batch-${i}` }));
  const ms = await time(() => client.call("VmService", "CreateVm", { definitions }, LIMITS), count);
  await time(async () => {
    for (const { name } of definitions) await client.call("VmService", "DeleteVm", { vm: name, now: true }, LIMITS);
  }, 0);
  return ms;
}

async function deployService(): Promise<number> {
  const definition = { name: "farm", roles: [{ name: "web", vm, count }] };
  const ms = await time(() => client.call("ServiceService", "ApplyService", { definition }, LIMITS), count);
  await time(() => client.call("ServiceService", "DeleteService", { service: "farm", now: true }, LIMITS), 0);
  return ms;
}

/** @param running how many VMs must be running afterward */
async function time(request: () => Promise<unknown>, running: number): Promise<number> {
  const fromMs = performance.now();
  await request();
  while ((await client.call("TaskService", "ListTasks", { states: ["open"], pageSize: 1 }, LIMITS)).tasks.length > 0) {
    if (performance.now() - fromMs > LIMITS.timeoutMs) throw new Error("the tasks did not finish in time");
    await setTimeout(20);
  }
  const ms = performance.now() - fromMs;
  const { vms } = await client.call("VmService", "ListVms", { pageSize: count }, LIMITS);
  if (vms.filter(({ state }) => state === "running").length !== running) throw new Error(`expected ${running} running VMs`);
  return ms;
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >> 1] ?? NaN;
}
