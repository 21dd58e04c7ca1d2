/** In a real browser, a change that needs a recent login asks for one, and keeps what was typed. */
import "../support/real/private-network.ts";
import t from "tap";
import { userService } from "../../src/api/access/user.ts";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { fillForm, findA11yProblems, saveScreenshots, serveSite, submitForm } from "../support/web/browser.ts";
import { openForm } from "../support/web/form-case.ts";

t.setTimeout(300_000);
const PASSWORD = "a long enough password";
const cluster = await autoCluster(1, 4 * 1024);
const { state } = cluster.store;
const web = await serveSite(t, cluster);
for (const name of ["ann", "bob"]) {
  const grants = { role: "admin", vdcs: {}, vms: {} };
  await userService.CreateUser({ name, description: "", grants, password: PASSWORD, requestId: "" }, cluster.as());
}
const getBob = () => state.users.get(state.userIdByName.get("bob")!)!;

const { page } = await web.open(undefined, false);
await page.fill("#user", "ann");
await page.fill("#password", PASSWORD);
await page.keyboard.press("Enter");
await page.waitForSelector("button:has-text('Account: ann')");
const prompt = page.getByRole("dialog", { name: "Log in again" });

let aheadMs = 0;
cluster.server.nowMs = () => Date.now() + aheadMs;
t.beforeEach(() => void (aheadMs += 20 * 60_000));

async function logIn(): Promise<void> {
  await prompt.waitFor();
  await page.keyboard.type(PASSWORD);
  await page.keyboard.press("Enter");
  await prompt.waitFor({ state: "detached" });
}

t.test("a dry run offers the login, and is then repeated", async (t) => {
  await openForm(page, { at: "/users", press: ["Actions for bob", "Edit roles"], row: "bob", would: null });
  await fillForm(page, { role: "viewer" });
  await page.getByRole("button", { name: "Log in again" }).waitFor();
  await saveScreenshots(page, "login-needed");
  await page.getByRole("button", { name: "Log in again" }).click();
  await prompt.waitFor();
  t.same(await findA11yProblems(page), []);
  await saveScreenshots(page, "login-prompt");
  await logIn();
  await page.waitForSelector(".dry-run:has-text('This would')");
  t.equal(getBob().grants.role, "admin", "the login alone changes nothing");
  await submitForm(page);
  t.equal(getBob().grants.role, "viewer");
});

t.test("a request asks for the login, and is then sent; without one the form stays", async (t) => {
  const before = getBob().passwordHash;
  await openForm(page, { at: "/users", press: ["Actions for bob", "Set password"], row: "bob", would: null });
  await fillForm(page, { password: "another long password" });
  await page.keyboard.press("Enter");
  await prompt.waitFor();
  await page.keyboard.press("Escape");
  await page.waitForSelector("dialog[open] [role=alert]:has-text('needs a recent login')");
  t.equal(await page.inputValue("#form-password"), "another long password");
  t.equal(getBob().passwordHash, before);
  await page.click("dialog button.main");
  await logIn();
  await page.waitForSelector("#form-title", { state: "detached" });
  t.not(getBob().passwordHash, before);
});

t.test("a login in another tab counts, as that of a link or an identity provider", async (t) => {
  await openForm(page, { at: "/users", press: ["Add user"], would: null });
  await page.fill("#form-name", "cleo");
  await page.keyboard.press("Enter");
  await prompt.waitFor();
  const other = await page.context().newPage();
  await other.goto(await web.link());
  await t.resolves(page.waitForSelector("dialog .code:has-text('Username: cleo')"));
});
