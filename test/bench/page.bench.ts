/** The web page in Chromium over a large cluster in memory: `page [NODES] [VMS] [FOLDER for pictures]`, 1,000 and 10,000 by default. */
import "../support/own-network.ts";
import { loadavg } from "node:os";
import { join } from "node:path";
import { definition } from "../state/log.ts";
import { site } from "../support/browser.ts";
import { livingCluster } from "../support/living.ts";

const [nodes = "1000", count = "10000", pictures] = process.argv.slice(2);
const BATCH = 500;
const ROUNDS = 3;

const cluster = await livingCluster(Number(nodes), 16_384);
const vms = Array.from({ length: Number(count) }, (_, i) => ({
  id: cluster.server.newId(),
  definition: definition(`vm${i}`),
  hold: false,
  nodeId: null,
  power: "on" as const,
}));
for (let i = 0; i < vms.length; i += BATCH) {
  await cluster.store.propose({ type: "vm.create", vms: vms.slice(i, i + BATCH) }, { actor: "bench" });
  await cluster.live();
}
const ends: (() => unknown)[] = [];
const web = await site({ teardown: (end) => void ends.push(end) }, cluster);
const { page } = await web.open();

async function measure(what: string, work: (round: number) => Promise<unknown>): Promise<void> {
  const timesMs: number[] = [];
  for (let round = 0; round < ROUNDS; round++) {
    const beganMs = performance.now();
    await work(round);
    timesMs.push(Math.round(performance.now() - beganMs));
  }
  console.log(`${what.padEnd(10)} ${timesMs.join(" ")} ms, load ${loadavg()[0]!.toFixed(1)}`);
  if (pictures !== undefined) await page.screenshot({ path: join(pictures, `${what}.png`) });
}

async function open(path: string, shown: string): Promise<void> {
  await page.goto(web.origin + path);
  await page.waitForSelector(shown);
}

await measure("overview", () => open("/", "h1:has-text('VMs')"));
await measure("nodes", () => open("/nodes", "tbody a"));
await measure("vms", () => open("/vms", "tbody a"));
await measure("filter", async (round) => {
  const name = `vm${vms.length - 1 - round}`;
  await page.fill("input[type=search].filter", name);
  await page.waitForSelector(`a:text-is('${name}')`);
});
for (const end of ends) await end();
process.exit(0);
