/** In a real browser, pages say what the CLI says. */
import "../support/real/private-network.ts";
import type { Page } from "playwright-core";
import t from "tap";
import { userService } from "../../src/api/access/user.ts";
import type { NetworkStatus } from "../../src/model/node/node.ts";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { storeBackup } from "../support/fakes/stored-backups.ts";
import { fillForm, findA11yProblems, navigate, serveSite, submitForm } from "../support/web/browser.ts";
import { openForm } from "../support/web/form-case.ts";
import { createShell } from "../support/web/shell.ts";

t.setTimeout(300_000);
const cluster = await autoCluster(3, 8 * 1024);
const { store, nodeIds } = cluster;
const { state } = store;
const shell = await createShell(t, cluster);
const web = await serveSite(t, cluster);
const { page, complaints } = await web.open({ width: 1366, dark: false });

async function roost(line: string): Promise<string> {
  const { code, out, err } = await shell(`roost ${line}`, "");
  if (code !== 0) throw new Error(`${line}: ${err}`);
  await cluster.settle();
  return out;
}

const getVm = (name: string) => state.vms.get(state.vmIdByName.get(name)!)!;
const getNodeName = (vm: string): string => state.nodes.get(getVm(vm).claim!.nodeId)!.name;

async function screenshot(name: string, tab = page): Promise<void> {
  const directory = process.env["ROOST_SCREENSHOTS"];
  for (const width of directory === undefined ? [] : [390, 1366]) {
    await tab.setViewportSize({ width, height: 650 });
    await tab.screenshot({ path: `${directory}/${name}-${width}.png`, fullPage: true });
  }
}

async function readPage(path: string, tab: Page = page): Promise<string> {
  for (const next of ["/nowhere", path]) await navigate(tab, next);
  await screenshot(path.replaceAll(/\W+/g, "-").slice(1), tab);
  return await tab.locator("main").innerText();
}

await t.test("a new VM starts on the node that its dry run names, also among equal nodes", async (t) => {
  for (const name of ["web1", "web2"]) {
    await readPage("/create");
    await page.fill("#name", name);
    const preview = await page.getByText(`${name} would start on`).innerText();
    await page.locator("main button.main").click();
    await page.waitForURL(`**/vms/${name}*`);
    await cluster.settle();
    t.match(preview, `would start on ${getNodeName(name)} `);
  }
});

await t.test("a what-if says that quorum would be lost", async (t) => {
  t.match(await roost("what-if 'fail n1; fail n2'"), "lose quorum");
  t.match(await readPage("/what-if?do=fail n1; fail n2"), "The cluster would lose quorum");
});

await t.test("a violated policy is marked in the list, on its own page and on the overview", async (t) => {
  await roost("policy create together --rule must --place same-node --selector app=web");
  // Nothing moves a running VM when it gets a label.
  for (const vm of ["web1", "web2"].map(getVm))
    state.write({ table: "vms", key: vm.id, row: { ...vm, definition: { ...vm.definition, labels: { app: "web" } } } });
  t.match(await readPage("/resources/policy/together"), /needs attention[^]*does not allow web\d on n\d[^]*Violation/i);
  t.match(await readPage("/policies"), /together.*needs attention/is);
  await readPage("/");
  await page.getByRole("link", { name: /^View \d+ more/ }).click();
  await t.resolves(page.getByText(/does not allow web\d/).waitFor());
  await roost("policy delete together --yes");
});

await t.test("a preview says which changes to devices need a restart", async (t) => {
  const cases = [
    ["Edit NIC 1", { model: "e1000" }, /model: virtio → e1000, after a restart/],
    ["Edit Disk vda", { serial: "abc" }, /serial: none → abc, after a restart/],
  ] as const;
  for (const [button, values, expected] of cases) {
    await openForm(page, { at: "/vms/web1?tab=hardware", press: [button], would: null });
    await fillForm(page, values);
    t.match(await page.locator("dialog [role=status]", { hasText: "→" }).innerText(), expected);
    await page.keyboard.press("Escape");
  }
  const out = await roost("vm set web1 --set-disk vda,serial=abc --add-disk 1GiB --dry-run");
  t.match(out, "serial: none → abc, after a restart");
  t.match(out, /disks\[vdb\]: added \([^)]*\)$/m, "a new disk is hot-plugged all the same");
});

await t.test("a port forward is as healthy as the nodes report", async (t) => {
  const report = (modes: NetworkStatus["mode"][]): void => {
    const vmNodeId = getVm("web1").claim!.nodeId;
    for (const [i, key] of [vmNodeId, ...nodeIds.filter((id) => id !== vmNodeId)].entries()) {
      const node = state.nodes.get(key)!;
      const networks = modes.slice(i, i + 1).map((mode) => ({ networkId: "n", mode, problem: "" }));
      state.write({ table: "nodes", key, row: { ...node, info: { ...node.info!, networks } } });
    }
  };
  await roost("port-forward create ssh --port 2222 --vm web1 --vm-port 22");
  const cases: [NetworkStatus["mode"][], RegExp, RegExp][] = [
    [[], /unknown/i, /cannot be checked at port forward ssh/],
    [["bridged", "bridged", "bridged"], /healthy/i, /Every path from outside is open/],
    [["bridged", "bridged", "outgoing"], /needs attention/i, /does not work through n\d/],
    [["outgoing", "bridged", "bridged"], /not working/i, /its VM is on n\d, which accepts no inbound/i],
    [["outgoing", "outgoing", "outgoing"], /not working/i, /is blocked at port forward ssh/],
  ];
  for (const [modes, health, path] of cases) {
    report(modes);
    t.match(await readPage("/resources/port-forward/ssh"), path);
    t.match(await page.locator("main h1 + p").innerText(), health);
    t.match((await shell("roost network paths web1")).out, path);
  }
});

await t.test("a history has old and new values, also from before a rename", async (t) => {
  await roost("vm set web2 --memory 3GiB");
  await roost("vm set web2 --name shop");
  await roost("port-forward set ssh --port 2200");
  const values = /hanged memory \(2GiB → 3GiB\)/;
  for (const path of ["/vms/shop?tab=history", "/activity?q=shop"]) t.match(await readPage(path), values, path);
  for (const line of ["activity shop", "activity --object vm/shop"]) t.match(await roost(line), values, line);
  t.match(await readPage("/resources/port-forward/ssh"), /hanged port \(2222 → 2200\)/);
  t.same(await findA11yProblems(page), []);
});

await t.test("the backup pages tell what is left out on purpose, what was checked, and why a freeze failed", async (t) => {
  await roost("vm set shop --backup off --quiesce-timeout 10m");
  t.match(await readPage("/vms/shop"), /Scheduled backups\s+Off[^]*Quiesce timeout\s+10m/);
  storeBackup(state, getVm("web1"), { id: "c0c0c0c0c0c0", atMs: store.nowMs, freezeError: "the guest agent timed out" });
  await page.reload();
  t.match(await readPage("/backups"), /except 1 left out on purpose[^]*The cluster state has no backup[^]*Checked/);
  for (const path of ["/backups", "/vms/web1?tab=recovery"]) {
    await readPage(path);
    await page.getByText("Freeze failed").press("Enter");
    t.match(await page.locator("main").innerText(), "the guest agent timed out");
    await screenshot(`freeze${path.length}`);
  }
});

await t.test("Delete VM can keep the volumes", async (t) => {
  const [{ volumeId = "" } = {}] = getVm("shop").definition.disks;
  await openForm(page, { at: "/vms/shop", press: ["More", "Delete"], would: null });
  await submitForm(page, { disks: "keep" });
  await cluster.settle();
  t.match(state.volumes.get(volumeId), { vmId: null, removed: undefined });
  t.equal(state.trash.size, 0);
});

/** One item of each kind. */
async function fillTrash(vdc: string, backupId: string): Promise<void> {
  await roost(`vm create ${vdc}-vm --vdc ${vdc} --memory 128MiB --disk 1GiB --network none`);
  await roost(`snapshot create ${vdc}-vm ${vdc}-snapshot`);
  const snapshot = [...state.snapshots.values()].find(({ name }) => name === `${vdc}-snapshot`)!;
  state.write({ table: "snapshots", key: snapshot.id, row: { ...snapshot, inTrash: true, expiredAtMs: snapshot.createdAtMs } });
  storeBackup(state, getVm(`${vdc}-vm`), { id: backupId, atMs: store.nowMs });
  await roost(`backup delete ${backupId} --yes`);
  await roost(`vm delete ${vdc}-vm --yes`);
  // The command waits for its task, which the cluster runs only when it settles.
  const proposed = Promise.withResolvers<unknown>();
  const unsubscribe = store.subscribe(proposed.resolve);
  await Promise.all([roost(`volume create ${vdc}-volume --vdc ${vdc} --size 1GiB`), proposed.promise.then(cluster.settle)]);
  unsubscribe();
  await roost(`volume delete ${vdc}-volume --yes`);
}

await t.test("there is one trash, which a tenant empties of what they may delete", async (t) => {
  for (const vdc of ["red", "blue"]) await roost(`vdc create ${vdc} --pools default`);
  await fillTrash("red", "a0a0a0a0a0a0");
  await fillTrash("blue", "b0b0b0b0b0b0");
  t.match(await readPage("/trash"), /^2 VMs, 2 volumes, 2 snapshots and 2 backups can be restored/m);
  t.same(await findA11yProblems(page), []);
  t.match(await roost("trash list"), /red-vm[^]*red-volume[^]*red-snapshot[^]*a0a0a0a0a0a0/);

  await roost("user create ann --role admin");
  const password = "a long enough password";
  const grants = { role: "", vdcs: { red: "operator", blue: "viewer" }, vms: {} } as const;
  await userService.CreateUser({ name: "rita", description: "", grants, password, requestId: "" }, cluster.as());
  const { page: tab } = await web.open(undefined, false);
  await tab.fill("#user", "rita");
  await tab.fill("#password", password);
  await tab.keyboard.press("Enter");
  await tab.waitForSelector("nav.side");
  await openForm(tab, { at: "/trash", press: ["Empty trash"], would: null });
  t.match(await tab.locator("dialog[open]").innerText(), "deletes 1 VM, 1 volume, 1 snapshot and 1 backup.");
  await tab.getByText("a0a0a0a0a0a0 is kept: you may not delete it from its store").waitFor();
  await screenshot("empty-trash", tab);
  await tab.keyboard.press("Escape");
  const [nas] = state.backupStores.values();
  state.write({ table: "backupStores", key: nas!.id, row: { ...nas!, vdcs: ["red"] } });
  await openForm(tab, { at: "/trash", press: ["Empty trash"], would: null });
  await tab.locator("dialog [role=status]", { hasText: "would" }).waitFor();
  await submitForm(tab);
  await cluster.settle();
  const left = await roost("trash list");
  t.notMatch(left, /red-|a0a0/);
  t.match(left, /blue-vm[^]*blue-volume[^]*blue-snapshot[^]*b0b0b0b0b0b0/);

  const locked = state.backupTrash.get("b0b0b0b0b0b0")!;
  state.write({
    table: "backupTrash",
    key: locked.backup.id,
    row: { ...locked, backup: { ...locked.backup, lockedUntilMs: Date.now() * 2 } },
  });
  t.match(await shell("roost trash empty --yes"), {
    out: "deleting 1 VM, 1 volume and 1 snapshot",
    err: "b0b0b0b0b0b0 is kept: it is locked",
  });
  t.same(complaints, []);
});
