/** One address of the wrong IP version makes nftables reject the whole ruleset. */
import t from "tap";
import type { NodeNetworks } from "../../src/network/fabric.ts";
import { buildRuleset } from "../../src/network/nftables.ts";

t.test("the hosts' IPv6 addresses stay out of the IPv4 rules", async (t) => {
  const network = {
    id: "a",
    name: "a",
    number: 1,
    subnet: "10.0.0.0/24",
    prefix: 24,
    mtu: 1_450,
    gateway: "10.0.0.254",
    own: null,
    hosts: [],
  };
  const wanted: NodeNetworks = {
    networks: [{ ...network, forwards: [{ protocol: "tcp", port: 80, vmPort: 80, ip: "10.0.0.1" }] }],
    nics: [],
    underlay: { own: "192.0.2.1", others: [] },
    natEdges: [{ kind: "nat-gateway", address: "192.0.2.9", ip: "10.0.0.2", mac: "02:00:0a:00:00:02", serves: "10.0.0.0/24" }],
    restricted: [
      { group: "nodes", addresses: ["192.0.2.1", "2001:db8::1"], allow: [{ protocol: "tcp", ports: null, from: ["2001:db8::2"] }] },
    ],
  };
  t.notMatch(buildRuleset(wanted), "2001:db8");
});
