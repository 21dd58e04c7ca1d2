/** In a real browser with a small window, a change is sent once, and shows how it ended. */
import "../support/real/private-network.ts";
import { readFile } from "node:fs/promises";
import t from "tap";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import {
  dismissTasks,
  fillForm,
  findA11yProblems,
  isDryRun,
  navigate,
  saveScreenshots,
  serveSite,
  submitForm,
} from "../support/web/browser.ts";
import { openForm } from "../support/web/form-case.ts";
import { createMust, createShell } from "../support/web/shell.ts";

t.setTimeout(300_000);
const cluster = await autoCluster(2, 8 * 1024);
const { state } = cluster.store;
const shell = await createShell(t, cluster);
const web = await serveSite(t, cluster);

const must = createMust(shell, cluster);

await must("roost vm create db --memory 128MiB --disk 1GiB");
const { page } = await web.open();
await page.clock.install();
await page.reload();
await page.setViewportSize({ width: 1366, height: 650 });
const panel = page.getByRole("complementary", { name: "Your tasks" });
const open = (at: string, ...press: string[]) => openForm(page, { at, press, would: null });

/** The id or the text of the focused element, if nothing covers it. */
const READ_FOCUS = `(() => {
  const focused = document.activeElement;
  const { x, y, width, height } = focused.getBoundingClientRect();
  return focused.contains(document.elementFromPoint(x + width / 2, y + height / 2)) ? focused.id || focused.innerText : "covered";
})()`;

/** Holds back the changes that are sent to a path. */
async function holdChanges(pattern: string): Promise<{ release: () => void; count: () => number }> {
  const released = Promise.withResolvers<void>();
  let count = 0;
  await page.route(pattern, async (route) => {
    if (route.request().method() !== "GET" && !isDryRun(route.request())) {
      count++;
      await released.promise;
    }
    await route.continue();
  });
  return { release: released.resolve, count: () => count };
}

t.afterEach(async () => {
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await cluster.settle();
  await dismissTasks(page);
});

t.test("Create VM in a full vdc: the refusal is in view, and has the focus", async (t) => {
  await must("roost vdc create full --max-memory 1GiB");
  for (const width of [390, 1366]) {
    await page.setViewportSize({ width, height: 650 });
    await navigate(page, "/vms");
    await navigate(page, "/create?name=big");
    await page.selectOption("#vdc", "full");
    await page.waitForSelector(".pinned [role=alert]:has-text('Cannot create big')");
    await page.click("button.main");
    await page.waitForSelector("[role=alert]:has-text('Could not create big')");
    t.match(await page.evaluate(READ_FOCUS), /^Could not create big.*full/s, `at ${width}`);
  }
  await saveScreenshots(page, "refused-vm");
});

t.test("the blocked button leads to a field that is out of view, on a page and in a dialog", async (t) => {
  await navigate(page, "/vms");
  await navigate(page, "/create?name=new");
  await page.click("text=More options");
  await page.fill("#ip", "nonsense");
  await page.waitForSelector("#ip-fault");
  await page.click("text=More options");
  await page.press("#name", "Enter");
  t.equal(await page.evaluate(READ_FOCUS), "ip");
  await open("/vms/db", "More", "Edit details");
  await fillForm(page, { name: "No Name", description: "text" });
  await page.waitForSelector("#form-name-fault");
  await page.click("dialog button.main", { force: true });
  t.equal(await page.evaluate(READ_FOCUS), "form-name");
});

t.test("a dialog's refusal has the focus, and a field's error is at its field", async (t) => {
  await page.route("**/v1/snapshots", (route) =>
    route.request().method() === "GET" ? route.continue() : route.fulfill({ status: 409, json: { detail: "the pool is full" } }),
  );
  await open("/vms/db?tab=recovery", "Create snapshot");
  await fillForm(page, { name: "first" });
  await page.click("dialog button.main");
  await page.waitForSelector("dialog [role=alert]");
  t.match(await page.evaluate(READ_FOCUS), "The pool is full");
  await navigate(page, "/images");
  for (const [id, text] of Object.entries({ checksum: "abc", source: "https://127.0.0.1/a.img", name: "new" }))
    await page.fill(`#${id}`, text);
  await page.keyboard.press("Enter");
  await page.waitForSelector(".field:has(#checksum) .bad");
  t.equal(await page.evaluate(READ_FOCUS), "checksum");
});

t.test("a form that cannot be opened says why, in view and with the focus", async (t) => {
  await navigate(page, "/vms/db");
  const failures = [
    [{ json: { pools: null } }, /^Could not open the form.*failed unexpectedly.*TypeError/s],
    [{ status: 409, json: { detail: "the pools are busy" } }, /^Could not open the form.*The pools are busy/s],
  ] as const;
  for (const [response, message] of failures) {
    await page.route("**/v1/pools?*", (route) => route.fulfill(response));
    await page.getByRole("button", { name: "More", exact: true }).last().click();
    await page.getByRole("button", { name: "Move disks" }).click();
    await page.locator("[role=alert]", { hasText: message }).waitFor();
    t.match(await page.evaluate(READ_FOCUS), message);
  }
  await saveScreenshots(page, "unopened-form");
});

t.test("a double click sends one request, and its late response does not change the page", async (t) => {
  const held = await holdChanges("**/v1/vms");
  await navigate(page, "/create?name=once");
  await page.waitForSelector("text=once would start");
  await page.dblclick("button.main");
  await page.press("#name", "Enter");
  await page.click("nav.side a[href='/nodes']");
  held.release();
  await panel.getByText("once").first().waitFor();
  await cluster.settle();
  await panel.getByRole("link", { name: "Open VM once" }).waitFor();
  t.equal(held.count(), 1);
  t.match(page.url(), /\/nodes$/);
});

t.test("a change without a task leaves its result and a link; only warnings stay", async (t) => {
  await open("/vdcs", "Create vdc");
  await submitForm(page, { name: "plain" });
  await panel.getByText("Created vdc plain.").waitFor();
  await panel.getByRole("link", { name: "Open vdc plain" }).click();
  await page.waitForSelector("h1:text-is('Vdc plain')");
  await open("/networks", "Create network");
  await submitForm(page, { name: "warned" });
  await page.route("**/v1/tasks/*", async (route) => {
    const { task } = (await (await route.fetch()).json()) as { task: object };
    await route.fulfill({ json: { task: { ...task, warnings: ["the snapshot is only crash-consistent"] } } });
  });
  await open("/vms/db?tab=recovery", "Create snapshot");
  await submitForm(page, { name: "second" });
  await panel.getByRole("button", { name: "Hide" }).click();
  await cluster.settle();
  await panel.getByText("crash-consistent").waitFor();
  t.same(await findA11yProblems(page), []);
  await saveScreenshots(page, "results");
  for (let poll = 0; poll < 10; poll++) await page.clock.fastForward(2_000);
  const text = await panel.innerText();
  t.notMatch(text, "Created vdc plain");
  t.match(text, /Created network warned.*Warning: It is not routed.*Took a snapshot of db.*crash-consistent/s);
});

t.test("a configuration that is shown once survives Escape, and can be downloaded", async (t) => {
  await must(
    "roost network create office --bridge br0 --subnet 192.168.30.0/24 --gateway 192.168.30.1 --first-ip 192.168.30.200 --size 10",
  );
  await must("roost vpn create office --network office");
  await open("/vpns", "Create VPN peer");
  await submitForm(page, { name: "laptop", vpn: "office" });
  for (let press = 0; press < 2; press++) await page.keyboard.press("Escape");
  const [download] = await Promise.all([page.waitForEvent("download"), page.click("text=Download laptop.conf")]);
  t.match(await readFile(await download.path(), "utf8"), /^\[Interface\]/m);
  await saveScreenshots(page, "one-time");
  await page.click("dialog button:text-is('Close')");
  await page.waitForSelector("#form-title", { state: "detached" });
});

t.test("a new password must be typed twice", async (t) => {
  await must("roost user create ann --role admin");
  const getHash = () => state.users.get(state.userIdByName.get("ann")!)!.passwordHash;
  await openForm(page, { at: "/users", press: ["Actions for ann", "Set password"], row: "ann", would: null });
  await page.fill("#form-password", "a long enough password");
  for (const repeated of ["", "a long enough", "a long enuogh password"]) {
    await page.fill("#form-password-repeated", repeated);
    await page.click("dialog button.main");
    t.equal(await page.evaluate(READ_FOCUS), "form-password-repeated");
  }
  t.match(await page.innerText("dialog[open]"), "The passwords do not match");
  await saveScreenshots(page, "password");
  t.equal(getHash(), undefined);
  await submitForm(page, { password: "a long enough password" });
  t.ok(getHash());
});
