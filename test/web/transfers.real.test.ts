/** In a real browser, uploads and copies to and from a guest continue in the task panel, where they can be cancelled. */
import "../support/real/private-network.ts";
import { readdirSync, readFileSync } from "node:fs";
import type { Route } from "playwright-core";
import t from "tap";
import { GuestManager } from "../../src/agent/guest-agents/guests.ts";
import { systemClock } from "../../src/base/clock.ts";
import { exhausted } from "../../src/base/errors.ts";
import { silentLogger } from "../../src/base/log.ts";
import type { AgentCommand, GuestAgents } from "../../src/hypervisor/guest-agents.ts";
import { acceptUploads } from "../support/api/uploads.ts";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { GuestPrograms } from "../support/fakes/guest-programs.ts";
import {
  codeBlocks,
  dismissTasks,
  fillForm,
  findA11yProblems,
  navigate,
  saveScreenshots,
  serveSite,
  submitForm,
} from "../support/web/browser.ts";
import { openForm } from "../support/web/form-case.ts";
import { createShell } from "../support/web/shell.ts";

t.setTimeout(300_000);
const cluster = await autoCluster(1, 8 * 1024);
const { store, server } = cluster;
await cluster.create({ db: 128 });
const directory = t.testdir();
const node = await acceptUploads(cluster, directory);
const row = store.state.nodes.get(server.nodeId)!;
store.state.write({ table: "nodes", key: row.id, row: { ...row, info: { ...row.info!, driver: "libvirt" } } });
const guest = new GuestPrograms();
const agents = { run: async (_ref: unknown, command: AgentCommand) => guest.answer(command), isQuiesced: async () => false };
server.subsystems.guests = new GuestManager(row.id, {
  agents: agents as Partial<GuestAgents> as GuestAgents,
  view: () => store.view(),
  propose: (): never => t.fail("nothing is proposed") as never,
  clock: systemClock,
  log: silentLogger,
});
const shell = await createShell(t, cluster);
const web = await serveSite(t, cluster);
const { page } = await web.open();
const panel = page.getByRole("complementary", { name: "Your tasks" });
const listPartialFiles = (): string[] => readdirSync(directory).filter((name) => name.startsWith(".roost-upload"));
const open = (button: string) => openForm(page, { at: "/vms/db", press: ["More", button], would: null });

/** Makes the file in the page, which is faster than sending it there. */
async function drop(files: Record<string, number>): Promise<void> {
  await page.waitForSelector(".drop");
  await page.evaluate(`{
    const dataTransfer = new DataTransfer();
    for (const [name, bytes] of Object.entries(${JSON.stringify(files)})) dataTransfer.items.add(new File(["a".repeat(bytes)], name));
    document.querySelector(".drop").dispatchEvent(new DragEvent("drop", { dataTransfer, bubbles: true, cancelable: true }));
  }`);
}

/** Lets some chunks pass, and returns the next one, which waits. */
async function holdChunk(pattern: string, passing: number): Promise<{ held: Promise<Route> }> {
  const { promise, resolve } = Promise.withResolvers<Route>();
  let count = 0;
  await page.route(pattern, (route) =>
    /^(PATCH|PUT)$/.test(route.request().method()) && count++ === passing ? resolve(route) : route.continue(),
  );
  return { held: promise };
}

async function startImageUpload(name: string): Promise<Route> {
  const { held } = await holdChunk("**/v1/image-uploads/*", 1);
  await navigate(page, "/images");
  await drop({ [`${name}.img`]: 5 * 2 ** 20 });
  await page.click(`button:text-is('Import ${name}')`);
  return await held;
}

t.afterEach(async () => {
  node.after = () => {};
  await page.unrouteAll();
  await dismissTasks(page);
  // A form keeps what was typed for as long as its page is open.
  await navigate(page, "/vms");
});

t.test("an upload is shown on any page, says when it is cut off, and its cancellation deletes the partial file", async (t) => {
  const chunk = await startImageUpload("unwanted");
  t.ok(await page.isDisabled("#name"), "the form cannot be changed without effect");
  await page.click("a[href='/volumes']");
  await panel.getByText("4 MiB of 5 MiB").waitFor();
  t.same(await findA11yProblems(page), []);
  await saveScreenshots(page, "upload");
  await page.route("**/v1/image-uploads/*", (route) => (route.request().method() === "DELETE" ? route.continue() : route.abort()));
  await chunk.abort();
  await panel.getByText("4 MiB of 5 MiB, waiting for the connection", { exact: true }).waitFor();
  t.equal(listPartialFiles().length, 1);
  await panel.getByRole("button", { name: "Cancel" }).click();
  await panel.getByText("Uploading unwanted.img was cancelled.").waitFor();
  t.same(listPartialFiles(), []);
  t.equal(await page.getByRole("alert").count(), 0);
});

t.test("an import sends only what it shows, and its cancellation deletes all its files", async (t) => {
  const sent: { networks: object }[] = [];
  await page.route("**/v1/vms/import", async (route) => {
    const body = route.request().postDataJSON() as { networks: object; files: { name: string }[] };
    sent.push(body);
    const lost = [{ subject: "MAC", detail: "to change it, pass `--new-identity`" }];
    const plan = {
      originalName: "old",
      originalNetworks: [body.files[0]!.name],
      configurations: [],
      blockers: [],
      lost,
      changed: [],
      kept: [],
    };
    await route.fulfill({ json: { plans: [plan], warnings: [] } });
  });
  await navigate(page, "/import");
  await drop({ "first.ovf": 1 });
  await page.selectOption("#network-0", "none");
  await page.waitForSelector("text=This one is outdated");
  await drop({ "a.img": 10, "second.ovf": 10, "notes.vmsd": 0 });
  await page.getByLabel('Network for "second.ovf"').waitFor();
  t.same(Object.keys(sent.at(-1)!.networks), []);
  t.match(await page.innerText(".drop"), "second.ovf (10 B), a.img (10 B), notes.vmsd (empty, left out)");
  t.match(await page.innerText("section[aria-label='Dry run']"), /set .?Generate new MAC addresses/);
  await saveScreenshots(page, "import");
  const { held } = await holdChunk("**/v1/image-uploads/*", 1);
  await page.click("button.main");
  await held;
  t.equal(listPartialFiles().length, 1);
  await panel.getByRole("button", { name: "Cancel" }).click();
  await panel.getByText("was cancelled.").waitFor();
  t.same(listPartialFiles(), []);
});

t.test("an import is not blocked by a dry run that could not reach the node", async (t) => {
  await page.route("**/v1/vms/import", (route) => route.abort());
  await navigate(page, "/import");
  await page.fill("#url", "http://127.0.0.1/appliance.ova");
  await page.waitForSelector("text=The dry run failed.");
  t.ok(await page.isEnabled("button.main"));
  const refusal = { code: 3, message: "the appliance is damaged" };
  await page.route("**/v1/vms/import", (route) => route.fulfill({ status: 400, json: refusal }));
  await page.press("#url", "Enter");
  await t.resolves(page.waitForSelector("main [role=alert]:has-text('Could not import')", { timeout: 5_000 }), "its own result is shown");
});

t.test("an image's suggested name follows its source, and a typed name stays", async (t) => {
  await navigate(page, "/images");
  const expectName = async (name: string) => t.equal(await page.inputValue("#name"), name);
  await page.fill("#source", "debian-13");
  await expectName("debian-13");
  await page.fill("#source", "ubuntu-24.04");
  await expectName("ubuntu-24.04");
  await drop({ "disk.img": 1 });
  await expectName("disk");
  await page.fill("#source", "http://127.0.0.1/other.qcow2");
  await expectName("other");
  await page.fill("#name", "mine");
  await drop({ "disk.img": 1 });
  await expectName("mine");
});

t.test("an upload that fails after its page was left", async (t) => {
  const chunk = await startImageUpload("large");
  await page.click("a[href='/volumes']");
  node.after = () => {
    throw exhausted("injected", "the pool is full");
  };
  await chunk.continue();
  t.match(await panel.getByRole("alert").innerText(), /Could not import large.*pool is full/s);
});

t.test("a file is copied to a guest and back", async (t) => {
  const bytes = 2 ** 20 + 5;
  await open("Copy file to guest");
  await drop({ "a.txt": bytes });
  await fillForm(page, { path: "tmp" });
  await page.click("dialog button.main");
  await page.waitForSelector("#form-path-fault");
  await fillForm(page, { path: "/tmp/" });
  t.same(await findA11yProblems(page), []);
  t.same(await codeBlocks(page, "dialog"), ["roost vm cp ./a.txt db:/tmp/"]);
  await saveScreenshots(page, "copy-to-guest");
  await submitForm(page);
  await panel.getByText("Copied a.txt to /tmp/ in db.").waitFor();
  t.ok(guest.files.get("/tmp/a.txt")?.equals(Buffer.alloc(bytes, "a")));

  await open("Copy file from guest");
  await fillForm(page, { path: "/tmp/missing" });
  await page.click("dialog button.main");
  await page.waitForSelector("dialog [role=alert]:has-text('No such file')");
  const [download] = await Promise.all([page.waitForEvent("download"), submitForm(page, { path: "/tmp/a.txt" })]);
  t.equal(download.suggestedFilename(), "a.txt");
  t.ok(readFileSync(await download.path()).equals(Buffer.alloc(bytes, "a")));
});

t.test("a cancelled copy leaves the guest's file as it was", async (t) => {
  guest.files.clear();
  guest.files.set("/tmp/a.txt", Buffer.from("old"));
  const { held } = await holdChunk("**/v1/vms/*/file", 1);
  await open("Copy file to guest");
  await drop({ "a.txt": 3 * 2 ** 20 });
  await submitForm(page, { path: "/tmp/" });
  await held;
  await panel.getByText("1 MiB of 3 MiB").waitFor();
  t.equal(guest.files.size, 2);
  await panel.getByRole("button", { name: "Cancel" }).click();
  await panel.getByText("was cancelled.").waitFor();
  t.same([...guest.files], [["/tmp/a.txt", Buffer.from("old")]]);
});

t.test("Run command passes its input on, and follows vm.execRole", async (t) => {
  await open("Run command");
  await submitForm(page, { command: "cat", stdin: "  grüße\nagain" });
  t.same(await codeBlocks(page, "dialog"), ["  grüße\nagain"]);
  await page.click("dialog button:text-is('Close')");
  await shell("roost settings set vm.execRole none");
  await page.getByRole("button", { name: "More" }).click();
  await t.resolves(page.getByRole("button", { name: /^Run command.*turned off/ }).waitFor());
});
