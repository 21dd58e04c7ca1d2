/** `roost network` and what else tells of addresses, word for word. ROOST_GOLDEN=write rewrites test/golden/cli/networks.txt; read the difference first. */
import t from "tap";
import { nodeInfo } from "../../support/api/cluster.ts";
import { cliHost } from "../../support/api/cli.ts";
import { golden, transcript } from "../../support/api/golden.ts";

t.test("networks, and the addresses of VMs in them", async (t) => {
  const host = await cliHost(2);
  t.teardown(() => host.close());
  const { store, nodeIds } = host.cluster;
  const report = async (id: string, problem: string): Promise<void> => {
    const networks = [...store.state.networks.keys()].map((networkId) => ({ networkId, mode: "bridged" as const, problem }));
    const bridges = problem === "" ? [...store.state.networks.values()].map(({ number }) => `roost${number}`) : [];
    const before = store.origin;
    store.origin = id;
    const told = store.propose({ type: "node.info", nodeId: id, info: nodeInfo({ bridges, networks }) }, { actor: `node:${id}` });
    store.origin = before;
    await told;
  };
  const [first = "", second = ""] = nodeIds;
  for (const id of nodeIds) await report(id, "");
  // As the agents do when they have made it; the second lacks a program.
  store.subscribe(({ events }) => {
    if (!events.some(({ kind }) => kind === "network.created")) return;
    void report(first, "").then(() => report(second, "nft is not installed on this node"));
  });
  host.files.set("web.yaml", "name: web\ncpus: 1\nmemory: 128MiB\n");
  host.files.set("db.yaml", "name: db\ncpus: 1\nmemory: 128MiB\nnics: [{network: back, ip: 10.20.0.9}]\n");
  host.files.set(
    "bad.yaml",
    "name: x\ncpus: 1\nmemory: 128MiB\nnics: [{network: bakc}, {network: back, ip: 10.20.1.9}, {network: back, bridge: br0}]\n",
  );
  host.files.set("key.pub", "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA4TDHrHiGv0NpFBKRQPhU+q+0l0+sR1iJ4USjY2Ovqq ann@desk\n");
  host.files.set("login.yaml", "name: login\ncpus: 1\nmemory: 128MiB\ncontext: {user: ann}\n");
  host.files.set("none.yaml", "name: quiet\ncpus: 1\nmemory: 128MiB\nnics: []\n");
  golden(
    t,
    "networks",
    await transcript(host, [
      "network list",
      "network create default",
      "network create back --subnet 10.20.0.0/23 --size 250",
      "network create more --subnet 10.20.1.0/24",
      "network create more --subnet 10.30.0/31",
      "network create more --subnet 10.30.0.7/24",
      "network list",
      "network show back",
      "network boot-script back",
      "vm create -f web.yaml --node n1",
      "vm create -f db.yaml",
      "vm create -f db.yaml --node n2",
      "vm create -f none.yaml",
      "vm create -f bad.yaml",
      "vm create -f login.yaml --ssh-key key.pub --stopped",
      "vm create -f login.yaml --ssh-key none.yaml",
      "vm list",
      "vm show db",
      "vm export db quiet login",
      "network set back",
      "network set back --size 8",
      "network set back --size 400 --dns 192.0.2.53 192.0.2.54",
      "network set back --size 250 --dns none",
      "lease list",
      "lease list back -o json",
      "firewall create data --vms db --allow tcp/5432@app=web icmp",
      "firewall create web --selector app=web --allow tcp/80 ssh",
      "firewall set data --allow tcp/5432@app=web",
      "firewall set data --allow any --if-revision 1",
      "firewall test web db tcp/5432",
      "firewall test 10.200.255.1 db tcp",
      "firewall set data --deny any@203.0.113.0/24 --allow-outbound udp/123 vrrp",
      "firewall test db web tcp/80",
      "firewall test 203.0.113.7 db tcp/5432 -o json",
      "firewall show data",
      "firewall list",
      "firewall list -o json",
      "firewall delete data --yes",
      "firewall delete data --yes",
      "port-forward create ssh --port 2222 --vm web --vm-port 22",
      "port-forward create dns --port 5353 --protocol udp --vm db --vm-port 53",
      "port-forward create twice --port 2222 --vm db",
      "port-forward create elsewhere --port 2223 --vm web --network back",
      "port-forward create bad --port 22 --vm db --vm-port 70000",
      "port-forward create own --port 7712 --vm db",
      "port-forward set ssh --vm db",
      "port-forward list",
      "port-forward list -o json",
      "port-forward delete ssh --yes",
      "port-forward delete ssh --yes",
      "network delete back --yes",
      "vm delete db --yes",
      "port-forward list",
      "network delete back --yes",
      "network list -o json",
      "network create office --vlan 20",
      "network create office --bridge roost1 --subnet 192.168.1.0/24 --first-ip 192.168.1.200 --size 5 --dns one",
      "network create office --bridge br0 --subnet 192.168.1.0/24 --gateway 192.168.1.1",
      "network create office --bridge br0 --subnet 192.168.1.0/24 --first-ip 192.168.1.200 --size 50 --gateway 192.168.1.1",
      "network create dmz --fixed 192.0.2.9 192.0.2.9 192.0.2.5=no 192.0.2",
      "network create dmz --bridge br0 --vlan 20 --subnet 192.0.2.0/28 --fixed 192.0.2.9 192.0.2.5=52:54:00:AA:00:01 --dns 192.0.2.2",
      "network list",
      "network show dmz",
      "firewall create nobody --allow tcp/80",
      "firewall list",
      "firewall set nobody --vms web",
      "firewall set nobody --vms none",
      "firewall show nobody",
    ]),
  );
});
