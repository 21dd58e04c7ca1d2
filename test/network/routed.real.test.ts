/** Networks in which the nodes route, from the cluster's state to real packets: forwards, DHCP and DNS, rules that fail. */
import { readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { bootScript } from "../../src/cli/commands/vm/boot-script.ts";
import { DNS_DOMAIN, ipToMac, tapName } from "../../src/model/network/network.ts";
import { NetnsHosts } from "../support/real/lan-hosts.ts";
import { INNER, Site } from "./site.ts";
import { createFirewall, createNetwork, updateResource } from "../support/cluster/commands.ts";

const GATEWAY = "10.200.0.1";

t.setTimeout(600_000);
t.test("a network with its own gateway and DNS", async (t) => {
  const site = await Site.make(t);
  const { hosts, log } = site;
  log.ok(createNetwork({ ...INNER, base: GATEWAY, gateway: GATEWAY, dns: [NetnsHosts.outside] }));
  const web = await site.guest("web", 1, { network: "inner" });
  const other = await site.guest("other", 1, { network: "inner" });
  for (const name of ["web", "other"]) await hosts.ip(name, `route add default via ${GATEWAY}`);
  await site.serve(t, "web", 22);
  const forward = (port: number, vmPort: number, protocol: "tcp" | "udp" = "tcp"): Promise<string[]> => {
    const spec = { name: `${protocol}-${port}`, protocol, port, vmPort, ip: web, vmId: "web" };
    log.ok({ type: "resource.create", kind: "port-forward", spec });
    return site.apply();
  };
  const firewall = (...allow: string[]): Promise<string[]> => {
    const command = createFirewall({ name: "web", vms: ["web"], allow });
    log.ok(log.state.firewalls.has("web") ? updateResource("firewall", command.spec) : command);
    return site.apply();
  };

  t.test("two clones with one machine id get their own addresses, and names from the network's server", async (t) => {
    t.equal(await site.dhcp("web"), `${web}/16 via ${GATEWAY} dns ${GATEWAY}`);
    t.match(await site.dhcp("other"), `${other}/16`);
    await site.dnsmasq(t, "lan", ["--address=/printer.test/10.99.0.7"]);
    t.match(await site.sh("web", `busybox nslookup -type=a printer.test ${GATEWAY}`), "10.99.0.7");
  });

  t.test("the boot script gives a guest without DHCP its address, default route and DNS server", async (t) => {
    const ip = await site.guest("plain", 2, { network: "inner" });
    await hosts.ip("plain", "address flush dev eth0");
    await hosts.ip("plain", `link add name eth1 address ${ipToMac("10.201.0.9")} type veth peer name eth2 address 52:54:00:00:00:09`);
    const fixed = ["10.200.0.77=52:54:00:00:00:09"];
    const told = {
      ...INNER,
      subnet6: "",
      gateway6: "",
      subnet: "10.200.0.0/16",
      gateway: GATEWAY,
      hostBridge: "",
      dns: [],
      domain: DNS_DOMAIN,
      fixed,
    };
    const script = join(site.folder, "boot.sh");
    const resolver = join(site.folder, "resolv.conf");
    await writeFile(script, bootScript(told).replace("/etc/resolv.conf", resolver));
    t.equal(await site.sh("plain", `busybox sh ${script} && dash ${script}`), "", "also a second time, and in another shell");
    t.same((await site.sh("plain", "ip -4 -o address show scope global | awk '{ print $2, $4 }' | sort")).split("\n"), [
      `eth0 ${ip}/16`,
      "eth2 10.200.0.77/16",
    ]);
    t.equal(await readFile(resolver, "utf8"), `nameserver ${GATEWAY}\nsearch roost.internal\n`);
    await hosts.ip("plain", "link delete dev eth1");
    await site.reach("plain", web);
    await site.reach("plain", NetnsHosts.outside);
  });

  t.test("outbound TCP works, even if br_netfilter passes replies through NAT a second time", async (t) => {
    await site.serve(t, "lan", 80);
    t.equal(await site.ask("web", NetnsHosts.outside, 80), "lan");
  });

  t.test("the address of a deleted VM goes to another MAC address", async (t) => {
    const ip = await site.guest("first", 2, { network: "inner" });
    t.match(await site.dhcp("first"), `${ip}/16`);
    log.ok({ type: "vm.desire", vmId: "first", action: "delete", nodeId: null });
    log.done("first", "unconfigure");
    await hosts.ip("h2", `link delete ${tapName(ip)}`);
    await site.apply();
    await site.guest("second", 2, { network: "inner", ip, mac: "52:54:00:00:00:02" });
    t.match(await site.sh("second", "busybox udhcpc -i eth0 -f -n -q -t8 -T1 -s /bin/true"), `lease of ${ip} obtained`);
  });

  t.test("a port forward reaches the VM from everywhere, on every node", async (t) => {
    t.same(await forward(2_222, 22), []);
    for (const from of ["lan", "h1", "other", "web"])
      for (const node of ["10.99.0.1", "10.99.0.2"]) t.equal(await site.ask(from, node, 2_222), "web", `${from} → ${node}`);
    await site.serve(t, "lan", 2_222);
    t.equal(await site.ask("other", NetnsHosts.outside, 2_222), "lan", "that port of others stays theirs");
  });

  t.test("a UDP port forward works, even on the port of roost's own DNS server", async (t) => {
    await site.dnsmasq(t, "web", ["--address=/web.test/10.99.0.8"]);
    t.same(await forward(53, 53, "udp"), []);
    t.match(await site.sh("lan", "busybox nslookup -type=a web.test 10.99.0.2"), "10.99.0.8");
    t.match(await site.sh("other", `busybox nslookup -type=a web.roost.internal ${GATEWAY}`), web);
  });

  t.test("a UDP client that keeps its own port, as WireGuard does, follows changes of the forward", async (t) => {
    const query = "0001010000010000000000000377656204746573740000010001"; // A web.test
    const client = `const socket = require("dgram").createSocket("udp4").on("message", () => process.exit(console.log("answered")));
      socket.bind(40000, () => socket.send(Buffer.from("${query}", "hex"), 5000, "10.99.0.2", () => setTimeout(() => process.exit(), process.argv[1])));`;
    const ask = (waitMs: number): Promise<string> => site.sh("lan", `${process.execPath} -e '${client}' ${waitMs}`);
    await site.dnsmasq(t, "web", ["--address=/web.test/10.99.0.8"]);
    t.equal(await ask(0), "");
    await forward(5_000, 53, "udp");
    t.equal(await ask(8_000), "answered");
    log.ok({ type: "resource.delete", kind: "port-forward", key: "udp-5000" });
    await site.apply();
    t.equal(await ask(1_000), "");
  });

  t.test("the VM's firewall sees the real source address", async (t) => {
    await firewall("tcp/22@10.200.0.0/16");
    t.match(await site.ask("lan", "10.99.0.2", 2_222), "refused");
    await firewall(`tcp/22@${NetnsHosts.outside}`);
    t.equal(await site.ask("lan", "10.99.0.2", 2_222), "web");
    await firewall("any");
  });

  t.test("a program of the host keeps its port", async (t) => {
    await site.serve(t, "h2", 8_080);
    t.match(await forward(8_080, 22), [/^h2 inner: cannot forward 8080\/tcp on this node/]);
    t.same([await site.ask("lan", "10.99.0.1", 8_080), await site.ask("lan", "10.99.0.2", 8_080)], ["web", "h2"]);
    log.ok({ type: "resource.delete", kind: "port-forward", key: "tcp-8080" });
    t.same(await site.apply(), []);
    t.match(await site.ask("lan", "10.99.0.1", 8_080), "refused", "a removed forward is closed");
  });

  t.test("a firewall that cannot be set leaves its VM closed, and others as they are", async (t) => {
    await writeFile(join(site.folder, "nft"), "#!/bin/sh\necho out of memory >&2; exit 1\n", { mode: 0o755 });
    t.match(await firewall("tcp/22"), [/^h1 inner: .*out of memory/]);
    t.notOk(await hosts.canReach("other", web));
    await site.reach("h2", other);
    await rm(join(site.folder, "nft"));
    t.same(await site.apply(), []);
    t.equal(await site.ask("other", web, 22), "web");
  });
});
