/** Generated keys in a real browser: closing a dialog does not lose one, and the findings lead to showing and confirming it. */
import "../support/real/private-network.ts";
import t from "tap";
import { buildRecoveryKeyCommand, buildResealCommand } from "../../src/cluster/secrets/vault.ts";
import { newRecoveryKey } from "../../src/cluster/secrets/recovery-key.ts";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { fillForm, serveSite } from "../support/web/browser.ts";
import { isRecoveryKeyConfirmed } from "../../src/model/cluster/cluster.ts";

t.setTimeout(300_000);
const cluster = await autoCluster(1, 8 * 1024);
const { store, server } = cluster;
const { state } = store;
const node = state.nodes.get(cluster.nodeIds[0]!)!;
const { publicKey } = server.vault.own;
// Otherwise findings about the secrets would crowd out those about the keys.
await store.propose({ type: "node.info", nodeId: node.id, info: { ...node.info!, publicKey } }, { actor: `node:${node.id}` });
const holders = new Map([[node.id, publicKey]]);
await store.propose(
  buildResealCommand(state, ({ text }) => text, holders, "test"),
  { actor: "leader", term: store.term },
);
const web = await serveSite(t, cluster);
const { page } = await web.open({ width: 1440, dark: false });
const press = (name: string): Promise<void> => page.getByRole("button", { name, exact: true }).last().click();
const readShownKey = async (): Promise<string> =>
  /roost-backup-key-\w+/.exec(await page.locator("dialog[open]", { hasText: "roost-backup-key-" }).innerText())![0];

await t.test("the key of a backup store", async (t) => {
  const arrived = Promise.withResolvers<void>();
  const released = Promise.withResolvers<void>();
  const check = async (): Promise<string> => (arrived.resolve(), await released.promise, "marker");
  server.subsystems.backupStores = { ...server.subsystems.backupStores, check };
  await page.goto(`${web.origin}/backup-stores`);
  await press("Create backup store");
  await fillForm(page, { name: "nas", path: "/mnt/nas", "ask-encryption": "With a new key that you save" });
  await page.click("dialog button.main");
  await arrived.promise;
  await page.keyboard.press("Escape");
  await page.keyboard.press("Escape");
  await press("Cancel");
  released.resolve();
  const key = await readShownKey();

  await page.goto(web.origin);
  await press("Show the key of nas");
  await page.click("dialog button.main");
  t.equal(await readShownKey(), key);
  await press("Close");
  await press("Confirm the key of nas");
  await fillForm(page, { key: "x".repeat(32) });
  await page.click("dialog button.main");
  await page.waitForSelector("#form-key-fault");
  await fillForm(page, { key });
  await page.click("dialog button.main");
  await page.waitForSelector("dialog[open]", { state: "detached" });
  t.equal([...state.backupStores.values()][0]?.keyUnconfirmed, undefined);
});

await t.test("the recovery key", async (t) => {
  const recovery = newRecoveryKey();
  await store.propose(buildRecoveryKeyCommand(state, server.vault, recovery.publicKey), { actor: "test" });
  await page.goto(web.origin);
  await press("Confirm recovery key");
  await fillForm(page, { recoveryKey: recovery.text });
  await page.click("dialog button.main");
  await page.waitForSelector("dialog[open]", { state: "detached" });
  t.ok(isRecoveryKeyConfirmed(state.cluster!));
});
