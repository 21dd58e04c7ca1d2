/** On a laptop's screen, what a page is for is in view, and nothing covers it. */
import "../support/real/private-network.ts";
import type { Locator } from "playwright-core";
import t from "tap";
import { navigate, serveSite } from "../support/web/browser.ts";
import { SCENES, vmNodeId } from "../support/web/scenarios.ts";

t.setTimeout(240_000);
const cluster = await SCENES.usual();
const { store } = cluster;
const web = await serveSite(t, cluster);
const { page } = await web.open();
await page.setViewportSize({ width: 1366, height: 650 });

/** Whether a click at its middle would reach it without scrolling. */
async function isInView(locator: Locator): Promise<boolean> {
  const { x, y, width, height } = (await locator.boundingBox())!;
  const top = await page.evaluateHandle(`document.elementFromPoint(${x + width / 2}, ${y + height / 2})`);
  return await locator.evaluate((element: { contains: (other: unknown) => boolean }, other) => element.contains(other), top);
}

t.test("each page's main button is in view", async (t) => {
  const links = await page.locator(".side li a").evaluateAll((all) => all.map((link) => link.getAttribute("href") ?? ""));
  for (const path of [...links, "/nodes/n1", "/vms/web1", "/create"]) {
    await navigate(page, path);
    const buttons = page.locator("main .main:visible");
    if ((await buttons.count()) > 0) t.ok(await isInView(buttons.first()), path);
  }
  await navigate(page, "/nodes/n1");
  t.ok(await isInView(page.getByRole("button", { name: "Drain n1" })));
});

t.test("the form that creates each kind of resource opens, with its button in view", async (t) => {
  await navigate(page, "/resources");
  const links = await page.locator("main li a").evaluateAll((all) => all.map((link) => link.getAttribute("href") ?? ""));
  t.ok(links.length > 10);
  for (const path of links) {
    await navigate(page, path);
    await page
      .getByRole("button", { name: /^Create / })
      .first()
      .click();
    t.ok(await isInView(page.locator("dialog[open] button.main")), path);
    await page.keyboard.press("Escape");
  }
});

t.test("the VM list has space for names, and a VM's hardware says nothing of options that are not set", async (t) => {
  await navigate(page, "/vms");
  t.ok((await page.locator("th.name").boundingBox())!.width >= 160);
  await navigate(page, "/vms/web1?tab=hardware");
  t.match(await page.innerText("tr:has-text('Disk vda')"), /8 GiB/);
  t.notMatch(await page.innerText("tr:has-text('Disk vda')"), /backups/);
});

t.test("Edit details begins with the description and labels, and no field is covered while it has the focus", async (t) => {
  await navigate(page, "/vms/web1");
  await page.getByRole("button", { name: "Edit details" }).first().click();
  for (const key of ["description", "labels"]) t.ok(await isInView(page.locator(`#form-${key}`)), key);
  await page.focus("#form-name");
  const field = page.locator("dialog :is(input, select, textarea):focus");
  while ((await page.locator("dialog .submit :focus").count()) === 0) {
    if ((await field.count()) > 0) t.ok(await isInView(field), (await field.getAttribute("id")) ?? "");
    await page.keyboard.press("Tab");
  }
  await page.keyboard.press("Escape");
});

t.test(
  "long after a node has stopped responding, Failovers says what the cluster waits for, and its bars stay in their lanes",
  async (t) => {
    const nodeId = vmNodeId(cluster, "db2");
    store.nowMs = Date.now();
    await store.propose({ type: "node.suspect", nodeId, silentMs: 60_000 }, { actor: "test", term: store.term });
    await navigate(page, "/failovers");
    t.ok(await isInView(page.locator(".note", { hasText: "aiting for a heartbeat" })));
    t.ok(await isInView(page.getByRole("button", { name: "Fence node" })));
    const overflowing = `[...document.querySelectorAll(".lane:not(.axis) > *")]
    .filter((bar) => bar.getBoundingClientRect().right > bar.parentElement.getBoundingClientRect().right + 2).length`;
    await page.waitForSelector(".lane");
    t.equal(await page.evaluate(overflowing), 0);
  },
);
