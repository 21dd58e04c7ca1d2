/**
 * The web page in Chromium, on three nodes of a lab with real guests. It prints how long the page took, beside the aim.
 * With PICTURES=FOLDER it keeps a picture of each page that it checks.
 */
// @area web
import { writeFile, copyFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Page } from "playwright-core";
import t from "tap";
import { ensureGuest, GUEST_MEMORY_MIB, guestCmdline } from "../../scripts/guest.ts";
import { roostCommand } from "../../scripts/lab/agent.ts";
import { waitFor } from "../../scripts/lab/lab.ts";
import { run } from "../../scripts/lab/run.ts";
import { installPackages } from "../support/real/packages.ts";
import { codeBlocks, fillForm, findA11yProblems, newTab, submitForm, waitForRender, startBrowser } from "../support/web/browser.ts";
import { clusterForTest, guestDefinition, readSerial, SOON_MS } from "../support/real/e2e.ts";

t.setTimeout(2_400_000);
const guest = await ensureGuest(() => {});
installPackages(["python3-tuspy"]);
// Nothing can be downloaded after this.
await import("../support/real/private-network.ts");

const cluster = await clusterForTest(t, "page");
// It asks for all VMs again and again. Other tests show that none runs twice.
await cluster.sampler.stop();
const n1 = cluster.node("n1");
const n2 = cluster.node("n2");
const n3 = cluster.node("n3");
/** Lines for a shell, as root of n1 pastes them. */
const shell = (lines: string) =>
  n1.must(["sh", "-ec", `roost() { ${roostCommand().join(" ")} "$@"; }\n${lines}`], { timeoutMs: 5 * SOON_MS });
const create = (yaml: string, flags = "") => shell(`roost vm create -f - ${flags} <<'END'\n${yaml}\nEND`);
const loginLink = async () => (await shell("roost ui --print")).trim();
const origin = `https://${n1.ip}:7712`;
const browser = await startBrowser(t);
const { page } = await newTab(browser, origin);

const press = (name: string, on = page) => on.getByRole("button", { name, exact: true }).click();
const sees = (text: string | RegExp, on = page) => on.locator("body", { hasText: text }).waitFor();
const running = (...names: string[]) => cluster.until("running", names, ({ state }) => state === "running");

async function open(path: string, on = page): Promise<void> {
  await on.goto(origin + path);
  await waitForRender(on);
}

async function timed(what: string, aimMs: number, step: () => Promise<unknown>): Promise<void> {
  const beganMs = performance.now();
  await step();
  t.comment(`${what}: ${Math.round(performance.now() - beganMs)} ms (aim: ${aimMs})`);
}

async function flaws(name: string, on = page): Promise<string[]> {
  const folder = process.env["PICTURES"];
  const file = `${name.replaceAll(/\W+/g, "-")}-${on.viewportSize()?.width === 390 ? "phone" : "wide"}.png`;
  if (folder !== undefined) await on.screenshot({ path: join(folder, file) });
  return await findA11yProblems(on);
}

/** Goes there by the Tab key, and presses Enter, or types over what is there. */
async function byKeys(selector: string, text?: string): Promise<void> {
  await page.waitForSelector(`${selector}:not([aria-disabled])`);
  for (let tabs = 0; (await page.locator(`${selector}:focus`).count()) === 0; tabs++) {
    if (tabs > 100) throw new Error(`the Tab key does not reach ${selector}`);
    await page.keyboard.press("Tab");
  }
  await (text === undefined ? page.keyboard.press("Enter") : page.keyboard.type(text));
}

async function consoleOf(query: string): Promise<Page> {
  const window = await page.context().newPage();
  await window.goto(`${origin}/console.html?${query}`);
  return window;
}

t.afterEach(async (test) => {
  if (!test.passing()) t.comment(await page.innerText("main"));
});

await t.test("the link of `roost ui --print` logs in, once", async (t) => {
  const link = await loginLink();
  await page.goto(link);
  await sees("3 nodes and no VMs yet.");
  t.same(await flaws("empty"), []);
  const other = await newTab(browser, origin);
  t.match(await (await other.page.goto(link))?.text(), /already used/);
  await other.page.close();
});

await t.test("a third-party tus client starts an upload at one node, and finishes it at another", async (t) => {
  await shell("roost user create admin --role admin");
  const token = (await shell("roost user token create tus --user admin")).trim();
  const ca = join(cluster.lab.base, "web-ca.pem");
  await writeFile(ca, await page.evaluate<string>("fetch('/ca.pem').then((answer) => answer.text())"));
  const script = `
import hashlib
from tusclient.client import TusClient
file = "${guest.diskPath}"
client = TusClient("${origin}/v1/image-uploads", headers={"Authorization": "Bearer ${token}"})
about = {"image": "linux", "pool": "shared", "checksum": hashlib.sha256(open(file, "rb").read()).hexdigest()}
first = client.uploader(file, chunk_size=3000000, metadata=about)
first.upload_chunk()
second = client.uploader(file, url=first.url.replace("${n1.ip}", "${n2.ip}"))
print(second.offset)
second.upload()`;
  t.match(
    await run(["/usr/bin/python3", "-c", script], { env: { REQUESTS_CA_BUNDLE: ca, no_proxy: "*" }, timeoutMs: 2 * SOON_MS }),
    /^3000000/,
  );
  await open("/images");
  await page.waitForSelector("tr:has-text('linux') .st:text-is('ready')");
  await page.setInputFiles("#file", guest.diskPath);
  await page.fill("#checksum", "0".repeat(64));
  await page.keyboard.press("Enter");
  t.match(
    await page.textContent("[role=alert]:has(a[href^='/tasks/'])"),
    /checksum|sha256/,
    "the page says why its own upload did not become an image",
  );
});

await t.test("an invalid form shows each error at its field, and creates nothing", async (t) => {
  await open("/create");
  for (const [id, text] of Object.entries({ name: "Bad Name", sshKeys: "no key", disk: "-1" })) await page.fill(`#${id}`, text);
  for (const id of ["name", "sshKeys", "disk"]) await page.waitForSelector(`.field:has(#${id}) .st.bad`);
  await page.keyboard.press("Enter");
  t.same(await flaws("faults"), []);
  t.same(await cluster.vms(), []);
});

await t.test("by keyboard alone: create, console, stop, start; the form's YAML and command make the same VM", async (t) => {
  await open("/vms");
  await byKeys("a:text-is('Create VM')");
  await page.waitForSelector("#sshKeys");
  await byKeys("#name", "byform");
  await byKeys("input[name=size]:checked", "");
  for (let i = 0; i < 3; i++) await page.keyboard.press("ArrowRight");
  await byKeys("#cpus", "1");
  await byKeys("#memory", "0.125");
  await byKeys("#disk", "1");
  await sees("byform would start on n");
  await sees(/size: 1GiB.*full definition/s);
  const [yaml] = await codeBlocks(page, "main");
  await byKeys("a:text-is('Command')");
  await sees("roost vm create --file");
  const [command] = await codeBlocks(page, "main");
  await byKeys("button.main");
  await page.waitForSelector(".st:text-is('running')");
  const [window] = await Promise.all([page.waitForEvent("popup"), byKeys("button:text-is('Console')")]);
  await sees("byform on n", window);
  await window.close();
  await byKeys("button:has-text('More')");
  await byKeys("button:text-is('Force stop')");
  await byKeys("dialog button.main");
  await page.waitForSelector(".st:text-is('stopped')");
  await byKeys("button:text-is('Start')");
  await page.waitForSelector(".st:text-is('running')");

  t.equal(await shell("roost vm export byform"), yaml);
  await shell("roost vm delete byform --now --yes --wait");
  await shell(command!);
  t.equal(await shell("roost vm export byform"), yaml);
  await shell("roost vm delete byform --yes --wait");
});

await t.test("a VM from the CLI appears as pending, says what would help, and runs once that is done", async (t) => {
  await cluster.writeButtonImage();
  await open("/vms");
  await shell("roost node disable n1 n2 n3");
  await create(guestDefinition("picky", "shared/button.img"));
  await timed("a new VM appears", 1_000, () => sees("picky"));
  await open("/vms/picky?tab=where");
  for (const { name } of cluster.lab.nodes) t.match(await page.textContent(`tr:has(td:text-is('${name}'))`), /disabled/);
  t.same(await flaws("waits"), []);
  const [, node] = /How to make it fit on (n\d).*enable/is.exec(await page.innerText("main")) ?? [];
  await press(`Enable ${node}`);
  await sees(`picky would start on ${node}`);
  await submitForm(page);
  t.match(await running("picky"), [{ node }]);
  await shell("roost node enable n1 n2 n3");
});

await t.test("serial: keys reach a guest on another node, a second window sees them, and both go on after a live migration", async (t) => {
  await copyFile(guest.kernelPath, join(cluster.lab.sharedDir, "vmlinuz"));
  await copyFile(guest.initrdPath, join(cluster.lab.sharedDir, "initrd"));
  const boot = `{kernel: shared/vmlinuz, initrd: shared/initrd, cmdline: "${guestCmdline("talk")} every=900"}`;
  await create(`name: talk\ncpus: 1\nmemory: ${GUEST_MEMORY_MIB}MiB\nnics: []\nboot: ${boot}`, "--node n2 --wait");
  const windows = [await consoleOf("vm=talk"), await consoleOf("vm=talk")] as const;
  const bothSee = (text: string) => Promise.all(windows.map((window) => sees(text, window)));
  await bothSee("ROOST-GUEST mark");
  await windows[0].keyboard.type("before-it-moves\n");
  await bothSee("before-it-moves");
  t.match(await n2.serialLog("talk"), "before-it-moves", "the guest's kernel has sent it back");
  await open("/vms/talk");
  await press("More");
  await press("Migrate");
  await fillForm(page, { node: "n3" });
  await sees("talk would be live-migrated to n3");
  await submitForm(page);
  await bothSee("talk on n3");
  await windows[1].keyboard.type("after-it-moved\n");
  await bothSee("after-it-moved");
  t.match(await n3.serialLog("talk"), "after-it-moved");
  t.same(await flaws("serial", windows[0]), []);
  for (const window of windows) await window.close();
  await shell("roost vm delete talk --yes --wait");
});

await t.test(
  "screen: a picture, Ctrl-Alt-Del restarts the guest, tickets are for once and for 30 s, and QEMU has no TCP port",
  async (t) => {
    const [vm] = await cluster.createGuests(["web1", "web2", "web3"]);
    const { name, node } = vm!;
    const ticket = () =>
      page.evaluate<string>(
        `fetch("/v1/vms/${name}/console-tickets", { method: "POST", headers: { "roost-session-key": localStorage["roost-session-key"] }, body: '{"kind":"vnc"}' }).then((a) => a.json()).then((a) => a.ticket)`,
      );
    const opens = (one: string) =>
      page.evaluate<boolean>(`new Promise((done) => {
      const socket = new WebSocket("wss://${n1.ip}:7712/v1/console?ticket=${one}", "roost-session-key." + localStorage["roost-session-key"]);
      socket.onmessage = ({ data }) => typeof data === "string" || (done(true), socket.close());
      socket.onclose = () => done(false);
    })`);
    const old = await ticket();
    const once = await ticket();
    const aged = sleep(31_000);
    t.same([await opens(once), await opens(once)], [true, false]);
    const window = await consoleOf(`vm=${name}&view=screen`);
    const colours = `new Set(new Uint32Array(document.querySelector("canvas").getContext("2d").getImageData(0, 0, 300, 100).data.buffer)).size`;
    await waitFor("text on the screen", async () => (await window.evaluate<number>(colours)) > 1, SOON_MS);
    t.same(await flaws("screen", window), []);
    await press("Send keys", window);
    await press("Ctrl-Alt-Del", window);
    await waitFor("a second boot", async () => (await readSerial(cluster.node(node!), name))?.boots === 2, SOON_MS);
    await window.close();
    for (const one of cluster.lab.nodes) t.notMatch(await one.must("ss -ltnp"), /qemu|:59\d\d\s/);
    await aged;
    t.equal(await opens(old), false);
  },
);

await t.test("kill -9 of a node: the open page draws the steps in order, with the times of `roost ha show`", async (t) => {
  if ((await cluster.vm("web1")).node !== "n3") await shell("roost vm migrate web1 --node n3 --force --wait");
  await open("/failovers");
  await n3.kill("all");
  await sees("web1 is running on");
  await running("web1", "web2", "web3", "picky");
  const one = (await cluster.failovers()).find(({ vmName }) => vmName === "web1")!;
  const at = (ms: number | null): string => `${((ms! - one.lastHeartbeatMs) / 1000).toFixed(2)}s`;
  const steps = [
    "Last heartbeat from n3",
    `${at(one.suspectMs)}n3 marked unreachable`,
    `${at(one.proofMs)}Confirmed that n3`,
    `${at(one.runningMs)}web1 is running on ${one.toNode}`,
  ];
  t.match(await page.textContent(".steps"), new RegExp(steps.join(".*")));
  await page.waitForSelector("header a.bad");
});

await t.test("with a failed node, no page has a flaw, a console error or a third-party request, in any theme", async (t) => {
  const places = await page.locator(".side li a").evaluateAll((links) => links.map((link) => link.getAttribute("href") ?? ""));
  const others = [
    "/volumes",
    "/images",
    "/trash",
    "/proof",
    "/what-if",
    "/activity",
    "/activity?type=audit",
    "/vdcs",
    "/resources",
    "/create",
    "/nodes/n1",
    "/nodes/n3",
    "/tasks/t1",
    ...["summary", "where", "definition", "history"].map((tab) => `/vms/picky?tab=${tab}`),
  ];
  for (const width of [1440, 390]) {
    const tab = await newTab(browser, origin, { width, dark: false });
    await tab.page.goto(await loginLink());
    for (const path of [...places, ...others]) {
      await open(path, tab.page);
      for (const colorScheme of ["light", "dark"] as const) {
        await tab.page.emulateMedia({ colorScheme });
        t.same(await flaws(`${colorScheme} ${path}`, tab.page), [], `${path} ${width} ${colorScheme}`);
      }
    }
    t.same(tab.complaints, []);
    await tab.page.close();
  }
  await cluster.powerOn(n3);
  await cluster.untilNodes("ready", ["n3"], ({ state }) => state === "ready");
});

await t.test("a node is drained by keyboard alone", async (t) => {
  const { node } = await cluster.vm("web1");
  await open("/");
  await page.keyboard.type(`/${node}\n`);
  await byKeys(`button:has-text('Drain ${node}')`);
  await byKeys("dialog button.main");
  await sees("You can safely power off the host.");
  t.not((await cluster.vm("web1")).node, node);
  await byKeys(`button:has-text('Return ${node} to service')`);
  await byKeys("dialog button.main");
  await sees("If you drain this node");
});

await t.test("the web UI reports that its agent was killed, and shows each event once when it is back", async (t) => {
  await open("/activity?q=cut-");
  const happens = (name: string) => cluster.roostOn(n2, ["vdc", "create", name, "--timeout", "50s"]);
  await happens("cut-1");
  await sees("cut-1");
  await n1.kill("agent");
  await timed("the page offers the other nodes", 6_000, () => sees("Continue on n2"));
  await happens("cut-2");
  await n1.startAgent();
  await page.waitForSelector(".st:text-is('Live')");
  await happens("cut-3");
  await sees("cut-3");
  const names = (await page.locator("td.text").allTextContents()).map((text) => /cut-\d/.exec(text)?.[0]);
  t.same(names, ["cut-3", "cut-2", "cut-1"]);
});

await t.test("without a quorum, the web UI says so first, shows its data's age, and explains its disabled buttons", async (t) => {
  await open("/vms/web1");
  await Promise.all([n2.kill("agent"), n3.kill("agent")]);
  await timed("the page says that quorum is lost", 10_000, () => page.waitForSelector("main > :first-child:has-text('lost quorum')"));
  await page.locator("header", { hasText: /\ds old/ }).waitFor();
  t.match(await page.getAttribute("button[aria-disabled]:has-text('Stop')", "title"), /no quorum/);
  await page.goto(await loginLink());
  await sees("at the last update");
  t.same(await flaws("no quorum"), []);
  await Promise.all([n2.startAgent(), n3.startAgent()]);
  await page.locator("main > [role=alert]").first().waitFor({ state: "detached" });
});
