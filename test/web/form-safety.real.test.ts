/** In a real browser, a form changes only what its user has seen and meant, and a page does not hide what could not be checked. */
import "../support/real/private-network.ts";
import t from "tap";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { fillForm, navigate, serveSite, submitForm } from "../support/web/browser.ts";
import { openForm } from "../support/web/form-case.ts";
import { sweepForm } from "../support/web/sweep-form.ts";
import { createMust, createShell } from "../support/web/shell.ts";

t.setTimeout(300_000);
const cluster = await autoCluster(2, 8 * 1024);
const { store, server, nodeIds } = cluster;
const { state } = store;
const shell = await createShell(t, cluster);
const web = await serveSite(t, cluster);
const { page } = await web.open();

const must = createMust(shell, cluster);

const formatService = (memory: string): string => `{ name: blog, roles: { web: { vm: { cpus: 1, memory: ${memory} }, count: 1 } } }`;

await must(`roost service apply --file - <<END\n${formatService("128MiB")}\nEND`);
await must("roost vm create db --memory 128MiB --disk 1GiB --stopped");
await must("roost vm set db --add-disk 2GiB");
await must("roost vm start db");

t.test("creating a service does not replace one with the same name", async (t) => {
  await openForm(page, { at: "/services", press: ["Create service"], would: null });
  await fillForm(page, { type: "file", file: formatService("192MiB") });
  t.match(await page.locator("dialog[open]", { hasText: /update service|already exists/ }).innerText(), "already exists");
});

t.test("editing a service does not remove the members that were added meanwhile", async (t) => {
  await openForm(page, { at: "/services/blog", press: ["Edit definition"], would: null });
  await must("roost service scale blog web=2");
  await fillForm(page, { file: formatService("128MiB") });
  t.match(await page.locator("dialog[open]", { hasText: /This would|not possible/ }).innerText(), "is at revision");
});

t.test("editing a node keeps the zone that was set meanwhile", async (t) => {
  await openForm(page, { at: "/nodes/n2", press: ["Edit node"], would: null });
  await must("roost node set n2 --zone b");
  await submitForm(page, { labels: "rack=r1" });
  t.has(state.nodes.get(nodeIds[1]!), { zone: "b", labels: { rack: "r1" } });
});

t.test("a definition cannot be saved before its dry run", async (t) => {
  await navigate(page, "/vms/db?tab=definition");
  await page.click("text=Edit definition");
  await page.route("**/v1/vms/*", (route) => (route.request().method() === "PUT" ? undefined : route.continue()));
  await page.fill("textarea", "{ name: db, cpus: 1, memory: 128MiB }");
  t.ok(await page.getByRole("button", { name: "Save changes" }).isDisabled());
  await page.unrouteAll();
  await page.goto(web.origin);
});

t.test("a node that could not be inspected needs attention", async (t) => {
  const { inspect } = server.dialer;
  t.teardown(() => void (server.dialer.inspect = inspect));
  server.dialer.inspect = () => Promise.reject(new Error("no route"));
  await navigate(page, "/alerts");
  t.match(await page.innerText("main"), "Node n2 could not be inspected");
});

t.test("the remedy for a lost disk selects that disk", async (t) => {
  await must("roost vm stop db --force --yes");
  const [first] = state.vms.get(state.vmIdByName.get("db")!)!.definition.disks;
  const volumes = [{ poolId: "p", name: state.volumes.get(first!.volumeId!)!.file, allocatedBytes: 1 }];
  const blank = await server.subsystems.vms.inspect();
  for (const nodeId of nodeIds) cluster.inspections.set(nodeId, { ...blank, nodeId, listedPoolIds: ["p"], volumes });
  await openForm(page, { at: "/alerts", press: ["Replace the disk of db"], would: null });
  t.equal(await page.inputValue("#form-disk"), "vdb");
});

t.test("editing roles does not restore one that was revoked meanwhile", async (t) => {
  for (const line of ["vdc create shop", "user create ann --role admin", "user create bob --role admin"]) await must(`roost ${line}`);
  await openForm(page, { at: "/users", press: ["Actions for bob", "Edit roles"], row: "bob", would: null });
  await must("roost user set bob --role viewer");
  await submitForm(page, { "vdc-shop": "operator" });
  t.same(state.users.get(state.userIdByName.get("bob")!)?.grants, { role: "viewer", vdcs: { shop: "operator" } });
});

t.test("a port that is typed into a firewall rule is not lost with another protocol", async (t) => {
  await openForm(page, { at: "/firewalls", press: ["Create firewall"], would: null });
  await fillForm(page, { name: "dns", vms: "db", allow: "tcp/53" });
  await page.locator("#form-allow").getByLabel("Protocol").selectOption("icmp");
  await page.waitForSelector("#form-allow-fault");
  t.match(await page.innerText("#form-allow"), "ICMP has no ports");
  await page.locator("#form-allow").getByLabel("Protocol").selectOption("any");
  await submitForm(page);
  await openForm(page, { at: "/vms/db?tab=network", press: ["Add rule to dns"], would: null });
  await submitForm(page, { protocol: "any", ports: "853" });
  t.same([...state.firewalls.values()][0]?.allow.toSorted(), ["tcp/53", "tcp/853", "udp/53", "udp/853"]);
});

t.test("editing a certificate keeps its DNS challenge", async (t) => {
  await openForm(page, { at: "/certificates", press: ["Create certificate"], would: null });
  await fillForm(page, { "ask-type": "Order with a DNS challenge", name: "all", domains: "*.example.org", email: "ann@example.org" });
  await submitForm(page, { dnsProvider: "desec", dnsCredentials: "DESEC_TOKEN=x\nDESEC_TTL=3600" });
  const getOrder = () => [...state.certificates.values()][0]?.acme;
  const { dns } = getOrder()!;
  await openForm(page, { at: "/certificates", press: ["Edit certificate all"], would: null });
  await submitForm(page, { email: "ben@example.org" });
  t.match(getOrder(), { email: "ben@example.org", dns: { provider: "desec", credentials: dns!.credentials } });
});

t.test("a dialog refuses a size without a unit", async (t) => {
  await openForm(page, { at: "/vdcs", press: ["Create vdc"], would: null });
  await fillForm(page, { name: "lab", maxMemoryMib: "4" });
  t.match(await page.locator("#form-maxMemoryMib-fault, .dry-run :text('This would')").innerText(), "such as 4GiB");
});

t.test("Create VM sends what it shows, and nothing that it hides", async (t) => {
  const row = {
    ...state.volumes.get("debian-13")!,
    id: "setup",
    file: "image-setup",
    image: "setup",
    source: "https://example.org/setup.iso",
  };
  state.write({ table: "volumes", key: row.id, row });
  await navigate(page, "/create?image=setup&name=new&tab=curl");
  const readRequest = (): Promise<string> => page.innerText("main .code");
  t.match(await readRequest(), /"disks":\[{"sizeBytes":\d+},{"image":"setup","device":"cdrom"}\]/, "an ISO is a CD");
  await page.getByLabel("Custom").check();
  t.same((await sweepForm(page, "main")).ignored, []);
  await page.getByRole("radio", { name: "debian-13" }).check();
  t.notMatch(await readRequest(), "cdrom");
  const { tried, ignored } = await sweepForm(page, "main");
  t.ok(tried > 20);
  t.same(ignored, []);
  await page.locator("#disk").pressSequentially("e");
  await page.getByRole("button", { name: "Create new" }).click();
  t.equal(await page.evaluate("document.activeElement.id"), "disk", "half a number is not sent as the default");
});

t.test("the import pages use all their fields", async (t) => {
  for (const path of ["/images", "/import"]) {
    await navigate(page, path);
    const { tried, ignored } = await sweepForm(page, "main");
    t.ok(tried >= 3);
    t.same(ignored, [], path);
  }
});
