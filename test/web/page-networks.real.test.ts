/** The page of networks in a real browser. */
import "../support/own-network.ts";
import t from "tap";
import { definition } from "../state/log.ts";
import { site } from "../support/browser.ts";
import { livingCluster } from "../support/living.ts";

t.setTimeout(240_000);
const cluster = await livingCluster(1, 4_096);
const web = await site(t, cluster);

t.test("a VLAN is shown, and a forward is added and deleted", async (t) => {
  const network = { id: "dmz", name: "dmz", base: "192.168.20.9", size: 50, prefix: 24, mtu: 1_500, lan: { bridge: "br0", vlan: 20 } };
  await cluster.store.propose({ type: "network.create", network }, { actor: "test" });
  const web1 = definition("web1", { nics: [{ network: "default", bridge: "", mac: "", model: "virtio" }] });
  await cluster.store.propose(
    { type: "vm.create", vms: [{ id: "web1", definition: web1, hold: false, nodeId: null, power: "off" }] },
    { actor: "test" },
  );
  const { page } = await web.open({ width: 390, dark: false });
  await page.goto(`${web.origin}/networks`);
  await page.waitForSelector("text=on VLAN 20 of br0");
  await page.fill("#port", "5353/udp");
  await page.fill("#to", "web1:53");
  await page.click("button:text-is('Forward')");
  await page.waitForSelector("text=web1, port 53");
  t.ok(await page.evaluate("document.documentElement.scrollWidth <= innerWidth"), "it fits a telephone");
  await page.click("button:has-text('forward 5353/udp')");
  await page.click("button:has-text('for good')");
  await page.waitForSelector("text=web1, port 53", { state: "detached" });
});
