/** The web UI in a real browser, over a cluster in memory. */
import "../support/real/private-network.ts";
import t from "tap";
import { userService } from "../../src/api/access/user.ts";
import { definition } from "../state/log.ts";
import { codeBlocks, findA11yProblems, navigate, saveScreenshots, waitForRender, serveSite, type Tab } from "../support/web/browser.ts";
import { addStorage } from "../support/web/sample-storage.ts";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { SCENES } from "../support/web/scenarios.ts";
import { createShell } from "../support/web/shell.ts";
import { createSampleCluster, GIB, HOSTILE, LOOKS } from "./sample-cluster.ts";

t.setTimeout(540_000);
const cluster = await createSampleCluster();
const web = await serveSite(t, cluster);

t.afterEach(web.closeAll);

async function goTo({ page }: Tab, path: string): Promise<void> {
  await page.goto(web.origin + path);
  await waitForRender(page);
}

t.test("a link of `roost ui` opens the overview, once", async (t) => {
  const { page } = await web.open();
  await page.waitForSelector("text=reports is pending");
  const used = await web.link();
  await page.goto(used, { waitUntil: "commit" });
  await t.resolves(page.waitForURL(`${web.origin}/`));
  t.match(await (await page.goto(used))?.text(), /already used/);
});

t.test("a VM that somebody else creates appears by itself, and a waiting one says what would help", async (t) => {
  const tab = await web.open();
  await navigate(tab.page, "/vms");
  await cluster.create({ later: 128 });
  await tab.page.waitForSelector("a:text-is('later')");
  await goTo(tab, "/vms/reports?tab=where");
  t.match(await tab.page.textContent("main"), /How to make it fit on n\d/);
});

t.test("a VM is stopped by keyboard alone", async (t) => {
  const tab = await web.open();
  await navigate(tab.page, "/");
  await tab.page.keyboard.press("/");
  await tab.page.keyboard.type("web2");
  await tab.page.waitForSelector("dialog tr.at a:text-is('web2')");
  await tab.page.keyboard.press("Enter");
  await tab.page.waitForSelector("h1:text-is('web2')");
  await waitForRender(tab.page);
  await tab.page.focus("button:text-is('Stop')");
  await tab.page.keyboard.press("Enter");
  await tab.page.waitForSelector("dialog [role=status]:has-text('web2 would stop')");
  await tab.page.keyboard.press("Shift+Tab");
  await tab.page.keyboard.press("Enter");
  await tab.page.waitForSelector("button:text-is('Start')");
  await cluster.settle();
  await t.resolves(tab.page.waitForSelector(".st:text-is('stopped')"));
});

t.test("the VM list shows HA, labels and uptime, and a bulk stop asks first", async (t) => {
  await cluster.create({ bulk1: 128, bulk2: 128 });
  const shell = await createShell(t, cluster);
  await shell("roost vm set bulk1 --label tier=front");
  const tab = await web.open();
  const { page } = tab;
  await navigate(tab.page, "/vms?q=bulk");
  await page.locator("tr", { hasText: /bulk1.*protected.*tier=front.*\d ?s$/ }).waitFor();
  await page.getByLabel("Select all").check();
  const { index } = cluster.store.state;
  await page.click(".float button:text-is('Stop')");
  await page.waitForSelector("dialog[open]:has-text('bulk1 and bulk2')");
  t.same(await findA11yProblems(page), []);
  await page.keyboard.press("Enter");
  await page.waitForSelector("dialog[open]", { state: "detached" });
  t.equal(cluster.store.state.index, index, "Cancel has the focus");
  await page.click(".float button:text-is('Stop')");
  await page.waitForSelector("dialog [role=status]:has-text('This would stop 2 VMs')");
  await page.click("button:text-is('Stop 2 VMs')");
  await page.waitForSelector("text=/Stopping bulk. and bulk./");
  await cluster.settle();
  await page.locator(".st:text-is('stopped')").nth(1).waitFor();
  await shell("roost vm delete bulk1 bulk2 --now");
  await cluster.settle();
});

t.test("the capacity map is one tab stop, in which arrows move", async (t) => {
  // With one more small VM, the map has captions, which are rows of links too.
  const shell = await createShell(t, cluster);
  await shell("roost vm stop later --force --yes");
  await cluster.settle();
  const { page } = await web.open();
  await page.waitForSelector(".map a[tabindex='0']");
  await waitForRender(page);
  const at = () => page.evaluate<string>("document.activeElement.textContent");
  t.equal(await page.locator(".map a[tabindex='0']").count(), 1);
  t.equal(await page.locator(".map a:not([tabindex])").count(), 0);
  await page.focus(".map a[tabindex='0']");
  t.equal(await at(), "n1");
  await page.keyboard.press("ArrowDown");
  t.equal(await at(), "n2");
  await page.keyboard.press("ArrowRight");
  await page.keyboard.press("ArrowLeft");
  await page.keyboard.press("ArrowUp");
  t.equal(await at(), "n1");
  await page.keyboard.press("End");
  await page.keyboard.press("Tab");
  t.equal(await page.locator(".map :focus").count(), 0, "Tab leaves it");
  await shell("roost vm start later");
  await cluster.settle();
});

t.test("the keyboard moves through rows, selects and opens them, and ? lists the shortcuts", async (t) => {
  const tab = await web.open();
  const { page } = tab;
  await page.keyboard.type("gv");
  await page.waitForSelector("h1:text-is('VMs')");
  await page.keyboard.type("jjjkx");
  await page.waitForSelector("text=1 selected");
  t.equal(await page.getAttribute("tbody :checked", "aria-label"), "db1", "reports comes first, because it waits");
  await page.keyboard.type("?");
  await page.waitForSelector("dialog[open] dd:text-is('Failovers')");
  t.same(await findA11yProblems(page), []);
  await page.keyboard.press("Escape");
  await page.keyboard.type("fweb1");
  await page.locator("a:text-is('db1')").waitFor({ state: "detached" });
  await page.keyboard.press("Enter");
  await page.keyboard.press("Enter");
  await page.waitForSelector("h1:text-is('web1')");
});

t.test("on a phone the list of VMs has room for their names", async (t) => {
  const tab = await web.open({ width: 390, dark: false });
  await navigate(tab.page, "/vms");
  t.equal(await tab.page.evaluate("[...document.querySelectorAll('.line td')].filter((td) => td.scrollWidth > td.clientWidth).length"), 0);
});

t.test("a VM's page shows its last console lines as plain text, and charts with the value under the pointer", async (t) => {
  const tab = await web.open();
  await navigate(tab.page, "/vms/web1");
  t.match(await tab.page.textContent(".screen"), /^\[  OK  \] Started systemd-logind.service.\n.*<img src=x.*\nweb1 login: $/s);
  t.same(await tab.page.locator(".chart:first-child .value-axis span").allTextContents(), ["100%", "50%", "0"]);
  t.match(await tab.page.textContent(".time-axis"), /^(\d\d:(00|15|30|45)){2,}$/);
  await tab.page.hover(".chart svg");
  await tab.page.waitForSelector(".chart:last-child :text-matches('^at \\\\d')");
  t.same(tab.complaints, []);
});

t.test("the search finds whatever has a name", async (t) => {
  const tab = await web.open();
  const { page } = tab;
  await navigate(tab.page, "/");
  for (const [text, what] of Object.entries({
    alpine: "Image",
    n3: "Node, ready",
    db1: "VM, running",
    started: "Task",
    sett: "Page",
    quota: "Page",
  })) {
    await page.keyboard.press("Control+k");
    await page.keyboard.type(text);
    await page.waitForSelector(`dialog td:text-is('${what}')`);
    await page.keyboard.press("Escape");
  }
  await page.keyboard.press("Control+k");
  await page.keyboard.type("alpine");
  await page.waitForSelector("dialog td:text-is('Image')");
  await page.keyboard.press("Enter");
  await page.waitForSelector("h1:text-matches('images')");
  t.equal(new URL(page.url()).pathname, "/images");
});

t.test("the search runs actions", async (t) => {
  const { page } = await web.open();
  await page.keyboard.press("Control+k");
  await page.keyboard.type("new node");
  await page.waitForSelector("dialog tr.at:has-text('Add node')");
  await page.keyboard.press("Enter");
  await page.waitForSelector("dialog[open] h2:text-is('Add node')");
  t.equal(new URL(page.url()).pathname, "/nodes");
});

t.test("the sidebar groups its entries, and related pages are tabs of one entry", async (t) => {
  const tab = await web.open();
  const { page } = tab;
  await navigate(tab.page, "/tasks/t1");
  t.same(await page.locator(".side p").allTextContents(), ["Resources", "Operations", "Administration"]);
  t.equal(await page.locator(".side li").count(), 13);
  t.same(await page.locator("[aria-current=page]").allInnerTexts(), ["Activity"]);
  await page.click(".side a:has-text('Storage')");
  await page.click(".tabs a:text-is('Trash')");
  t.equal(new URL(page.url()).pathname, "/trash");
  await page.waitForSelector("header a[href='/docs/how-to/create-vms#delete-vms']");
});

t.test("what an office rarely needs is one step away, and becomes a tab while it is open", async (t) => {
  const { page } = await web.open();
  const listTabs = () => page.locator(".tabs > a").allInnerTexts();
  await navigate(page, "/networks");
  t.same(await listTabs(), ["Networks", "Reachability", "Firewalls", "Certificates"]);
  await page.click(".tabs button:has-text('Advanced')");
  t.same(await findA11yProblems(page), []);
  await saveScreenshots(page, "advanced-tabs");
  await page.click(".tabs a:text-is('VPNs')");
  await page.waitForSelector(".tabs > a[aria-current]:text-is('VPNs')");
  await page.goto(new URL("/docs/fencing", page.url()).href);
  await t.resolves(page.waitForURL("**/docs/how-to/ha#fencing"), "a hint's topic opens its section");
});

t.test("the account menu works by keyboard, and fits on a phone", async (t) => {
  const { page } = await web.open({ width: 390, dark: true });
  const focused = () => page.locator(":focus").innerText();
  await page.focus("header .menu > button");
  await page.keyboard.press("Enter");
  t.match(await page.innerText(":popover-open"), /Role: cluster admin.*Documentation/s);
  t.same(await findA11yProblems(page), []);
  const box = (await page.locator(":popover-open").boundingBox())!;
  t.ok(box.x >= 0 && box.x + box.width <= 390);
  await page.keyboard.press("ArrowUp");
  t.equal(await focused(), "Log out");
  await page.keyboard.press("ArrowUp");
  await page.keyboard.press("Enter");
  await page.waitForSelector("dialog[open] h2:text-is('Keyboard shortcuts')");
  t.equal(await page.locator(":popover-open").count(), 0);
  await page.keyboard.press("Escape");
  t.match(await focused(), /^Account:/, "the focus returns to the menu button");
});

t.test("advanced settings are folded away until the filter finds them", async (t) => {
  const tab = await web.open();
  await navigate(tab.page, "/settings");
  const row = (label: string) => tab.page.locator("tr", { hasText: new RegExp(`^${label}`) });
  t.match(await row("Trash retention").innerText(), /trash\.keepMs.*\b1d\b/s);
  t.equal(await row("Heartbeat interval").isVisible(), false);
  await tab.page.fill(".filter", "heartbeat int");
  await row("Heartbeat interval").waitFor();
});

t.test("with 4 GiB VMs on 256 GiB hosts, the overview names the VMs and shows measured usage", async (t) => {
  const roomy = await serveSite(t, await SCENES.roomy());
  const { page } = await roomy.open();
  await waitForRender(page);
  t.match(await page.locator(".map .caption").allTextContents(), [/^\d+ VMs.*web\d+/, /^\d+ VMs/, /^\d+ VMs/]);
  await page.waitForSelector(".usage :text('345.6 GiB of 768 GiB in use')");
  t.same(await findA11yProblems(page), []);
  await page.goto(`${roomy.origin}/nodes`);
  await page.locator("tbody tr", { hasText: /^n1.*34d.*rack=r1/ }).waitFor();
});

t.test("the Performance tab lists the VMs of roost top, busiest first, and sorts by any measure", async (t) => {
  const { page } = await web.open();
  await navigate(page, "/vms");
  await page.getByRole("link", { name: "Performance" }).click();
  await page.waitForSelector("th.cpu[aria-sort=descending]");
  const readColumn = async (nth: number): Promise<number[]> =>
    (await page.locator(`td:nth-child(${nth})`).allInnerTexts()).map(Number.parseFloat);
  const cpu = await readColumn(3);
  t.ok(new Set(cpu).size > 3);
  t.same(
    cpu,
    cpu.toSorted((a, b) => b - a),
  );
  t.match(await page.locator("tbody tr").first().innerText(), /\s24\s+30 ms\s+63%/);
  await saveScreenshots(page, "performance");
  await page.getByRole("button", { name: "Network" }).click();
  await page.getByRole("button", { name: "Network ↓" }).click();
  await page.waitForSelector("th.net[aria-sort=ascending]");
  const net = await readColumn(6);
  t.same(
    net,
    net.toSorted((a, b) => a - b),
  );
  t.match(page.url(), /order=net$/);
});

t.test("a VM is created by the form, whose YAML is its export; the command and the call make an equal one", async (t) => {
  const tab = await web.open();
  await navigate(tab.page, "/create");
  await tab.page.fill("#name", "Bad Name");
  await tab.page.fill("#sshKeys", "no key");
  await tab.page.waitForSelector(".field:has(#name) .st.bad");
  await tab.page.waitForSelector(".field:has(#sshKeys) .st.bad");
  t.equal(await tab.page.getAttribute("button.main", "aria-disabled"), "true", "with faults it cannot be created");
  await tab.page.fill("#name", "web9");
  await tab.page.fill("#sshKeys", "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl ada");
  await tab.page.waitForSelector(".code:has-text('ip: '):has-text('ada')");
  const [yaml] = await codeBlocks(tab.page, "main");
  await tab.page.click("a:text-is('Command')");
  await tab.page.waitForSelector(".code:has-text('--file')");
  const [command] = await codeBlocks(tab.page, "main");
  await tab.page.click("a:text-is('curl')");
  const [, body] = /--json '(.*)'/.exec((await tab.page.textContent(".code:has-text('--json')"))!)!;
  const shell = await createShell(t, cluster);
  const ways = {
    async form() {
      await tab.page.click("text=Create web9");
      await tab.page.waitForSelector("h1:text-is('web9')");
    },
    command: () => shell(command!),
    call: () =>
      tab.page.evaluate(
        `fetch("/v1/vms", { method: "POST", headers: { "roost-session-key": localStorage["roost-session-key"] }, body: ${JSON.stringify(body)} }).then(({ ok }) => ok)`,
      ),
    yaml: () => shell("roost vm create --file -", yaml),
  };
  for (const [way, create] of Object.entries(ways)) {
    await create();
    t.equal((await shell("roost vm export web9")).out, yaml, way);
    // Its name and its address are free for the next one.
    await shell("roost vm delete web9 --now");
    await cluster.settle();
  }
});

t.test("the create form sets the user, password, user data, IP address, labels and node", async (t) => {
  const tab = await web.open();
  const { page } = tab;
  await navigate(tab.page, "/create");
  await page.waitForSelector("#sshKeys");
  t.notOk(await page.isVisible("#cpuModel"), "what a first VM does not need is folded away");
  await page.click("text=More options");
  t.ok(
    await page.evaluate("document.querySelector('button.main').getBoundingClientRect().bottom <= innerHeight"),
    "the button stays in view",
  );
  const userData = "#cloud-config\npackages: [nginx]\n";
  for (const [id, text] of Object.entries({ name: "full", user: "ada", password: "hunter2", userData, ip: "1.2.3.4" }))
    await page.fill(`#${id}`, text);
  await page.waitForSelector(".field:has(#ip) .st.bad");
  await page.click("text=More options");
  await page.fill("#disk", "21");
  await t.resolves(page.waitForSelector("#ip"), "an error unfolds its field");
  await page.fill("#ip", "10.200.0.99");
  await page.selectOption("#node", "n5");
  await page.click("button:text-is('New label')");
  await page.keyboard.type("env");
  await page.getByLabel("Value").fill("prod");
  await page.waitForSelector("text=full would start on n5 with IP address 10.200.0.99");
  for (const name of ["YAML", "Command", "curl"]) {
    await page.click(`a:text-is('${name}')`);
    await page.waitForSelector(`[aria-current]:text-is('${name}')`);
    t.match(await codeBlocks(page, "main"), [/^(?!.*hunter2).*password/s], `${name} hides the password`);
  }
  await page.fill("#password-repeated", "hunter2");
  await page.click("text=Create full");
  await page.waitForSelector("h1:text-is('full')");
  const { vms, vmIdByName, nodeIdByName } = cluster.store.state;
  t.match(vms.get(vmIdByName.get("full")!), {
    desired: { nodeId: nodeIdByName.get("n5") },
    definition: { labels: { env: "prod" }, nics: [{ ip: "10.200.0.99" }], context: { user: "ada", password: /^\$6\$/, userData } },
  });
});

t.test("a VM is edited as text, with a preview of the consequences", async (t) => {
  const tab = await web.open();
  await navigate(tab.page, "/vms/db1?tab=definition");
  await tab.page.click("text=Edit definition");
  const text = await tab.page.inputValue("textarea");
  await tab.page.fill("textarea", text.replace("memory: 8GiB", "memory: lots"));
  await tab.page.waitForSelector(".st.bad:text-is('memory')");
  await tab.page.fill("textarea", text.replace("memory: 8GiB", "memory: 9GiB"));
  await tab.page.waitForSelector("text=memory: 8GiB → 9GiB");
  await tab.page.click("text=Save changes");
  await t.resolves(tab.page.waitForSelector("pre:has-text('memory: 9GiB')"));
});

t.test("a viewer sees no button that changes anything, and the API refuses the same call", async (t) => {
  const { store } = cluster;
  for (const [name, role] of Object.entries({ ann: "admin", vera: "viewer" }))
    await userService.CreateUser({ name, description: "", grants: { role, vdcs: {}, vms: {} }, requestId: "" }, cluster.as());
  await userService.SetPassword({ user: "vera", password: "a long enough password", oldPassword: "" }, cluster.as());
  const tab = await web.open(undefined, false);
  await tab.page.goto(web.origin);
  await tab.page.fill("#user", "vera");
  await tab.page.fill("#password", "a long enough password");
  await tab.page.keyboard.press("Enter");
  await tab.page.waitForSelector("button:has-text('Account: vera')");
  await goTo(tab, "/vms/web1");
  t.equal(await tab.page.locator("main button:not(nav *)").count(), 0);
  const answer = await tab.page.evaluate(
    `fetch("/v1/vms/web1", { method: "DELETE", headers: { "roost-session-key": localStorage["roost-session-key"] } }).then((answer) => answer.text())`,
  );
  t.match(answer, /"status":403.*operator/);
  t.ok([...store.state.vms.values()].some((vm) => vm.definition.name === "web1"));
});

t.test("what-if shows where each VM would run, and changes nothing", async (t) => {
  const tab = await web.open();
  await navigate(tab.page, "/what-if");
  const before = cluster.store.state.index;
  await tab.page.selectOption("select[aria-label='What if a node fails']", "n2");
  await tab.page.waitForSelector("h2:text-is('Simulated')");
  await tab.page.selectOption("select[aria-label^='What if you add a VM']", "web1");
  await tab.page.waitForSelector("b[title^='web1-1,']");
  t.match(decodeURIComponent(tab.page.url()), /do=fail\+n2;\+add\+1\+web1/);
  t.equal(cluster.store.state.index, before);
});

t.test("a failed node's failover is drawn with the times of `roost ha show`", async (t) => {
  const tab = await web.open();
  await navigate(tab.page, "/failovers");
  await tab.page.waitForSelector("h1:text-is('No failovers so far.')");
  const db1 = [...cluster.store.state.vms.values()].find(({ definition: { name } }) => name === "db1")!;
  await cluster.store.propose(
    { type: "node.suspect", nodeId: db1.claim!.nodeId, silentMs: 1_500 },
    { actor: "test", term: cluster.store.term },
  );
  await tab.page.waitForSelector(".lanes li:has-text('db1') :text('would restart on')");
  await tab.page.waitForSelector("h1:has-text('is unreachable')");
  await cluster.failNode(db1.claim!.nodeId);
  await tab.page.waitForSelector("h1:text-matches('^n\\\\d failed')");
  const { failover } = cluster.store.state.vms.get(db1.id)!;
  const seconds = ((failover!.runningMs! - failover!.lastHeartbeatMs) / 1000).toFixed(2);
  t.match(await tab.page.textContent(".steps:has-text('db1 is running')"), `${seconds}sdb1 is running on`);

  const { name } = cluster.store.state.nodes.get(db1.claim!.nodeId)!;
  await goTo(tab, "/");
  t.match(await tab.page.textContent("h1"), `${name} is fenced.`);
  await goTo(tab, `/nodes/${name}`);
  t.same(await tab.page.locator("main .head .acts :is(a, button):visible").allTextContents(), ["View failover", "Edit node", "More"]);
  t.notMatch(await tab.page.innerText("main"), /\d ms\b/, "the node's page quotes no log line");
  const phone = await web.open({ width: 390, dark: false });
  await navigate(phone.page, "/vms/reports?tab=where");
  t.same(await findA11yProblems(phone.page), [], "the long reason of a dead node fits on a phone");
});

t.test("of 10,000 VMs only those in the window are drawn, and the filter finds one", async (t) => {
  const { store, server } = cluster;
  const vms = Array.from({ length: 10_000 }, (_, i) => ({
    id: server.newId(),
    definition: definition(`many${i}`),
    hold: true,
    nodeId: null,
    power: "off" as const,
  }));
  const tab = await web.open();
  // An open page would follow every event.
  await tab.page.goto("about:blank");
  for (let i = 0; i < vms.length; i += 500) await store.propose({ type: "vm.create", vms: vms.slice(i, i + 500) }, { actor: "user:ann" });
  await goTo(tab, "/vms");
  t.ok((await tab.page.locator("tbody tr").count()) < 100);
  await tab.page.evaluate("scrollTo(0, document.body.scrollHeight)");
  await tab.page.waitForSelector("a:text-is('many9999')");
  t.ok((await tab.page.locator("tbody tr").count()) < 100);
  await tab.page.fill("input[type=search].filter", "many4321");
  await tab.page.locator("a:text-is('many9999')").waitFor({ state: "detached" });
  t.equal(await tab.page.locator("tbody .line").count(), 1);
  t.match(tab.page.url(), /q=many4321/);
});

t.test("with many nodes, zones and the longest names no page scrolls sideways, and the loss of a zone is drawn", async (t) => {
  const large = await serveSite(t, await SCENES.large());
  const long = "w".repeat(62);
  const paths = [`/vms/x${long}?tab=where`, `/nodes/a${long}`, "/what-if?do=fail zone a", "/?loss=zone b"];
  for (const look of LOOKS) {
    const { page, complaints } = await large.open(look);
    for (const path of paths) {
      await navigate(page, path);
      t.ok(await page.evaluate("document.documentElement.scrollWidth <= innerWidth"), `${path} ${look.width}`);
    }
    t.equal(await page.textContent("#ha-verdict"), "All running VMs are HA-protected");
    t.equal(await page.locator(".map .gone").count(), 16);
    t.same([...complaints, ...(await findA11yProblems(page))], []);
  }
});

t.test("a failed storage disk shows on the overview, on its node and on the storage page", async (t) => {
  const own = await autoCluster(3, 16 * GIB);
  await own.create({ web1: GIB });
  await addStorage(own, HOSTILE);
  const site = await serveSite(t, own);
  const expected = {
    "/": ".usage :text('needs attention')",
    "/nodes/n3": "tr:has-text('osd.5') .st:text-is('down')",
    "/cluster-storage": "h1:text-is('Storage disk osd.5 on n3 is down.')",
  };
  for (const look of LOOKS) {
    const { page, complaints } = await site.open(look);
    for (const [path, selector] of Object.entries(expected)) {
      await navigate(page, path);
      await page.waitForSelector(selector);
      t.same([...complaints, ...(await findA11yProblems(page))], [], `${path} ${look.width}`);
    }
  }
});
