/** Time of `tofu plan` over 200 simulated VMs (or the number given as the argument). The goal is 5 s. */
// @smoke 5
import { opentofuMissing, Workspace } from "../support/real/opentofu.ts";
import "../support/real/private-network.ts";
import { Hosts } from "../support/real/loopback-hosts.ts";

const VMS = Number(process.argv[2] ?? 200);
const RUNS = 3;

const toConfig = (tier: string): string => `
  resource "roost_network" "app" {
    name   = "app"
    subnet = "10.80.0.0/20"
  }
  resource "roost_vm" "app" {
    count  = ${VMS}
    name   = "app\${count.index}"
    cpus   = 0.05
    memory = "16MiB"
    labels = { tier = "${tier}" }
    disks  = [{ size = "1MiB" }]
    nics   = [{ network = roost_network.app.name }]
  }`;

async function measure(what: string, runs: number, run: () => Promise<unknown>): Promise<void> {
  const seconds: number[] = [];
  for (let i = 0; i < runs; i++) {
    const startMs = performance.now();
    await run();
    seconds.push((performance.now() - startMs) / 1_000);
  }
  process.stdout.write(`${VMS} VMs, ${what}: ${seconds.toSorted((a, b) => a - b)[runs >> 1]!.toFixed(1)} s\n`);
}

if (opentofuMissing) {
  console.log(`ok 1 - tofu plan # SKIP ${opentofuMissing}`);
  process.exit(0);
}
const hosts = await Hosts.create();
try {
  const host = await hosts.add("n1");
  await host.up();
  const space = await Workspace.create(host, "bench");
  await space.write(toConfig("one"));
  await measure("plan to create them", 1, () => space.must("plan"));
  await measure("apply", 1, () => space.apply());
  // It exits with 2 if the plan is not empty.
  await measure(`plan without changes (median of ${RUNS})`, RUNS, () => space.must("plan", "-detailed-exitcode"));
  await space.write(toConfig("two"));
  await measure("plan to update them all", 1, () => space.must("plan"));
} finally {
  await hosts.close();
}
