/** Firewalls: rules as people write them, and whom they are for. */
import t from "tap";
import { listParsedRules, type Firewall, validateFirewall, parseFirewallRule } from "../../../src/model/network/firewall.ts";

t.test("rules are read, and what is none is refused", async (t) => {
  t.same(parseFirewallRule("tcp/80"), { protocol: "tcp", ports: [80, 80], from: null });
  t.same(parseFirewallRule("udp/5000-5010@10.0.0.0/8"), { protocol: "udp", ports: [5_000, 5_010], from: { block: "10.0.0.0/8" } });
  t.same(parseFirewallRule("tcp/22@192.168.1.7"), { protocol: "tcp", ports: [22, 22], from: { block: "192.168.1.7/32" } });
  t.same(parseFirewallRule("any@app=web"), { protocol: "any", ports: null, from: { label: ["app", "web"] } });
  t.same(parseFirewallRule("icmp"), { protocol: "icmp", ports: null, from: null });
  for (const rule of ["", "80", "tcp/0", "tcp/90-80", "tcp/70000", "icmp/8", "tcp/22@lan", "tcp/22@", "any }", "tcp/80; drop"])
    t.equal(parseFirewallRule(rule), null, rule);
});

t.test("a VM gets what any of its firewalls allows, and without one all is open", async (t) => {
  const firewalls = new Map<string, Firewall>([
    ["web", { name: "web", vms: [], labels: { app: "web" }, allow: ["tcp/80"] }],
    ["admin", { name: "admin", vms: ["db"], labels: { app: "web", tier: "front" }, allow: ["tcp/22", "tcp/80"] }],
    ["shut", { name: "shut", vms: ["safe"], labels: {}, allow: [] }],
  ]);
  const portsOf = (name: string, labels: Record<string, string>) =>
    listParsedRules({ firewalls }, { name, labels })?.map(({ ports }) => ports?.[0]) ?? null;
  t.same(portsOf("a", { app: "web" }), [80]);
  t.same(portsOf("b", { app: "web", tier: "front" }), [22, 80]);
  t.same(portsOf("db", {}), [22, 80]);
  t.same(portsOf("safe", {}), []);
  t.equal(portsOf("other", { tier: "front" }), null);
});

t.test("a firewall for nobody is refused: it would look as if it did something", async (t) => {
  t.match(validateFirewall({ name: "x", vms: [], labels: {}, allow: ["tcp/80", "ssh"] }), [{ field: "vms" }, { field: "allow[1]" }]);
});
