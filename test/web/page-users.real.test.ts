/** The web page in a real browser, for its different users: how they log in, and what they see. */
import "../support/real/private-network.ts";
import { TOTP } from "otpauth";
import type { Page } from "playwright-core";
import t from "tap";
import { startApi } from "../../src/api/server.ts";
import { userService } from "../../src/api/access/user.ts";
import { fingerprint } from "../../src/cluster/certificates/ca.ts";
import { createWebServer } from "../../src/web/server.ts";
import { codeBlocks, findA11yProblems, navigate, serveSite } from "../support/web/browser.ts";
import { identityProvider } from "../support/fakes/identity-provider.ts";
import { autoCluster } from "../support/cluster/live-cluster.ts";

const PASSWORD = "a long enough password";
/** Pages about the whole cluster. */
const OF_CLUSTER = /^\/(nodes|alerts|audit|failovers|proof|what-if|policies|users|settings)\b/;

t.setTimeout(600_000);
const cluster = await autoCluster(3, 4 * 1024 + 256);
await cluster.create({ theirs: 1024 });
const web = await serveSite(t, cluster);
for (const [name, grants] of Object.entries({
  ann: { role: "admin", vdcs: {}, vms: {} },
  carl: { role: "", vdcs: { web: "operator" }, vms: {} },
}))
  await userService.CreateUser({ name, description: "", grants, requestId: "" }, cluster.as());
await userService.SetPassword({ user: "carl", password: PASSWORD, oldPassword: "" }, cluster.as());

t.afterEach(web.closeAll);

t.test("a user of one VM sees only that, and can use only its console and power", async (t) => {
  const grants = { role: "", vdcs: {}, vms: { theirs: "user" } } as const;
  await userService.CreateUser({ name: "uma", description: "", grants, password: PASSWORD, requestId: "" }, cluster.as());
  const { page, complaints } = await web.open(undefined, false);
  await page.fill("#user", "uma");
  await page.fill("#password", PASSWORD);
  await page.keyboard.press("Enter");
  await page.waitForSelector("a:text-is('theirs')");
  complaints.length = 0;
  t.match(await page.locator("nav.side li").allInnerTexts(), { length: 1, 0: /^VMs/ });
  await page.click("a:text-is('theirs')");
  await page.click("text=More");
  const buttons = await page.locator("main button:visible").allInnerTexts();
  t.same(
    buttons.filter((text) => !/^(Console|Restart|Stop|More|Pause|Force restart|Force stop|\d+ \w+)/.test(text)),
    [],
  );
  await page.keyboard.press("Escape");
  await page.click("button:text-is('Stop')");
  await page.waitForSelector("dialog [role=status]:has-text('theirs')");
  await page.click("dialog button.main");
  await page.waitForSelector("dialog", { state: "hidden" });
  await cluster.settle();
  await page.waitForSelector(".st:text-is('stopped')");
  await page.click("button:text-is('Start')");
  await page.waitForSelector("button:text-is('Stop')");
  await cluster.settle();
  await page.waitForSelector(".st:text-is('running')");
  for (const path of ["/vms/theirs?tab=history", "/account", "/vms/other", "/"]) {
    await navigate(page, path);
    t.equal(await page.locator(".note.bad").count(), 0, path);
  }
  await page.click("button.find");
  await page.keyboard.type("their");
  await page.waitForSelector("text=VM, running");
  t.same(complaints, []);
  await page.goto(`${web.origin}/volumes`);
  await page.waitForSelector("h1:text-is('You do not have permission to view this page.')");
});

t.test("a user with a role in one vdc manages its VMs, and sees nothing about the nodes", async (t) => {
  const { page, complaints } = await web.open(undefined, false);
  await page.fill("#user", "carl");
  await page.fill("#password", PASSWORD);
  await page.keyboard.press("Enter");
  await page.click("text=Create VM");
  await page.fill("#name", "mine");
  await page.click("text=Create mine");
  await page.waitForSelector("h1:text-is('mine')");
  await cluster.settle();
  await page.waitForSelector(".st:text-is('running')");
  complaints.length = 0;

  const hrefs = (within: string) =>
    page.locator(`${within} a`).evaluateAll((links) => links.map((link) => link.getAttribute("href") ?? ""));
  const own = await hrefs("nav.side");
  for (const path of [...new Set(own), "/volumes", "/images", "/trash", "/activity", "/vms/mine", "/vms/mine?tab=history", "/create"]) {
    await navigate(page, path);
    t.same(
      (await hrefs("body")).filter((href) => OF_CLUSTER.test(href)),
      [],
      `${path} has no link to a page of the cluster`,
    );
    t.equal(await page.locator(".note.bad").count(), 0, `${path} asks for nothing that is refused`);
  }
  t.same(complaints, []);
  await page.goto(`${web.origin}/vms`);
  await page.waitForSelector("a:text-is('mine')");
  t.equal(await page.locator("tbody .line").count(), 1, "the VMs of other vdcs are not listed");
  await page.goto(`${web.origin}/nodes`);
  await page.waitForSelector("h1:text-is('You do not have permission to view this page.')");
});

t.test("the login page leads to the identity provider, and back into the cluster", async (t) => {
  const { issuer, people } = await identityProvider(t, "secret", `${web.origin}/login/provider`);
  people.set("olga", { preferred_username: "olga", groups: ["ops"] });
  const rules = [{ claim: "groups", value: "ops", role: "operator", vdc: "", vm: "" }];
  const provider = { issuer, clientId: "roost", scope: "openid profile groups", nameClaim: "", rules, directory: null, hasSecret: true };
  await userService.SetProvider({ provider, clientSecret: "secret", requestId: "" }, cluster.as());
  const { page } = await web.open(undefined, false);
  await page.click("text=Log in with 127.0.0.1");
  await page.fill("input[name=login]", "olga");
  await page.fill("input[name=password]", "any");
  await page.keyboard.press("Enter");
  await page.click("text=Continue");
  await page.waitForSelector("button:has-text('Account: olga')");
  await t.resolves(page.waitForSelector("a:text-is('theirs')"));
});

async function logIn(page: Page, user: string, password: string): Promise<void> {
  await page.fill("#user", user);
  await page.fill("#password", password);
  await page.keyboard.press("Enter");
}

const waitForLogin = (page: Page, user: string): Promise<unknown> => page.waitForSelector(`button:has-text('Account: ${user}')`);

t.test("root adds the first colleague in one dialog, and later another one without a terminal", async (t) => {
  const fresh = await autoCluster(1, 4 * 1024);
  const site = await serveSite(t, fresh);
  const { page } = await site.open({ width: 390, dark: true });
  await page.goto(`${site.origin}/users`);
  await page.click("main button:text-is('Add user')");
  for (const [id, text] of Object.entries({
    "own-name": "ada",
    "own-password": PASSWORD,
    "own-password-repeated": PASSWORD,
    "form-name": "No Name",
  }))
    await page.fill(`#${id}`, text);
  t.same(await findA11yProblems(page), []);
  await page.click("dialog button.main");
  await page.waitForSelector(".field:has(#form-name) .bad");
  await page.fill("#form-name", "bob");
  await page.selectOption("#form-role", "viewer");
  await page.click("dialog button.main");
  await page.waitForSelector("dialog .code");
  t.same(await findA11yProblems(page), []);
  const [invitation = ""] = await codeBlocks(page, "dialog");
  t.match(invitation, "Web UI: https://10.0.0.1:7712\n", "not the loopback address that the admin uses");
  t.match(invitation, `roost login 10.0.0.1:7710 --user bob --fingerprint ${fingerprint(fresh.ca.certificatePem)}`);

  const { page: his } = await site.open(undefined, false);
  await logIn(his, "bob", /^Password: (.+)$/m.exec(invitation)![1]!);
  await waitForLogin(his, "bob");
  await his.close();

  await page.click("dialog button:text-is('Done')");
  await page.locator("tbody", { hasText: /ada\s*admin.*bob\s*viewer/s }).waitFor();
  fresh.server.nowMs = () => Date.now() + 20 * 60_000;
  await page.click("main button:text-is('Add user')");
  await page.fill("#form-name", "cleo");
  await page.selectOption("#form-vdc", "web");
  await page.keyboard.press("Enter");
  await page.fill("#login-user", "ada");
  await page.fill("#login-password", PASSWORD);
  await page.keyboard.press("Enter");
  await page.waitForSelector("dialog .code:has-text('Username: cleo')");
  await page.waitForSelector("td:text-is('operator in web')");
});

t.test("a user sets up two-factor authentication, logs in with it, and disables it", async (t) => {
  await userService.CreateUser(
    { name: "tom", description: "", grants: { role: "", vdcs: { web: "viewer" }, vms: {} }, password: PASSWORD, requestId: "" },
    cluster.as(),
  );
  const { page } = await web.open({ width: 390, dark: true }, false);
  await page.goto(`${web.origin}/account`);
  await logIn(page, "tom", PASSWORD);
  await page.click("text=Set up two-factor");
  await page.waitForFunction("document.querySelector('.two-factor img')?.naturalWidth > 0");
  t.same(await findA11yProblems(page), []);
  const app = new TOTP({ secret: (await codeBlocks(page, ".two-factor"))[0]! });
  const confirm = async (code: string): Promise<void> => {
    await page.fill("#totp-password", PASSWORD);
    await page.fill("#totp-code", code);
    await page.keyboard.press("Enter");
  };
  const used = app.generate();
  await confirm(used);
  await page.waitForSelector("text=Store these recovery codes");
  const recoveryCodes = (await codeBlocks(page, ".two-factor"))[0]!.split("\n");
  await page.click("button:text-is('Done')");
  await page.waitForSelector("text=10 recovery codes left");

  await page.click("text=Log out everywhere");
  await page.waitForSelector("#user");
  await logIn(page, "tom", PASSWORD);
  await page.fill("#code", used);
  await page.keyboard.press("Enter");
  await page.waitForSelector("text=Login failed.");
  await page.fill("#code", app.generate({ timestamp: Date.now() + 30_000 }));
  await page.keyboard.press("Enter");
  await page.click("text=Disable two-factor");
  await confirm(recoveryCodes[0]!);
  await page.waitForSelector("text=Set up two-factor");
});

/** Serves the web UI as a voter on its own loopback address, so that the browser keeps its cookies apart. */
async function serveAsVoter(index: number): Promise<{ origin: string; kill: () => void }> {
  const nodeId = cluster.nodeIds[index]!;
  const { state } = cluster.store;
  const identity = await cluster.identity({ kind: "node", nodeId });
  const { calls } = await startApi({ ...cluster.server, nodeId }, { socketPath: null, tls: null });
  const server = createWebServer(calls, { identity, proxyTargets: () => null });
  t.teardown(() => server.close());
  const host = `127.0.0.${index + 1}`;
  const port = await server.listenAt([`${host}:0`]);
  state.write({ table: "nodes", key: nodeId, row: { ...state.nodes.get(nodeId)!, role: "voter", apiAddress: `${host}:${port - 2}` } });
  return { origin: `https://${host}:${port}`, kill: () => server.close() };
}

t.test("when the serving node fails, the same page opens on another node without a login", async (t) => {
  const n2 = await serveAsVoter(1);
  const n3 = await serveAsVoter(2);
  const { page } = await web.open({ width: 390, dark: false }, false);
  await page.goto(`${n3.origin}/vms?q=mine`);
  await page.waitForSelector("#user");
  await page.goto(`${n2.origin}/vms?q=mine`);
  const hasTickets = page.waitForResponse(/handover-links/).then((response) => response.finished());
  await logIn(page, "carl", PASSWORD);
  await hasTickets;
  n2.kill();
  await page.waitForSelector("text=127.0.0.2 is not responding");
  t.same(await findA11yProblems(page), []);
  await page.click("text=Continue on n3");
  await page.waitForURL(`${n3.origin}/vms?q=mine`);
  await waitForLogin(page, "carl");
  await page.waitForSelector(".st:text-is('Live')");
});
