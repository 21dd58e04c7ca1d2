/** In a real browser, whatever starts a task shows how it ends. */
import "../support/real/private-network.ts";
import t from "tap";
import { systemClock } from "../../src/base/clock.ts";
import { createScheduleController } from "../../src/controllers/schedule/controller.ts";
import type { Task } from "../../src/model/task/task.ts";
import { reconcileAll } from "../support/cluster/controllers.ts";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { storeBackup } from "../support/fakes/stored-backups.ts";
import { dismissTasks, findA11yProblems, navigate, saveScreenshots, serveSite, submitForm } from "../support/web/browser.ts";
import { type Case, openForm } from "../support/web/form-case.ts";
import { createMust, createShell } from "../support/web/shell.ts";

t.setTimeout(300_000);
const cluster = await autoCluster(2, 8 * 1024);
const { store, server, jobErrors } = cluster;
const { state } = store;
const shell = await createShell(t, cluster);
const web = await serveSite(t, cluster);

const must = createMust(shell, cluster);

for (const name of ["db", "web1", "web2"]) await must(`roost vm create ${name} --memory 128MiB --disk 1GiB`);
await must("roost snapshot create db clean");
const manifest = storeBackup(state, state.vms.get(state.vmIdByName.get("db")!)!, { id: "c0c0c0c0c0c0", atMs: store.nowMs });
server.subsystems.backupStores.readManifest = async () => manifest;

const { page } = await web.open({ width: 1280, dark: false });
const panel = page.getByRole("complementary", { name: "Your tasks" });
const RECOVERY = "/vms/db?tab=recovery";
const BROKEN = { code: "precondition", message: "the chunks directory is not writable", hint: "check the store's mount" };

const open = (at: string, button: string, more: Partial<Case> = {}) => openForm(page, { at, press: [button], would: null, ...more });
const readAlert = (title: string): Promise<string> => panel.getByRole("alert").filter({ hasText: title }).innerText();
const getNewestTask = (): Task => [...state.tasks.values()].toSorted((a, b) => b.number - a.number)[0]!;

t.afterEach(async () => {
  jobErrors.clear();
  await page.unrouteAll();
  await cluster.settle();
  await dismissTasks(page);
});

t.test("a failed restore shows its reason and hint until it is dismissed, on any page and after a reload", async (t) => {
  jobErrors.set("restore db", BROKEN);
  await open(RECOVERY, "Restore*");
  await submitForm(page);
  await panel.getByText("Restoring db").waitFor();
  await saveScreenshots(page, "progress");
  await cluster.settle();
  t.match(await readAlert("Failed to restore db"), /the chunks directory is not writable[^]*Check the store's mount/);
  t.same(await findA11yProblems(page), []);
  await saveScreenshots(page, "failure");
  await navigate(page, "/nodes");
  await page.reload();
  t.match(await readAlert("Failed to restore db"), "not writable");
  await panel.getByRole("button", { name: "Dismiss" }).click();
  t.equal(await panel.innerText(), "");
});

t.test("a backup that has failed before the response arrives", async (t) => {
  jobErrors.set("backup db", BROKEN);
  await page.route("**/v1/vms/db/backups", async (route) => {
    const response = await route.fetch();
    await cluster.settle();
    await route.fulfill({ response });
  });
  await open(RECOVERY, "Create backup");
  await submitForm(page);
  t.match(await readAlert("Failed to back up db"), "not writable");
});

t.test("a rollback that fails after it was hidden and its page was left, and one that succeeds", async (t) => {
  jobErrors.set("rollback db", BROKEN);
  await open(RECOVERY, "Roll back to clean");
  await submitForm(page);
  await panel.getByRole("button", { name: "Hide" }).click();
  await navigate(page, "/vms");
  await cluster.settle();
  t.match(await readAlert("Failed to roll back db"), "not writable");
  jobErrors.clear();
  await open(RECOVERY, "Roll back to clean");
  await submitForm(page);
  await cluster.settle();
  await panel.getByText("Rolled back db").waitFor();
  t.equal(await panel.getByRole("alert").count(), 1, "the failure stays");
});

t.test("a bulk action is one task, which names the VMs that have failed", async (t) => {
  jobErrors.set("snapshot web2", BROKEN);
  await open("/vms?q=web", "Snapshot", { selectsAll: true });
  await submitForm(page, { name: "both" });
  await panel.getByText("Running snapshot on 2 VMs").waitFor();
  await cluster.settle();
  t.match(await readAlert("Failed to run snapshot on 2 VMs"), /1 of 2 VMs.*web2.*not writable/s);
  await saveScreenshots(page, "bulk");
});

t.test("a task that someone else cancels", async (t) => {
  await open(RECOVERY, "Create backup");
  await submitForm(page);
  await must(`roost task cancel ${getNewestTask().id}`);
  t.match(await readAlert("Backing up db (cancelled)"), "Cancelled by");
});

t.test("a task that fails while the connection is lost", async (t) => {
  jobErrors.set("backup db", BROKEN);
  await page.route("**/v1/tasks/*", (route) => route.abort());
  await open(RECOVERY, "Create backup");
  await submitForm(page);
  await cluster.settle();
  await panel.getByText("Cannot get the latest status").waitFor();
  await page.unrouteAll();
  t.match(await readAlert("Failed to back up db"), "not writable");
});

t.test("a request that is refused after its dialog was closed", async (t) => {
  const closed = Promise.withResolvers<void>();
  await page.route("**/v1/vms/db/backups", async (route) => {
    await closed.promise;
    await route.fulfill({ status: 409, json: { detail: "the store is full" } });
  });
  await open(RECOVERY, "Create backup");
  await page.click("dialog button.main");
  await page.click("dialog button:text-is('Cancel')");
  await page.waitForSelector("#form-title", { state: "detached" });
  closed.resolve();
  t.match(await readAlert("Back up db"), "The store is full");
});

t.test("a failure is repeated in a dialog that covers the panel", async (t) => {
  jobErrors.set("backup db", BROKEN);
  await open(RECOVERY, "Create backup");
  await submitForm(page);
  await open("/vms/web1", "Edit details");
  const before = await page.locator("#form-name").boundingBox();
  await cluster.settle();
  await page.locator(".task-panel [role=alert]").waitFor();
  t.match(await page.locator("dialog[open] [role=alert]").allInnerTexts(), [/^Failed to back up db/]);
  t.same(await page.locator("#form-name").boundingBox(), before, "the fields do not move");
  t.same(await findA11yProblems(page), []);
  await saveScreenshots(page, "dialog");
  await page.keyboard.press("Escape");
  t.match(await readAlert("Failed to back up db"), "not writable");
});

t.test("a button without a dialog", async (t) => {
  jobErrors.set("pause web1", { ...BROKEN, message: "the monitor does not respond" });
  await navigate(page, "/vms/web1");
  await page.getByRole("button", { name: "More" }).click();
  await page.getByRole("button", { name: "Pause" }).click();
  await panel.getByText("Pausing web1").waitFor();
  await cluster.settle();
  t.match(await readAlert("Failed to pause web1"), "the monitor does not respond");
});

t.test("a live restore whose data cannot be fetched after the VM has started", async (t) => {
  jobErrors.set("finish-restore db-restored", BROKEN);
  await open("/backups", "Start a copy of backup c0c0c0c0c0c0");
  await submitForm(page, { power: "live" });
  // The first round restores the VM, and the second starts it.
  for (let round = 0; round < 2; round++) await cluster.settle();
  t.match(await readAlert("Failed to finish restoring db-restored"), "not writable");
});

t.test("a backup of a schedule that is run by hand", async (t) => {
  jobErrors.set("backup web1", BROKEN);
  await must("roost backup schedule create nightly --store nas --cron '0 2 * * *' --vms web1");
  await open("/backup-schedules", "Run nightly now");
  await submitForm(page);
  await reconcileAll(createScheduleController(store, { clock: systemClock, newId: server.newId }), store.term);
  await cluster.settle();
  t.match(await readAlert("Run of nightly"), /web1: [^]*not writable/);
  await saveScreenshots(page, "run");
});

t.test("a run that the cluster no longer keeps does not stay in progress", async (t) => {
  await page.route("**/v1/backup-schedules/*/runs*", (route) => route.fulfill({ json: { runs: [] } }));
  await open("/backup-schedules", "Run nightly now");
  await submitForm(page);
  t.match(await readAlert("The result of the run of nightly is unknown"), "no longer");
});

t.test("a task that waits for a slot is counted as queued", async (t) => {
  await page.route("**/v1/tasks/*", async (route) => {
    const { task } = (await (await route.fetch()).json()) as { task: { objectName: string } };
    const waits = [{ kind: task.objectName === "web2" ? "slot" : "worker", text: "" }];
    await route.fulfill({ json: { task: { ...task, waits } } });
  });
  for (const vm of ["web1", "web2"]) {
    await open(`/vms/${vm}?tab=recovery`, "Create backup");
    await submitForm(page);
  }
  await t.resolves(panel.getByText("1 in progress, 1 queued").waitFor());
  await page.unrouteAll({ behavior: "wait" });
});

t.test("a download that cannot start says so", async (t) => {
  await navigate(page, "/vms/web1");
  await page.route("**/v1/session/tickets", (route) => route.abort());
  await page.evaluate(`document.body.appendChild(Object.assign(document.createElement("a"), { href: "/v1/vms/web1/ova" })).click()`);
  t.match(await readAlert("Could not start the download."), /respond|reach/);
});
