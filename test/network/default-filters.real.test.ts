/** What a new network keeps out although no firewall says so, with real packets. */
import t from "tap";
import { resolveSettings } from "../../src/model/settings.ts";
import { createFirewall, createNetwork } from "../support/cluster/commands.ts";
import { NetnsHosts } from "../support/real/lan-hosts.ts";
import { addGuest6, DUAL } from "./ipv6.ts";
import { Site } from "./site.ts";

const OFFICE = { id: "office", name: "office", base: "10.99.0.99", size: 20, prefix: 24, mtu: 1_500, gateway: NetnsHosts.outside };

t.setTimeout(120_000);
t.test("a VM on a LAN reaches everything there but the nodes", async (t) => {
  const site = await Site.make(t);
  const { hosts, log } = site;
  log.ok(createNetwork({ ...OFFICE, lan: { bridge: "br0" }, isFiltered: true }));
  for (const i of [1, 2]) {
    const steps = [
      "link add name br0 type bridge",
      "address flush dev eth0",
      "link set eth0 master br0",
      `address add 10.99.0.${i}/24 dev br0`,
    ];
    for (const step of [...steps, "link set br0 up"]) await hosts.ip(`h${i}`, step);
  }
  t.same(await site.apply(), []);
  const ip = await site.guest("a", 1, { network: "office" });
  for (const name of ["a", "h1", "h2", "lan"]) await site.serve(t, name, 22);
  await site.reach("a", "10.99.0.2");
  t.equal(await site.ask("a", NetnsHosts.outside, 22), "lan");
  for (const i of [1, 2]) {
    t.not(await site.ask("a", `10.99.0.${i}`, 22), `h${i}`);
    t.equal(await site.ask(`h${i}`, ip, 22), "a");
  }
  const cluster = log.state.cluster!;
  const settings = { ...resolveSettings(cluster), "network.allowToNodes": `tcp/22@${ip}` };
  log.state.write({ table: "cluster", key: "self", row: { ...cluster, settings } });
  t.same(await site.apply(), []);
  t.equal(await site.ask("a", "10.99.0.2", 22), "h2");
});

t.test("a VM in a global IPv6 subnet accepts connections from outside only if a firewall allows them", async (t) => {
  const site = await Site.make(t, { isPlain: true });
  const outside = "2001:db8:ff::1";
  site.log.ok(createNetwork({ ...DUAL, subnet6: "2001:db8:1::/64", isFiltered: true }));
  await site.sh("lan", `ip address add 2001:db8:9::fe/64 dev br0 nodad; ip address add ${outside} dev lo`);
  await site.sh("lan", `ip route add 2001:db8:1::/64 via 2001:db8:9::2 src ${outside}`);
  for (const i of [1, 2])
    await site.sh(`h${i}`, `ip address add 2001:db8:9::${i}/64 dev eth0 nodad; ip route add default via 2001:db8:9::fe`);
  const a = await addGuest6(site, "a", 1);
  await addGuest6(site, "b", 2);
  for (const name of ["a", "lan"]) await site.serve(t, name, 22);
  await site.reach("lan", a.ip6);
  t.not(await site.ask("lan", a.ip6, 22), "a");
  t.equal(await site.ask("a", outside, 22), "lan", "although the replies come in through another node");
  for (const from of ["b", "h1", "h2"]) for (const to of [a.ip, a.ip6]) t.equal(await site.ask(from, to, 22), "a", `${from} to ${to}`);
  site.log.ok(createFirewall({ name: "ssh", vms: ["a"], allow: ["tcp/22"] }));
  t.same(await site.apply(), []);
  t.equal(await site.ask("lan", a.ip6, 22), "a");
});
