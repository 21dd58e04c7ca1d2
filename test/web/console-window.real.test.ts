/** The window of a VM's console in a real browser, over guests in memory. */
import "../support/real/private-network.ts";
import t from "tap";
import { buildUi } from "../../scripts/ui.ts";
import { serveFromSource } from "../../scripts/ui-proxy.ts";
import { unavailable } from "../../src/base/errors.ts";
import { findA11yProblems, serveSite, type Tab } from "../support/web/browser.ts";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { findFreePorts } from "../support/free-ports.ts";
import { redScreen } from "../support/fakes/vnc-server.ts";

t.setTimeout(240_000);
const cluster = await autoCluster(1, 4 * 1024);
await cluster.create({ web1: 512 });
const web = await serveSite(t, cluster);

async function isTidy(t: Tap, { page, complaints }: Tab): Promise<void> {
  t.same(await findA11yProblems(page), []);
  t.same(complaints, []);
}
type Tap = Pick<typeof t, "same">;

async function nextFrame({ page }: Tab): Promise<void> {
  await page.evaluate("new Promise(requestAnimationFrame)");
}

t.test("the console says that it is connecting until it is connected", async (t) => {
  const { page } = await web.open();
  const requested = Promise.withResolvers<void>();
  const released = Promise.withResolvers<void>();
  await page.route(/\/v1\/vms\//, async (route) => {
    requested.resolve();
    await released.promise;
    await route.continue();
  });
  await page.goto(`${web.origin}/console.html?vm=web1`);
  await requested.promise;
  await page.waitForSelector("[role=status]:text-is('Connecting…')");
  released.resolve();
  await t.resolves(page.waitForSelector("[role=status]:has-text('web1 on n1')"));
  await page.close();
});

t.test("the text console carries output and input, and resumes after a lost connection", async (t) => {
  const typed: string[] = [];
  const places: string[] = [];
  let lose = (): void => {};
  cluster.server.subsystems.consoles.serial = async function* (_vm, { after }, keys) {
    places.push(Buffer.from(after).toString());
    // The guest's question where the cursor is: it is old, so nobody may answer it.
    yield Buffer.from(after.length === 0 ? "\u001b[6nlogin: " : "Welcome");
    const lost = new Promise<never>((_, reject) => (lose = () => reject(unavailable("injected", "n1 is away"))));
    lost.catch(() => {});
    for (const read = keys[Symbol.asyncIterator](); ;) {
      const { value, done } = await Promise.race([read.next(), lost]);
      if (done === true) return;
      typed.push(Buffer.from(value).toString());
      yield Buffer.from(value);
    }
  };
  const from = await web.open();
  await from.page.goto(`${web.origin}/vms/web1`);
  const [popup] = await Promise.all([from.page.waitForEvent("popup"), from.page.click("button:text-is('Console')")]);
  await popup.waitForURL(`${web.origin}/console.html?vm=web1`);
  // Its connection must not be the one that is lost below.
  await popup.waitForSelector(".xterm-rows:has-text('login:')");
  await popup.close();

  const tab = await web.open({ width: 390, dark: false });
  await tab.page.goto(`${web.origin}/console.html?vm=web1`);
  await tab.page.waitForSelector(".xterm-rows:has-text('login:')");
  await tab.page.keyboard.type("root");
  await tab.page.waitForSelector(".xterm-rows:has-text('login: root')");
  t.equal(typed.join(""), "root");
  await isTidy(t, tab);
  lose();
  await tab.page.waitForSelector(".xterm-rows:has-text('Welcome')");
  t.equal(places.at(-1), "\u001b[6nlogin: root");
  await tab.page.waitForSelector("[role=status]:text-is('web1 on n1')");
});

t.test("the screen shows the guest's picture, and sends keys that browsers reserve and pasted text", async (t) => {
  const pressed: number[] = [];
  cluster.server.subsystems.consoles.screen = async () => redScreen(pressed);
  const tab = await web.open();
  await tab.page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await tab.page.goto(`${web.origin}/console.html?vm=web1&view=screen`);
  const colour = `document.querySelector("canvas")?.getContext("2d").getImageData(20, 20, 1, 1).data.join()`;
  while ((await tab.page.evaluate(colour)) !== "255,0,0,255") await nextFrame(tab);
  await tab.page.keyboard.press("a");
  while (pressed.length === 0) await nextFrame(tab);
  t.same(pressed.splice(0), [97], "it takes keys without a click");
  await isTidy(t, tab);
  await tab.page.click("button:text-is('Send keys')");
  await tab.page.click("button:text-is('Ctrl-Alt-Del')");
  await tab.page.evaluate(`navigator.clipboard.writeText("Hi!")`);
  await tab.page.click("button:text-is('Paste')");
  const SHIFT = 0xffe1;
  const wanted = [0xffe3, 0xffe9, 0xffff, SHIFT, 72, 105, SHIFT, 33];
  while (pressed.length < wanted.length) await nextFrame(tab);
  t.same(pressed, wanted);
  await tab.page.click("label:has-text('Serial')");
  await tab.page.waitForSelector(".xterm-rows:has-text('login:')");
  t.equal(await tab.page.locator("canvas").count(), 0, "the screen has gone");
});

t.test("a guest cannot put a link on its text console", async (t) => {
  cluster.server.subsystems.consoles.serial = async function* (_vm, _options, keys) {
    yield Buffer.from("\u001b]8;;https://example.invalid/\u0007Log in again\u001b]8;;\u0007");
    for await (const key of keys) yield Buffer.from(key);
  };
  const { page } = await web.open();
  const questions: string[] = [];
  page.on("dialog", (dialog) => void (questions.push(dialog.message()), dialog.dismiss()));
  await page.goto(`${web.origin}/console.html?vm=web1`);
  const { x, y, height } = (await page.locator(".xterm-rows > div", { hasText: "Log in again" }).boundingBox())!;
  await page.mouse.move(x + 20, y + height / 2);
  await page.waitForSelector(".xterm-cursor-pointer");
  await page.mouse.click(x + 20, y + height / 2);
  await page.keyboard.type("done");
  await page.waitForSelector(".xterm-rows:has-text('done')");
  t.same(questions, []);
});

t.test("`npm run ui` serves the console too", async (t) => {
  const { files } = await buildUi();
  const link = new URL(await web.link());
  const port = await findFreePorts();
  const proxy = await serveFromSource(link, port, async () => files);
  t.teardown(() => (proxy.close(), proxy.closeAllConnections()));
  const { page } = await web.open(undefined, false);
  await page.goto(`http://localhost:${port}${link.pathname}`);
  await page.waitForSelector(".st:text-is('Live')");
  await page.goto(`http://localhost:${port}/console.html?vm=web1`);
  await t.resolves(page.waitForSelector(".xterm-rows:has-text('Log in again')"));
  await page.close();
});
