/** In a real browser, a bulk action covers the rows that are shown, and reports what it did. */
import "../support/real/private-network.ts";
import t from "tap";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { navigate, saveScreenshots, serveSite, submitForm } from "../support/web/browser.ts";
import { createMust, createShell } from "../support/web/shell.ts";

t.setTimeout(240_000);
const cluster = await autoCluster(3, 8 * 1024);
const { state } = cluster.store;
await cluster.create({ db1: 128, db2: 128, db3: 128, job1: 128, job2: 128 });
const shell = await createShell(t, cluster);
const web = await serveSite(t, cluster);
const { page } = await web.open();
const bar = page.locator(".float");
const listVms = (power: string): string[] =>
  [...state.vms.values()].flatMap(({ definition, desired }) => (desired.power === power ? definition.name : [])).toSorted();

t.test("Select all adds the shown rows, and an action leaves out those that the filter hides", async (t) => {
  await navigate(page, "/vms?q=db");
  await page.getByLabel("Select all").check();
  await navigate(page, "/nodes");
  await navigate(page, "/vms?q=job");
  await page.getByLabel("Select all").check();
  await navigate(page, "/vms");
  t.match(await bar.innerText(), /^5 selected\s+Start/);
  await navigate(page, "/vms?q=job2");
  t.match(await bar.innerText(), /^1 selected\s+4 more hidden by the filter/);
  await bar.getByRole("button", { name: "Stop" }).click();
  await page.waitForSelector("dialog [role=status]:has-text('This would stop 1 VM')");
  await submitForm(page);
  await bar.getByText("Stopping job2.").waitFor();
  t.same(listVms("off"), ["job2"]);
  await cluster.settle();
});

t.test("Start asks first", async (t) => {
  await page.waitForSelector("tbody .st:text-is('stopped')");
  await page.getByLabel("Select all").check();
  await bar.getByRole("button", { name: "Start", exact: true }).click();
  await page.waitForSelector("dialog [role=status]:has-text('This would start 1 VM')");
  t.same(listVms("off"), ["job2"]);
  await submitForm(page);
  await bar.getByText("Starting job2.").waitFor();
  t.same(listVms("off"), []);
  await cluster.settle();
});

t.test("a migration counts only the VMs that move", async (t) => {
  const target = state.nodes.get(state.nodeIdByName.get("n1")!)!;
  const { moving = [], staying = [] } = Object.groupBy(state.vms.values(), ({ claim }) =>
    claim!.nodeId === target.id ? "staying" : "moving",
  );
  t.same([moving.length, staying.length], [3, 2]);
  const join = (vms: typeof moving): string =>
    vms
      .map(({ definition }) => definition.name)
      .toSorted()
      .join("(, | and )");
  await navigate(page, "/vms");
  await page.getByLabel("Select all").check();
  await bar.getByRole("button", { name: "Migrate" }).click();
  await submitForm(page, { node: "n1" });
  await bar.getByText(/^Migrating/).waitFor();
  t.match(await bar.innerText(), new RegExp(`^Migrating ${join(moving)}\\. ${join(staying)} did not need to migrate`));
});

t.test("the refusals of an action get the focus, with their advice", async (t) => {
  await cluster.settle();
  await navigate(page, "/vms?q=job");
  await page.getByLabel("Select all").check();
  await bar.getByRole("button", { name: "Delete" }).click();
  await page.waitForSelector("dialog [role=status]:has-text('This would delete 2 VMs')");
  await shell("roost vm protect job1");
  await page.getByLabel(/^Type/).fill("delete");
  await submitForm(page);
  t.match(await page.innerText(".float [role=alert]:focus"), /^Could not delete job1\..*deletion protection.*turn it off/is);
});

t.test("a fraction of a CPU, and a date in another year, are shown as the CLI shows them", async (t) => {
  t.match(await shell("roost vm create half --cpus 0.5 --memory 128MiB --disk 1GiB"), { code: 0 });
  await navigate(page, "/vms?q=half");
  t.equal(await page.innerText("td.cpus"), "0.5");
  const { formatTime } = await import("../../src/ui/format/text.ts");
  const nextYear = new Date().getFullYear() + 1;
  t.equal(formatTime(new Date(nextYear, 0, 5, 11, 28).getTime()), `5 Jan ${nextYear} 11:28`);
});

t.test("the menu pauses and resumes VMs, moves their disks, and enrolls certificates where that is possible", async (t) => {
  const must = createMust(shell, cluster);
  const reportNodes = (): void => {
    for (const node of state.nodes.values().toArray()) {
      const pools = [...state.pools.keys()].map((poolId) => ({ ...node.info!.pools[0]!, poolId }));
      state.write({ table: "nodes", key: node.id, row: { ...node, info: { ...node.info!, pools, firmwares: ["uefi-secure"] } } });
    }
  };
  reportNodes();
  await must("roost vm create win1 --memory 128MiB --disk 1GiB --firmware uefi-secure");
  await must("roost vm create win2 --memory 128MiB --disk 1GiB");
  await must("roost pool create other --path /srv/other --shared");
  reportNodes();
  const act = async (from: string, button: string, result: string, values = {}): Promise<void> => {
    await navigate(page, "/vms?q=win");
    await page.locator(`tbody .st:text-is('${from}')`).nth(1).waitFor();
    await page.getByLabel("Select all").check();
    await bar.getByRole("button", { name: "More" }).click();
    await saveScreenshots(page, "bulk-menu");
    await bar.getByRole("button", { name: button, exact: true }).click();
    await submitForm(page, values);
    await bar.getByText(result).waitFor();
    await cluster.settle();
  };
  await act("running", "Pause", "Pausing win1 and win2.");
  await act("paused", "Resume", "Resuming win1 and win2.");
  await must("roost vm stop win1 win2 --yes");
  await act("stopped", "Enroll certificates 1", "Enrolling certificates in win1.");
  await act("stopped", "Move disks", "Moving the disks of win1 and win2.", { pool: "other" });
  const listVmsWith = (action: string): string[] =>
    [...state.tasks.values()].flatMap((task) => (task.action === action ? task.object.name : []));
  t.same(listVmsWith("enroll-certificates"), ["win1"]);
  t.same(listVmsWith("move-disks").toSorted(), ["win1", "win2"]);
});
