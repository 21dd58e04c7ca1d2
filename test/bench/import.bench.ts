/**
 * `roost vm import` of an OVA against `qemu-img convert` of its disk: time, disk space and the agent's memory.
 *
 *   npm run bench -- import [--data-mib 1024] [--size-gib 8] [--rounds 3]
 *
 * It runs dist/roost. The disk has this host's programs as data, and the page cache is warm. Both results are flushed, and roost's time includes
 * the CLI and the manifest's checksum.
 */
// @smoke --data-mib 8 --size-gib 1 --rounds 1
import "../support/real/private-network.ts";
import { execFile, spawn } from "node:child_process";
import { readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { join } from "node:path";
import { parseArgs, promisify } from "node:util";
import { waitFor } from "../../scripts/lab/lab.ts";
import { formatBytes } from "../../src/base/units.ts";
import { writeOva } from "../support/real/foreign-vms.ts";

const { values: options } = parseArgs({
  options: {
    "data-mib": { type: "string", default: "1024" },
    "size-gib": { type: "string", default: "8" },
    rounds: { type: "string", default: "3" },
  },
});
const ROOST = join(import.meta.dirname, "../../dist/roost");
// Not /tmp, which may be in memory.
const dir = await mkdtemp("/var/tmp/roost-bench-");
const data = join(dir, "n1");
const pool = join(dir, "n1/disks");
const env = { ...process.env, ROOST_ETC: join(dir, "etc"), ROOST_SOCKET: join(data, "roost.sock") };
const sh = async (script: string): Promise<string> => (await promisify(execFile)("sh", ["-ec", script], { cwd: dir, env })).stdout;
const print = (line: string): void => void process.stdout.write(`${line}\n`);
const median = (values: number[]): number => values.toSorted((a, b) => a - b)[values.length >> 1]!;

const flags = `--data ${data} --name n1 --listen 127.0.0.1:7710 --driver simulated --guardian none --foreground`;
const agent = spawn(ROOST, ["up", ...flags.split(" ")], { stdio: "ignore", env });
const readMemoryMib = (field: string): number =>
  Number(new RegExp(`${field}:\\s*(\\d+)`).exec(readFileSync(`/proc/${agent.pid}/status`, "latin1"))![1]) / 1_024;

/** Includes scratch files and uploads. */
function measurePoolBytes(): number {
  const inodes = readdirSync(pool).flatMap((name) => statSync(join(pool, name), { throwIfNoEntry: false }) ?? []);
  return [...new Map(inodes.map(({ ino, blocks }) => [ino, blocks * 512])).values()].reduce((sum, bytes) => sum + bytes, 0);
}

async function measureSeconds(script: string): Promise<number> {
  await sh("sync --file-system .");
  const startMs = performance.now();
  await sh(script);
  return (performance.now() - startMs) / 1_000;
}

try {
  await sh(`tar -cf - /usr/bin /usr/lib /usr/share 2>/dev/null | head -c ${options["data-mib"]}M > disk.raw
    truncate -s ${options["size-gib"]}G disk.raw
    qemu-img convert -f raw -O vmdk -o subformat=streamOptimized disk.raw disk.vmdk`);
  const disks = [{ file: "disk.vmdk", bytes: statSync(join(dir, "disk.raw")).size }];
  print(`an OVA of ${formatBytes(statSync(await writeOva(dir, "vm", [{ name: "vm", disks }], ["disk.vmdk"])).size)}`);
  await waitFor("the pool", async () => /default.*GiB/.test(await sh(`${ROOST} pool list`).catch(() => "")), 120_000, { everyMs: 1_000 });
  const idleMib = readMemoryMib("VmRSS");
  writeFileSync(`/proc/${agent.pid}/clear_refs`, "5"); // resets VmHWM

  const ratios: number[] = [];
  let extraBytes = 0;
  for (let round = 0; round < Number(options.rounds); round++) {
    const plain = await measureSeconds("qemu-img convert -t writeback -f vmdk -O qcow2 disk.vmdk copy.qcow2");
    let peakBytes = 0;
    const sampler = setInterval(() => (peakBytes = Math.max(peakBytes, measurePoolBytes())), 50);
    const ours = await measureSeconds(`${ROOST} vm import vm.ova --wait`).finally(() => clearInterval(sampler));
    extraBytes = Math.max(extraBytes, peakBytes - measurePoolBytes());
    ratios.push(ours / plain);
    print(`qemu-img convert ${plain.toFixed(2)} s, roost vm import ${ours.toFixed(2)} s`);
    await sh(`qemu-img compare -f qcow2 -F raw ${pool}/*.qcow2 disk.raw; rm copy.qcow2; ${ROOST} vm delete vm --now --yes --wait`);
  }
  print(`=> time: ${median(ratios).toFixed(2)} × qemu-img convert (goal: 1.2)`);
  print(`=> temporary disk space: ${formatBytes(extraBytes)} (goal: no copy of the archive)`);
  print(`=> the agent's memory: idle + ${(readMemoryMib("VmHWM") - idleMib).toFixed(0)} MiB (goal: 150)`);
} finally {
  agent.kill("SIGKILL");
  process.kill(Number.parseInt(readFileSync(join(data, "run/keeper.pid"), "utf8"), 10), "SIGKILL");
  await rm(dir, { recursive: true, force: true, maxRetries: 5 });
}
