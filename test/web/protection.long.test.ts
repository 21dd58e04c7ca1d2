/** The buttons of the Protection page close their gaps, in a real browser. */
// @area web
// @lane shared
import "../support/real/private-network.ts";
import t from "tap";
import { diskIn } from "../state/log.ts";
import { testCluster } from "../support/api/cluster.ts";
import { reportHealthyNodes, startBackups } from "../support/cluster/backups.ts";
import { serveSite, submitForm } from "../support/web/browser.ts";
import { toCopyId } from "../../src/model/backup/backup.ts";
import type { Locator } from "playwright-core";
import { createPool } from "../support/cluster/commands.ts";

t.setTimeout(240_000);
const cluster = await testCluster(3);
const { store, server } = cluster;
store.nowMs = Date.now();
for (const [key, node] of store.state.nodes) store.state.write({ table: "nodes", key, row: { ...node, role: "voter" } });
const { ask, createVm, contents, lead, fakeAllJobs } = await startBackups(t, cluster);
server.subsystems.backupStores.readManifest = async (id) => contents.manifests.get(id)!;
reportHealthyNodes(cluster);
for (const name of ["app", "db", "web"]) await createVm(name);
await createVm("old", { disks: [{ ...diskIn("default"), source: "default/old.raw", clone: false, sizeBytes: null }] });
const site = await serveSite(t, cluster);
const { page } = await site.open();
await page.goto(`${site.origin}/protection`);

const cell = (vm: string, heading: string): Locator => page.locator(`tr:has(a:text-is("${vm}")) [data-heading="${heading}"]`);

/** Waits until the button is no longer needed. */
async function press(gap: Locator, name: string, values: Record<string, string> = {}): Promise<void> {
  const button = gap.getByRole("button", { name });
  await button.click();
  await page.locator("dialog button.main").waitFor();
  await submitForm(page, values);
  await lead();
  await button.waitFor({ state: "detached" });
}

await t.test("backups", async (t) => {
  await press(cell("app", "Last backup"), "Add a store", { name: "nas", path: "/mnt/nas" });
  await press(cell("app", "Last backup"), "Schedule all VMs", { "ask-applies-to": "Some VMs", name: "nightly", vms: "app" });
  // The second button is then from before the first change.
  const stale = await page.evaluate<string>(
    'fetch("/v1/protection", { headers: { "roost-session-key": localStorage["roost-session-key"] } }).then((response) => response.text())',
  );
  await page.route("**/v1/protection*", (route) => route.fulfill({ contentType: "application/json", body: stale }));
  for (const vm of ["db", "web"]) {
    await cell(vm, "Last backup").getByRole("button", { name: "Add to nightly" }).click();
    await submitForm(page);
  }
  await page.unrouteAll();
  t.equal([...store.state.backupSchedules.values()][0]?.vmIds.length, 3);
  for (const vm of ["db", "web"]) await press(cell(vm, "Last backup"), "Back up");
  t.match(await cell("web", "Last backup").innerText(), /ago$/);
});

await t.test("a second copy", async (t) => {
  // The store in memory has no data to copy, so the job must find its copy there.
  for (const [id, manifest] of new Map(contents.manifests)) contents.manifests.set(toCopyId(id, { markerId: "memory" }), manifest);
  const gap = cell("web", "Second copy");
  await press(gap, "Add a store", { name: "far", path: "/mnt/far" });
  await press(gap, "Schedule copies");
  await press(gap, "Copy backup");
  t.match(await gap.innerText(), /ago$/);
});

await t.test("a restore test", async (t) => {
  fakeAllJobs();
  await press(cell("web", "Restore booted"), "Test a restore");
  t.match(await cell("web", "Restore booted").innerText(), /ago$/);
});

await t.test("disks and failover", async (t) => {
  const gap = cell("old", "Survives its node");
  await ask(createPool({ id: "vms", name: "vms", path: "/mnt/vms", shared: true }));
  await press(gap, "Take over a disk");
  t.match(await gap.innerText(), "not yet activated HA", "only what a real agent does is left");
});
