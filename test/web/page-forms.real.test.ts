/** An operator's daily jobs by the forms of the web page, in a real browser over a cluster in memory (WEB-9, WEB-10). */
import "../support/own-network.ts";
import t from "tap";
import { fillForm, flawsOf, sendForm, site } from "../support/browser.ts";
import { furnish } from "../support/furnished.ts";
import { livingCluster } from "../support/living.ts";

t.setTimeout(400_000);
const cluster = await livingCluster(3, 8 * 1024);
await furnish(cluster);
const { state } = cluster.store;
const web = await site(t, cluster);
const { page } = await web.open({ width: 390, dark: true });

const open = (path: string) => page.goto(web.origin + path);
const press = (name: string, row?: string) =>
  (row === undefined ? page : page.locator("tr", { hasText: row })).getByRole("button", { name, exact: true }).click();
const sees = (text: string) => page.locator("main", { hasText: text }).waitFor();

t.test("a VM is changed without YAML: faults at their fields, the plan first, and the same as a command", async (t) => {
  await open("/vms/shop1");
  await press("Change");
  await fillForm(page, { memory: "lots" });
  await page.waitForSelector("#form-memory-fault");
  await fillForm(page, { memory: "1GiB", description: "it's $(mine)", name: "shop2" });
  await sees("memory: 128MiB → 1GiB, after a restart");
  await sees("name: shop1 → shop2");
  await page.click("summary");
  await sees(String.raw`roost vm set shop1 --memory 1GiB --name shop2 --description 'it'\''s $(mine)'`);
  t.same(await flawsOf(page), []);
  await page.press("#form-name", "Enter");
  await page.waitForURL("**/vms/shop2");
  await press("Change disks and network cards");
  await sendForm(page, { vda: "10GiB", addDisk: "1GiB", addNic: "default" });
  const vm = state.vms.get(state.vmIdByName.get("shop2")!)!;
  t.match(vm.nextDefinition, {
    memoryMib: 1024,
    disks: [{ sizeBytes: 10 * 2 ** 30 }, { sizeBytes: 2 ** 30 }],
    nics: [{ network: "default" }],
  });
});

t.test("a VM comes back from the trash, and only a second click deletes for good", async (t) => {
  await open("/trash");
  await press("Bring back");
  await sendForm(page, { name: "again" });
  await page.click("a:text-is('again')");
  await press("More");
  await press("Delete");
  await sendForm(page);
  await cluster.live();
  await open("/trash");
  await press("Delete again");
  t.equal(state.trash.size, 1);
  await press("Delete again for good");
  await sees("The trash is empty.");
});

t.test("vdcs, users, receivers, policies and nodes; the audit tells of it", async (t) => {
  await open("/vdcs");
  await press("Quota", "shop");
  await sendForm(page, { vms: "1", memoryMib: "" });
  await sees("A quota of shop is used up.");
  t.same(state.vdcs.get("shop")?.quota, { vms: 1 });

  await open("/users");
  await press("Add a user");
  await sendForm(page, { name: "ann", role: "admin", vdcs: "shop=viewer" });
  await press("New token", "admin, viewer of shop");
  await sendForm(page, { name: "ci" });
  t.match(await page.textContent("dialog .code"), /^roost_/);

  await open("/alerts");
  await press("Add a webhook");
  await fillForm(page, { name: "chat", secret: "https://localhost/x7k2" });
  t.notMatch(await page.textContent("details"), /x7k2/);
  await sendForm(page);
  await press("Pause", "chat");
  await sendForm(page);
  await sees("paused until");

  await open("/policies");
  await press("Make a policy");
  await fillForm(page, { name: "away", vms: "shop2", where: "off", nodes: "n3" });
  await sees("It is about shop2.");
  await sendForm(page);
  await sees("must not run on n3");

  await open("/nodes/n2");
  await press("Zone and labels");
  await sendForm(page, { labels: "rack=r1" });
  await sees("rack=r1");
  await open("/audit?q=policy.create");
  await sees("away");
});

t.test("a setting that is changed is shown as it is then", async () => {
  await open("/settings?q=eventsKept");
  await page.getByLabel("state.eventsKept").fill("5000");
  await page.keyboard.press("Enter");
  await sees("Back to 20000");
});

t.test("a change is shown although the reading after its event got no answer", async () => {
  await open("/vms");
  await sees("shop2");
  await page.route(/\/vms\?ids=/, (route) => route.abort(), { times: 1 });
  const vmId = state.vmIdByName.get("shop2")!;
  await page.click("a:text-is('shop2')");
  await press("More");
  await cluster.store.propose({ type: "vm.protect", vmId, protected: true }, { actor: "test" });
  await sees("Unprotect");
});

t.test("a network is made and deleted, a pool is made, and a new node gets its token", async (t) => {
  await open("/networks");
  await press("Make a network");
  await sendForm(page, { name: "back" });
  await sees("2 networks.");
  t.same(await flawsOf(page), []);
  await press("Delete network back");
  await press("Delete network back for good");
  await sees("1 network.");

  await open("/storage");
  await press("Make a pool");
  await sendForm(page, { name: "fast", path: "/srv/fast" });
  await sees("/srv/fast");

  await open("/nodes");
  await press("Add a node");
  await sendForm(page);
  t.match(await page.textContent("dialog .code"), /^roost1\./);
});
