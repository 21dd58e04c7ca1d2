/** CPU time of `roost vm list` over `roost version`, with dist/roost (or the binaries given as arguments). */
import { spawnSync } from "node:child_process";
import { writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import { Hosts } from "../support/real/loopback-hosts.ts";
import { installPackages } from "../support/real/packages.ts";

const RUNS = 31;
const VMS = 10;
const COMMANDS = ["version", "vm list"];
const given = process.argv.slice(2).map((path) => resolve(path));
const binaries = given.length > 0 ? given : [join(import.meta.dirname, "../../dist/roost")];

installPackages(["time"]);

/** User plus system time of all threads. */
function measureCpuMs(binary: string, command: string, dataDir: string): number {
  const env = { ...process.env, ROOST_DATA: dataDir };
  const { status, stderr, error } = spawnSync("/usr/bin/time", ["-f", "%U %S", binary, ...command.split(" ")], { encoding: "utf8", env });
  if (status !== 0) throw error ?? new Error(`roost ${command}: ${stderr}`);
  const [user = NaN, system = NaN] = (stderr.trim().split("\n").at(-1) ?? "").split(" ").map(Number);
  return (user + system) * 1_000;
}

const hosts = await Hosts.create();
try {
  const host = await hosts.add("n1", binaries.slice(0, 1));
  await host.up();
  const file = join(hosts.root, "vms.json");
  await writeFile(file, JSON.stringify(Array.from({ length: VMS }, (_, i) => ({ name: `vm${i}`, cpus: 1, memory: 64, nics: [] }))));
  await host.must("vm", "create", "-f", file, "--stopped");
  const results = binaries.map((binary) => ({ binary, samples: COMMANDS.map((): number[] => []) }));
  // Alternate, so that a change in the machine's load affects all cases equally.
  for (let run = 0; run < RUNS; run++)
    for (const { binary, samples } of results) COMMANDS.forEach((command, i) => samples[i]!.push(measureCpuMs(binary, command, host.data)));
  for (const { binary, samples } of results) {
    const [version = NaN, list = NaN] = samples.map((values) => Math.round(values.toSorted((a, b) => a - b)[RUNS >> 1]!));
    process.stdout.write(`${binary}: version ${version} ms, vm list ${list} ms, difference ${list - version} ms (medians of ${RUNS})\n`);
  }
} finally {
  await hosts.close();
}
