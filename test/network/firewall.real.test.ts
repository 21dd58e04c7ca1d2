/** Firewalls against real packets, including forged ones. Guests are network namespaces. */
import { rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t, { type Test } from "tap";
import { waitFor } from "../../scripts/lab/wait.ts";
import { desiredNetworks } from "../../src/agent/network/reconcile.ts";
import { seededRandom } from "../../src/base/random.ts";
import { tapName } from "../../src/model/network/network.ts";
import { FirewallLoader } from "../../src/network/firewall/loader.ts";
import { getCounterName } from "../../src/network/firewall/tables.ts";
import { FirewallSite } from "./firewall-site.ts";
import { encodePacket, type RawPacket, SEND_RAW } from "./probe.ts";

const SEED = Number(process.env["ROOST_SEED"] ?? 1);
const GATEWAY = "10.200.255.254";
const SYN = 0x02;
const ACK = 0x10;

t.setTimeout(600_000);
t.test("firewalls", async (t) => {
  const lab = await FirewallSite.make(t);
  const { site } = lab;
  const [a = ""] = lab.addresses.get("a") ?? [];
  const [b = "", b6 = ""] = lab.addresses.get("b") ?? [];
  lab.addForward("tcp", 2_222, 22);
  const expectOpen = async (t: Test, open: string[], closed: string[]): Promise<boolean> =>
    t.same(await lab.probe([...closed, ...open], open), open) && t.same(lab.predict([...closed, ...open]), open, "as predicted");

  /** Returns the names of the packets that arrive. The last one must, and shows that the others have had their time. */
  const sendRaw = async (from: string, to: string, packets: Record<string, RawPacket>): Promise<string[]> => {
    const [source = "", destination = ""] = [from, to].map((name) => lab.addresses.get(name)![0]!);
    const record =
      "set ids { typeof ip id; flags dynamic; }; chain c { type filter hook prerouting priority -500; ip ttl 63-64 ip id 1-99 ip length 40 add @ids { ip id }; }";
    await site.sh(to, `nft 'add table ip seen; delete table ip seen; table ip seen { ${record}; }'`);
    const names = Object.keys(packets);
    const encoded = Object.values(packets).map((packet, i) => encodePacket(source, destination, i + 1, packet));
    let ids: number[] = [];
    await waitFor(
      `the packet "${names.at(-1)}"`,
      async () => {
        await site.hosts.output(from, ["perl", "-e", SEND_RAW, ...encoded]);
        ids = (/elements = \{(.*?)\}/s.exec(await site.sh(to, "nft list set ip seen ids"))?.[1] ?? "").split(",").map(Number);
        return ids.includes(names.length);
      },
      30_000,
    );
    return names.filter((_, i) => ids.includes(i + 1));
  };

  const restartLoader = async (): Promise<void> => {
    const restarted = new FirewallLoader(async (args, input = "") => {
      if (input !== "") await writeFile(join(site.folder, "input"), input);
      return await site.sh("h2", `nft ${args.join(" ").replace("-f -", `-f ${site.folder}/input`)}`);
    });
    await restarted.load(desiredNetworks(site.log.state, "n2"));
  };

  t.test("under an outbound policy, a guest keeps DHCP, DNS, neighbor discovery and its replies", async (t) => {
    const firewall = { vms: ["a"], allow: ["tcp/22", "udp/22", "icmp"], allowOutbound: ["tcp/80@is=b"], defaultOutbound: "deny" };
    t.same(await lab.setFirewalls(firewall), []);
    await expectOpen(
      t,
      ["a b tcp/80", "a b tcp/80 6", "b a tcp/22", "b a udp/22 6", "c a udp/22"],
      ["a b tcp/22", "a b udp/61000", "a c tcp/80 6", "a lan tcp/80", "b a udp/61000"],
    );
    t.match(await site.dhcp("a"), a);
    t.match(await site.sh("a", `busybox nslookup b.roost.internal ${GATEWAY}`), b6);
    await site.reach("b", a);
    t.equal(await site.ask("h1", a, 80), "hello", "its own node connects to any port");
  });

  t.test("a vdc's firewall cannot override a cluster-wide one, also through a port forward", async (t) => {
    const admin = { vms: ["*"], deny: ["tcp/22@10.99.0.254", "any@fd00:2::/64"], allow: ["tcp/22"] };
    await lab.setFirewalls(admin, { vdc: "default", vms: ["b"], allow: ["any"] });
    await expectOpen(
      t,
      ["a b tcp/22", "c b tcp/22", "c 10.99.0.2 tcp/2222"],
      ["a b tcp/80", "c b tcp/22 6", "lan 10.99.0.1 tcp/2222", "lan 10.99.0.2 tcp/2222"],
    );
  });

  t.test("forged replies pass no deny rule, and leave only for those who may connect", async (t) => {
    // br_netfilter would hold back fragments that have no beginning.
    for (const host of ["h1", "h2"]) await site.sh(host, "echo 0 > /proc/sys/net/bridge/bridge-nf-call-iptables");
    const forged = {
      ack: { protocol: 6, ports: [22, 80], flags: ACK },
      synAck: { protocol: 6, ports: [22, 80], flags: SYN | ACK },
      udp: { protocol: 17, ports: [22, 50_000] },
      fragment: { protocol: 6, offset: 10 },
      tinyFragment: { protocol: 6, offset: 1 },
      esp: { protocol: 50 },
      vrrp: { protocol: 112 },
    } satisfies Record<string, RawPacket>;
    await lab.setFirewalls({ vms: ["b"], allow: ["vrrp"], deny: ["tcp/80", "udp/50000"] });
    t.same(await sendRaw("a", "b", forged), ["fragment", "vrrp"], "a later fragment has no port, and is useless without the first");
    await lab.setFirewalls({ vms: ["a"], defaultInbound: "allow", denyOutbound: ["tcp@is=b", "udp", "50"] });
    t.same(await sendRaw("a", "b", forged), ["vrrp"]);
    const restricted = { vms: ["a"], allowOutbound: ["vrrp"], defaultOutbound: "deny" };
    await lab.setFirewalls({ ...restricted, allow: ["tcp/22@is=c", "udp/22@is=c"] });
    t.same(await sendRaw("a", "b", forged), ["vrrp"]);
    await lab.setFirewalls({ ...restricted, allow: ["tcp/22", "udp/22"] });
    t.same(await sendRaw("a", "b", forged), ["ack", "synAck", "fragment", "vrrp"], "b may connect to that port");
    t.same(await sendRaw("a", "lan", forged), ["vrrp"], "but NAT knows its connections");
    for (const host of ["h1", "h2"]) await site.sh(host, "echo 1 > /proc/sys/net/bridge/bridge-nf-call-iptables");
  });

  t.test("a default of deny admits only replies, also after a restart of the agent and a migration", async (t) => {
    const mac = site.log.vm("b").definition.nics[0]!.mac;
    const fabric = site.fabrics[1]!;
    await lab.setFirewalls({ vms: ["b"], allow: ["vrrp"] });
    await expectOpen(t, ["b a udp/22", "b a tcp/22", "b a tcp/80 6", "b lan udp/22"], ["a b udp/61000", "a b udp/61000 6"]);
    const replies = {
      tcp: { protocol: 6, ports: [7, 40_000], flags: ACK },
      udp: { protocol: 17, ports: [7, 51_820] },
      otherPort: { protocol: 6, ports: [8, 40_000], flags: SYN | ACK },
      vrrp: { protocol: 112 },
    } satisfies Record<string, RawPacket>;
    // The guests must not answer, because a reset would end the flow.
    for (const guest of ["a", "b"])
      await site.sh(guest, "nft 'table ip mute { chain c { type filter hook prerouting priority 0; ip id 1-99 ip length 40 drop; }; }'");
    t.same(await sendRaw("a", "b", replies), ["vrrp"]);
    await sendRaw("b", "a", { udp: { protocol: 17, ports: [51_820, 7] }, syn: { protocol: 6, ports: [40_000, 7], flags: SYN } });
    t.same(await sendRaw("a", "b", replies), ["tcp", "udp", "vrrp"]);
    await restartLoader();
    t.same(await sendRaw("a", "b", replies), ["tcp", "udp", "vrrp"]);

    const flows = await fabric.readFlows([mac]);
    await lab.setFirewalls();
    await lab.setFirewalls({ vms: ["b"], allow: ["vrrp"] });
    t.same(await sendRaw("a", "b", replies), ["vrrp"], "as on another node");
    const forged = Object.entries(flows).map(([set, elements]) => [set, [...elements, "1 . 1.1.1.1 . 1 }; flush ruleset; #"]]);
    await fabric.addFlows([mac], Object.fromEntries(forged));
    t.same(await sendRaw("a", "b", replies), ["tcp", "udp", "vrrp"]);
    for (const guest of ["a", "b"]) await site.sh(guest, "nft delete table ip mute");
  });

  t.test("a guest gets only its share of the node's conntrack table", async (t) => {
    const { settings } = site.log.state.cluster!;
    await lab.setFirewalls();
    settings["network.connectionsPerNic"] = 100;
    t.same(await site.apply(), []);
    const count = async (): Promise<number> => Number(await site.sh("h1", "cat /proc/sys/net/netfilter/nf_conntrack_count"));
    const flood = (to: string, firstPort: number): Promise<string> =>
      site.sh(
        "a",
        `perl -MSocket -e 'socket(S, AF_INET, SOCK_DGRAM, 0); send(S, "x", 0, pack_sockaddr_in($_, inet_aton("${to}"))) for ${firstPort}..${firstPort + 2_999}'`,
      );
    const before = await count();
    await flood(lab.addresses.get("lan")![0]!, 10_000);
    await lab.setFirewalls({ vms: ["c"], allow: ["tcp/80"] });
    await flood(lab.addresses.get("lan")![0]!, 20_000);
    await flood(b, 10_000);
    t.ok((await count()) - before < 700, `9,000 flows made ${(await count()) - before} entries`);
    await expectOpen(t, ["c lan tcp/80", "a b tcp/80"], []);
    settings["network.connectionsPerNic"] = 16_384;
  });

  t.test("hits survive other changes, the VM's departure and a restart of the agent", async (t) => {
    const counter = getCounterName("f0 inbound allow tcp/80");
    const readHits = async (): Promise<number> => (await site.fabrics[1]!.readFirewallHits()).get(counter) ?? 0;
    await lab.setFirewalls({ vms: ["b"], allow: ["tcp/80"] });
    await expectOpen(t, ["a b tcp/80", "a b tcp/80 6"], []);
    const hits = await readHits();
    // A SYN may have been sent again.
    t.ok(hits >= 2, `${hits} hits`);
    await lab.setFirewalls({ vms: ["b"], allow: ["icmp", "tcp/80"] }, { vms: ["*"], deny: ["gre"] });
    t.equal(await readHits(), hits);
    await lab.setFirewalls({ vms: ["a"], allow: ["tcp/80"] });
    t.equal(await readHits(), hits);
    await restartLoader();
    t.equal(await readHits(), hits);
    await lab.setFirewalls();
    t.notMatch(await site.sh("h2", "nft list tables"), "roost_firewall");
  });

  t.test("rules that another program edits or empties come back at the next check", async (t) => {
    const listRules = (): Promise<string> => site.sh("h2", "nft -s -t list ruleset | grep -v version_ | sort");
    await lab.setFirewalls({ vms: ["b"], allow: ["tcp/80"] });
    await site.apply();
    const intact = await listRules();
    for (const edit of ["flush table bridge roost_firewall", "flush table ip roost", "insert rule ip roost forward accept"]) {
      await site.sh("h2", `nft ${edit}`);
      t.not(await listRules(), intact);
      await site.apply();
      t.ok((await listRules()) === intact, edit);
    }
    // The next test cannot load rules, so it could not remove these.
    await lab.setFirewalls();
  });

  t.test("outbound rules that fail to load leave the NIC closed", async (t) => {
    const wrapper = join(site.folder, "nft");
    await writeFile(wrapper, '#!/bin/sh\n[ "$1" != -f ] || exit 1\nPATH=${PATH#*:} exec nft "$@"\n', { mode: 0o755 });
    t.not((await lab.setFirewalls({ vms: ["a"], defaultInbound: "allow", denyOutbound: ["tcp/22"] })).length, 0);
    t.notMatch(await site.sh("h1", `ip link show ${tapName(a)}`), "master");
    t.same(await lab.probe(["a b tcp/22", "c b tcp/22"], ["c b tcp/22"]), ["c b tcp/22"]);
    await rm(wrapper);
    t.same(await site.apply(), []);
    await site.reach("a", b);
    await expectOpen(t, ["a b tcp/80"], ["a b tcp/22"]);
  });

  t.test(`\`roost firewall test\` agrees with real packets, seed ${SEED}`, (t) => lab.compareRandomly(t, seededRandom(SEED), 4));
});
