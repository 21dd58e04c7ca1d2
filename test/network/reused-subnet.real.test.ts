/** A machine outside can keep a connection in a node's table for ever. It must not lead to whoever gets the guest's address next. */
import t from "tap";
import { createNetwork, deleteResource } from "../support/cluster/commands.ts";
import { NetnsHosts } from "../support/real/lan-hosts.ts";
import { arrives } from "./probe.ts";
import { INNER, Site } from "./site.ts";

const GATEWAY = "10.200.255.254";
const NODE = "10.99.0.1";
const OUTSIDE = NetnsHosts.outside;

t.setTimeout(300_000);
t.test("the connections of a tenant's network end with it", async (t) => {
  const site = await Site.make(t, { isPlain: true });
  const { hosts, log } = site;

  /** The network and its VM are named after their vdc. Returns the VM's address. */
  const moveIn = async (vdc: string): Promise<string> => {
    if (vdc !== "default") log.ok({ type: "resource.create", kind: "vdc", spec: { name: vdc, quota: {} } as never });
    log.ok(createNetwork({ ...INNER, id: `${vdc}-net`, name: `${vdc}-net`, vdc, sharedWith: [] }));
    log.running(vdc, "n1", { vdc, nics: [{ network: `${vdc}-net`, bridge: "", mac: "", model: "virtio" }] });
    const nic = log.vm(vdc).definition.nics[0]!;
    t.same(await site.apply(), []);
    await hosts.plug(vdc, "h1", nic.bridge, nic);
    await hosts.ip(vdc, `route add default via ${GATEWAY}`);
    await site.reach(vdc, OUTSIDE);
    return nic.ip!;
  };
  const moveOut = async (vdc: string, ip: string): Promise<void> => {
    await hosts.ip(vdc, "link delete eth0");
    log.state.write({ table: "vms", key: vdc, row: null });
    log.state.write({ table: "leases", key: ip, row: null });
    log.ok(deleteResource("network", `${vdc}-net`));
  };
  const send = (from: string, protocol: string, port: number, to: string): Promise<string> => {
    const socket = `IO::Socket::INET->new(Proto => "${protocol}", LocalPort => ${port}, PeerAddr => "${to}", Timeout => 1)`;
    return hosts.output(from, ["perl", "-MIO::Socket::INET", "-e", `$s = ${socket}; $s && $s->send("x")`]);
  };
  const passesNat = (at: string): Promise<boolean> =>
    arrives(site, { at, match: "udp dport 5000" }, () => send("lan", "udp", 9_000, `${NODE}:5000`));
  const passesForward = (at: string): Promise<boolean> =>
    arrives(site, { at, match: "tcp dport 22" }, () => send("lan", "tcp", 9_000, `${NODE}:2222`));

  const ip = await moveIn("evil");
  await site.sh("h1", "cd /proc/sys/net/netfilter; echo 900 | tee nf_conntrack_udp_timeout* nf_conntrack_tcp_timeout_syn_sent");
  // A reset would end the connection.
  await site.sh("evil", "nft 'table ip quiet { chain c { type filter hook input priority 0; tcp dport 22 drop; }; }'");
  const forward = { name: "ssh", protocol: "tcp", port: 2222, vmPort: 22, ip, vmId: "evil" };
  for (const spec of [forward, { ...forward, name: "web", port: 2223, vmPort: 80 }])
    log.ok({ type: "resource.create", kind: "port-forward", spec });
  await site.serve(t, "evil", 80);
  await site.apply();
  await send("evil", "udp", 5_000, `${OUTSIDE}:9000`);
  t.same([await passesNat("evil"), await passesForward("evil")], [true, true]);
  await site.sh("lan", "nft 'table ip full { chain c { type filter hook input priority 0; th sport { 2223, 5001 } reject; }; }'");
  const hearsError = (act: () => Promise<unknown>): Promise<boolean> =>
    arrives(site, { at: "evil", match: "icmp type destination-unreachable" }, act);
  t.ok(await hearsError(() => send("evil", "udp", 5_001, `${OUTSIDE}:9000`)), "ICMP errors find an outbound connection in its zone");
  t.ok(await hearsError(() => send("lan", "tcp", 9_001, `${NODE}:2223`)), "and that of a port forward");
  log.ok(deleteResource("port-forward", "web"));
  log.ok(deleteResource("port-forward", "ssh"));
  await moveOut("evil", ip);

  for (const vdc of ["shop", "default"]) {
    t.equal(await moveIn(vdc), ip);
    t.notOk(await passesNat(vdc), `an outbound connection does not lead to ${vdc}`);
    t.notOk(await passesForward(vdc), "nor does one through a port forward");
    await moveOut(vdc, ip);
  }
});
