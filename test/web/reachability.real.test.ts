/** From the overview to the firewall that blocks a web site, in a real browser. */
import "../support/real/private-network.ts";
import t from "tap";
import { findA11yProblems, serveSite } from "../support/web/browser.ts";
import { reportEdge } from "../support/web/sample-network.ts";
import { SCENES } from "../support/web/scenarios.ts";
import { createShell } from "../support/web/shell.ts";
import { selfSign } from "../support/real/self-signed.ts";

t.setTimeout(240_000);
const cluster = await SCENES.blocked();
const web = await serveSite(t, cluster);
const { page, complaints } = await web.open({ width: 390, dark: true });

await t.test("one click on the overview shows the blocking hop, and its button opens it", async (t) => {
  await page.goto(web.origin);
  await page.getByRole("heading", { name: "Load balancer site is not working" }).getByRole("link", { name: "site" }).click();
  await page.getByText("A path to web1 is blocked at firewall site.").waitFor();
  t.same(await findA11yProblems(page), []);
  await page.getByRole("button", { name: "Allow tcp/80 from" }).first().click();
  await page.getByRole("dialog").getByRole("button", { name: "Add rule" }).click();
  await page.getByText("A path to web1 is blocked at the VM itself.").waitFor();
  reportEdge(cluster, "site", { web1: "healthy", web2: "healthy" });
  await page.reload();
  await page.getByText("Every path from outside is open.").waitFor();
});

await t.test("the search finds a floating IP, whose VM links to its load balancer", async (t) => {
  await page.keyboard.press("/");
  await page.keyboard.type("www");
  for (const name of ["www", "web1"]) await page.getByRole("link", { name, exact: true }).first().click();
  await page.locator("dt:text-is('Load balancer') + dd a").click();
  await page.getByRole("heading", { name: "Load balancer site" }).waitFor();
  t.same(complaints, []);
});

await t.test("a certificate can be pasted", async (t) => {
  await page.goto(`${web.origin}/certificates`);
  await page.getByRole("button", { name: "Create certificate" }).click();
  await page.selectOption("#form-ask-type", "Upload");
  for (const [field, text] of Object.entries({ name: "shop", ...selfSign("shop.example.org") })) await page.fill(`#form-${field}`, text);
  await page.locator("dialog button.main").click();
  await t.resolves(page.getByRole("heading", { name: "1 certificate is healthy." }).waitFor());
});

await t.test("the search finds users, volumes, snapshots and templates", async (t) => {
  const shell = await createShell(t, cluster);
  await shell("roost user create nora --role admin");
  await shell("roost snapshot create web1 monday");
  const { state } = cluster.store;
  const [snapshot] = state.snapshots.values();
  state.write({ table: "snapshots", key: "base", row: { ...snapshot!, id: "base", name: "base", kind: "template" } });
  for (const [kind, text] of Object.entries({ User: "nora", Volume: "default/vol-", Snapshot: "monday", Template: "base" })) {
    await page.keyboard.press("Control+k");
    await page.keyboard.type(text);
    await page.click(`dialog tr:has(td:text-is('${kind}')) a`);
    await page.waitForURL(new RegExp(`/${kind.toLowerCase()}s[?]`));
    await page.locator("main td", { hasText: text }).first().waitFor();
  }
  t.same(complaints, []);
});
