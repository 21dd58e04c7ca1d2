/** The web page in a real browser, for its different users: how they log in, and what they see. */
import "../support/real/private-network.ts";
import t from "tap";
import { userService } from "../../src/api/services/access/user.ts";
import { serveSite } from "../support/web/browser.ts";
import { identityProvider } from "../support/fakes/identity-provider.ts";
import { autoCluster } from "../support/cluster/live-cluster.ts";

const PASSWORD = "a long enough password";
/** Pages about the whole cluster. */
const OF_CLUSTER = /^\/(nodes|alerts|audit|failovers|proof|what-if|policies|users|settings)\b/;

t.setTimeout(240_000);
const cluster = await autoCluster(3, 4 * 1024 + 256);
await cluster.create({ theirs: 1024 });
const web = await serveSite(t, cluster);
for (const [name, grants] of Object.entries({ ann: { role: "admin", vdcs: {} }, carl: { role: "", vdcs: { web: "operator" } } }))
  await userService.CreateUser({ name, description: "", grants, requestId: "" }, cluster.as());
await userService.SetPassword({ user: "carl", password: PASSWORD, oldPassword: "" }, cluster.as());

t.test("who has a role in one vdc works with its VMs, and sees nothing of the nodes", async (t) => {
  const { page, complaints } = await web.open(undefined, false);
  await page.fill("#user", "carl");
  await page.fill("#password", PASSWORD);
  await page.keyboard.press("Enter");
  await page.click("text=Create VM");
  await page.fill("#name", "mine");
  await page.click("text=Create mine");
  await page.waitForSelector("h1:text-is('mine')");
  await cluster.settle();
  await page.waitForSelector(".st:text-is('runs')");
  complaints.length = 0;

  const hrefs = (within: string) =>
    page.locator(`${within} a`).evaluateAll((links) => links.map((link) => link.getAttribute("href") ?? ""));
  const own = await hrefs("nav.side");
  for (const path of [...new Set(own), "/volumes", "/images", "/trash", "/events", "/vms/mine", "/vms/mine?tab=history", "/create"]) {
    await page.goto(web.origin + path);
    await page.waitForSelector("main h1");
    await page.locator("[aria-busy]").first().waitFor({ state: "detached" });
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

t.test("the login page leads to the identity provider, and back into the cluster", async () => {
  const { issuer, people } = await identityProvider(t, "secret", `${web.origin}/login/provider`);
  people.set("olga", { preferred_username: "olga", groups: ["ops"] });
  const rules = [{ claim: "groups", value: "ops", role: "operator", vdc: "" }];
  const provider = { issuer, clientId: "roost", scope: "openid profile groups", nameClaim: "", rules, hasSecret: true };
  await userService.SetProvider({ provider, clientSecret: "secret", requestId: "" }, cluster.as());
  const { page } = await web.open(undefined, false);
  await page.click("text=Log in at 127.0.0.1");
  await page.fill("input[name=login]", "olga");
  await page.fill("input[name=password]", "any");
  await page.keyboard.press("Enter");
  await page.click("text=Continue");
  await page.waitForSelector("button:has-text('Account: olga')");
  await page.waitForSelector("a:text-is('theirs')");
});
