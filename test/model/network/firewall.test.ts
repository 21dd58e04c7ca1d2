/** Firewalls: rules as people write them, and whom they are for. */
import t from "tap";
import {
  combineFirewalls,
  describeFilter,
  type Firewall,
  listAllowedSources,
  listVmFirewalls,
  validateFirewall,
} from "../../../src/model/network/firewall.ts";
import { groupBySelectors } from "../../../src/model/vm/selector.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import { parseFirewallRule } from "../../../src/model/network/firewall-rule.ts";

t.test("rules are parsed, and malformed ones are refused", async (t) => {
  t.same(parseFirewallRule("tcp/80"), { protocol: "tcp", ports: [80, 80], peer: null });
  t.same(parseFirewallRule("udp/5000-5010@10.0.0.0/8"), { protocol: "udp", ports: [5_000, 5_010], peer: { block: "10.0.0.0/8" } });
  t.same(parseFirewallRule("tcp/22@192.168.1.7"), { protocol: "tcp", ports: [22, 22], peer: { block: "192.168.1.7/32" } });
  t.same(parseFirewallRule("any@app=web"), { protocol: "any", ports: null, peer: { label: ["app", "web"] } });
  t.same(parseFirewallRule("icmp"), { protocol: "icmp", ports: null, peer: null });
  t.same(parseFirewallRule("sctp/3868@FD00:0::1/64"), { protocol: "sctp", ports: [3_868, 3_868], peer: { block: "fd00::/64" } });
  t.same(parseFirewallRule("112@fd00::1"), { protocol: "112", ports: null, peer: { block: "fd00::1/128" } });
  t.same(parseFirewallRule("any@10.1.2.3/8")?.peer, { block: "10.0.0.0/8" }, "no typed text reaches nftables");
  t.equal(parseFirewallRule("any@10.1.2.3/8/};flush"), null);
  for (const rule of [
    "",
    "256",
    "vrrp/1",
    "constructor",
    "any@fd00::/129",
    "tcp/0",
    "tcp/90-80",
    "tcp/70000",
    "icmp/8",
    "tcp/22@lan",
    "tcp/22@",
    "any }",
    "tcp/80; drop",
  ])
    t.equal(parseFirewallRule(rule), null, rule);
});

t.test("a VM allows the union of its firewalls' rules, and all traffic without a firewall", async (t) => {
  const firewalls = new Map<string, Firewall>([
    ["web", { name: "web", vms: [], labels: { app: "web" }, allow: ["tcp/80"] }],
    ["admin", { name: "admin", vms: ["db"], labels: { app: "web", tier: "front" }, allow: ["tcp/22", "tcp/80"] }],
    ["shut", { name: "shut", vms: ["safe"], labels: {}, allow: [] }],
  ]);
  const describe = (name: string, labels: Record<string, string>): string =>
    describeFilter(combineFirewalls(listVmFirewalls({ firewalls }, { name, labels }), "inbound"));
  t.equal(describe("a", { app: "web" }), "only tcp/80");
  t.equal(describe("b", { app: "web", tier: "front" }), "only tcp/22, tcp/80");
  t.equal(describe("db", {}), "only tcp/22, tcp/80");
  t.equal(describe("safe", {}), "nothing");
  t.equal(describe("other", { tier: "front" }), "all traffic");
});

t.test("a firewall without names and labels is valid, and selects no VM", async (t) => {
  const firewall = { name: "x", vms: [], labels: {}, allow: ["tcp/80"] };
  t.same(validateFirewall(firewall), []);
  t.match(validateFirewall({ ...firewall, allow: ["tcp/80", "ssh"] }), [{ field: "allow[1]" }]);
  const vm = { definition: { name: "web", labels: { app: "web" } } } as unknown as Vm;
  t.same(listVmFirewalls({ firewalls: new Map([["x", firewall]]) } as never, vm.definition), []);
  t.same(groupBySelectors([vm], [firewall]), [{ selectors: [], vms: [vm] }]);
});

t.test("a firewall can name all VMs, any IP protocol, and IPv6 blocks", async (t) => {
  const firewall = { name: "x", vms: ["*"], labels: {}, allow: ["vrrp", "6", "sctp/1", "tcp/22@fd00::/8", "tcp/22@10.0.0.0/8"] };
  t.same(validateFirewall(firewall), []);
});

t.test("a vdc's firewall can narrow a cluster-wide one, but not widen it", async (t) => {
  const admin = { name: "admin", vms: ["*"], labels: {}, allow: ["tcp/22@10.0.0.0/8", "tcp/80"], deny: ["any@10.6.6.6"] };
  const tenant = { name: "tenant", vdc: "t", vms: ["*"], labels: {}, allow: ["tcp/22", "tcp/23"] };
  t.same(listAllowedSources([admin, tenant], "tcp", 22), ["10.0.0.0/8 except 10.6.6.6/32"]);
  t.same(listAllowedSources([admin, tenant], "tcp", 23), []);
  t.same(listAllowedSources([admin, tenant], "tcp", 80), []);
  t.same(listAllowedSources([{ ...admin, defaultInbound: "allow" }, tenant], "tcp", 23), ["anywhere except 10.6.6.6/32"]);
});
