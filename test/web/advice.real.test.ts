/** In a real browser, advice can be followed by the user who reads it. */
import "../support/real/private-network.ts";
import t from "tap";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { listSuggestions } from "../../src/base/text/suggestions.ts";
import { createPool } from "../support/cluster/commands.ts";
import { createMust, createShell } from "../support/web/shell.ts";
import type { Page } from "playwright-core";
import { userService } from "../../src/api/access/user.ts";
import { REMEDY_OPTIONS } from "../../src/model/health/remedy.ts";
import { codeBlocks, fillForm, navigate, serveSite, submitForm } from "../support/web/browser.ts";
import { openForm } from "../support/web/form-case.ts";
import { seedCluster } from "../support/web/sample-resources.ts";

const PASSWORD = "a long enough password";

t.setTimeout(300_000);
const cluster = await autoCluster(3, 4 * 1024);
await seedCluster(cluster);
const { state } = cluster.store;
const shell = await createShell(t, cluster);
const web = await serveSite(t, cluster);

const must = createMust(shell, cluster);

for (const line of [
  "vdc create lab",
  "vdc create empty",
  "network create front --vdc shop",
  "firewall create secret --vdc lab",
  "user create ann --role admin",
  "user create tom --vdc shop=admin",
  "user create both --vdc shop=viewer lab=admin",
  "user create other --vdc lab=viewer",
  "vm create fill --count 3 --memory 2GiB --disk 1GiB",
  "vm create big --memory 3GiB --disk 1GiB --vdc shop",
])
  await must(`roost ${line}`);
await userService.SetPassword({ user: "tom", password: PASSWORD, oldPassword: "" }, cluster.as());
const { page: admin } = await web.open();
const { page: tenant, complaints } = await web.open(undefined, false);
await tenant.fill("#user", "tom");
await tenant.fill("#password", PASSWORD);
await tenant.keyboard.press("Enter");
await tenant.waitForSelector("nav.side");
complaints.length = 0;
const getUser = (name: string) => state.users.get(state.userIdByName.get(name) ?? "");

/** Makes it the only finding on the Alerts page. */
async function showFinding(page: Page, finding: object): Promise<void> {
  const blank = {
    code: "test",
    severity: "error",
    location: "",
    subject: "",
    title: "Sample",
    message: "",
    hint: "",
    object: null,
    remedies: [],
  };
  const json = {
    findings: [{ ...blank, ...finding }],
    gaps: [],
    resolvedAlerts: [],
    suggestions: listSuggestions(JSON.stringify(finding).replaceAll('"', "")),
  };
  await page.route(/\/v1\/doctor/, (route) => route.fulfill({ json }));
  for (const path of ["/nowhere", "/alerts"]) await navigate(page, path);
}

t.test("the admin of a vdc manages its users, and is offered nothing else", async (t) => {
  await openForm(tenant, { at: "/users", press: ["Add user"], would: null });
  await tenant.waitForSelector("#form-vdc option:text('shop')", { state: "attached" });
  t.same(await tenant.locator("#form-vdc option").allInnerTexts(), ["Only in vdc shop"]);
  await submitForm(tenant, { name: "nina" });
  t.match((await codeBlocks(tenant, "dialog"))[0], /--user nina --fingerprint [\da-f]{64}$/);
  t.same(getUser("nina")?.grants, { vdcs: { shop: "operator" } });
  await openForm(tenant, { at: "/users", press: ["Actions for both", "Edit roles"], row: "both", would: null });
  t.same(await tenant.locator("dialog[open] label").allInnerTexts(), ["Role in vdc shop"]);
  await submitForm(tenant, { "vdc-shop": "operator" });
  t.same(getUser("both")?.grants, { vdcs: { shop: "operator", lab: "admin" } });
  await tenant.getByRole("button", { name: "Actions for both" }).click();
  t.equal(await tenant.locator("button:text-is('Delete user'):visible").count(), 0);
  t.notMatch(await tenant.innerText("main"), /other|Identity provider/);
  t.same(complaints, []);
});

t.test("an API token can be limited to a role in a vdc, or to single VMs", async (t) => {
  for (const fill of [
    { name: "reads", role: "viewer", scope: "shop" },
    { name: "power", role: "vms", vms: "shop1" },
  ]) {
    await openForm(tenant, { at: "/account", press: ["Create API token"], would: null });
    await submitForm(tenant, fill);
  }
  const grants = Object.fromEntries(getUser("tom")!.tokens.map((token) => [token.name, token.grants]));
  t.same(grants, {
    reads: { vdcs: { shop: "viewer" } },
    power: { vms: { [state.vmIdByName.get("shop1")!]: { vdc: "shop", role: "user" } } },
  });
});

t.test("a name that another vdc has taken reveals nothing about that vdc", async (t) => {
  await openForm(tenant, { at: "/firewalls", press: ["Create firewall"], would: null });
  await fillForm(tenant, { name: "secret" });
  await tenant.waitForSelector("#form-name-fault");
  t.notMatch(await tenant.innerText("dialog[open]"), /\blab\b|operator role/);
});

t.test("no link leads to a page that its reader cannot open", async (t) => {
  const seen = new Set(["/", "/reachability", "/vms/shop1?tab=network", "/pools", "/datacenters"]);
  const linked = new Set<string>();
  for (const path of seen) {
    await navigate(tenant, path);
    for (const href of await tenant
      .locator("main a[href^='/']:not([target])")
      .evaluateAll((links) => links.map((link) => link.getAttribute("href")!)))
      linked.add(href.split("?")[0]!);
  }
  const refused = [];
  for (const path of linked) {
    await navigate(tenant, path);
    if ((await tenant.innerText("main h1")).includes("permission")) refused.push(path);
  }
  t.ok(linked.size > 10);
  t.same(refused, []);
});

t.test("a VM that lacks memory leads to the form that has the memory", async (t) => {
  await openForm(tenant, { at: "/", press: ["Edit memory"], would: null });
  await submitForm(tenant, { memory: "256MiB" });
  await cluster.settle();
  t.equal(state.vms.get(state.vmIdByName.get("big")!)?.state, "running");
});

t.test("a tenant who has just lost a role is told to ask for it in their own vdc", async (t) => {
  await openForm(tenant, { at: "/firewalls", press: ["Create firewall"], would: null });
  await must("roost user set tom --vdc shop=viewer");
  await fillForm(tenant, { name: "late" });
  const advice = await tenant.locator("dialog [role=alert]", { hasText: "requires" }).innerText();
  t.match(advice, "(vdc: shop=operator)");
  t.notMatch(advice, "role:");
  await must("roost user set tom --vdc shop=admin");
  await tenant.reload();
  await tenant.waitForSelector("button:has-text('Create firewall')");
});

t.test("buttons follow a change of role", async (t) => {
  await navigate(tenant, "/firewalls");
  await must("roost user set tom --vdc shop=viewer");
  await tenant.evaluate("dispatchEvent(new Event('focus'))");
  await t.resolves(tenant.waitForSelector("button:has-text('Create firewall')", { state: "detached", timeout: 20_000 }));
});

t.test("a vdc without a network is offered one, and Create VM keeps what was typed", async (t) => {
  await must("roost network set default --shared-with shop");
  await navigate(admin, "/create?name=first");
  await admin.selectOption("#vdc", "empty");
  await admin.click("#network-fault:has-text('No network is available to vdc empty') button");
  await submitForm(admin, { name: "own" });
  await admin.waitForSelector(".dry-run :text('first would')");
  t.equal(await admin.inputValue("#network"), "own");
});

t.test("each option of each remedy is filled in, in a field that is in view", async (t) => {
  await must("roost backup schedule create early --cron '0 1 * * *' --vms big --store nas");
  const backup = (JSON.parse((await shell("roost backup list --store nas -o json")).out) as { id: string }[])[0]!.id;
  const subjects: Record<keyof typeof REMEDY_OPTIONS, string> = {
    "vm set": "shop1",
    "vm migrate": "shop1",
    "vm move-disks": "shop1",
    "node set": "n1",
    "backup copy": backup,
    "backup schedule create": "daily",
    "backup schedule set": "early",
  };
  const node = state.vms.get(state.vmIdByName.get("shop1")!)!.claim!.nodeId;
  const values: Record<(typeof REMEDY_OPTIONS)[keyof typeof REMEDY_OPTIONS][number], string> = {
    memory: "384MiB",
    cpus: "3",
    ha: "off",
    "max-loss": "7m",
    node: [...state.nodes.values()].find(({ id }) => id !== node)!.name,
    pool: "spare",
    disk: "vda",
    label: "rack=r7",
    store: "vault",
    cron: "7 2 * * *",
    all: "true",
    "keep-daily": "17",
    "add-vms": "shop1",
    "copy-to": "vault",
    "copy-keep-daily": "37",
  };
  await cluster.store.propose(createPool({ id: "spare", name: "spare", path: "/spare", shared: true }), { actor: "test" });
  const cases = Object.entries(REMEDY_OPTIONS).flatMap(([command, options]) => options.map((option) => ({ command, option })));
  // The second needs the first.
  const withRequired = (option: keyof typeof values) => ({
    ...(option === "copy-keep-daily" && { "copy-to": "vault" }),
    [option]: values[option],
  });
  const remedies = cases.map(({ command, option }) => ({
    command,
    arguments: [subjects[command as keyof typeof subjects]],
    options: withRequired(option),
  }));
  await showFinding(admin, { remedies });
  for (const [i, { command, option }] of cases.entries()) {
    await admin.locator("li:has-text('Sample') .acts button").nth(i).click();
    await admin.waitForSelector("dialog[open] form");
    const shown = await admin
      .locator("dialog[open] :is(input, select, .chip):visible")
      .evaluateAll((fields: { value: string; checked?: boolean; textContent: string }[]) =>
        fields.map((one) => (one.checked ? "true" : one.value || one.textContent)),
      );
    t.match(shown.join("="), option === "all" ? /true|All VMs/ : values[option], `${command} --${option}`);
    await admin.keyboard.press("Escape");
  }
});

t.test("a link in a hint opens the form that has the field", async (t) => {
  await showFinding(admin, { message: "run `roost firewall set secret --default-inbound allow`, or `roost vm set shop1 --cpus 2`" });
  await admin.click("a:has-text('Edit secret')");
  t.equal(await admin.inputValue("#form-defaultInbound:visible"), "allow");
  await navigate(admin, "/alerts");
  await admin.click("a:has-text('Edit shop1')");
  t.equal(await admin.inputValue("#form-cpus:visible"), "2");
});
