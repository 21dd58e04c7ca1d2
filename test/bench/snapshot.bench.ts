/**
 * Snapshots and clones with reflinks: the guest's pause (goal: at most 100 ms), and the time for 50 clones (goal: at most 5 s). CLONES.
 *
 * `npm run bench -- snapshot [CLONES]`, as root. One lab node, with a pool on an XFS loop device and a disk that holds 256 MiB.
 */
// @smoke 2
import { loadavg } from "node:os";
import { join } from "node:path";
import { bootSector } from "../../scripts/guest/boot-sector.ts";
import { roostCommand } from "../../scripts/lab/agent.ts";
import { parseDuration } from "../../src/base/units.ts";
import { clusterForTest } from "../support/real/e2e.ts";

const clones = Number(process.argv[2] ?? 50);
const SNAPSHOTS = 5;
const LIMIT = { timeoutMs: 600_000 };

const ends: (() => Promise<void>)[] = [];
try {
  await main();
} finally {
  for (const end of ends) await end();
}

async function main(): Promise<void> {
  const test = { teardown: (end: () => Promise<void>) => void ends.push(end), comment: console.log, ok: () => {}, passing: () => true };
  const cluster = await clusterForTest(test, "snapshot-bench", 1);
  await cluster.sampler.stop();
  const node = cluster.node(1);
  const roost = (line: string, input = ""): Promise<string> => cluster.must(line.split(" "), { ...LIMIT, input });
  /** Runs a script on the node. */
  const timeMs = async (script: string): Promise<{ startMs: number; tookMs: number }> => {
    const times = await node.must(["bash", "-ec", `date +%s%3N; { ${script}; } >/dev/null; date +%s%3N`], LIMIT);
    const [startMs = 0, endMs = 0] = times.trim().split("\n").map(Number);
    return { startMs, tookMs: endMs - startMs };
  };
  const dir = join(cluster.lab.base, "xfs");
  const sector = Buffer.from(bootSector("web")).toString("base64");
  await timeMs(`mkdir ${dir}; truncate -s 4G ${dir}.img; mkfs.xfs -q ${dir}.img; mount -o loop ${dir}.img ${dir}`);
  await timeMs(`{ echo ${sector} | base64 -d; cat /dev/zero | head -c 1M; head -c 256M /dev/urandom; } > ${dir}/web.raw; sync`);
  await roost(`pool create xfs --path ${dir}`);
  await roost("vm create -f - --wait", "name: web\ncpus: 1\nmemory: 16MiB\nnics: []\ndisks: [{pool: xfs, source: xfs/web.raw, bus: ide}]");
  await cluster.waitForMarks(node, "web");

  const pausesMs: number[] = [];
  for (let i = 0; i < SNAPSHOTS; i++) {
    const { taskId } = await cluster.json<{ taskId: string }>(["snapshot", "create", "web", `s${i}`, "--wait"]);
    const [, pause = ""] = /in a pause of ([^"]+)"/.exec(await roost(`task show ${taskId} -o json`)) ?? [];
    const parsed = parseDuration(pause);
    if (!parsed.ok) throw new Error(`task ${taskId} did not use a reflink`);
    pausesMs.push(parsed.value);
  }
  await roost("vm stop web --force --wait");
  await roost("template create web --from-vm web --wait");

  const create = `${roostCommand().join(" ")} vm create --count ${clones} --wait --timeout 10m`;
  const bare = await timeMs(`for i in $(seq ${clones}); do cp --reflink=always ${dir}/web.raw ${dir}/bare$i; sync ${dir}/bare$i; done`);
  const copied = await timeMs(`${create} copy --from-snapshot web/s0 --stopped`);
  const started = await timeMs(`${create} new --template web`);
  const names = Array.from({ length: clones }, (_, i) => `new-${i + 1}`);
  const vms = [await cluster.json<{ history: { state: string; atMs: number }[] }>(["vm", "show", ...names])].flat();
  const lastDiskMs = Math.max(...vms.map(({ history }) => history.find(({ state }) => state === "boot")?.atMs ?? NaN)) - started.startMs;

  const print = (what: string, value: string): void => console.log(what.padEnd(48) + value);
  pausesMs.sort((a, b) => a - b);
  console.log(`load ${loadavg()[0]?.toFixed(1)}`);
  print("guest pause: median (least-most)", `${pausesMs[SNAPSHOTS >> 1]} ms (${pausesMs[0]}-${pausesMs.at(-1)})`);
  print(`${clones} times cp --reflink and sync`, `${bare.tookMs} ms`);
  print(`${clones} clones of a snapshot`, `${copied.tookMs} ms`);
  print(`${clones} VMs from a template: all disks cloned`, `${lastDiskMs} ms`);
  print(`${clones} VMs from a template: all running`, `${started.tookMs} ms`);
}
