/** In a real browser, the forms that create VMs and services offer what can be used, and create what they show. */
import "../support/real/private-network.ts";
import t from "tap";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { createMust, createShell } from "../support/web/shell.ts";
import { codeBlocks, fillForm, navigate, serveSite, submitForm } from "../support/web/browser.ts";
import { openForm } from "../support/web/form-case.ts";

const SSH_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA ada";

t.setTimeout(300_000);
const cluster = await autoCluster(2, 16 * 1024);
const { state } = cluster.store;
for (const node of state.nodes.values())
  state.write({
    table: "nodes",
    key: node.id,
    row: { ...node, info: { ...node.info!, bridges: ["roost1", "br0"], vlanBridges: ["br0"] } },
  });
const image = state.volumes.get("debian-13")!;
state.write({
  table: "volumes",
  key: "setup",
  row: { ...image, id: "setup", file: "image-setup", image: "setup", source: "https://example.org/setup.iso" },
});
state.write({
  table: "volumes",
  key: "live",
  row: { ...image, id: "live", file: "image-a-live", image: "a-live", source: "upload:one/512", isIso: true },
});
const shell = await createShell(t, cluster);
const web = await serveSite(t, cluster);

const must = createMust(shell, cluster);

const { page, complaints } = await web.open();
const getDefinition = (name: string) => state.vms.get(state.vmIdByName.get(name) ?? "")?.definition;

t.beforeEach(() => navigate(page, "/nowhere"));

t.test("several VMs are created at once, with the names that the CLI gives them", async (t) => {
  await navigate(page, "/create?name=web&tab=command");
  await page.fill("#count", "3");
  await page.click("text=More options");
  await page.fill("#ip", "10.200.0.50");
  await page.waitForSelector("#ip-fault:has-text('Number of VMs')");
  await page.fill("#ip", "");
  await page.waitForSelector(".dry-run :text('3 VMs would start')");
  const listPlanned = async (line: string) => (await shell(line)).out.match(/^web\S*/gm);
  const names = await listPlanned("roost vm create web --image debian-13 --count 3 --dry-run");
  t.same(await listPlanned((await codeBlocks(page, "main"))[0]!.replace("--file", "--dry-run --file")), names, "the equivalent command");
  await page.click("button:has-text('Create web-1 to web-3')");
  await page.waitForURL(/\/vms\?q=web-$/);
  t.same([...state.vmIdByName.keys()].toSorted(), names);
});

t.test("several VMs are created from a template", async (t) => {
  await must("roost vm create base --image debian-13");
  await must("roost vm stop base --force --yes");
  await must("roost template create golden --from-vm base");
  await navigate(page, "/create?name=app&template=golden");
  await page.fill("#count", "2");
  await page.click("button:has-text('Create app-1 to app-2')");
  await page.waitForURL(/q=app-$/);
  t.ok(getDefinition("app-2"));
});

async function createFromForm(name: string): Promise<void> {
  await page.fill("#name", name);
  await page.click(`button:has-text('Create ${name}')`);
  await page.waitForURL(new RegExp(`vms/${name}$`));
}

t.test("a template's other NICs are kept when the first one is changed", async (t) => {
  await must("roost vm create dual --image debian-13 --memory 128MiB --network default --network default");
  await must("roost vm stop dual --force --yes");
  await must("roost template create dual --from-vm dual");
  const listNetworks = (name: string) => getDefinition(name)?.nics.map(({ network, bridge }) => network ?? bridge);
  await navigate(page, "/create?template=dual");
  await page.click("text=More options");
  await page.fill("#ip", "10.200.0.60");
  await createFromForm("addressed");
  t.same(listNetworks("addressed"), ["default", "default"]);
  t.equal(getDefinition("addressed")?.nics[0]?.ip, "10.200.0.60");

  await navigate(page, "/create?name=scripted&template=dual&tab=command");
  await page.selectOption("#network", "Host bridge br0");
  await page.waitForSelector("main :text('br0'):not(option)");
  await must((await codeBlocks(page, "main"))[0]!);
  await createFromForm("bridged");
  t.same(listNetworks("bridged"), ["br0", "default"]);
  t.same(listNetworks("scripted"), ["br0", "default"], "the equivalent command");
});

t.test("the form shows a template's HA settings, and can turn HA on", async (t) => {
  const definition = { name: "lax", cpus: 1, memory: "128MiB", disks: [{ image: "debian-13" }], ha: { enabled: false, "max-loss": "7m" } };
  await must(`roost vm create --file - <<'EOF'\n${JSON.stringify(definition)}\nEOF`);
  await must("roost vm stop lax --force --yes");
  await must("roost template create lax --from-vm lax");
  const ha = page.getByRole("checkbox", { name: "(HA)" });
  await navigate(page, "/create?template=lax");
  await page.getByRole("radio", { name: "lax", checked: true }).waitFor();
  t.notOk(await ha.isChecked());
  t.match(await page.getAttribute("#maxLoss", "placeholder"), "7m");
  await page.getByRole("radio", { name: "debian-13" }).check();
  t.equal(await page.getAttribute("#maxLoss", "placeholder"), "Not replicated", "an image inherits nothing");
  await page.getByRole("radio", { name: "lax" }).check();
  await ha.check();
  await createFromForm("strict");
  t.has(getDefinition("strict")?.ha, { enabled: true, maxLoss: "7m" });
});

t.test("a VM is created on a VLAN of a host bridge, without backups", async (t) => {
  await navigate(page, "/create?name=router");
  await page.click("text=More options");
  await page.fill("#ip", "10.200.0.50");
  await page.selectOption("#network", "Host bridge br0");
  for (const [id, value] of Object.entries({ vlan: "20", trunks: "30-31", quiesceTimeout: "10m" })) await page.fill(`#${id}`, value);
  await page.selectOption("#backup", "off");
  await page.click("button:has-text('Create router')");
  await page.waitForURL(/vms\/router$/);
  t.has(getDefinition("router"), { nics: [{ bridge: "br0", vlan: 20, trunks: [30, 31] }], backup: "off", quiesceTimeout: "10m" });
});

t.test("an ISO is offered as a CD, and not as a disk image", async (t) => {
  await navigate(page, "/create");
  t.equal(await page.getByRole("radio", { name: "setup" }).count(), 0);
  await page.getByRole("radio", { name: "None" }).check();
  t.match(await page.innerText("#cd0"), "setup");
  await openForm(page, { at: "/services", press: ["Create service"], would: null });
  t.notMatch(await page.innerText("#form-source"), "setup");
  t.equal(await page.inputValue("#form-source"), "", "nothing is preselected");
});

t.test("an uploaded ISO with any name is a CD, unless the user chooses a disk", async (t) => {
  await navigate(page, "/create?image=a-live");
  await page.getByRole("radio", { name: "None", checked: true }).waitFor();
  await page.getByRole("button", { name: "Use a-live as a disk image" }).waitFor({ timeout: 5_000 });
  t.equal(await page.inputValue("#cd0"), "a-live");
  await page.getByRole("button", { name: "Use a-live as a disk image" }).click();
  t.ok(await page.getByRole("radio", { name: "a-live" }).isChecked());
  await createFromForm("hybrid");
  t.match(getDefinition("hybrid")?.disks, { length: 1, 0: { source: /image-a-live$/, clone: true } });
});

t.test("the simple form of a service has its vdc, network, disk and keys, and its YAML keeps them", async (t) => {
  await must("roost vdc create shop");
  await must("roost network create back --vdc shop");
  await openForm(page, { at: "/services", press: ["Create service"], would: null });
  await fillForm(page, {
    name: "farm",
    vdc: "shop",
    source: "image alpine-3.23",
    disk: "7",
    network: "back",
    count: "1",
    sshKeys: SSH_KEY,
    type: "file",
  });
  await submitForm(page);
  await cluster.settle();
  t.has(getDefinition("farm-app-1"), {
    vdc: "shop",
    disks: [{ sizeBytes: 7 * 2 ** 30 }],
    nics: [{ network: "back" }],
    context: { sshKeys: [SSH_KEY] },
  });
});

t.test("a picker offers what the chosen vdc can use, and says when that is nothing", async (t) => {
  await openForm(page, { at: "/nat-gateways", press: ["Create NAT gateway"], would: null });
  await fillForm(page, { vdc: "default" });
  t.notMatch(await page.innerText("#form-network"), "back");
  await fillForm(page, { vdc: "shop" });
  t.match(await page.innerText("#form-network"), "back");
  t.notMatch(await page.innerText("dialog select[id='form-lan']"), "back", "it is no LAN");
  await openForm(page, { at: "/vpns", press: ["Create VPN peer"], would: null });
  await page.click("#form-vpn-fault:has-text('No VPN is available') button");
  await page.waitForSelector("dialog[open] h2:text-is('Create VPN')");
});

t.test("a firewall is created first and attached later", async (t) => {
  const listFirewalled = async () => JSON.parse((await shell("roost firewall show later -o json")).out) as unknown;
  await openForm(page, { at: "/firewalls", press: ["Create firewall"], would: null });
  await submitForm(page, { name: "later", allow: "tcp/80" });
  t.match(await listFirewalled(), { matchedVms: { length: 0 } });
  t.match((await shell("roost firewall test web-1 web-2 tcp/22")).out, "is allowed", "it restricts no VM");
  await openForm(page, { at: "/vms/web-2?tab=network", press: ["Attach firewall"], would: null });
  await submitForm(page);
  t.match((await shell("roost firewall test web-1 web-2 tcp/22")).out, "is denied");
  await openForm(page, { at: "/vms/web-2?tab=network", press: ["Detach firewall later"], would: null });
  await submitForm(page);
  t.match(await listFirewalled(), { matchedVms: { length: 0 } });
  t.same(complaints, []);
});
